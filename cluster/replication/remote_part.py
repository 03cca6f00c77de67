"""Which records of a replica are in an object store, and what follows from that. `Partition.remote` has the facts."""

from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.storage.producers.errors import ConcurrentTransactionsError


def uses_object_store(partition: Partition) -> bool:
    """Return whether only the leader applies retention, and commits the start offset to the metadata log."""
    return partition.log.config.is_backed_up or bool(partition.remote.chains)


def uploaded_offset(partition: Partition) -> int:
    """Return where the next upload begins."""
    return max(partition.remote.end_offset, partition.start_offset)


def has_remote_part(partition: Partition) -> bool:
    """Return whether some records are only in an object store."""
    return partition.start_offset < partition.log.local_start_offset or bool(partition.remote.gaps)


def is_remote(partition: Partition, offset: int) -> bool:
    """Return whether a client must read an offset from an object store."""
    if offset < partition.log.local_start_offset:
        return offset >= partition.start_offset
    return bool(partition.remote.gaps) and offset < partition.high_watermark and partition.remote.is_in_gap(offset)


def awaits_outcome(partition: Partition, producer_id: int) -> bool:
    """Return whether the log lacks the marker of a transaction that was uploaded. The store then decides it."""
    first_offset = partition.log.open_transactions.get(producer_id)
    # After an unclean election, the log of an internal topic replaces its backup.
    if first_offset is None or partition.topic in RESERVED_TOPICS:
        return False
    return partition.remote.has_outcome(first_offset)


def require_known_outcome(partition: Partition, producer_id: int) -> None:
    """Raise ConcurrentTransactionsError if a batch or marker would join a transaction that has ended already."""
    if awaits_outcome(partition, producer_id):
        raise ConcurrentTransactionsError(
            f"{partition.name} has lost the marker of producer {producer_id}, and waits for the object store to say "
            "how its transaction has ended: try again, and see `ottla backup status`"
        )
