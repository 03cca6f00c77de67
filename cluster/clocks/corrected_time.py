"""Chooses a broker's time: its own clock while the other brokers agree with it, otherwise theirs. Pure."""

from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS

ACCEPTED_MS = 3_600_000
"""How long nothing expires after a jump that no other clock contradicts: that of a broker without others, or one of
most clocks ahead, which often share a machine or a time server. Meanwhile the later time is used: a machine may start
in 1970 and receive the correct time a minute later.
"""


class CorrectedTime:
    """Computes the time to use. Times are in milliseconds: now_ms is monotonic, wall_ms is the displayed time since the
    epoch.

    The class stores only differences between the two, so the next read detects that a clock was set.
    """

    def __init__(self) -> None:
        self.agrees = False
        """Whether the clock is correct, as far as the broker can know."""
        self.uncertain_ms = 0
        """By how much the time may be too late. Without a majority, a broker uses the latest clock for its timestamps:
        one that is too late keeps records too long, but one that is too early would delete them too soon.
        """
        self._trusted_offset: int | None = None
        self._was_confirmed = False
        """Whether a majority has told this process the time, so that it need not rely on any clock."""
        self._is_undisputed = False
        self._behind_ms = 0
        self._median_offset: int | None = None
        self._lowest = self._highest = 0
        self._alone = False
        self._jumped_ms: int | None = None
        self._accepted_median_offset: int | None = None
        self._median_jumped_ms: int | None = None
        """Since when the median has been ahead of the accepted one."""

    def may_delete(self, now_ms: int) -> bool:
        """Return whether records may be deleted because of their age, as of the last `read`."""
        return self.agrees and not self._doubts_median(now_ms)

    def read(self, wall_ms: int, now_ms: int) -> int:
        """Return the time to use, in ms since the epoch."""
        wall_offset = wall_ms - now_ms
        if self._lowest < wall_offset < self._highest:
            # This is read for each batch of records, and almost always there is nothing to check.
            self.agrees, self._trusted_offset = True, wall_offset
            return wall_ms
        if self._median_offset is not None:
            self.agrees, self._trusted_offset = False, self._median_offset
        else:
            self.agrees = self._is_steady(wall_offset, now_ms) and self._is_undisputed
            assert self._trusted_offset is not None
            if self._alone:
                return now_ms + max(wall_offset, self._trusted_offset)
        assert self._trusted_offset is not None
        return now_ms + self._trusted_offset + self._behind_ms

    def compared(self, median_ms: int, wall_ms: int, now_ms: int, *, alone: bool, off_ms: int = 0) -> None:
        """Process the median of all clocks, which the controller has sent.

        It is -1 if the clocks disagree, or if the controller does not know it yet. `off_ms` says how far this broker's
        clock is ahead of one that disagrees.
        """
        self._alone = alone
        self._median_offset, self._lowest, self._highest = None, 0, 0
        if median_ms >= 0:
            self._median_offset = median = median_ms - now_ms
            self._lowest, self._highest = median - SKEW_MAX_MS, median + SKEW_MAX_MS
            self._was_confirmed, self._behind_ms, self.uncertain_ms = True, 0, 0
            self._note_median(median, now_ms)
        self._is_undisputed = alone or (self._was_confirmed and not off_ms)
        self.read(wall_ms, now_ms)
        if off_ms and not self._was_confirmed:
            assert self._trusted_offset is not None
            other_ms = wall_ms - off_ms - now_ms - self._trusted_offset
            self._behind_ms, self.uncertain_ms = max(other_ms, 0), abs(other_ms)

    def _note_median(self, offset: int, now_ms: int) -> None:
        """Accept the median, unless it has recently jumped ahead. An earlier time deletes nothing too soon."""
        if self._accepted_median_offset is not None and offset - self._accepted_median_offset >= SKEW_MAX_MS:
            if self._median_jumped_ms is None:
                self._median_jumped_ms = now_ms
            if self._doubts_median(now_ms):
                return
        self._accepted_median_offset, self._median_jumped_ms = offset, None

    def _doubts_median(self, now_ms: int) -> bool:
        return self._median_jumped_ms is not None and now_ms - self._median_jumped_ms < ACCEPTED_MS

    def _is_steady(self, wall_offset: int, now_ms: int) -> bool:
        """Whether the clock has continued without a jump."""
        if self._trusted_offset is None or abs(wall_offset - self._trusted_offset) < SKEW_MAX_MS:
            self._trusted_offset, self._jumped_ms = wall_offset, None
            return True
        if self._jumped_ms is None:
            self._jumped_ms = now_ms
        if self._alone and now_ms - self._jumped_ms >= ACCEPTED_MS:
            self._trusted_offset, self._jumped_ms = wall_offset, None
            return True
        return False
