"""The start offset of each leader epoch, which determines where to truncate (KIP-101, KIP-279, KIP-320). Pure."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from sys import maxsize
from typing import NamedTuple

UNDEFINED_EPOCH = -1
UNDEFINED_OFFSET = -1
NO_BATCH_HAS_THIS_EPOCH = 1 << 32
"""A check that expects this epoch at an offset finds the batch there damaged."""


class EpochEnd(NamedTuple):
    """The largest known epoch that is not above the requested one, and the first offset after it; -1, -1 if unknown."""

    epoch: int
    end_offset: int


UNDEFINED = EpochEnd(UNDEFINED_EPOCH, UNDEFINED_OFFSET)


class LeaderEpochs:
    """Epoch -> the first offset written in it, both strictly increasing."""

    __slots__ = ("_epochs", "_starts")

    def __init__(self, entries: Iterable[tuple[int, int]] = ()) -> None:
        self._epochs: list[int] = []
        self._starts: list[int] = []
        for epoch, start in entries:
            self.assign(epoch, start)

    def entries(self) -> list[tuple[int, int]]:
        """Return (epoch, start offset), oldest first."""
        return list(zip(self._epochs, self._starts, strict=True))

    @property
    def latest_epoch(self) -> int:
        """The latest epoch, or -1."""
        return self._epochs[-1] if self._epochs else UNDEFINED_EPOCH

    def assign(self, epoch: int, start_offset: int) -> bool:
        """Record that `epoch` begins at `start_offset`; older epochs are ignored. Returns whether anything changed.

        Epochs that began at or after that offset have no records left, so they are removed.
        """
        if epoch <= self.latest_epoch or epoch < 0:
            return False
        self.truncate_from_end(start_offset)
        self._epochs.append(epoch)
        self._starts.append(start_offset)
        return True

    def end_offset_for(self, epoch: int, log_end: int) -> EpochEnd:
        """Return where the largest known epoch <= `epoch` ended: the request of KIP-101 as refined by KIP-279.

        The latest epoch ends at the log end. An epoch older than all known ones ends where these begin. An epoch
        newer than all known ones is unknown: the requesting node knows more than this one.
        """
        if not self._epochs or epoch > self._epochs[-1] or epoch < 0:
            return UNDEFINED
        index = bisect_right(self._epochs, epoch)
        if index == len(self._epochs):
            return EpochEnd(self._epochs[-1], log_end)
        if index == 0:
            return EpochEnd(epoch, self._starts[0])
        return EpochEnd(self._epochs[index - 1], self._starts[index])

    def epoch_at(self, offset: int) -> int:
        """Return the epoch in which `offset` was written, or -1 if it is before all known epochs."""
        index = bisect_right(self._starts, offset)
        return self._epochs[index - 1] if index else UNDEFINED_EPOCH

    def span_at(self, offset: int) -> tuple[int, int]:
        """Return `epoch_at(offset)`, and the offset at which the next epoch begins."""
        index = bisect_right(self._starts, offset)
        end_offset = self._starts[index] if index < len(self._starts) else maxsize
        return self._epochs[index - 1] if index else UNDEFINED_EPOCH, end_offset

    def common_end(self, other: Sequence[tuple[int, int]]) -> int:
        """Return the offset before which another log has the same records, or -1 if the two have no common epoch.

        Args:
            other: The latest `entries` of that log.
        """
        end_offset = maxsize
        for epoch, start_offset in reversed(other):
            if epoch in self._epochs:
                return min(end_offset, self.end_offset_for(epoch, maxsize).end_offset)
            end_offset = start_offset
        return UNDEFINED_OFFSET

    def copy(self) -> LeaderEpochs:
        """Return a copy, which a thread can use while this object changes."""
        return LeaderEpochs(self.entries())

    def merged(self, entries: Iterable[tuple[int, int]]) -> LeaderEpochs:
        """Return a copy that also knows of these (epoch, offset of one of its batches)."""
        return LeaderEpochs(sorted([*self.entries(), *entries]))

    def truncate_from_end(self, end_offset: int) -> None:
        """Remove the epochs of a truncated log, which now ends at `end_offset`."""
        while self._starts and self._starts[-1] >= end_offset:
            self._starts.pop()
            self._epochs.pop()

    def truncate_from_start(self, start_offset: int) -> None:
        """Adjust the epochs after the log's start has moved: the epoch that spans `start_offset` begins there."""
        keep = bisect_right(self._starts, start_offset) - 1
        if keep < 0:
            return
        del self._starts[:keep], self._epochs[:keep]
        self._starts[0] = start_offset

    def clear(self) -> None:
        """Remove all epochs after the log was emptied."""
        self._starts.clear()
        self._epochs.clear()
