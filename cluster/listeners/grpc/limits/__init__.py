"""Limits the time and memory that calls take from a node. Start with `admission.py`."""
