"""Compares the compaction of a log with that of its objects."""

from ottla.cluster.replication.partition import Partition


def compacted_offset(partition: Partition) -> int:
    """Return the offset before which compaction may have removed records from the log; 0 if there are none."""
    offset = max(partition.log.compacted_offset, partition.log.state.purged_offset)
    return offset if offset > partition.local_start_offset else 0


def has_erased_records(partition: Partition) -> bool:
    """Return whether the objects may have records that compaction has removed from the log."""
    return bool(partition.remote.chains) and compacted_offset(partition) > partition.remote.compacted_offset
