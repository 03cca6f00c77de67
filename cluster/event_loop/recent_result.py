"""Lets many callers share the result of a slow operation for a short time."""

import asyncio
from collections.abc import Awaitable, Callable


class RecentResult[T]:
    """Repeats an operation only if its last run began at least `max_age_s` ago. One run is in progress at a time."""

    def __init__(self, operation: Callable[[], Awaitable[T]], max_age_s: float) -> None:
        self.max_age_s = max_age_s
        self._operation = operation
        self._running = asyncio.Lock()
        self._last: tuple[float, T] | None = None

    async def get_recent(self) -> T:
        """Return a result that was recent when the call began, or a new one. Raises the operation's errors."""
        loop = asyncio.get_running_loop()
        called_s = loop.time()
        async with self._running:
            if self._last is None or called_s - self._last[0] >= self.max_age_s:
                began_s = loop.time()
                self._last = began_s, await self._operation()
            return self._last[1]
