"""Decides how many jobs the next pull of a group may get under max.deliveries.per.second and max.in.progress. Pure.

The rate holds for every second, wherever it begins. A token bucket would allow twice as many after an idle time.

Both limits outlast a change of the coordinator. The group leases nothing while it takes a partition over, because that
may bring leases. With a rate, a new instance waits one second more: it does not know when the last ones were granted.
"""

import math
from collections import deque
from typing import NamedTuple

from ottla.kraft.metadata.group_config import PullLimits
from ottla.retries.core.partition_work import QueueLimit

WINDOW_S = 1.0
TAKEOVER_MAX_S = 10.0
"""After this time, a partition that is still missing no longer holds back the others."""


class _Grant(NamedTuple):
    until_s: float
    """When it leaves the window."""
    jobs: int


class PullLimiter:
    """Counts the deliveries of the last second. The limits are arguments, because they may change at any time."""

    def __init__(self) -> None:
        self._takeover_ends_s: float | None = None
        """When a missing partition stops holding back the others; None while all leases are known."""
        self._known_s = math.inf
        """When the first takeover has ended."""
        self._recent: deque[_Grant] = deque()
        """The grants in the window, oldest first."""
        self._recent_count = 0
        """The sum of their jobs."""
        self._full_until_s = -math.inf
        """When the last grant that filled the window leaves it."""

    def note_takeover(self, now_s: float, *, is_complete: bool) -> None:
        """Say whether the leases of all partitions are known now. Call it before `room`."""
        if is_complete:
            self._takeover_ends_s = None
        elif self._takeover_ends_s is None:
            self._takeover_ends_s = now_s + TAKEOVER_MAX_S
        if not self._is_taking_over(now_s):
            self._known_s = min(self._known_s, now_s)

    def _is_taking_over(self, now_s: float) -> bool:
        return self._takeover_ends_s is not None and now_s < self._takeover_ends_s

    def room(self, limits: PullLimits, leased: int, wanted: int, now_s: float) -> int:
        """Return how many of the `wanted` jobs may be leased now, while clients have `leased` others."""
        if self._is_taking_over(now_s) or (limits.per_second and now_s < self._known_s + WINDOW_S):
            return 0
        while self._recent and self._recent[0].until_s <= now_s:
            self._recent_count -= self._recent.popleft().jobs
        if limits.per_second:
            wanted = min(wanted, limits.per_second - self._recent_count)
        if limits.in_progress:
            wanted = min(wanted, limits.in_progress - leased)
        return max(wanted, 0)

    def note_leased(self, limits: PullLimits, count: int, now_s: float) -> None:
        """Count jobs that `room` has allowed."""
        if limits.per_second and count:
            self._recent.append(_Grant(now_s + WINDOW_S, count))
            self._recent_count += count
            if self._recent_count >= limits.per_second:
                self._full_until_s = now_s + WINDOW_S

    def next_check_s(self, now_s: float) -> float | None:
        """Return when `room` may grow although no lease has ended and no partition was taken over."""
        if self._is_taking_over(now_s):
            return self._takeover_ends_s
        times_s = (self._known_s + WINDOW_S, self._recent[0].until_s if self._recent else now_s)
        return min((time_s for time_s in times_s if time_s > now_s), default=None)

    def reached(self, limits: PullLimits, leased: int, now_s: float) -> QueueLimit | None:
        """Return the limit that holds jobs back. The rate counts if it was reached within the last second."""
        if limits.in_progress and leased >= limits.in_progress:
            return QueueLimit.IN_PROGRESS
        return QueueLimit.RATE if limits.per_second and now_s < self._full_until_s else None
