"""Sparse offset index of a segment: offset -> position of a batch, in Kafka's `.index` format (relative offset 4,
position 4).

It is kept in memory and written when the segment is closed; if it is lost or damaged, it is rebuilt from the segment.

In a segment with gaps it also has an entry for the first batch and for each batch after a gap. So it determines all
base offsets, which the CRC of a batch does not cover. Release 0.1.0 reads such an index, and writes one without them.
"""

import sys
from array import array
from bisect import bisect_left, bisect_right
from itertools import pairwise

from ottla.storage.errors import UnreadableFileError

ENTRY_BYTES = 8
RELATIVE_OFFSET_MAX = 2**31 - 1


class OffsetIndex:
    """The positions of some batches of a segment, both columns strictly increasing."""

    __slots__ = ("_offsets", "_positions", "base_offset")

    def __init__(self, base_offset: int) -> None:
        self.base_offset = base_offset
        self._offsets = array("I")
        self._positions = array("I")

    def __len__(self) -> int:
        return len(self._offsets)

    def entry(self, index: int) -> tuple[int, int]:
        """Return (offset, position) of an entry."""
        return self._offsets[index] + self.base_offset, self._positions[index]

    def append(self, offset: int, position: int) -> None:
        """Add the position of the batch that begins with `offset`."""
        self._offsets.append(offset - self.base_offset)
        self._positions.append(position)

    def floor(self, offset: int) -> tuple[int, int]:
        """Return (offset, position) of the last indexed batch that begins at or before `offset`; (base offset, 0) if
        none.
        """
        relative = offset - self.base_offset
        index = bisect_right(self._offsets, relative) if relative >= 0 else 0
        if not index:
            return self.base_offset, 0
        return self._offsets[index - 1] + self.base_offset, self._positions[index - 1]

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

    def truncate(self, offset: int) -> None:
        """Remove the entries of batches that begin at or after `offset`."""
        relative = offset - self.base_offset
        keep = bisect_right(self._offsets, relative - 1) if relative > 0 else 0
        del self._offsets[keep:], self._positions[keep:]

    def encode(self) -> bytes:
        """Encode the index in Kafka's format: big-endian pairs."""
        pairs = array("I", bytes(len(self) * ENTRY_BYTES))
        pairs[0::2], pairs[1::2] = self._offsets, self._positions
        if sys.byteorder == "little":
            pairs.byteswap()
        return pairs.tobytes()

    @classmethod
    def decode(cls, base_offset: int, data: bytes, segment_bytes: int) -> "OffsetIndex":
        """Decode an index. Raises UnreadableFileError if it can't belong to a segment of this size."""
        if len(data) % ENTRY_BYTES:
            raise UnreadableFileError(f"offset index of {len(data)} bytes has an incomplete entry")
        pairs = array("I", data)
        if sys.byteorder == "little":
            pairs.byteswap()
        index = cls(base_offset)
        index._offsets, index._positions = pairs[0::2], pairs[1::2]
        if not _rising(index._offsets) or not _rising(index._positions):
            raise UnreadableFileError("offset index is not increasing")
        if index._positions and index._positions[-1] >= segment_bytes:
            raise UnreadableFileError("offset index points past the end of its segment")
        return index


def _rising(column: "array[int]") -> bool:
    return all(a < b for a, b in pairwise(column))
