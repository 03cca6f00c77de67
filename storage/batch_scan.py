"""Scans the batches of a file: to rebuild indexes, to find an offset, and to tell a torn tail from damage."""

from collections.abc import Iterator
from typing import NamedTuple

from crc32c import crc32c

from ottla.records.batch import CRC_FROM, HEADER_BYTES, MAGIC, BatchHeader, parse_header
from ottla.records.errors import CorruptBatchError
from ottla.records.transactions import Marker, marker_at
from ottla.storage.disk import DiskFile, ReadAt

SCAN_BYTES = 1024 * 1024
SEEK_BYTES = 8 * 1024
OFFSET_LEAP_MAX = 2**40
"""A batch found after damage is accepted only if its offset is at most this far ahead."""
_MAGIC_AT = 16


class Damage(NamedTuple):
    """From `position` on, the file has no valid record batches."""

    position: int
    reason: str


class DamageError(Exception):
    """Ends a scan; `damage` describes why."""

    def __init__(self, damage: Damage) -> None:
        super().__init__(damage.reason)
        self.damage = damage


def scan_batches(
    read: ReadAt, position: int, stop: int, *, verify: bool, chunk_bytes: int = SCAN_BYTES
) -> Iterator[tuple[int, BatchHeader]]:
    """Return (position, header) of the batches in [position, stop); `verify` checks their CRCs.

    Offsets must increase. Raises DamageError at the first incomplete or invalid batch, and OSError.
    """
    chunk, origin, next_offset = memoryview(b""), position, 0
    while position < stop:
        at = position - origin
        if len(chunk) - at < HEADER_BYTES:
            chunk, origin, at = read(position, min(chunk_bytes, stop - position)), position, 0
        try:
            header = parse_header(chunk, at)
        except CorruptBatchError as error:
            raise DamageError(Damage(position, str(error))) from None
        if position + header.size > stop:
            raise DamageError(Damage(position, f"a batch of {header.size} bytes is cut off"))
        if header.last_offset_delta < 0 or header.base_offset < next_offset:
            raise DamageError(Damage(position, f"offset {header.base_offset} is out of place"))
        if verify:
            if len(chunk) - at < header.size:
                length = max(chunk_bytes, header.size)
                chunk, origin, at = read(position, min(length, stop - position)), position, 0
            if crc32c(chunk[at + CRC_FROM : at + header.size]) != header.crc:
                raise DamageError(Damage(position, "CRC-32C does not match"))
        yield position, header
        position += header.size
        next_offset = header.next_offset


def read_marker(file: DiskFile, position: int, header: BatchHeader) -> Marker | None:
    """Return the marker in a scanned batch, or None if it is another kind of batch. Raises DamageError, OSError."""
    if not header.is_marker:
        return None
    batch = file.read(position, header.size)
    if crc32c(batch[CRC_FROM:]) != header.crc:
        raise DamageError(Damage(position, "CRC-32C does not match"))
    return marker_at(batch, 0, header)


def seek(read: ReadAt, start: tuple[int, int], stop: int, offset: int, *, contiguous: bool) -> tuple[int, int] | None:
    """Return (base offset, position) of the first batch that ends at or after `offset`. start: the same pair for the
    batch at which the search begins.

    Returns None if all batches end before. Raises DamageError, also for a gap in a `contiguous` log, and OSError.
    """
    expected = start[0]
    # If gaps are allowed, only the CRC shows that a batch has a wrong last offset.
    batches = scan_batches(read, start[1], stop, verify=not contiguous, chunk_bytes=SEEK_BYTES)
    for position, header in batches:
        if contiguous and header.base_offset != expected:
            raise DamageError(Damage(position, f"offset {header.base_offset} instead of {expected}"))
        expected = header.next_offset
        if expected > offset:
            return header.base_offset, position
    return None


def valid_batch_from(file: DiskFile, position: int, stop: int, *, first_offset: int, next_offset: int) -> int | None:
    """Return the position of a complete, valid batch of the log in [position, stop), or None.

    first_offset: the first offset of the file. next_offset: the offset that the batch at `position` should have.

    A torn write has no valid batch after it; damage in the middle has one (FAST'18, protocol-aware recovery). A valid
    batch at `position` itself is damage, too: an offset, which the CRC does not cover, is wrong. A later batch whose
    offset is not higher is part of a torn record: records may contain batches, as delayed records do. Raises OSError.
    """
    origin = position
    while origin + HEADER_BYTES <= stop:
        window = bytes(file.read(origin, min(SCAN_BYTES + HEADER_BYTES, stop - origin)))
        at = window.find(MAGIC, _MAGIC_AT)
        while 0 <= at < SCAN_BYTES + _MAGIC_AT:
            begin = at - _MAGIC_AT
            min_offset = first_offset if origin + begin == position else next_offset + 1
            if _is_batch(file, window, begin, origin, stop, min_offset):
                return origin + begin
            at = window.find(MAGIC, at + 1)
        origin += SCAN_BYTES
    return None


def _is_batch(file: DiskFile, window: bytes, begin: int, origin: int, stop: int, min_offset: int) -> bool:
    try:
        header = parse_header(window, begin)
    except CorruptBatchError:
        return False
    if header.last_offset_delta < 0 or origin + begin + header.size > stop:
        return False
    if not min_offset <= header.base_offset < min_offset + OFFSET_LEAP_MAX:
        return False
    batch = file.read(origin + begin, header.size)
    return crc32c(batch[CRC_FROM:]) == header.crc
