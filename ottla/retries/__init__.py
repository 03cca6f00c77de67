"""Hands out the records of a partition by key, and retries those that fail. Apps and brokers use it.

Start with `core/README.md` and `core/engine.py`, which make the decisions without I/O. `dispatcher.py` connects the
engine to topics and a clock, and `partition_worker.py` to the member that owns the partition.

The *source* is the topic that a group consumes. A member *claims* a partition with a record in its retry log. A *dead
letter* is a record that was given up, and to *redrive* it is to have it handled again. A *mark* is a `RetryLogRecord`.
"""
