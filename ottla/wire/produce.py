"""Produce, encoded by hand: record batches stay in the receive buffer. Versions 3 to 12; 9 and later are flexible."""

import struct
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ottla.wire.errors import WireError
from ottla.wire.headers import skip_tagged
from ottla.wire.primitives import (
    decode_string,
    read_bytes,
    read_compact_bytes,
    read_uvarint,
    write_bytes,
    write_compact_bytes,
    write_uvarint,
)

FLEXIBLE = 9
LEADER_HINTS = 10
"""From this version on, a response may name the present leader (KIP-951)."""
_ACKS_TIMEOUT = struct.Struct(">hi")
_INT32 = struct.Struct(">i")
_PARTITION = struct.Struct(">ihqqq")
_LEADER = struct.Struct(">ii")


class PartitionRecords(NamedTuple):
    """Whole record batches for one partition; None if the client sent none."""

    topic: str
    partition: int
    records: memoryview | None


class ProduceRequest(NamedTuple):
    """A Produce request with unchanged records."""

    transactional_id: str | None
    acks: int
    timeout_ms: int
    """How long to wait for the in-sync replicas."""
    partitions: Sequence[PartitionRecords]


class NodeEndpoint(NamedTuple):
    """The address of a leader that a response names."""

    node_id: int
    host: str
    port: int
    rack: str | None = None


class PartitionProduced(NamedTuple):
    """The result for one partition's batches."""

    topic: str
    partition: int
    error_code: int
    base_offset: int
    log_append_time_ms: int
    log_start_offset: int
    error_message: str | None = None
    leader_id: int = -1
    """The current leader, whose epoch follows (KIP-951). Both are -1 if the client needs no hint."""
    leader_epoch: int = -1
    bad_records: Sequence[int] = ()
    """The indexes of the records, from 0, that caused the refusal (KIP-467)."""


def decode_produce(data: memoryview, version: int) -> ProduceRequest:
    """Decode a Produce request. Raises WireError."""
    try:
        return _decode(data, version >= FLEXIBLE)
    except struct.error, IndexError:
        raise WireError(f"Produce v{version} is cut off after {len(data)} bytes") from None


def _decode(data: memoryview, flexible: bool) -> ProduceRequest:
    read = read_compact_bytes if flexible else read_bytes
    raw, position = read(data, 0, True)
    transactional_id = None if raw is None else decode_string(raw)
    acks, timeout_ms = _ACKS_TIMEOUT.unpack_from(data, position)
    topics, position = _count(data, position + _ACKS_TIMEOUT.size, flexible)
    partitions = []
    for _ in range(topics):
        name, position = read(data, position, True)
        if name is None:
            raise WireError("Produce has a topic without a name")
        topic = decode_string(name)
        count, position = _count(data, position, flexible)
        for _ in range(count):
            (index,) = _INT32.unpack_from(data, position)
            records, position = read(data, position + 4, False)
            partitions.append(PartitionRecords(topic, index, records))
            if flexible:
                position = skip_tagged(data, position)
        if flexible:
            position = skip_tagged(data, position)
    if flexible:
        skip_tagged(data, position)
    return ProduceRequest(transactional_id, acks, timeout_ms, partitions)


def _count(data: memoryview, position: int, flexible: bool) -> tuple[int, int]:
    if flexible:
        raw, position = read_uvarint(data, position)
        count = raw - 1
    else:
        (count,) = _INT32.unpack_from(data, position)
        position += 4
    if not 0 <= count <= len(data) - position:
        raise WireError(f"Produce claims {count} items in {len(data) - position} bytes")
    return count, position


def encode_produced(
    results: Sequence[PartitionProduced], version: int, endpoints: Iterable[NodeEndpoint], throttle_ms: int = 0
) -> bytearray:
    """Encode the response's body. `endpoints` has the addresses of the leaders that `results` name."""
    flexible = version >= FLEXIBLE
    write = write_compact_bytes if flexible else write_bytes
    by_topic: dict[str, list[PartitionProduced]] = {}
    for result in results:
        by_topic.setdefault(result.topic, []).append(result)
    out = bytearray()
    write_count(out, len(by_topic), flexible)
    for topic, produced in by_topic.items():
        write(out, topic.encode(), True)
        write_count(out, len(produced), flexible)
        for result in produced:
            _write_partition(out, result, version)
        if flexible:
            out.append(0)
    out += _INT32.pack(throttle_ms)
    if flexible:
        hints = list(endpoints) if version >= LEADER_HINTS else []
        write_endpoints(out, hints)
    return out


def _write_partition(out: bytearray, result: PartitionProduced, version: int) -> None:
    out += _PARTITION.pack(
        result.partition,
        result.error_code,
        result.base_offset,
        result.log_append_time_ms,
        result.log_start_offset if version >= 5 else 0,
    )
    if version < 5:
        del out[-8:]
    if version < 8:
        return
    flexible = version >= FLEXIBLE
    write = write_compact_bytes if flexible else write_bytes
    write_count(out, len(result.bad_records), flexible)
    for index in result.bad_records:
        out += _INT32.pack(index)
        write(out, None, True)
        if flexible:
            out.append(0)
    message = None if result.error_message is None else result.error_message.encode()[:1024]
    write(out, message, True)
    if not flexible:
        return
    if version >= LEADER_HINTS and result.leader_epoch >= 0:
        write_leader(out, 0, result.leader_id, result.leader_epoch)
    else:
        out.append(0)


def write_count(out: bytearray, count: int, flexible: bool) -> None:
    """Write the length of an array; -1 stands for null."""
    if flexible:
        write_uvarint(out, count + 1)
    else:
        out += _INT32.pack(count)


def write_leader(out: bytearray, tag: int, leader_id: int, leader_epoch: int) -> None:
    """Write a partition's tagged fields, with only its present leader (KIP-951)."""
    out += bytes((1, tag, _LEADER.size + 1))
    out += _LEADER.pack(leader_id, leader_epoch)
    out.append(0)


def write_endpoints(out: bytearray, endpoints: Sequence[NodeEndpoint]) -> None:
    """Write a response's tagged fields, with only the leaders' addresses (KIP-951)."""
    if not endpoints:
        out.append(0)
        return
    part = bytearray()
    write_uvarint(part, len(endpoints) + 1)
    for endpoint in endpoints:
        part += _INT32.pack(endpoint.node_id)
        write_compact_bytes(part, endpoint.host.encode(), True)
        part += _INT32.pack(endpoint.port)
        write_compact_bytes(part, None if endpoint.rack is None else endpoint.rack.encode(), True)
        part.append(0)
    out += b"\x01\x00"
    write_uvarint(out, len(part))
    out += part
