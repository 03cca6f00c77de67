"""Calls a partition's executor back when its dispatcher may have a new call for it."""

import asyncio
from collections.abc import Callable

from ottla.retries.core.key_scheduler import NEVER_MS
from ottla.retries.ports import DueClock


class Wakeups:
    """Runs a callback soon after `set`, and at the time of `set_at`. A task exists only while there is such a time."""

    def __init__(self, clock: DueClock) -> None:
        self._clock = clock
        self._callback: Callable[[], None] | None = None
        self._failed: asyncio.Future[None] | None = None  # Like `_callback`, it is set from `start` until `stop`.
        self._is_set = False  # Whether a call of `_run` is scheduled.
        self._due_ms = NEVER_MS
        self._timer: asyncio.Task[None] | None = None  # It exists exactly while `_due_ms` is not NEVER_MS.

    def start(self, callback: Callable[[], None], failed: asyncio.Future[None]) -> None:
        """Run the callback soon, and whenever it is due from now on. `failed` gets its error."""
        self._callback, self._failed = callback, failed
        self.set()

    def stop(self) -> None:
        """Run the callback no more."""
        self._callback = self._failed = None
        self.set_at(NEVER_MS)

    def set(self) -> None:
        """Run the callback once for all changes in this iteration of the event loop."""
        if not self._is_set and self._failed is not None:
            self._is_set = True
            self._failed.get_loop().call_soon(self._run)

    def set_at(self, due_ms: int) -> None:
        """Run the callback at this time, instead of the one that was given before."""
        if due_ms != self._due_ms:
            if self._timer is not None:
                self._timer.cancel()
            # No task group: a callback starts it. It only waits, and `stop` cancels it.
            self._timer = None if due_ms == NEVER_MS else asyncio.create_task(self._wait())  # noqa: TID251
            self._due_ms = due_ms

    async def _wait(self) -> None:
        await self._clock.wait(asyncio.Event(), self._due_ms)
        self._due_ms, self._timer = NEVER_MS, None
        self.set()

    def _run(self) -> None:
        self._is_set = False
        if self._callback is None or self._failed is None or self._failed.done():
            return
        try:
            self._callback()
        except Exception as error:  # noqa: BLE001 - the partition's worker raises it
            self._failed.set_exception(error)
