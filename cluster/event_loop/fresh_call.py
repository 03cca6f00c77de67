"""Lets many callers share the runs of an operation, although each needs one that begins after its call."""

import asyncio
from collections.abc import Awaitable, Callable


class FreshCall:
    """One run is in progress at a time, and the next serves all who have arrived meanwhile.

    The runs have a task of their own. In a caller's, each would end with that caller's time, and might never complete.
    """

    def __init__(self, operation: Callable[[], Awaitable[None]]) -> None:
        self._operation = operation
        self._is_needed, self._next_run_ended = asyncio.Event(), asyncio.Event()

    async def run_when_needed(self) -> None:
        """Run the operation for its callers until cancelled."""
        while await self._is_needed.wait():
            ended, self._next_run_ended = self._next_run_ended, asyncio.Event()
            self._is_needed.clear()
            await self._operation()
            ended.set()

    async def wait_for_run(self) -> None:
        """Return once a run has completed that began after this call."""
        self._is_needed.set()
        await self._next_run_ended.wait()
