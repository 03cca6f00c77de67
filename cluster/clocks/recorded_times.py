"""Corrects timestamps that a wall clock recorded while it was behind. Pure.

A machine may start in 1970 and receive the correct time a minute later. Records from that minute must not expire.
"""

from typing import NamedTuple

from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS


class ClockLag(NamedTuple):
    """Times from first_ms to last_ms (since the epoch) were recorded by a clock that was by_ms behind."""

    first_ms: int
    last_ms: int
    by_ms: int

    def corrected(self, noted_ms: int) -> int:
        """Return the time that the corrected clock would have recorded."""
        return noted_ms + self.by_ms * (self.first_ms <= noted_ms <= self.last_ms)


class RecordedTimes:
    """Finds the recorded times that are wrong after the clock has been set.

    now_ms is monotonic; wall_ms is the clock that times are recorded with.
    """

    def __init__(self, now_ms: int, wall_ms: int) -> None:
        self._since = now_ms, wall_ms

    def behind(self, now_ms: int, wall_ms: int) -> ClockLag | None:
        """Return the necessary correction once, after the clock is known to be correct. Usually there is none."""
        began_ms, first_ms = self._since
        last_ms = first_ms + now_ms - began_ms
        by_ms = wall_ms - last_ms
        if abs(by_ms) < SKEW_MAX_MS:
            return None
        self._since = now_ms, wall_ms
        return ClockLag(first_ms, last_ms, by_ms) if by_ms > 0 else None
