"""Decides which records of a compacted log are kept: the last one of each key, and tombstones until readers had time to
see them. Pure.

Offsets never change: a batch keeps its base offset, its last offset delta and its producer's sequence numbers, even if
records in between were removed. Tombstones are removed `delete_retention_ms` after the first compaction that read them.
That compaction writes the time of their removal into the batch as its delete horizon (KIP-534). A transaction marker
is treated like a tombstone once no record of its transaction is left.
"""

from collections.abc import Container
from typing import NamedTuple

from ottla.records.batch import DELETE_HORIZON_BIT, HEADER_BYTES, NO_TIMESTAMP, BatchHeader, empty_batch, seal
from ottla.records.compression import codec, compress, decompress
from ottla.records.record import keyed_records, read_varint, varint
from ottla.storage.compaction.latest_offsets import RECORDS_PER_STEP, LatestOffsets
from ottla.storage.work_steps import Steps


class Removable(NamedTuple):
    """What may be removed after its delete horizon."""

    markers: bool
    tombstones: bool


class Rules(NamedTuple):
    """The rules for one rewritten segment, which ends with `last_offset`."""

    latest: LatestOffsets
    now_ms: int
    delete_retention_ms: int
    last_offset: int
    last_of_producers: Container[int]
    """From `ProducerStates.last_offsets`. These batches and the segment's last one are kept, if only as empty batches:
    a producer's retry must be recognised, and a segment must end where the next one begins.
    """
    removes: Removable
    epoch_starts: Container[int] = ()
    """The first batch of each leader epoch is kept, too. A copy of the log learns from it where the epoch begins, and
    so where an old leader must truncate.
    """

    def must_keep(self, header: BatchHeader) -> bool:
        """Return whether the batch is kept even if all its records are removed."""
        return (
            header.last_offset == self.last_offset
            or header.last_offset in self.last_of_producers
            or header.base_offset in self.epoch_starts
        )

    def may_purge(self, header: BatchHeader) -> bool:
        """Return whether the tombstones of a batch, or its marker, may be removed now.

        The horizon may come from another replica. Here, older values are gone only if this run has noted the batch.
        """
        return (
            (self.removes.markers if header.is_control else self.removes.tombstones)
            and header.has_delete_horizon
            and self.now_ms >= header.base_timestamp
            and header.next_offset <= self.latest.end_offset
        )

    def without_records(self, header: BatchHeader, batch: bytes) -> bytes | None:
        """Return what remains of a batch whose records are all removed."""
        if not self.must_keep(header):
            return None
        return empty_batch(header) if header.records_count else batch


def expire_marker(header: BatchHeader, batch: bytes, rules: Rules) -> Steps[bytes | None]:
    """Return what remains of a marker without records. It is never emptied, because some clients cannot read that."""
    if not rules.removes.markers or rules.must_keep(header):
        return batch
    if header.has_delete_horizon:
        return None if rules.may_purge(header) else batch
    return seal(*(yield from _with_horizon(header, bytearray(batch[HEADER_BYTES:]), rules)))


def rewrite(header: BatchHeader, batch: bytes, rules: Rules) -> Steps[bytes | None]:
    """Return the compacted batch: the same object if nothing changes, None if it is removed. Raises the errors of
    decoding.
    """
    if header.is_control:
        return batch
    packed = memoryview(batch)[HEADER_BYTES:]
    data = decompress(codec(header.compression), packed)
    purges_tombstones = rules.may_purge(header)
    retained, count, newest, tombstones, position = bytearray(), 0, NO_TIMESTAMP, False, 0
    is_superseded = rules.latest.is_superseded
    records = enumerate(keyed_records(header, data, check_offsets=True), 1)
    for number, (offset, key, has_value, timestamp_ms, end) in records:
        if (has_value or not purges_tombstones) and not is_superseded(offset, key):
            retained += data[position:end]
            count += 1
            if timestamp_ms > newest:
                newest = timestamp_ms
            tombstones = tombstones or not has_value
        position = end
        if not number % RECORDS_PER_STEP:
            yield
    if not count:
        return rules.without_records(header, batch)
    if tombstones and not header.has_delete_horizon:
        header, retained = yield from _with_horizon(header, retained, rules)
    elif count == header.records_count:
        return batch
    header = header._replace(max_timestamp=newest, records_count=count)
    return seal(header, compress(codec(header.compression), retained))


def _with_horizon(header: BatchHeader, records: bytearray, rules: Rules) -> Steps[tuple[BatchHeader, bytearray]]:
    horizon = rules.now_ms + rules.delete_retention_ms
    records = yield from _rebase_timestamps(records, header.base_timestamp - horizon)
    return header._replace(base_timestamp=horizon, attributes=header.attributes | DELETE_HORIZON_BIT), records


def _rebase_timestamps(records: bytearray, difference_ms: int) -> Steps[bytearray]:
    """Rewrite the timestamp deltas of records whose batch gets another base timestamp."""
    moved, position, count = bytearray(), 0, 0
    while position < len(records):
        length, begin = read_varint(records, position)
        delta, rest = read_varint(records, begin + 1)
        position = begin + length
        body = records[begin : begin + 1] + varint(delta + difference_ms) + records[rest:position]
        moved += varint(len(body)) + body
        count += 1
        if not count % RECORDS_PER_STEP:
            yield
    return moved
