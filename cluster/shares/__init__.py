"""Share-partitions (KIP-932): the records of a partition that a share group has locked, accepted or not yet got. Pure.

Start with `partition.py`, the locks and delivery counts that the partition's leader keeps. It stores them as a snapshot
(`records.py`) with the share coordinator (`coordinator.py`). `cluster/services/shares` connects these to the broker,
and `cluster/groups/share` has the members of the groups.
"""
