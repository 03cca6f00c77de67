"""Distinguishes the cancellation of an executor from a handler that cancels its own task."""

import asyncio
from contextvars import Context, ContextVar, copy_context

from ottla.common.concurrency import cancelled_by_us


class Cancellation:
    """Says whether the tasks of an executor have to end. Create it in the task that owns the executor."""

    def __init__(self) -> None:
        self._owner = asyncio.current_task()
        self._is_requested = False

    def context(self) -> Context:
        """Return a context for the executor's tasks."""
        context = copy_context()
        context.run(_CANCELLATION.set, self)
        return context

    def cancel(self, task: asyncio.Task[None]) -> None:
        """Cancel a task of the executor."""
        self._is_requested = True
        task.cancel()

    @property
    def is_requested(self) -> bool:
        """Whether the executor has cancelled its tasks, or the program all tasks, as `asyncio.run` does at its end."""
        return self._is_requested or (self._owner is not None and self._owner.cancelling() > 0)


_CANCELLATION: ContextVar[Cancellation] = ContextVar("ottla_cancellation")


def must_end() -> bool:
    """Return whether this task was cancelled, and not by user code."""
    cancellation = _CANCELLATION.get(None)
    return cancelled_by_us() and (cancellation is None or cancellation.is_requested)


async def clear_cancellation() -> None:
    """Withdraw the requests of user code to cancel this task, so that they affect nothing after the handler."""
    task = asyncio.current_task()
    if task is None or not task.cancelling() or must_end():
        return
    try:
        # If the handler has returned without another await, the request is raised here.
        await asyncio.sleep(0)
    except asyncio.CancelledError:
        if must_end():
            raise
    while task.cancelling():
        task.uncancel()
