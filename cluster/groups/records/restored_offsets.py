"""Lowers the committed offsets that a partial restore point has beyond the ends of its partitions. Pure.

Otherwise a group would skip the new records that get these offsets.
"""

from collections.abc import Mapping
from struct import Struct

from ottla.cluster.groups.records.group_record import OffsetCommitKey, OffsetCommitValue, decode_record
from ottla.records.batch import HEADER_BYTES, iter_headers, seal
from ottla.records.compression import codec, compress, decompress
from ottla.records.record import read_varint

_VALUE_START = Struct(">hq")
_NO_EPOCH = b"\xff" * 4
_FIRST_VERSION_WITH_EPOCH = 3


def with_lowered_offsets(batches: bytes, end_offsets: Mapping[tuple[str, int], int]) -> bytes:
    """Return batches of `__consumer_offsets` in which no offset exceeds that of its topic and partition.

    Raises the errors of `decode_record`.
    """
    result = bytearray()
    for start, header in iter_headers(batches):
        packed = batches[start + HEADER_BYTES : start + header.size]
        data, position = bytearray(decompress(codec(header.compression), packed) if packed else b""), 0
        while position < len(data):
            length, begin = read_varint(data, position)
            _lower(data, begin, end_offsets)
            position = begin + length
        result += seal(header, compress(codec(header.compression), data) if data else b"")
    return bytes(result)


def _lower(data: bytearray, position: int, end_offsets: Mapping[tuple[str, int], int]) -> None:
    """Change one record in place. It has attributes, two deltas, and then key and value with their lengths."""
    position = read_varint(data, read_varint(data, position + 1)[1])[1]
    key_bytes, key_at = read_varint(data, position)
    value_bytes, value_at = read_varint(data, key_at + max(key_bytes, 0))
    if min(key_bytes, value_bytes) < 0:
        return
    record = decode_record(bytes(data[key_at : key_at + key_bytes]), bytes(data[value_at : value_at + value_bytes]))
    if record and isinstance(record.key, OffsetCommitKey) and isinstance(record.value, OffsetCommitValue):
        version, offset = _VALUE_START.unpack_from(data, value_at)
        if offset > (end_offset := end_offsets.get((record.key.topic, record.key.partition), offset)):
            lowered = _VALUE_START.pack(version, end_offset) + _NO_EPOCH * (version >= _FIRST_VERSION_WITH_EPOCH)
            data[value_at : value_at + len(lowered)] = lowered
