"""Timeouts that expire in groups: with thousands of waits, one event loop wake-up for each would cost more than its
work.
"""

import asyncio
from heapq import heappop, heappush
from typing import Protocol

TICK_S = 0.01
AT_A_TICK = 64
"""Number of waits that end in one tick; the rest end later. This leaves most of the loop's time to other work."""
CLOCK_S = 0.001
"""Event loop timers may fire this much too early."""


class TimedWait(Protocol):
    """A wait with a time limit."""

    def on_timeout(self) -> None:
        """End the wait: its time is over."""


Due = dict[TimedWait, None]


class CoarseTimers:
    """Ends waits at shared ticks, ten milliseconds apart: never too early, and a little late."""

    def __init__(self, at_a_tick: int = AT_A_TICK) -> None:
        """at_a_tick: how many waits end in one tick."""
        self._at_a_tick = at_a_tick
        self._due: dict[int, Due] = {}
        self._ticks: list[int] = []
        self._timer: asyncio.TimerHandle | None = None

    def add(self, waiting: TimedWait, now_s: float, wait_s: float) -> Due:
        """Call `on_timeout` after `wait_s`, unless `waiting` is removed from the returned dict first."""
        tick = int((now_s + wait_s) / TICK_S) + 1
        due = self._due.get(tick)
        if due is None:
            due = self._due[tick] = {}
            heappush(self._ticks, tick)
            if self._ticks[0] == tick:
                self._wake_up_at(tick)
        due[waiting] = None
        return due

    def _wake_up_at(self, tick: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_at(tick * TICK_S, self._end_some)

    def _end_some(self) -> None:
        tick = int((asyncio.get_running_loop().time() + CLOCK_S) / TICK_S)
        self._timer = None
        try:
            self._end_those_due_at(tick)
        finally:
            if self._ticks:
                self._wake_up_at(max(self._ticks[0], tick + 1))

    def _end_those_due_at(self, tick: int) -> None:
        left = self._at_a_tick
        while self._ticks and self._ticks[0] <= tick:
            due = self._due[self._ticks[0]]
            while due and left:
                left -= 1
                due.popitem()[0].on_timeout()
            if due:
                return
            del self._due[heappop(self._ticks)]
