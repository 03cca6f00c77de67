"""Partition logs on disk: segments, indexes, producer state, recovery, retention, compaction and repair.

Start with `partition_log.py`, the interface of one log, and `log_state.py`, the only module that changes its offsets.
`log_directory.py` owns all logs of a node. All I/O goes through `disk.py`.
"""
