"""Knows what an operator has done to a queue, and which deliveries that forbids. Pure.

A client does not see when a job was handed out: only that it was after the call began and after the job's publisher
sent it, and before it arrived. Each rule reports only what is wrong for every time in between.
"""

import math
from bisect import bisect_left
from collections.abc import Iterator
from itertools import accumulate
from typing import NamedTuple

RATE_WINDOW_S = 0.9
"""A little less than the limit's second, because a node's clock may run fast."""


class Limits(NamedTuple):
    """The settings of the group."""

    per_second: int
    in_progress: int


class Span(NamedTuple):
    """A time in which a job was handed out, or in which it was leased."""

    from_s: float
    to_s: float


class ControlTracker:
    """Gets the operator's steps, and the times of all deliveries and of proven leases.

    Args:
        delay_s: How long a confirmed pause or purge may take to reach the node that hands out the jobs.
    """

    def __init__(self, delay_s: float) -> None:
        self._delay_s = delay_s
        self.limits: Limits | None = None
        """They were confirmed before the first worker began."""
        self.limits_end_s = math.inf
        self._paused_s = math.inf
        self._planned_s = self._counted_s = -math.inf
        self._purges: list[tuple[float, float]] = []  # When each confirmed one was planned, and from when it holds.
        self._deliveries: list[Span] = []
        self._leases: list[Span] = []

    def on_paused(self, now_s: float) -> None:
        """Record that a pause is confirmed."""
        self._paused_s = now_s + self._delay_s

    def on_resuming(self) -> None:
        """Record that the pause is about to end."""
        self._paused_s = math.inf

    def on_purging(self, counting: Span) -> None:
        """Record that a plan is about to be carried out, which was made in this time."""
        self._planned_s, self._counted_s = counting

    def on_purged(self, now_s: float) -> None:
        """Record that the last plan is confirmed."""
        self._purges.append((self._planned_s, now_s + self._delay_s))

    def may_be_purged(self, sent_s: float) -> bool:
        """Return whether a job may never run, given when its publisher first sent it."""
        return sent_s <= self._counted_s

    def is_purged(self, stored_s: float, handed_out: Span) -> bool:
        """Return whether a purge forbids a delivery, given when the job was known to be stored."""
        return any(stored_s < planned_s and holds_s < handed_out.from_s for planned_s, holds_s in self._purges)

    def is_paused(self, handed_out: Span) -> bool:
        """Return whether a delivery that has just arrived lies within the present pause."""
        return self._paused_s < handed_out.from_s

    def on_delivery(self, handed_out: Span) -> None:
        """Record a delivery."""
        if self.limits is not None and handed_out.to_s < self.limits_end_s:
            self._deliveries.append(handed_out)

    def on_lease(self, leased: Span) -> None:
        """Record a lease that the cluster has extended at its end. One that a crash has ended counts for no limit."""
        if self.limits is not None and leased.from_s < self.limits_end_s:
            self._leases.append(leased)

    def exceeded_limits(self) -> Iterator[str]:
        """Yield a sentence for each limit that was exceeded."""
        if self.limits is None:
            return
        deliveries = sorted(self._deliveries)
        for from_s in sorted({span.from_s for span in deliveries}):
            to_s = from_s + RATE_WINDOW_S
            begun = deliveries[bisect_left(deliveries, (from_s,)) : bisect_left(deliveries, (to_s,))]
            if (count := sum(span.to_s < to_s for span in begun)) > self.limits.per_second:
                yield f"{count} jobs were handed out within a second, and the limit is {self.limits.per_second}"
                break
        changes = sorted(change for span in self._leases for change in ((span.from_s, 1), (span.to_s, -1)))
        if (most := max(accumulate(step for _, step in changes), default=0)) > self.limits.in_progress:
            yield f"{most} jobs were leased at once, and the limit is {self.limits.in_progress}"
