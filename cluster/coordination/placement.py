"""Assigns groups to partitions of `__consumer_offsets` as Kafka does, so that Kafka's tools find them."""

import struct

_UNIT = struct.Struct(">H")


def java_hash(text: str) -> int:
    """Return Java's String.hashCode: over UTF-16 code units, as a signed 32-bit number."""
    data = text.encode("utf-16-be", "surrogatepass")
    value = 0
    for (unit,) in _UNIT.iter_unpack(data):
        value = (31 * value + unit) & 0xFFFFFFFF
    return value - (1 << 32) if value & 0x80000000 else value


def partition_for(group_id: str, partitions: int) -> int:
    """Return the partition of a group, from 0 to `partitions` - 1."""
    return (java_hash(group_id) & 0x7FFFFFFF) % partitions
