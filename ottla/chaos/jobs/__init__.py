"""A job queue with busy keys and workers that have outages, and its checks. Start with `workload.py`."""
