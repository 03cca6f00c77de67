"""Sparse time index of a segment: timestamp -> offset, in Kafka's `.timeindex` format (timestamp 8, relative offset 4).

An entry (t, o) means that `t` is the largest timestamp up to the batch at `o`, and that this batch has it. So all
batches before that one have only smaller timestamps. The index has the largest timestamp up to each batch of the offset
index.

A segment may have 260,000 entries, so they are encoded by columns of four-byte *words*. Each entry has three:

    words[0::3]               words[1::3]              words[2::3]
    timestamp's high half  |  timestamp's low half  |  relative offset
"""

from array import array
from bisect import bisect_left, bisect_right

from ottla.storage.errors import UnreadableFileError
from ottla.storage.indexes.offset_index import big_endian, is_increasing
from ottla.storage.work_steps import RECORDS_PER_STEP, Steps

ENTRY_BYTES = 12


class TimeIndex:
    """The largest timestamps so far at some batches of a segment; both columns strictly increasing."""

    __slots__ = ("_offsets", "_timestamps", "base_offset")

    def __init__(self, base_offset: int) -> None:
        self.base_offset = base_offset
        self._timestamps = array("q")
        self._offsets = array("I")  # Relative to `base_offset`; one for each timestamp.

    def __len__(self) -> int:
        return len(self._timestamps)

    @property
    def last(self) -> tuple[int, int] | None:
        """(timestamp, offset) of the last entry."""
        return self.entry(len(self) - 1) if len(self) else None

    def entry(self, index: int) -> tuple[int, int]:
        """Return (timestamp, offset) of an entry."""
        return self._timestamps[index], self._offsets[index] + self.base_offset

    def append(self, timestamp_ms: int, offset: int) -> None:
        """Record that the batch that begins with `offset` has the largest timestamp so far; ignored if it is
        not larger.
        """
        relative = offset - self.base_offset
        if not self._timestamps or (timestamp_ms > self._timestamps[-1] and relative > self._offsets[-1]):
            self._timestamps.append(timestamp_ms)
            self._offsets.append(relative)

    def copy(self) -> TimeIndex:
        """Return a copy."""
        index = TimeIndex(self.base_offset)
        index._timestamps, index._offsets = self._timestamps[:], self._offsets[:]
        return index

    def rest(self, offset: int) -> Steps[TimeIndex]:
        """Return the index of a segment that begins with the batch at `offset`.

        The largest timestamp up to there counts as that batch's, because later, smaller ones have no entries.
        """
        index = TimeIndex(offset)
        for number in range(max(0, bisect_right(self._offsets, offset - self.base_offset) - 1), len(self)):
            timestamp_ms, at = self.entry(number)
            index.append(timestamp_ms, max(at, offset))
            if not number % RECORDS_PER_STEP:
                yield
        return index

    def offset_before(self, timestamp_ms: int) -> int:
        """Return the offset from which to search for the first record at or after `timestamp_ms`."""
        index = bisect_left(self._timestamps, timestamp_ms)
        return self._offsets[index - 1] + self.base_offset if index else self.base_offset

    def largest_before(self, end_offset: int) -> tuple[int, int] | None:
        """Return (timestamp, offset) of the last entry whose batch begins before `end_offset`."""
        index = bisect_left(self._offsets, end_offset - self.base_offset)
        return self.entry(index - 1) if index else None

    def truncate(self, offset: int) -> None:
        """Remove the entries of batches that begin at or after `offset`."""
        keep = bisect_left(self._offsets, offset - self.base_offset)
        del self._offsets[keep:], self._timestamps[keep:]

    def encode(self, start_offset: int = 0) -> bytes:
        """Encode the entries from an offset on in Kafka's format, big-endian."""
        first = bisect_left(self._offsets, start_offset - self.base_offset)
        halves = array("I", big_endian(self._timestamps[first:]).tobytes())
        words = array("I", bytes((len(self) - first) * ENTRY_BYTES))
        words[0::3], words[1::3], words[2::3] = halves[0::2], halves[1::2], big_endian(self._offsets[first:])
        return words.tobytes()

    @classmethod
    def decode(cls, base_offset: int, data: bytes) -> TimeIndex:
        """Decode an index. Raises UnreadableFileError if the data can't be an index."""
        if len(data) % ENTRY_BYTES:
            raise UnreadableFileError(f"time index of {len(data)} bytes has an incomplete entry")
        index, words = cls(base_offset), array("I", data)
        halves = array("I", bytes(len(data) // ENTRY_BYTES * 8))
        halves[0::2], halves[1::2] = words[0::3], words[1::3]
        index._timestamps, index._offsets = big_endian(array("q", halves.tobytes())), big_endian(words[2::3])
        if not is_increasing(index._timestamps) or not is_increasing(index._offsets):
            raise UnreadableFileError("time index is not increasing")
        return index
