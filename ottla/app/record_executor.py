"""Calls handlers concurrently.

A few worker tasks process the records, because one task per record would cost more than many handlers. A worker task is
replaced when a handler has changed its context variables.
"""

import asyncio
from collections.abc import Coroutine
from contextvars import Context, copy_context
from typing import Any, Protocol

from ottla.app.call_limits import CallLimiter
from ottla.app.handlers.cancellation import Cancellation, clear_cancellation
from ottla.common.concurrency import wait_for_futures
from ottla.retries.core.actions import HandlerCall
from ottla.retries.dispatcher import Dispatcher

CANCEL_S = 5.0
"""How long to wait for a handler that was cancelled. It may clean up, but must not go on."""
MAX_BLOCK_S = 0.01
"""How long handlers that never wait may block the event loop."""


def outcome(task: asyncio.Task[None], *, closed: bool) -> BaseException | None:
    """Return the error that ended an executor's task.

    Args:
        closed: Whether the executor may have cancelled it.
    """
    if not task.cancelled():
        return task.exception()
    # gRPC cancels a call when its connection is closed.
    return None if closed else ConnectionAbortedError("a call to the cluster was cancelled")


class RecordHandler(Protocol):
    """Calls the handler with a record and reports the result to the dispatcher."""

    async def call(self, dispatcher: Dispatcher, run: HandlerCall) -> bool:
        """Process a record. Exceptions of the handler are reported to the dispatcher. Returns whether that counts
        towards the rate limit: not if the record did not reach the handler.
        """
        ...


class RecordExecutor:
    """Processes the records of a dispatcher between `wake` and `drain`.

    Args:
        concurrency: The maximum number of running handlers, without records that wait for their acknowledgement.
    """

    def __init__(
        self, dispatcher: Dispatcher, caller: RecordHandler, concurrency: int, limiter: CallLimiter | None
    ) -> None:
        self._dispatcher = dispatcher
        self._caller = caller
        self._concurrency = concurrency
        self._limiter = limiter
        self._limited: set[asyncio.Task[None]] = set()
        """The tasks that wait for the limiter. They have no record yet."""
        self._cancellation = Cancellation()
        self._context = self._cancellation.context()
        self._tasks: set[asyncio.Task[None]] = set()
        self._idle: list[asyncio.Event] = []
        self._is_wake_scheduled, self._wake_scheduled_s = False, 0.0
        """Whether the event loop is about to call `wake`, and since when."""
        self._closed = False
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Completes with an exception if a worker task fails because of an internal error."""

    @property
    def busy(self) -> int:
        """The number of running handlers. Records that only wait for their acknowledgement do not count."""
        return len(self._tasks) - len(self._idle) - len(self._limited) - self._dispatcher.unacknowledged

    def wake(self) -> None:
        """Check for records to process."""
        self._is_wake_scheduled = False
        if self._idle:
            self._idle.pop().set()
        elif len(self._tasks) < self._concurrency + self._dispatcher.unacknowledged and not (
            self._closed or self._cancellation.is_requested
        ):
            self._start(self._work())

    async def drain(self, max_wait_s: float) -> None:
        """Start no more calls, and cancel handlers that do not finish in time."""
        self._closed = True
        for woken in self._idle:
            woken.set()
        self._idle.clear()
        for task in self._limited:
            task.cancel()
        if self._tasks:
            _, late = await wait_for_futures(self._tasks, timeout_s=max_wait_s)
            for task in late:
                self._cancellation.cancel(task)
            if late:
                await wait_for_futures(late, timeout_s=CANCEL_S)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        # A copy, so that context variables of a handler do not affect the next one.
        context: Context = self._context.copy()
        # No task group: it would wait for a handler that ignores its cancellation. `drain` awaits the tasks.
        task = asyncio.create_task(work, context=context)  # noqa: TID251
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = outcome(task, closed=self._closed)
        if error is not None and not self.failed.done():
            self.failed.set_exception(error)
        elif not self._closed:
            # The task ended because a handler changed its context: there may be more records.
            self.wake()

    def _has_changed_context(self) -> bool:
        try:
            return copy_context() != self._context
        except Exception:  # noqa: BLE001 - this compares values of user code, for example arrays of numpy
            return True

    async def _begin_limited(self, limiter: CallLimiter, task: asyncio.Task[None]) -> HandlerCall | None:
        """Wait for the limits, and return the next call. If there is one, the caller must release the limiter."""
        self._limited.add(task)
        try:
            await limiter.acquire()
        finally:
            self._limited.remove(task)
        run = self._dispatcher.begin_call()
        if run is None:
            limiter.release()
        return run

    async def _call_limited(self, limiter: CallLimiter, run: HandlerCall) -> None:
        next_ms = limiter.began()
        try:
            if not await self._caller.call(self._dispatcher, run):
                limiter.refund(next_ms)
        finally:
            limiter.release()

    async def _work(self) -> None:
        loop = asyncio.get_running_loop()
        dispatcher, call, task = self._dispatcher, self._caller.call, asyncio.current_task()
        limiter = self._limiter
        assert task is not None, "runs in a task"
        while not self._closed:
            run = dispatcher.begin_call() if limiter is None else await self._begin_limited(limiter, task)
            if run is None:
                woken = asyncio.Event()
                self._idle.append(woken)
                await woken.wait()
                continue
            if not self._is_wake_scheduled:
                # When this handler first waits, another task looks for more records.
                self._is_wake_scheduled, self._wake_scheduled_s = True, loop.time()
                loop.call_soon(self.wake)
            if limiter is None:
                await call(dispatcher, run)
            else:
                await self._call_limited(limiter, run)
            if task.cancelling() or self._has_changed_context():
                await clear_cancellation()
                return
            if self._is_wake_scheduled and loop.time() - self._wake_scheduled_s > MAX_BLOCK_S:
                # The event loop has not run since then, or `wake` would have been called.
                await asyncio.sleep(0)
