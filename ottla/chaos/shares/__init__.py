"""The workload of a scenario with a `[shares]` table: the members of a share group (KIP-932).

Start with `workload.py` and `worker.py`. The other modules are the two clients.
"""
