"""Clocks for tests."""

import asyncio

from ottla.cluster.clocks.loop_clock import LoopClock
from tests.storage.batches import NOW_MS


def skip_loop_time(seconds: float) -> None:
    """Move the running asyncio loop's clock forward. A test can then use a deadline that no busy host reaches early."""
    loop = asyncio.get_running_loop()
    time = loop.time
    loop.time = lambda: time() + seconds


class SetClock:
    """A clock that only the test sets and advances."""

    def __init__(self, seconds: float = 0, wall: int = NOW_MS, *, may_delete: bool = True) -> None:
        self.seconds = seconds
        self.wall = wall
        self.may_delete = may_delete

    @property
    def agrees(self) -> bool:
        return self.may_delete

    def now_s(self) -> float:
        return self.seconds

    def now_ms(self) -> int:
        return round(self.seconds * 1000)

    def wall_ms(self) -> int:
        return self.wall

    def shown_ms(self) -> int:
        return self.wall_ms()


class LoopSetClock(LoopClock):
    """A clock that follows the event loop, with a fixed wall-clock time."""

    may_delete = True

    def wall_ms(self) -> int:
        return NOW_MS

    def shown_ms(self) -> int:
        return self.wall_ms()
