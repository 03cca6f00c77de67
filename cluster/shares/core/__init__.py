"""Share-partitions: the records of a partition that a share group has locked, accepted or not yet got. Pure.

Start with `partition.py`, the locks and delivery counts that the partition's leader keeps. It stores them as a snapshot
(`records.py`) with the share coordinator (`coordinator.py`).
"""
