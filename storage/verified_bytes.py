"""Tracks the parts of a file that this process has verified, so that their checksums are not computed again. Pure."""

from bisect import bisect_left, bisect_right
from sys import maxsize

RANGES_MAX = 64
"""The maximum number of separate ranges per file. Readers move forward, so the ranges that they have read merge."""


class VerifiedBytes:
    """Verified ranges. At first this is everything from `start` on; an earlier process has written the part before."""

    __slots__ = ("_begins", "_ends")

    def __init__(self, start: int) -> None:
        self._begins = [start]
        self._ends = [maxsize]

    def after(self, position: int) -> int:
        """Return how many bytes from `position` on are verified."""
        index = bisect_right(self._begins, position) - 1
        return max(0, self._ends[index] - position) if index >= 0 else 0

    def add(self, begin: int, end: int) -> None:
        """Mark a range as verified."""
        first, behind = bisect_left(self._ends, begin), bisect_right(self._begins, end)
        if first < behind:
            begin, end = min(begin, self._begins[first]), max(end, self._ends[behind - 1])
        self._begins[first:behind], self._ends[first:behind] = [begin], [end]
        if len(self._begins) > RANGES_MAX:
            sizes = [end - begin for begin, end in zip(self._begins, self._ends, strict=True)]
            shortest = sizes.index(min(sizes))
            del self._begins[shortest], self._ends[shortest]
