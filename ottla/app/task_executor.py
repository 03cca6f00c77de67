"""An executor that calls handlers one after another."""

import asyncio
from abc import ABC, abstractmethod

from ottla.app.handlers.cancellation import Cancellation
from ottla.app.record_executor import CANCEL_S, outcome
from ottla.common.concurrency import wait_for_futures


class TaskExecutor(ABC):
    """Runs `work` in a task until `drain`."""

    def __init__(self) -> None:
        self.woken = asyncio.Event()
        """Set when there may be something to do."""
        self.closed = False
        """Whether `work` has to end."""
        self.busy = 0
        """The number of running calls."""
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Completes with an exception if this executor fails because of an internal error."""
        self._cancellation = Cancellation()
        # No task group: it would wait for a handler that ignores its cancellation. `drain` awaits the task.
        self._task = asyncio.create_task(self.work(), context=self._cancellation.context())  # noqa: TID251
        self._task.add_done_callback(self._ended)

    @abstractmethod
    async def work(self) -> None:
        """Call handlers until `closed`."""

    def wake(self) -> None:
        """Check for records to process."""
        self.woken.set()

    async def drain(self, max_wait_s: float) -> None:
        """Start no more calls, and cancel a handler that does not finish in time."""
        self.closed = True
        self.woken.set()
        await wait_for_futures([self._task], timeout_s=max_wait_s if self.busy else 0)
        if not self._task.done():
            self._cancellation.cancel(self._task)
            await wait_for_futures([self._task], timeout_s=CANCEL_S)

    def _ended(self, task: asyncio.Task[None]) -> None:
        error = outcome(task, closed=self.closed)
        if error is not None and not self.failed.done():
            self.failed.set_exception(error)
