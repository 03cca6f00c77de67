"""Chooses how many records a stream may have in flight, if its client has not said so.

A stopping node waits five seconds for acknowledgements, so a client should have no more records than it finishes in
that time. But a fast client needs many to stay busy, and one that collects records acknowledges none until it has
enough. So the window follows the acknowledgements, and doubles while there are none.
"""

import asyncio
import math

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.messaging.consumers.in_flight_records import InFlightLimit

RECORDS_MIN, RECORDS_MAX = 16, 1000
FOLLOWS_S = 2.0
"""The window has room for what the client settles in this time."""
DOUBLES_AFTER_S = 1.0


class AdaptiveWindow:
    """Resizes the limit of a stream. It has a timer only while the window is full."""

    def __init__(self, limit: InFlightLimit, timers: CoarseTimers, consumer_changed: asyncio.Event) -> None:
        self._limit = limit
        self._timers = timers
        self._consumer_changed = consumer_changed
        self._now_s = asyncio.get_running_loop().time
        self._settled = 0.0
        """The acks and nacks until `_settled_s`. The weight of each decays, so a steady rate adds up to FOLLOWS_S."""
        self._settled_s = self._now_s()
        self._full_s: float | None = None
        """Since when the window is full, without anything being settled."""
        self._is_timing = False
        """Whether `on_timeout` will be called."""
        limit.resize(RECORDS_MIN)

    def note_settled(self, count: int) -> None:
        """Record that the client has acked or nacked records."""
        now_s = self._now_s()
        self._settled = min(self._settled * math.exp((self._settled_s - now_s) / FOLLOWS_S) + count, RECORDS_MAX)
        self._settled_s, self._full_s = now_s, None
        self._limit.resize(max(RECORDS_MIN, round(self._settled)))
        self.note_if_full()

    def note_if_full(self) -> None:
        """Start the time until the window doubles. Call it after each delivery."""
        if self._full_s is None and self._limit.free_records <= 0 and self._limit.records < RECORDS_MAX:
            self._full_s = self._now_s()
            self._set_timer(DOUBLES_AFTER_S)

    def open_fully(self) -> None:
        """Use the largest window, because the client cannot acknowledge."""
        self._limit.resize(RECORDS_MAX)

    def on_timeout(self) -> None:
        """Double the window if it has been full for long enough."""
        self._is_timing = False
        if self._full_s is None:
            return
        if (left_s := self._full_s + DOUBLES_AFTER_S - self._now_s()) > 0:
            self._set_timer(left_s)
            return
        self._full_s = None
        if self._limit.free_records <= 0:
            self._limit.resize(min(2 * self._limit.records, RECORDS_MAX))
            self._consumer_changed.set()
            self.note_if_full()

    def _set_timer(self, after_s: float) -> None:
        if not self._is_timing:
            self._is_timing = True
            self._timers.add(self, self._now_s(), after_s)
