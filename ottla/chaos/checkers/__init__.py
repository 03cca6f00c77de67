"""Pure functions that find anomalies in a history. `anomaly.py` lists the guarantees; `verdict.py` runs all checks."""
