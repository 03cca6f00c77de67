"""Encodes state machine records as batches for the log, and reads them. Pure."""

from collections.abc import Iterator, Sequence
from functools import partial

from ottla.cluster.coordination.state_machine import StateRecord
from ottla.records.batch import iter_headers
from ottla.records.record import BatchBuilder, Record, decode_batch
from ottla.records.transactions import Marker, ProducerIdAndEpoch, marker_at

RECORD_OVERHEAD_BYTES = 64
"""Maximum number of bytes that a batch adds to a record's key and value."""


def batches(
    records: Sequence[StateRecord], wall_ms: int, max_bytes: int, producer: ProducerIdAndEpoch | None = None
) -> bytes:
    """Encode records as batches, which are transactional if they have a producer.

    Records that depend on each other form one batch, which is stored as a whole or not at all. If each record stands
    alone, they may be split over several batches.
    """
    may_split = all(record.stands_alone for record in records)
    producer_id, epoch = producer or (-1, -1)
    build = partial(BatchBuilder.build, producer_id=producer_id, producer_epoch=epoch, transactional=bool(producer))
    encoded, builder = bytearray(), BatchBuilder()
    for record in records:
        key, value = record.encoded()
        size = RECORD_OVERHEAD_BYTES + len(key) + len(value or b"")
        if may_split and builder.count and builder.size + size > max_bytes:
            encoded += build(builder)
            builder = BatchBuilder()
        builder.append(wall_ms, key, value)
    return bytes(encoded + build(builder))


def stored_records(data: memoryview) -> Iterator[tuple[int, Record | Marker]]:
    """Yield the records and markers of batches, each with its transaction's producer id or -1. Raises OttlaError."""
    for position, header in iter_headers(data):
        marker = marker_at(data, position, header)
        for record in decode_batch(data, position) if marker is None else (marker,):
            yield header.producer_id, record
