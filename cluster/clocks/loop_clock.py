"""The monotonic time of a node's event loop."""

import asyncio
from typing import Protocol


class EventLoopTime(Protocol):
    """The part of an event loop that a clock needs."""

    def time(self) -> float:
        """Return monotonic seconds."""
        ...


class LoopClock:
    """Reads the time of the event loop that it is created in."""

    def __init__(self, loop: EventLoopTime | None = None) -> None:
        self._loop = loop or asyncio.get_running_loop()

    def now_s(self) -> float:
        """Return monotonic seconds."""
        return self._loop.time()

    def now_ms(self) -> int:
        """Return monotonic whole milliseconds."""
        return int(self._loop.time() * 1000)
