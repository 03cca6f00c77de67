"""Clients and checks for compaction, retention, tiered storage and restores. Start with `workload.py`."""
