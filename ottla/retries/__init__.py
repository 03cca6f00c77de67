"""Hands out the records of a partition by key, and retries those that fail. Apps and brokers use it.

Start with `core/README.md` and `core/engine.py`, which make the decisions without I/O. `dispatcher.py` connects the
engine to topics and a clock, and `partition_worker.py` to the member that owns the partition.
"""
