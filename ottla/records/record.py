"""Records inside a batch (Kafka's record format, magic 2): encoding and decoding.

    length varint | attributes 1 | timestamp delta varlong | offset delta varint
    | key length varint, key | value length varint, value | headers count varint, (key, value)...

Varints are zigzag. Timestamps wrap around at 64 bits, as in Java, because a producer can choose any delta.

The broker decodes records only where it must, as in compaction: produce, fetch and replication need only the batch's
header.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from typing import NamedTuple

from ottla.records.batch import (
    CONTROL_BIT,
    HEADER_BYTES,
    MAGIC,
    NO_PRODUCER_ID,
    NO_SEQUENCE,
    NO_TIMESTAMP,
    TRANSACTIONAL_BIT,
    BatchHeader,
    parse_header,
    seal,
    validate_batch,
)
from ottla.records.buffer import Buffer
from ottla.records.compression import MAX_DECOMPRESSED_BYTES, Compression, codec, compress, decompress
from ottla.records.errors import CorruptBatchError, InvalidRecordError, UnsupportedCompressionError

Header = tuple[str, bytes | None]

RECORD_BYTES_MIN = 7
"""The minimum size of a record: length, attributes, two deltas, two lengths, headers count, with one byte each."""
RECORDS_MAX = 2**31 - 1
UNREADABLE = (CorruptBatchError, InvalidRecordError, UnsupportedCompressionError)
"""The errors of decoding. If the batch's CRC is right, the producer has caused them, not damage."""


class Record(NamedTuple):
    """A record as returned to consumers. A `value` of None is a tombstone."""

    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...]


def _wrapped(number: int) -> int:
    """Return the signed 64-bit number that has the same low bits."""
    return (number + 2**63) % 2**64 - 2**63


def _varint(number: int) -> bytes:
    if number.bit_length() > 63:
        number = _wrapped(number)
    zigzag = (number << 1) ^ (number >> 63)
    out = bytearray()
    while zigzag > 0x7F:
        out.append((zigzag & 0x7F) | 0x80)
        zigzag >>= 7
    out.append(zigzag)
    return bytes(out)


_TABLE_SIZE = 8192
# The one-byte varints, then the two-byte ones; building them like this takes a third of the time.
_VARINTS = [bytes((low,)) for low in range(0, 128, 2)] + [
    bytes((low, high)) for high in range(1, 128) for low in range(128, 256, 2)
]
_NULL = _varint(-1)
_NO_HEADERS = _varint(0)


def varint(number: int) -> bytes:
    """Return the zigzag varint of a signed 64-bit number."""
    return _VARINTS[number] if 0 <= number < _TABLE_SIZE else _varint(number)


def _encode_headers(headers: Sequence[Header]) -> bytes:
    parts = [varint(len(headers))]
    for key, value in headers:
        name = key.encode()
        parts += (varint(len(name)), name)
        if value is None:
            parts.append(_NULL)
        else:
            parts += (varint(len(value)), value)
    return b"".join(parts)


class BatchBuilder:
    """Collects records and builds one batch. The first record's timestamp is the batch's base timestamp."""

    __slots__ = ("_base_timestamp", "_max_timestamp", "_parts", "count", "size")

    def __init__(self) -> None:
        self._parts: list[bytes] = []
        self.size = HEADER_BYTES
        """The size of the batch so far in bytes, before compression."""
        self._base_timestamp: int | None = None
        self._max_timestamp = NO_TIMESTAMP
        self.count = 0

    def append(self, timestamp_ms: int, key: bytes | None, value: bytes | None, headers: Sequence[Header] = ()) -> int:
        """Add a record; returns its offset relative to the batch."""
        base = self._base_timestamp
        if base is None:
            base = self._base_timestamp = timestamp_ms
        if timestamp_ms > self._max_timestamp:
            self._max_timestamp = timestamp_ms
        at = self.count
        delta = timestamp_ms - base
        table, small = _VARINTS, _TABLE_SIZE
        when = table[delta] if 0 <= delta < small else _varint(delta)
        offset_delta = table[at] if at < small else _varint(at)
        if key is None:
            key_length, key, size = _NULL, b"", 1
        else:
            length = len(key)
            key_length = table[length] if length < small else _varint(length)
            size = length + len(key_length)
        if value is None:
            value_length, value = _NULL, b""
            size += 1
        else:
            length = len(value)
            value_length = table[length] if length < small else _varint(length)
            size += length + len(value_length)
        tail = _encode_headers(headers) if headers else _NO_HEADERS
        size += 1 + len(when) + len(offset_delta) + len(tail)
        prefix = table[size] if size < small else _varint(size)
        self._parts += (prefix, b"\0", when, offset_delta, key_length, key, value_length, value, tail)
        self.size += size + len(prefix)
        self.count += 1
        return at

    def build(
        self,
        *,
        producer_id: int = NO_PRODUCER_ID,
        producer_epoch: int = -1,
        base_sequence: int = NO_SEQUENCE,
        compression: Compression = Compression.NONE,
        transactional: bool = False,
        control: bool = False,
        base_offset: int = 0,
        leader_epoch: int = -1,
    ) -> bytes:
        """Build the batch. The builder must not be empty."""
        assert self.count, "a batch without records"
        attributes = int(compression)
        attributes |= TRANSACTIONAL_BIT if transactional else 0
        attributes |= CONTROL_BIT if control else 0
        header = BatchHeader(
            base_offset=base_offset,
            batch_length=0,
            partition_leader_epoch=leader_epoch,
            magic=MAGIC,
            crc=0,
            attributes=attributes,
            last_offset_delta=self.count - 1,
            base_timestamp=NO_TIMESTAMP if self._base_timestamp is None else self._base_timestamp,
            max_timestamp=self._max_timestamp,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            base_sequence=base_sequence,
            records_count=self.count,
        )
        return seal(header, compress(compression, b"".join(self._parts)))

    def drop_records(self) -> None:
        """Release the records' data. `size` and `count` stay; `build` can no longer be called."""
        self._parts = []


def decode_batch(buffer: Buffer, position: int = 0, *, max_bytes: int = MAX_DECOMPRESSED_BYTES) -> Iterator[Record]:
    """Decode the records of the batch at `position` after checking its CRC; decompresses at most `max_bytes`.

    Raises CorruptBatchError, InvalidRecordError, UnsupportedCompressionError, some of them while iterating.
    """
    header = validate_batch(buffer, position)
    return unpack(header, buffer, position, max_bytes=max_bytes)


def unpack(
    header: BatchHeader, buffer: Buffer, position: int = 0, *, max_bytes: int = MAX_DECOMPRESSED_BYTES
) -> Iterator[Record]:
    """Decode the records of a batch whose CRC was checked. Raises the errors of `decode_batch`."""
    return decode_records(header, unpacked(header, buffer, position, max_bytes=max_bytes))


def unpacked(
    header: BatchHeader, buffer: Buffer, position: int = 0, *, max_bytes: int = MAX_DECOMPRESSED_BYTES
) -> bytes:
    """Decompress the records of a batch whose CRC was checked. Raises the errors of `decompress` and `codec`."""
    packed = memoryview(buffer)[position + HEADER_BYTES : position + header.size]
    return decompress(codec(header.compression), packed, max_bytes=max_bytes)


def decode_records(header: BatchHeader, data: bytes) -> Iterator[Record]:
    """Decode uncompressed records. Raises InvalidRecordError while iterating.

    If no record is missing, offsets are counted, whatever the producer wrote, so that each record has its own.
    """
    _checked_count(header, data)
    return _decode_records(header, data)


@cache
def _short_varints() -> list[list[int | None]]:
    """Return a table of the varints from 0 to 8191 by their second and first byte. Other bytes give None.

    Numbers below 64 have one byte; the byte after it does not matter.
    """
    one_byte: list[int | None] = [None] * 256
    one_byte[:128:2] = range(64)
    table = [one_byte] * 256
    for second in range(1, 128):
        table[second] = one_byte.copy()
        table[second][128::2] = range(64 * second, 64 * second + 64)
    return table


def _decode_records(header: BatchHeader, data: bytes) -> Iterator[Record]:  # noqa: C901 - inlined for speed
    base_offset, base_timestamp = header.base_offset, header.base_timestamp
    stamped = header.max_timestamp if header.is_log_append_time else None
    position, before, size, new = 0, -1, len(data), tuple.__new__
    are_counted, last_place = _are_counted(header, check_offsets=False), header.records_count - 1
    short, one_byte = _short_varints(), _short_varints()[0]
    try:
        for place in range(header.records_count):
            # A call of `read_varint` for each number would double the time.
            if (length := short[data[position + 1]][data[position]]) is None:
                length, position = read_varint(data, position)
            else:
                position += 1 if length < 64 else 2
            end = position + length
            if length < RECORD_BYTES_MIN - 1 or end > size:
                raise InvalidRecordError(f"a record claims {length} bytes")
            if (delta := one_byte[data[position + 1]]) is None:
                delta, position = read_varint(data, position + 1)
            else:
                position += 2
            if (offset := short[data[position + 1]][data[position]]) is None:
                offset, position = read_varint(data, position)
            else:
                position += 1 if offset < 64 else 2
            if (length := one_byte[data[position]]) is None:
                key, position = _read_bytes(data, position, end)
            else:
                key = data[position + 1 : (position := position + 1 + length)]
            if (length := short[data[position + 1]][data[position]]) is None:
                length, position = read_varint(data, position)
            else:
                position += 1 if length < 64 else 2
            if 0 <= length <= end - position:
                value: bytes | None = data[position : position + length]
                position += length
            elif length == -1:
                value = None
            else:
                raise InvalidRecordError(f"a field of a record claims {length} bytes")
            if data[position]:
                headers, position = _read_headers(data, position, end)
            else:
                headers, position = (), position + 1
            if position != end:
                raise InvalidRecordError(f"a record has {end - position} bytes left")
            if are_counted:
                offset = place
            elif not before < offset <= header.last_offset_delta:
                raise InvalidRecordError(f"a record claims offset delta {offset} after {before}")
            before = offset
            when = base_timestamp + delta if stamped is None else stamped
            if when.bit_length() > 63:
                when = _wrapped(when)
            if place == last_place:
                # The error must come before the last record, so that it has an offset to which it belongs.
                _check_end(header, data, position)
            # This is what Record(...) does, in a third of the time.
            yield new(Record, (base_offset + offset, when, key, value, headers))
    except IndexError:
        raise _truncated(header) from None
    _check_end(header, data, position)


def cut_record(offset: int, batch: Buffer) -> tuple[BatchHeader, bytes] | None:
    """Return what `decode_records` needs for one record of a batch whose CRC was checked; None if it lacks the offset.

    Raises the errors of `unpack`.
    """
    header = parse_header(batch)
    if not header.base_offset <= offset <= header.last_offset:
        return None
    data = unpacked(header, batch) if header.compression else memoryview(batch)[HEADER_BYTES : header.size]
    position, wanted, short = 0, offset - header.base_offset, _short_varints()
    are_counted = _are_counted(header, check_offsets=False)
    try:
        for place in range(header.records_count):
            if (length := short[data[position + 1]][data[position]]) is None:
                length, begin = read_varint(data, position)
            else:
                begin = position + (1 if length < 64 else 2)
            # The offset follows the attributes and the timestamp.
            if wanted == (place if are_counted else read_varint(data, read_varint(data, begin + 1)[1])[0]):
                alone = header._replace(base_offset=offset, last_offset_delta=0, records_count=1)
                return alone, bytes(data[position : begin + length])
            position = begin + length
    except IndexError:
        raise _truncated(header) from None
    return None


KeyedRecord = tuple[int, bytes | None, bool, int, int]
"""Offset, key, whether there is a value, timestamp, and the end position of the record in the data."""


def keyed_records(header: BatchHeader, data: bytes, *, check_offsets: bool = False) -> Iterator[KeyedRecord]:
    """Decode only what compaction needs, without copying values. Raises the same errors as `decode_records`.

    With `check_offsets`, it also raises an error if the offsets in the records are not their positions. These offsets
    would take effect as soon as one record of the batch is removed.
    """
    base_offset, base_timestamp = header.base_offset, header.base_timestamp
    stamped = header.max_timestamp if header.is_log_append_time else None
    position, last, before = 0, header.last_offset_delta, -1
    count = _checked_count(header, data)
    are_counted = _are_counted(header, check_offsets=check_offsets)
    try:
        for place in range(count):
            length, position = read_varint(data, position)
            end = position + length
            if length < RECORD_BYTES_MIN - 1 or end > len(data):
                raise InvalidRecordError(f"a record claims {length} bytes")
            # Most numbers have one byte and are decoded inline.
            delta, position = data[position + 1], position + 2
            if delta < 0x80:
                delta = (delta >> 1) ^ -(delta & 1)
            else:
                delta, position = read_varint(data, position - 1)
            offset, position = read_varint(data, position)
            size, position = data[position], position + 1
            if size < 0x80 and not size & 1:
                key: bytes | None = data[position : position + (size >> 1)]
                position += size >> 1
            else:
                key, position = _read_bytes(data, position - 1, end)
            size, position = read_varint(data, position)
            if size > 0:
                position += size
            if size < -1 or position >= end:
                raise InvalidRecordError(f"a field of a record claims {size} bytes")
            if data[position]:
                _, position = _read_headers(data, position, end)
            else:
                position += 1
            if position != end:
                raise InvalidRecordError(f"a record of {length} bytes has {end - position} left")
            if are_counted:
                offset = place
            elif not before < offset <= last:
                raise InvalidRecordError(f"a record claims offset delta {offset} after {before}")
            before = offset
            when = base_timestamp + delta if stamped is None else stamped
            yield base_offset + offset, key, size >= 0, _wrapped(when) if when.bit_length() > 63 else when, end
    except IndexError:
        raise _truncated(header) from None
    _check_end(header, data, position)


def _are_counted(header: BatchHeader, *, check_offsets: bool) -> bool:
    """Return whether records get their offsets by position, whatever they contain: this is so if none is missing."""
    return not check_offsets and header.records_count == header.last_offset_delta + 1


def _checked_count(header: BatchHeader, data: bytes) -> int:
    if header.records_count * RECORD_BYTES_MIN > len(data):
        raise InvalidRecordError(
            f"batch at offset {header.base_offset} claims {header.records_count} records in {len(data)} bytes"
        )
    return header.records_count


def _check_end(header: BatchHeader, data: bytes, position: int) -> None:
    if position != len(data):
        raise InvalidRecordError(
            f"batch at offset {header.base_offset}: {len(data) - position} bytes after its last record"
        )


def _truncated(header: BatchHeader) -> CorruptBatchError:
    return CorruptBatchError(f"batch at offset {header.base_offset}: its records end early")


def read_varint(data: Buffer, position: int) -> tuple[int, int]:
    """Return (number, position after it). Raises IndexError at the end of the data, InvalidRecordError."""
    byte = data[position]
    if byte < 0x80:
        return (byte >> 1) ^ -(byte & 1), position + 1
    number, shift = byte & 0x7F, 7
    byte = data[position + 1]
    if byte < 0x80:
        # Most other numbers have two bytes.
        number |= byte << 7
        return (number >> 1) ^ -(number & 1), position + 2
    while True:
        position += 1
        byte = data[position]
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (number >> 1) ^ -(number & 1), position + 1
        shift += 7
        if shift > 63:
            raise InvalidRecordError("a number in a record never ends")


def _read_bytes(data: bytes, position: int, end: int) -> tuple[bytes | None, int]:
    length, position = read_varint(data, position)
    if length == -1:
        return None, position
    stop = position + length
    if length < 0 or stop > end:
        raise InvalidRecordError(f"a field of a record claims {length} bytes")
    return data[position:stop], stop


def _read_headers(data: bytes, position: int, end: int) -> tuple[tuple[Header, ...], int]:
    count, position = read_varint(data, position)
    if count == 0:
        return (), position
    if count < 0 or count * 2 > end - position:
        raise InvalidRecordError(f"a record claims {count} headers")
    headers: list[Header] = []
    for _ in range(count):
        name, position = _read_bytes(data, position, end)
        value, position = _read_bytes(data, position, end)
        # Kafka accepts names that are not UTF-8. Unlike replacement characters, escapes keep their bytes known.
        headers.append(((name or b"").decode("utf-8", "backslashreplace"), value))
    return tuple(headers), position
