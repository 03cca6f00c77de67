"""Knows whether a group is paused, and says when that changes."""

import asyncio

from ottla.common.clock import Clock
from ottla.kraft.metadata.records import GroupPause

CLOCK_CHECK_S = 10.0
"""The cluster's clock may be corrected during a long pause."""


class PauseTimer:
    """Follows the pause of one consumer's group. A timer exists only during a pause that has an end."""

    def __init__(self, clock: Clock, changed: asyncio.Event) -> None:
        """`changed` is set when a pause begins or ends."""
        self._clock = clock
        self._changed = changed
        self._pause: GroupPause | None = None
        """As the metadata has it. It may be over by now."""
        self._timer: asyncio.TimerHandle | None = None
        """Checks `is_paused` again."""
        self.is_paused = False

    def follow(self, pause: GroupPause | None) -> None:
        """Apply the pause that the metadata has. None also ends the timer."""
        if pause != self._pause:
            self._pause = pause
            self._check()

    def _check(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        pause, now_ms, self._timer = self._pause, self._clock.wall_ms(), None
        is_paused = pause is not None and pause.holds(now_ms)
        if is_paused and pause is not None and pause.until_ms is not None:
            left_s = min((pause.until_ms - now_ms) / 1000, CLOCK_CHECK_S)
            self._timer = asyncio.get_running_loop().call_later(left_s, self._check)
        if is_paused != self.is_paused:
            self.is_paused = is_paused
            self._changed.set()
