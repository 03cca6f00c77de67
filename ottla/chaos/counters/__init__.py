"""Clients that increment counters with PublishConditional, and their check. Start with `workload.py`."""
