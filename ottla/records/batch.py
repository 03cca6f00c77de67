"""The header of a Kafka record batch, version 2 (magic 2), read and changed in place; records are not decoded.

Layout (https://kafka.apache.org/documentation/#recordbatch), big-endian, 61 bytes before the records:

    base offset 8 | batch length 4 | partition leader epoch 4 | magic 1 | CRC-32C 4 | attributes 2
    | last offset delta 4 | base timestamp 8 | max timestamp 8 | producer id 8 | producer epoch 2
    | base sequence 4 | records count 4

`batch length` counts what follows it. The CRC covers everything from the attributes on, so the broker gives a
batch its base offset and leader epoch without touching the checksum.
"""

from collections.abc import Callable, Iterator, Mapping
from struct import Struct
from sys import maxsize
from typing import NamedTuple

from crc32c import crc32c

from ottla.records.buffer import Buffer
from ottla.records.errors import CorruptBatchError, InvalidRecordError

HEADER = Struct(">qiibIhiqqqhii")
HEADER_BYTES = HEADER.size
LENGTH_OVERHEAD = 12
"""The number of bytes before the part that `batch length` counts."""
CRC_AT = 17
CRC_FROM = 21
"""The position of the first byte covered by the checksum: the attributes."""
MAGIC = 2
NO_PRODUCER_ID = -1
NO_SEQUENCE = -1
NO_TIMESTAMP = -1

COMPRESSION_MASK = 0x07
LOG_APPEND_TIME_BIT = 0x08
TRANSACTIONAL_BIT = 0x10
CONTROL_BIT = 0x20
DELETE_HORIZON_BIT = 0x40
_MARKER_BITS = TRANSACTIONAL_BIT | CONTROL_BIT
FLAGS_AT = 22
"""The position of the attributes' low byte, which has all of these bits."""

_PREFIX = Struct(">qi")
_PREFIX_AND_EPOCH = Struct(">qii")
_FRAME = Struct(">qiibIhi")
_EPOCH = Struct(">i")
_EPOCH_AT = 12
_CRC = Struct(">I")
_ATTRIBUTES_AND_COUNT = Struct(">h34xi")
_ATTRIBUTES = Struct(">h")
_MAX_TIMESTAMP = Struct(">q")
_MAX_TIMESTAMP_AT = 35


class BatchHeader(NamedTuple):
    """The 61 bytes of the header, in order. Timestamps are in milliseconds since the epoch; -1 always means "none"."""

    base_offset: int
    batch_length: int
    partition_leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    records_count: int

    @property
    def size(self) -> int:
        """The size of the whole batch in bytes."""
        return self.batch_length + LENGTH_OVERHEAD

    @property
    def last_offset(self) -> int:
        """The offset of the last record, even if compaction has removed that record."""
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        """The base offset of the next batch in a log without gaps."""
        return self.base_offset + self.last_offset_delta + 1

    def lacks_records_from(self, offset: int) -> bool:
        """Return whether an offset from `offset` to the batch's end has no record, as after a compaction."""
        return self.base_offset > offset or self.records_count <= self.last_offset_delta

    @property
    def compression(self) -> int:
        """The codec's number: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."""
        return self.attributes & COMPRESSION_MASK

    @property
    def is_log_append_time(self) -> bool:
        """Whether the broker set the timestamp; every record then has `max_timestamp`."""
        return bool(self.attributes & LOG_APPEND_TIME_BIT)

    @property
    def is_transactional(self) -> bool:
        """Whether the batch belongs to a transaction."""
        return bool(self.attributes & TRANSACTIONAL_BIT)

    @property
    def is_control(self) -> bool:
        """Whether the records are control records for brokers, not for consumers."""
        return bool(self.attributes & CONTROL_BIT)

    @property
    def is_marker(self) -> bool:
        """Whether this is the control batch that ends a transaction."""
        return self.attributes & _MARKER_BITS == _MARKER_BITS

    @property
    def has_delete_horizon(self) -> bool:
        """Whether `base_timestamp` is the time when the batch's tombstones may be removed (KIP-534)."""
        return bool(self.attributes & DELETE_HORIZON_BIT)


_new = tuple.__new__
"""Does what `BatchHeader._make` does, in half the time."""
_unpack = HEADER.unpack_from


def parse_header(buffer: Buffer, position: int = 0) -> BatchHeader:
    """Parse the header at `position`. Checks magic and length, but neither the CRC nor whether the records are
    complete.

    Raises CorruptBatchError.
    """
    if len(buffer) - position < HEADER_BYTES:
        raise CorruptBatchError(
            f"a record batch needs {HEADER_BYTES} bytes of header, {len(buffer) - position} are left"
        )
    header = _new(BatchHeader, _unpack(buffer, position))
    if header.magic != MAGIC:
        raise CorruptBatchError(f"record batch of magic {header.magic}: only magic {MAGIC} is supported")
    if header.batch_length < HEADER_BYTES - LENGTH_OVERHEAD:
        raise CorruptBatchError(f"record batch claims a length of {header.batch_length} bytes")
    return header


def validate_batch(buffer: Buffer, position: int = 0) -> BatchHeader:
    """Validate a whole batch at `position`: its size, CRC, counts and deltas.

    Raises CorruptBatchError for damage, InvalidRecordError for an intact batch that breaks a rule.
    """
    header = parse_header(buffer, position)
    end = position + header.batch_length + LENGTH_OVERHEAD
    if end > len(buffer):
        raise CorruptBatchError(f"record batch of {header.size} bytes is cut off after {len(buffer) - position}")
    crc = crc32c(memoryview(buffer)[position + CRC_FROM : end])
    if crc != header.crc:
        raise CorruptBatchError(
            f"record batch at offset {header.base_offset}: CRC-32C is {crc:#010x}, header says {header.crc:#010x}"
        )
    if header.records_count < 0 or header.last_offset_delta < 0:
        raise InvalidRecordError(
            f"record batch with {header.records_count} records and last offset delta {header.last_offset_delta}"
        )
    return header


def iter_headers(buffer: Buffer, position: int = 0) -> Iterator[tuple[int, BatchHeader]]:
    """Return (position, header) of the whole batches in a buffer, without checking CRCs; an incomplete last batch is
    omitted.
    """
    end = len(buffer)
    while end - position >= HEADER_BYTES:
        header = parse_header(buffer, position)
        if position + header.size > end:
            return
        yield position, header
        position += header.size


def iter_epoch_starts(buffer: Buffer) -> Iterator[tuple[int, int]]:
    """Return (leader epoch, base offset) of the first batch of each epoch, without creating header objects."""
    position, last, current, prefix = 0, len(buffer) - HEADER_BYTES, None, _PREFIX_AND_EPOCH.unpack_from
    while position <= last:
        base_offset, length, epoch = prefix(buffer, position)
        if epoch != current or length < HEADER_BYTES - LENGTH_OVERHEAD:
            current = parse_header(buffer, position).partition_leader_epoch
            yield epoch, base_offset
        position += length + LENGTH_OVERHEAD


def iter_validated(buffer: Buffer) -> Iterator[tuple[int, BatchHeader]]:
    """Return (position, header) of the batches that fill a buffer completely, each validated by `validate_batch`."""
    position, end = 0, len(buffer)
    while position < end:
        header = validate_batch(buffer, position)
        yield position, header
        position += header.batch_length + LENGTH_OVERHEAD


def whole_batches(
    buffer: Buffer,
    *,
    end_offset: int,
    expected: int,
    epoch_span: Callable[[int], tuple[int, int]],
    after_gaps: Mapping[int, int] | None = None,
    max_batches: int = maxsize,
) -> tuple[int, int, bool]:
    """Return how far undamaged whole batches reach, stopping before one that ends at or past `end_offset`.

    Returns (bytes, offset after the last batch or -1, whether damage ended the scan). A batch that is incomplete only
    because the buffer ends is not damage. The CRC does not cover the base offset and the leader epoch, so they are
    compared with the log's state. `expected` is the first base offset, and `after_gaps` has the base offsets by
    position, at least of the batches that follow a gap. `epoch_span` returns an offset's leader epoch and its end.

    This is the read path, so it creates no header objects.
    """
    size, position, next_offset = len(buffer), 0, -1
    view, right_epoch, epoch_end = memoryview(buffer), -1, -1
    frame, checksum, overhead = _FRAME.unpack_from, crc32c, LENGTH_OVERHEAD
    while size - position >= HEADER_BYTES and max_batches:
        max_batches -= 1
        base, length, epoch, magic, crc, _, last_delta = frame(buffer, position)
        end, last = position + length + overhead, base + last_delta
        if after_gaps:
            expected = after_gaps.get(position, expected)
        if magic != MAGIC or length < HEADER_BYTES - overhead or last_delta < 0 or base != expected:
            return position, next_offset, True
        if end > size:
            break
        if last >= epoch_end:
            right_epoch, epoch_end = epoch_span(last)
        if epoch != right_epoch or checksum(view[position + CRC_FROM : end]) != crc:
            return position, next_offset, True
        if last >= end_offset:
            break
        position, next_offset = end, last + 1
        expected = next_offset
    return position, next_offset, False


def batch_size(buffer: Buffer, position: int = 0) -> int:
    """Return the size of the batch that begins at `position`, from its first twelve bytes."""
    return int(_PREFIX.unpack_from(buffer, position)[1]) + LENGTH_OVERHEAD


def compression_and_count(buffer: Buffer) -> tuple[int, int]:
    """Return the codec number and the records count in the header of the first batch."""
    attributes, count = _ATTRIBUTES_AND_COUNT.unpack_from(buffer, CRC_FROM)
    return attributes & COMPRESSION_MASK, count


def assign(buffer: bytearray | memoryview, position: int, base_offset: int, leader_epoch: int) -> None:
    """Set a batch's base offset and partition leader epoch in place; the CRC covers neither."""
    length = _PREFIX.unpack_from(buffer, position)[1]
    _PREFIX.pack_into(buffer, position, base_offset, length)
    _EPOCH.pack_into(buffer, position + _EPOCH_AT, leader_epoch)


def set_log_append_time(buffer: bytearray, position: int, now_ms: int) -> None:
    """Set the broker's timestamp in a batch: attribute bit and max timestamp. The CRC is recomputed."""
    set_timestamps(buffer, position, parse_header(buffer, position).attributes | LOG_APPEND_TIME_BIT, now_ms)


def set_timestamps(buffer: bytearray, position: int, attributes: int, max_timestamp: int) -> BatchHeader:
    """Set attributes and max timestamp in place, and the CRC, unless they are right already. Returns the header."""
    header = parse_header(buffer, position)
    if (header.attributes, header.max_timestamp) == (attributes, max_timestamp):
        return header
    _ATTRIBUTES.pack_into(buffer, position + CRC_FROM, attributes)
    _MAX_TIMESTAMP.pack_into(buffer, position + _MAX_TIMESTAMP_AT, max_timestamp)
    with memoryview(buffer) as view:
        crc = crc32c(view[position + CRC_FROM : position + header.size])
    _CRC.pack_into(buffer, position + CRC_AT, crc)
    return header._replace(attributes=attributes, max_timestamp=max_timestamp, crc=crc)


def seal(header: BatchHeader, records: Buffer) -> bytes:
    """Build a batch from a header and its (compressed) records; this sets the length and the CRC."""
    length = HEADER_BYTES - LENGTH_OVERHEAD + len(records)
    head = bytearray(HEADER.pack(header.base_offset, length, *header[2:]))
    crc = crc32c(records, crc32c(bytes(head[CRC_FROM:])))
    _CRC.pack_into(head, CRC_AT, crc)
    return b"".join((head, records))


def empty_batch(header: BatchHeader) -> bytes:
    """Return a batch without its records. It keeps its offsets and its producer's sequence numbers."""
    attributes = header.attributes & ~(COMPRESSION_MASK | DELETE_HORIZON_BIT)
    return seal(header._replace(attributes=attributes, records_count=0), b"")


def batch_without_records(offset: int, leader_epoch: int, count: int = 1) -> bytes:
    """Return a batch that only takes `count` offsets, so that a log and its readers continue after a gap."""
    header = BatchHeader(
        base_offset=offset,
        batch_length=0,
        partition_leader_epoch=leader_epoch,
        magic=MAGIC,
        crc=0,
        attributes=0,
        last_offset_delta=count - 1,
        base_timestamp=NO_TIMESTAMP,
        max_timestamp=NO_TIMESTAMP,
        producer_id=NO_PRODUCER_ID,
        producer_epoch=-1,
        base_sequence=NO_SEQUENCE,
        records_count=0,
    )
    return seal(header, b"")
