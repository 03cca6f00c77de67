"""Several consecutive batches, as returned by a fetch."""

import struct
from collections.abc import Iterator

from ottla.records.batch import BatchHeader, iter_headers
from ottla.records.buffer import Buffer
from ottla.records.compression import MAX_DECOMPRESSED_BYTES
from ottla.records.errors import InvalidRecordError
from ottla.records.record import UNREADABLE, Record, decode_batch

# Base offset, batch length and last offset delta. The fields between the last two are skipped.
_SPAN = struct.Struct(">qi4x1x4x2xi")
_LENGTH_AND_COUNT = struct.Struct(">8xi45xi")
_LENGTH_OVERHEAD = 12


class UnreadableBatchError(InvalidRecordError):
    """Some records from first_offset up to next_offset, exclusive, cannot be decoded."""

    def __init__(self, message: str, header: BatchHeader) -> None:
        super().__init__(message)
        self.first_offset = header.base_offset
        self.next_offset = header.next_offset


def end_offset(batches: Buffer) -> int:
    """Return the offset after the last record of whole batches, of which there must be at least one."""
    position = 0
    size = len(batches)
    while True:
        base, length, last_delta = _SPAN.unpack_from(batches, position)
        position += length + _LENGTH_OVERHEAD
        if position >= size:
            return int(base + last_delta + 1)


def batch_count(batches: Buffer) -> int:
    """Return the number of whole batches."""
    position = count = 0
    while position < len(batches):
        position += _SPAN.unpack_from(batches, position)[1] + _LENGTH_OVERHEAD
        count += 1
    return count


def decode_batches(batches: Buffer, *, max_bytes: int = MAX_DECOMPRESSED_BYTES) -> Iterator[Record]:
    """Decode all records except control records. Raises UnreadableBatchError while iterating."""
    for position, header in iter_headers(batches):
        if header.is_control:
            continue
        try:
            yield from decode_batch(batches, position, max_bytes=max_bytes)
        except UNREADABLE as error:
            raise UnreadableBatchError(str(error), header) from error


def without_empty_batches(batches: memoryview) -> memoryview:
    """Return the batches that have records: the same object if all have."""
    parts, start, position, size = [], 0, 0, len(batches)
    while position < size:
        length, count = _LENGTH_AND_COUNT.unpack_from(batches, position)
        end = position + length + _LENGTH_OVERHEAD
        if not count:
            parts.append(batches[start:position])
            start = end
        position = end
    return memoryview(b"".join((*parts, batches[start:]))) if parts else batches
