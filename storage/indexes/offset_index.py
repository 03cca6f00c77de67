"""Sparse offset index of a segment: offset -> position of a batch, in Kafka's `.index` format (relative offset 4,
position 4).

It is kept in memory and written when the segment is closed; if it is lost or damaged, it is rebuilt from the segment.

In a segment with gaps it also has an entry for the first batch and for each batch after a gap. So it determines all
base offsets, which the CRC of a batch does not cover. A stored index may lack these entries (`knows_gaps`).

An entry also has the CRC of its batch and the sum of the CRCs before it, which tie the batches to this log. They have a
file of their own.
"""

import sys
from array import array
from bisect import bisect_left, bisect_right
from operator import lt
from typing import NamedTuple

from ottla.records.batch import BatchHeader
from ottla.storage.errors import UnreadableFileError
from ottla.storage.work_steps import RECORDS_PER_STEP, Steps

ENTRY_BYTES = 8
RELATIVE_OFFSET_MAX = 2**31 - 1
UNKNOWN_CRC = 0
CRC_MASK = 2**32 - 1


class CrcSum(NamedTuple):
    """Identifies the batches before a position of a segment: the low 32 bits of the sum of their CRCs.

    Their leader epochs are added, too, because the CRCs do not cover them.
    """

    position: int
    value: int


def summand_of(header: BatchHeader) -> int:
    """Return what a batch adds to a `CrcSum`."""
    return header.crc + (header.partition_leader_epoch & CRC_MASK)


class OffsetIndex:
    """The positions of some batches of a segment, with strictly increasing offsets and positions."""

    __slots__ = ("_crcs", "_offsets", "_positions", "_sums", "base_offset", "has_crcs")

    def __init__(self, base_offset: int) -> None:
        self.base_offset = base_offset
        # Four columns of the same length. The offsets are relative to `base_offset`.
        self._offsets = array("I")
        self._positions = array("I")
        self._crcs = array("I")
        self._sums = array("I")
        self.has_crcs = True
        """Whether the entries have CRCs and sums. An index that was stored without their file has none."""

    def __len__(self) -> int:
        return len(self._offsets)

    def entry(self, index: int) -> tuple[int, int]:
        """Return (offset, position) of an entry."""
        return self._offsets[index] + self.base_offset, self._positions[index]

    def append(self, offset: int, position: int, crc: int = UNKNOWN_CRC, crc_sum: int = 0) -> None:
        """Add the position of the batch that begins with `offset`. `crc_sum` is that of the batches before it."""
        self._offsets.append(offset - self.base_offset)
        self._positions.append(position)
        self._crcs.append(crc)
        self._sums.append(crc_sum & CRC_MASK)

    def copy(self) -> OffsetIndex:
        """Return a copy that a thread can use while this index changes."""
        return self.entries_from(self.base_offset)

    def floor(self, offset: int) -> tuple[int, int]:
        """Return (offset, position) of the last indexed batch that begins at or before `offset`; (base offset, 0) if
        none.
        """
        index = bisect_right(self._offsets, offset - self.base_offset)
        if not index:
            return self.base_offset, 0
        return self._offsets[index - 1] + self.base_offset, self._positions[index - 1]

    def floor_of_position(self, position: int) -> int:
        """Return the offset of the last indexed batch that begins at or before `position`; the base offset if none."""
        index = bisect_right(self._positions, position)
        return self.entry(index - 1)[0] if index else self.base_offset

    @property
    def knows_gaps(self) -> bool:
        """Whether each batch after a gap has an entry. An entry for the first batch says so."""
        return bool(self._positions) and not self._positions[0]

    def higher(self, offset: int) -> tuple[int, int] | None:
        """Return (offset, position) of the first indexed batch that begins after `offset`."""
        index = bisect_right(self._offsets, offset - self.base_offset)
        return self.entry(index) if index < len(self) else None

    def offset_at(self, position: int, default: int) -> int:
        """Return the base offset of the batch at `position`, or `default` if it has no entry."""
        index = bisect_left(self._positions, position)
        return self.entry(index)[0] if index < len(self) and self._positions[index] == position else default

    def offsets_from(self, position: int, length: int, max_entries: int) -> dict[int, int]:
        """Return the first entries within `length` bytes from `position` on: distance from there -> offset."""
        first = bisect_left(self._positions, position)
        entries = slice(first, min(first + max_entries, bisect_left(self._positions, position + length)))
        pairs = zip(self._positions[entries], self._offsets[entries], strict=True)
        return {at - position: relative + self.base_offset for at, relative in pairs}

    def sum_until(self, position: int) -> CrcSum:
        """Return the sum of the last entry at or before `position`, or that of the segment's start."""
        index = bisect_right(self._positions, position) - 1
        return CrcSum(self._positions[index], self._sums[index]) if index >= 0 else CrcSum(0, 0)

    def sum_from(self, position: int) -> CrcSum | None:
        """Return the sum of the first entry at or after `position`."""
        index = bisect_left(self._positions, position)
        return CrcSum(self._positions[index], self._sums[index]) if index < len(self._positions) else None

    def crc_at(self, position: int) -> int:
        """Return the CRC of the batch at `position`, or UNKNOWN_CRC if it has no entry."""
        index = bisect_left(self._positions, position)
        return self._crcs[index] if index < len(self) and self._positions[index] == position else UNKNOWN_CRC

    def crcs_around(self, position: int, stop: int) -> list[tuple[int, int]]:
        """Return (position, CRC) from the last entry at or before `position` to the first at or after `stop`."""
        positions = self._positions
        if positions and positions[-1] <= position:
            # Readers at the log's end take this path.
            return [(positions[-1], self._crcs[-1])]
        entries = slice(max(0, bisect_right(positions, position) - 1), bisect_left(positions, stop) + 1)
        return list(zip(positions[entries], self._crcs[entries], strict=True))

    def truncate(self, offset: int) -> None:
        """Remove the entries of batches that begin at or after `offset`."""
        keep = bisect_left(self._offsets, offset - self.base_offset)
        del self._offsets[keep:], self._positions[keep:], self._crcs[keep:], self._sums[keep:]

    def encode(self) -> bytes:
        """Encode the index in Kafka's format: big-endian pairs."""
        pairs = array("I", bytes(len(self) * ENTRY_BYTES))
        pairs[0::2], pairs[1::2] = self._offsets, self._positions
        return big_endian(pairs).tobytes()

    def encode_crcs(self) -> bytes:
        """Encode the CRCs of the entries, and then their sums."""
        return big_endian(self._crcs + self._sums).tobytes()

    def entries_from(self, offset: int) -> OffsetIndex:
        """Return a copy of the entries of the batches that begin at or after `offset`."""
        index, first = OffsetIndex(self.base_offset), bisect_left(self._offsets, offset - self.base_offset)
        index._offsets, index._positions = self._offsets[first:], self._positions[first:]
        index._crcs, index._sums, index.has_crcs = self._crcs[first:], self._sums[first:], self.has_crcs
        return index

    def rest(self, offset: int) -> Steps[OffsetIndex]:
        """Return the index of a segment that begins with the indexed batch at `offset`."""
        first = bisect_left(self._offsets, offset - self.base_offset)
        position, crc_sum = self._positions[first], self._sums[first]
        index = OffsetIndex(offset)
        index.has_crcs = self.has_crcs
        for number in range(first if self.knows_gaps else first + 1, len(self)):
            at = self._positions[number] - position
            index.append(self._offsets[number] + self.base_offset, at, self._crcs[number], self._sums[number] - crc_sum)
            if not number % RECORDS_PER_STEP:
                yield
        return index

    @classmethod
    def decode(cls, base_offset: int, data: bytes, segment_bytes: int, crcs: bytes | None = None) -> OffsetIndex:
        """Decode an index. Raises UnreadableFileError if it can't belong to a segment of this size."""
        if len(data) % ENTRY_BYTES:
            raise UnreadableFileError(f"offset index of {len(data)} bytes has an incomplete entry")
        pairs = big_endian(array("I", data))
        index = cls(base_offset)
        index._offsets, index._positions = pairs[0::2], pairs[1::2]
        columns = big_endian(array("I", crcs or bytes(len(data))))
        index._crcs, index._sums, index.has_crcs = columns[: len(index)], columns[len(index) :], crcs is not None
        if not is_increasing(index._offsets) or not is_increasing(index._positions):
            raise UnreadableFileError("offset index is not increasing")
        if index._positions and index._positions[-1] >= segment_bytes:
            raise UnreadableFileError("offset index points past the end of its segment")
        return index


def big_endian(column: array[int]) -> array[int]:
    """Convert numbers to or from big-endian, in place."""
    if sys.byteorder == "little":
        column.byteswap()
    return column


def is_increasing(column: array[int]) -> bool:
    """Return whether each number is larger than the one before it."""
    return all(map(lt, column, column[1:], strict=False))
