"""Clients that change orders together with jobs and timers, and their check. Start with `workload.py`."""
