"""Pure functions that find anomalies in a history."""
