"""Ends open HTTP calls with UNAVAILABLE when their node stops, so that clients switch to another node."""

import asyncio
from collections.abc import Awaitable
from typing import Any

from ottla.cluster.errors import StoppingError
from ottla.common.concurrency import wait_for_futures

CLOSE_TIMEOUT_S = 1.0


class OpenCalls:
    """Keeps track of the running calls."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closing = False

    def refuse_if_stopping(self) -> None:
        """Raise StoppingError if the node stops. `finish` cannot end work that never waits."""
        if self._closing:
            raise StoppingError

    async def finish[T](self, work: Awaitable[T]) -> T:
        """Return the result of `work`. Raises StoppingError if the node stops first."""
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        if self._closing:
            # Cancel the call before it begins.
            task.cancel()
        try:
            return await work
        except asyncio.CancelledError:
            if not self._closing:
                raise
            task.uncancel()
            raise StoppingError from None
        finally:
            self._tasks.discard(task)
            # Avoid a reference cycle: a cancellation refers to this frame, and the task to the cancellation.
            del task

    async def close(self) -> None:
        """End all calls, and wait up to a second until their clients have the result."""
        self._closing = True
        ending = list(self._tasks)
        for task in ending:
            task.cancel()
        if ending:
            await wait_for_futures(ending, timeout_s=CLOSE_TIMEOUT_S)
