"""The workload of a scenario with a `[transactions]` table: processors that read and write in transactions.

Start with `workload.py` and `processor.py`. The other modules adapt client libraries to `ports.py`.
"""
