"""Encodes state machine records as batches for the log. Pure."""

from collections.abc import Sequence

from ottla.cluster.coordination.state_machine import StateRecord
from ottla.records.record import BatchBuilder

RECORD_OVERHEAD_BYTES = 64
"""Maximum number of bytes that a batch adds to a record's key and value."""


def batches(records: Sequence[StateRecord], wall_ms: int, max_bytes: int) -> bytes:
    """Encode records as batches.

    Records that depend on each other form one batch, which is stored as a whole or not at all. If each record stands
    alone, they may be split over several batches.
    """
    apart = all(each.stands_alone for each in records)
    done, builder = bytearray(), BatchBuilder()
    for each in records:
        key, value = each.encoded()
        size = RECORD_OVERHEAD_BYTES + len(key) + len(value or b"")
        if apart and builder.count and builder.size + size > max_bytes:
            done += builder.build()
            builder = BatchBuilder()
        builder.append(wall_ms, key, value)
    return bytes(done + builder.build())
