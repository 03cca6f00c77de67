"""What a waiting fetch waits for."""

import asyncio
from collections.abc import Iterable


class ChangedPartitions:
    """Collects the partitions that have changed since they were read, until a timeout."""

    __slots__ = ("_indexes", "_timer", "_wakeup", "has_timed_out")

    def __init__(self, max_wait_s: float) -> None:
        self._indexes: dict[int, None] = {}
        self._wakeup: asyncio.Future[None] | None = None
        self._timer = asyncio.get_running_loop().call_later(max_wait_s, self._time_out)
        self.has_timed_out = False

    def note(self, index: int) -> None:
        """Record that a partition has changed."""
        self._indexes[index] = None
        self._wake()

    async def take_changed(self) -> Iterable[int]:
        """Wait for changes and return the partitions; none after the timeout."""
        if not self._indexes and not self.has_timed_out:
            self._wakeup = asyncio.get_running_loop().create_future()
            await self._wakeup
        indexes, self._indexes = self._indexes, {}
        return indexes

    def end(self) -> None:
        """Stop the timer."""
        self._timer.cancel()

    def _time_out(self) -> None:
        self.has_timed_out = True
        self._wake()

    def _wake(self) -> None:
        if self._wakeup is not None and not self._wakeup.done():
            self._wakeup.set_result(None)
