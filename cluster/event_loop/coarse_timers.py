"""Timeouts that expire in groups: with thousands of waits, one event loop wake-up for each would cost more than its
work.
"""

import asyncio
from heapq import heappop, heappush
from typing import Protocol

TICK_S = 0.01
TIMEOUTS_PER_TICK = 64
"""Number of waits that end in one tick; the rest end later. This leaves most of the loop's time to other work."""
TIMER_SLACK_S = 0.001
"""Event loop timers may fire this much too early."""


class TimedWait(Protocol):
    """A wait with a time limit."""

    def on_timeout(self) -> None:
        """End the wait: its time is over."""


class Due(dict[TimedWait, None]):
    """The waits that end in one tick. They share it, so that a wait needs no timer object of its own."""

    __slots__ = ()

    def cancel(self, waiting: TimedWait) -> None:
        """Do not end this wait; no error if it has ended."""
        self.pop(waiting, None)


class CoarseTimers:
    """Ends waits at shared ticks, ten milliseconds apart: never too early, and a little late."""

    def __init__(self, per_tick: int = TIMEOUTS_PER_TICK) -> None:
        self._per_tick = per_tick
        self._due: dict[int, Due] = {}
        self._ticks: list[int] = []  # A heap of the keys of `_due`.
        self._timer: asyncio.TimerHandle | None = None

    def add(self, waiting: TimedWait, now_s: float, wait_s: float) -> Due:
        """Call `on_timeout` after `wait_s`, unless `cancel(waiting)` is called on the result first."""
        tick = int((now_s + wait_s) / TICK_S) + 1
        due = self._due.get(tick)
        if due is None:
            due = self._due[tick] = Due()
            heappush(self._ticks, tick)
            if self._ticks[0] == tick:
                self._wake_up_at(tick)
        due[waiting] = None
        return due

    def _wake_up_at(self, tick: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_at(tick * TICK_S, self._on_tick)

    def _on_tick(self) -> None:
        tick = int((asyncio.get_running_loop().time() + TIMER_SLACK_S) / TICK_S)
        self._timer = None
        try:
            self._expire_due(tick)
        finally:
            if self._ticks:
                self._wake_up_at(max(self._ticks[0], tick + 1))

    def _expire_due(self, tick: int) -> None:
        left = self._per_tick
        while self._ticks and self._ticks[0] <= tick:
            due = self._due[self._ticks[0]]
            while due and left:
                left -= 1
                due.popitem()[0].on_timeout()
            if due:
                return
            del self._due[heappop(self._ticks)]
