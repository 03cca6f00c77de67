"""Lets many callers share the runs of an operation, although each needs one that begins after its call."""

import asyncio
from collections.abc import Awaitable, Callable


class FreshCall:
    """One run is in progress at a time, and the next serves all who have arrived meanwhile.

    The runs have a task of their own. In a caller's, each would end with that caller's time, and might never complete.
    """

    def __init__(self, operation: Callable[[], Awaitable[None]], pause_after: Callable[[int], float]) -> None:
        """`pause_after` returns how long after the start of a run with so many callers the next one may begin."""
        self._operation = operation
        self._pause_after = pause_after
        self._is_needed, self._next_run_ended = asyncio.Event(), asyncio.Event()
        self._callers = 0
        """Of the next run."""

    async def run_when_needed(self) -> None:
        """Run the operation for its callers until cancelled."""
        now_s = asyncio.get_running_loop().time
        while await self._is_needed.wait():
            ended, next_run_s = self._next_run_ended, now_s() + self._pause_after(self._callers)
            self._next_run_ended, self._callers = asyncio.Event(), 0
            self._is_needed.clear()
            await self._operation()
            ended.set()
            if (pause_s := next_run_s - now_s()) > 0:
                await asyncio.sleep(pause_s)

    async def wait_for_run(self) -> None:
        """Return once a run has completed that began after this call."""
        self._callers += 1
        self._is_needed.set()
        await self._next_run_ended.wait()
