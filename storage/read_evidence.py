"""Shows whether the batches that a read returns are those that the log has written, and not another log's.

`chunk` is always the result of the read: the file's bytes from `origin` on.
"""

from struct import Struct
from typing import NamedTuple

from ottla.records.batch import CRC_AT, HEADER_BYTES
from ottla.records.errors import CorruptBatchError
from ottla.storage.batch_scan import sum_crcs
from ottla.storage.disk import ReadAt
from ottla.storage.indexes.offset_index import CRC_MASK
from ottla.storage.segment_check import SUM_STEP_BYTES, Fingerprint, has_other_batch

_crc_in = Struct(f">{CRC_AT}xI").unpack_from


class Sums(NamedTuple):
    """The `CrcSum`s before and after the bytes of a read. They cover every batch."""

    start: int
    start_sum: int
    stop: int
    stop_sum: int

    def compare(self, read: ReadAt, chunk: memoryview, origin: int) -> None:
        """Raise CorruptBatchError unless the batches between the two sums add up. Raises OSError."""
        position, total, stop, expected = self
        while position < stop:
            if origin <= position <= origin + len(chunk) - HEADER_BYTES:
                reached, crcs = sum_crcs(chunk, origin, position, stop)
            else:
                length = min(SUM_STEP_BYTES, (origin + HEADER_BYTES if position < origin else stop) - position)
                reached, crcs = sum_crcs(read(position, length), position, position, stop)
            if reached == position:
                break
            position, total = reached, total + crcs
        if position != stop or total & CRC_MASK != expected:
            raise CorruptBatchError(f"a batch between the bytes {self.start} and {stop} has changed")

    def sum_at(self, position: int, chunk: memoryview, origin: int) -> int | None:
        """Return the sum at a batch of a compared chunk, if that is cheap. The next read need not go back then."""
        if position == self.stop:
            return self.stop_sum
        if self.stop - position > SUM_STEP_BYTES:
            return None
        reached, crcs = sum_crcs(chunk, origin, position, self.stop)
        return (self.stop_sum - crcs) & CRC_MASK if reached == self.stop else None


class Crcs(NamedTuple):
    """The CRCs of some batches, for a read that has no sums."""

    entries: list[tuple[int, int]]
    """The positions and the CRCs of the index entries within and around the bytes of the read."""
    fingerprint: Fingerprint | None

    def compare(self, read: ReadAt, chunk: memoryview, origin: int) -> None:
        """Raise CorruptBatchError if one of these batches was replaced. Raises OSError."""
        if self.fingerprint is not None and not self.fingerprint.matches_start(read):
            raise CorruptBatchError("its first batch has changed")
        last_header = origin + len(chunk) - HEADER_BYTES
        for at, crc in self.entries:
            matches = origin <= at <= last_header and _crc_in(chunk, at - origin)[0] == crc
            if not matches and has_other_batch(read, at, crc):
                raise CorruptBatchError(f"the batch at byte {at} was replaced with another one")


Evidence = Sums | Crcs
