"""Decides which records of a compacted log are kept: the last one of each key, and tombstones until readers had time to
see them. Pure.

Offsets never change: a batch keeps its base offset, its last offset delta and its producer's sequence numbers, even if
records in between were removed. Tombstones are removed `delete_retention_ms` after the first compaction that read them.
That compaction writes the time of their removal into the batch as its delete horizon (KIP-534).
"""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.records.batch import COMPRESSION_MASK, DELETE_HORIZON_BIT, HEADER_BYTES, NO_TIMESTAMP, BatchHeader, seal
from ottla.records.compression import Compression, codec, compress, decompress
from ottla.records.record import keyed_records, read_varint, varint
from ottla.storage.compaction.latest_offsets import RECORDS_PER_STEP, LatestOffsets
from ottla.storage.work_steps import Steps


class Rules(NamedTuple):
    """The rules for one rewritten segment, which ends with `last_offset`.

    last_of_producers: the last offset of each idempotent producer. These batches and the segment's last one are kept,
    if only as empty batches: a producer's retry must be recognised, and a segment must end where the next one begins.
    """

    latest: LatestOffsets
    now_ms: int
    delete_retention_ms: int
    last_offset: int
    last_of_producers: Mapping[int, int]

    def must_keep(self, header: BatchHeader) -> bool:
        """Return whether the batch is kept even if all its records are removed."""
        last_of_producer = self.last_of_producers.get(header.producer_id)
        return header.last_offset in (self.last_offset, last_of_producer)


def rewrite(header: BatchHeader, batch: bytes, rules: Rules) -> Steps[bytes | None]:
    """Return the compacted batch: the same object if nothing changes, None if it is removed. Raises the errors of
    decoding.
    """
    if header.is_control:
        return batch
    packed = memoryview(batch)[HEADER_BYTES:]
    data = decompress(codec(header.compression), packed)
    horizon = header.base_timestamp if header.has_delete_horizon else None
    overdue = horizon is not None and rules.now_ms >= horizon
    kept, count, newest, tombstones, position = bytearray(), 0, NO_TIMESTAMP, False, 0
    supersede = rules.latest.supersede
    records = enumerate(keyed_records(header, data, honest=True), 1)
    for number, (offset, key, has_value, timestamp_ms, end) in records:
        if (has_value or not overdue) and not supersede(offset, key):
            kept += data[position:end]
            count += 1
            if timestamp_ms > newest:
                newest = timestamp_ms
            tombstones = tombstones or not has_value
        position = end
        if not number % RECORDS_PER_STEP:
            yield
    if not count:
        if not rules.must_keep(header):
            return None
        return batch if not header.records_count else _empty_batch(header)
    if horizon is None and tombstones:
        horizon = rules.now_ms + rules.delete_retention_ms
        kept = yield from _counted_from(kept, header.base_timestamp - horizon)
        header = header._replace(base_timestamp=horizon, attributes=header.attributes | DELETE_HORIZON_BIT)
    elif count == header.records_count:
        return batch
    header = header._replace(max_timestamp=newest, records_count=count)
    return seal(header, compress(codec(header.compression), kept))


def _empty_batch(header: BatchHeader) -> bytes:
    attributes = header.attributes & ~(COMPRESSION_MASK | DELETE_HORIZON_BIT) | Compression.NONE
    return seal(header._replace(attributes=attributes, records_count=0), b"")


def _counted_from(records: bytearray, difference_ms: int) -> Steps[bytearray]:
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
