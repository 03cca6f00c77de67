"""The Fetch response, encoded by hand: a list of buffers, which includes the record batches as read from the log.

The request is small and is decoded like every other (`wire.messages.fetch`). Versions 4 to 18; 12 and later are
flexible, 13 and later identify topics by id.
"""

import struct
from collections.abc import Sequence
from typing import NamedTuple
from uuid import UUID

from ottla.records.buffer import Buffer
from ottla.records.transactions import AbortedTransaction
from ottla.wire.primitives import write_bytes, write_compact_bytes, write_uvarint
from ottla.wire.produce import NodeEndpoint, write_count, write_endpoints, write_leader

FLEXIBLE = 12
TOPIC_IDS = 13
LEADER_HINTS = 16
SESSIONS = 7
_CURRENT_LEADER_TAG = 1
_THROTTLE_ERROR_SESSION = struct.Struct(">ihi")
_INT32 = struct.Struct(">i")
_PARTITION = struct.Struct(">ihqq")
_ABORTED = struct.Struct(">qq")
_INT64 = struct.Struct(">q")


class PartitionFetched(NamedTuple):
    """The result for one partition."""

    partition: int
    error_code: int
    high_watermark: int
    log_start_offset: int
    records: memoryview
    leader_id: int = -1
    """The current leader, whose epoch follows (KIP-951). Both are -1 if the client needs no hint."""
    leader_epoch: int = -1
    preferred_read_replica: int = -1
    last_stable_offset: int = -1
    aborted: Sequence[AbortedTransaction] | None = None
    """None unless the client reads committed records."""


class TopicFetched(NamedTuple):
    """The results for a topic. topic_id is None if the client used the name."""

    topic: str
    topic_id: UUID | None
    partitions: Sequence[PartitionFetched]


def encode_fetched(
    topics: Sequence[TopicFetched],
    version: int,
    *,
    error_code: int = 0,
    session_id: int = 0,
    endpoints: Sequence[NodeEndpoint] = (),
    throttle_ms: int = 0,
) -> list[Buffer]:
    """Return the response's body, in pieces; the records are the same buffers that were passed in."""
    flexible = version >= FLEXIBLE
    pieces: list[Buffer] = []
    out = bytearray()
    if version >= SESSIONS:
        out += _THROTTLE_ERROR_SESSION.pack(throttle_ms, error_code, session_id)
    else:
        out += _INT32.pack(throttle_ms)
    write_count(out, len(topics), flexible)
    for topic in topics:
        if version >= TOPIC_IDS:
            out += bytes(16) if topic.topic_id is None else topic.topic_id.bytes
        else:
            (write_compact_bytes if flexible else write_bytes)(out, topic.topic.encode(), True)
        write_count(out, len(topic.partitions), flexible)
        for partition in topic.partitions:
            _write_head(out, partition, version)
            if len(partition.records):
                pieces += (out, partition.records)
                out = bytearray()
            if flexible:
                _write_tagged(out, partition, version)
        if flexible:
            out.append(0)
    if flexible:
        write_endpoints(out, endpoints if version >= LEADER_HINTS else ())
    pieces.append(out)
    return pieces


def _write_head(out: bytearray, partition: PartitionFetched, version: int) -> None:
    """Write the fields of a partition before its records, and the records' length."""
    flexible = version >= FLEXIBLE
    out += _PARTITION.pack(
        partition.partition, partition.error_code, partition.high_watermark, partition.last_stable_offset
    )
    if version >= 5:
        out += _INT64.pack(partition.log_start_offset)
    write_count(out, -1 if partition.aborted is None else len(partition.aborted), flexible)
    for producer_id, first_offset, _ in partition.aborted or ():
        out += _ABORTED.pack(producer_id, first_offset)
        if flexible:
            out.append(0)
    if version >= 11:
        out += _INT32.pack(partition.preferred_read_replica)
    if flexible:
        write_uvarint(out, len(partition.records) + 1)
    else:
        out += _INT32.pack(len(partition.records))


def _write_tagged(out: bytearray, partition: PartitionFetched, version: int) -> None:
    if version >= FLEXIBLE and partition.leader_epoch >= 0:
        write_leader(out, _CURRENT_LEADER_TAG, partition.leader_id, partition.leader_epoch)
    else:
        out.append(0)
