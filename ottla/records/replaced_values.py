"""Replaces the values of records, and keeps everything else in their batches. Pure."""

from collections.abc import Callable

from ottla.records.batch import HEADER_BYTES, iter_headers, seal
from ottla.records.compression import codec, compress, decompress
from ottla.records.record import read_varint, varint

NewValue = Callable[[bytes, bytes], bytes]
"""Returns the value that a record with this key and value should have."""


def with_replaced_values(batches: bytes, new_value: NewValue) -> bytes:
    """Return the batches with new values. Records without a key or a value stay as they are."""
    result = bytearray()
    for start, header in iter_headers(batches):
        packed = batches[start + HEADER_BYTES : start + header.size]
        old = bytes(decompress(codec(header.compression), packed)) if packed else b""
        new, position = bytearray(), 0
        while position < len(old):
            length, begin = read_varint(old, position)
            position = begin + length
            record = _with_replaced_value(old[begin:position], new_value)
            new += varint(len(record)) + record
        result += seal(header, compress(codec(header.compression), new) if new else b"")
    return bytes(result)


def _with_replaced_value(record: bytes, new_value: NewValue) -> bytes:
    """A record has attributes, two deltas, key and value with their lengths, and then headers."""
    key_bytes, key_at = read_varint(record, read_varint(record, read_varint(record, 1)[1])[1])
    key_end = key_at + max(key_bytes, 0)
    value_bytes, value_at = read_varint(record, key_end)
    if min(key_bytes, value_bytes) < 0:
        return record
    value = new_value(record[key_at:key_end], record[value_at : value_at + value_bytes])
    return record[:key_end] + varint(len(value)) + value + record[value_at + value_bytes :]
