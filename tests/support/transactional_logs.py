"""Writes and reads the transactions of a log."""

from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches, end_offset
from ottla.records.transactions import AbortedBatches, Marker, ProducerIdAndEpoch
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.log_append import MarkerAppend, TransactionalAppend
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS

CONFIG = LogConfig(segment_bytes=400, cleanup_policy="compact", min_cleanable_dirty_ratio=0.0, delete_retention_ms=5)


def batch_of(log: PartitionLog, producer_id: int, key: bytes = b"a", *, transactional: bool = True) -> bytes:
    builder, entry = BatchBuilder(), log.producer(producer_id)
    builder.append(NOW_MS, key, b"v")
    sequence = 0 if entry is None else entry.last_sequence + 1
    return builder.build(producer_id=producer_id, producer_epoch=0, base_sequence=sequence, transactional=transactional)


def write(log: PartitionLog, producer_id: int, key: bytes = b"a") -> int:
    """Append a record, without a transaction if the producer id is -1."""
    batch = batch_of(log, producer_id, key, transactional=producer_id >= 0)
    # Sequences start again when a producer expires, so they are not checked.
    append = batch if producer_id < 0 else TransactionalAppend(batch, ProducerIdAndEpoch(producer_id, 0), True)
    return log.append_as_leader(append, 0, NOW_MS).base_offset


def end(log: PartitionLog, producer_id: int, *, commit: bool, decision: int | None = None, epoch: int = 0) -> int:
    marker = Marker(ProducerIdAndEpoch(producer_id, 0), commit, epoch)
    return log.append_as_leader(MarkerAppend(marker, decision), 0, NOW_MS).base_offset


def reads(log: PartitionLog, end: int, max_bytes: int = 1 << 20) -> list[tuple[int, memoryview]]:
    offset, parts = log.local_start_offset, []
    while offset < end:
        parts.append((offset, log.read(offset, max_bytes, end_offset=end, reads=BLOCKING)))
        if not len(parts[-1][1]):
            return parts[:-1]
        offset = end_offset(parts[-1][1])
    return parts


def read_committed(log: PartitionLog, max_bytes: int = 1 << 20) -> dict[int, bytes | None]:
    keys: dict[int, bytes | None] = {}
    for offset, batches in reads(log, log.last_stable_offset(log.log_end_offset), max_bytes):
        aborted = log.aborted_transactions(offset, end_offset(batches), reads=BLOCKING)
        assert aborted == sorted(aborted, key=lambda transaction: transaction.first_offset)
        remaining = AbortedBatches(aborted).removed_from(batches, len(batches))
        assert end_offset(remaining) == end_offset(batches)
        keys |= {record.offset: record.key for record in decode_batches(remaining)}
    return keys
