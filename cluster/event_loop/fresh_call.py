"""Lets many callers share the runs of an operation, although each needs one that begins after its call."""

import asyncio
from collections.abc import Awaitable, Callable


class FreshCall:
    """One run is in progress at a time, and the next serves all who have arrived meanwhile."""

    def __init__(self, operation: Callable[[], Awaitable[None]]) -> None:
        self._operation = operation
        self._begun = self._completed = 0
        """The numbers of the last runs."""
        self._run_ended: asyncio.Event | None = None
        """Set while a run is in progress."""

    async def run_shared(self) -> None:
        """Return once a run has completed that began after this call. If a run fails, only its own caller notices."""
        needed = self._begun + 1
        while self._completed < needed:
            if self._run_ended is not None:
                await self._run_ended.wait()
                continue
            self._begun += 1
            self._run_ended = asyncio.Event()
            try:
                await self._operation()
                self._completed = self._begun
            finally:
                self._run_ended.set()
                self._run_ended = None
