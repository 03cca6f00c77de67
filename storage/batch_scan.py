"""Searches the batches of a file: to find an offset, to sum their CRCs, and to tell a torn tail from damage.

`log_recovery` defines these faults.
"""

from struct import Struct

from crc32c import crc32c

from ottla.records.batch import CRC_FROM, HEADER_BYTES, MAGIC, parse_header
from ottla.records.errors import CorruptBatchError
from ottla.storage.disk import DiskFile, ReadAt

SCAN_BYTES = 1024 * 1024
SEEK_BYTES = 8 * 1024
OFFSET_LEAP_MAX = 2**40
"""A batch found after damage is accepted only if its offset is at most this far ahead."""
LENGTH_END = 12
"""A batch begins with its base offset and its length, which is never zero."""
MAGIC_AT = 16
SECTOR_BYTES = 512
"""A disk stores at least this many aligned bytes together."""
_length_epoch_crc = Struct(">8xIIxI").unpack_from


def seek(read: ReadAt, start: tuple[int, int], stop: int, offset: int) -> tuple[int, int] | None:
    """Return (base offset, position) of the batch that contains `offset`, or None if all batches end before it.

    The search begins at the batch whose pair is `start`; no offset is missing from there to the position `stop`. It
    checks the CRC of the batches that it passes, but not of the one that it returns. Raises CorruptBatchError, OSError.
    """
    expected, position = start
    chunk, origin = memoryview(b""), position  # The file's bytes from `origin` on.
    while position < stop:
        if len(chunk) - (position - origin) < HEADER_BYTES:
            chunk, origin = read(position, min(SEEK_BYTES, stop - position)), position
        header = parse_header(chunk, position - origin)
        if header.base_offset != expected or position + header.size > stop:
            raise CorruptBatchError(f"the batch at byte {position} has a wrong offset or length")
        if header.next_offset > offset:
            return expected, position
        if len(chunk) - (position - origin) < header.size:
            chunk, origin = read(position, header.size), position
        if crc32c(chunk[position - origin + CRC_FROM : position - origin + header.size]) != header.crc:
            raise CorruptBatchError(f"the CRC-32C of the batch at byte {position} does not match")
        expected, position = header.next_offset, position + header.size
    return None


def sum_crcs(chunk: memoryview, origin: int, position: int, stop: int) -> tuple[int, int]:
    """Return the position after the batches from `position` to `stop`, and what their headers add to a `CrcSum`.

    `chunk` has the file's bytes from `origin` on. The sum ends at a header outside of it, or at an impossible length.
    """
    at, limit, total = position - origin, min(stop - origin, len(chunk) - CRC_FROM + 1), 0
    while at < limit:
        length, epoch, crc = _length_epoch_crc(chunk, at)
        if length < HEADER_BYTES - LENGTH_END:
            break
        at += length + LENGTH_END
        total += crc + epoch
    return origin + at, total


def valid_batch_from(file: DiskFile, position: int, stop: int, *, first_offset: int, next_offset: int) -> int | None:
    """Return the position of a complete, valid batch of the log in [position, stop), or None.

    The file begins at `first_offset`, and the batch at `position` should begin at `next_offset`.

    A torn write has no valid batch after it; damage in the middle has one (FAST'18, protocol-aware recovery). A valid
    batch at `position` itself is damage, too: an offset, which the CRC does not cover, is wrong. A later batch whose
    offset is not higher is part of a torn record: records may contain batches, as delayed records do. Raises OSError.
    """
    origin = position
    while origin + HEADER_BYTES <= stop:
        window = bytes(file.read(origin, min(SCAN_BYTES + HEADER_BYTES, stop - origin)))
        at = window.find(MAGIC, MAGIC_AT)
        while 0 <= at < SCAN_BYTES + MAGIC_AT:
            begin = at - MAGIC_AT
            min_offset = first_offset if origin + begin == position else next_offset + 1
            if _is_batch(file, window, begin, origin, stop, min_offset):
                return origin + begin
            at = window.find(MAGIC, at + 1)
        origin += SCAN_BYTES
    return None


def has_blank_sector(file: DiskFile, position: int, stop: int, base_offset: int) -> bool:
    """Return whether the damaged bytes [position, stop) look as if a sector was never written. Raises OSError.

    Such a sector has only zeros, from its beginning or from the end of the synced bytes on. A batch with `base_offset`
    should begin at `position`, and its first few bytes are zeros in an intact file, too.
    """
    first_end = position - position % SECTOR_BYTES + SECTOR_BYTES
    head = bytes(file.read(position, first_end - position))
    must_be_nonzero = len(head) >= LENGTH_END or any(base_offset.to_bytes(8)[: len(head)])
    if must_be_nonzero and not any(head):
        return True
    blank = bytes(SECTOR_BYTES)
    for origin in range(first_end, stop, SCAN_BYTES):
        window = file.read(origin, min(SCAN_BYTES, stop - origin) + SECTOR_BYTES - 1)
        if any(window[at : at + SECTOR_BYTES] == blank for at in range(0, len(window), SECTOR_BYTES)):
            return True
    return False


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
