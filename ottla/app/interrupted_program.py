"""Raises the error of an app into the program around it, as `asyncio.timeout` does with a TimeoutError."""

import asyncio
from contextlib import suppress

from ottla.app.serving import AppRunner


class InterruptedProgram:
    """The task that runs the body of `async with app:`. It is cancelled when the app ends because of an error."""

    def __init__(self, serving: AppRunner) -> None:
        """Call it in the program's task."""
        task = asyncio.current_task()
        assert task is not None, "called in a coroutine"
        self._task = task
        self._serving = serving
        self._interrupted = False
        serving.on_end(self._interrupt)

    def _interrupt(self) -> None:
        if not self._serving.is_stopping:
            self._interrupted = self._task.cancel()

    async def resume(self) -> None:
        """Withdraw the cancellation at the end of the body, so that the program gets the app's error instead."""
        if not self._interrupted or self._task is not asyncio.current_task():
            return
        # The body may have ended before the cancellation reached it.
        if self._task.uncancel() == 0:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0)
