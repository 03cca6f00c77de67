"""Supervises the background tasks of a client."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from ottla.client.errors import ClientError
from ottla.common.concurrency import wait_for_futures


class Background:
    """A task group that runs from `start` to `stop`, in a task of its own.

    When a task fails, all are cancelled, `failed` is called with the cause, and `check` raises it in the next call of
    the client.

    The end of `asyncio.run` cancels all tasks of its loop, and waits for them. `on_cancelled` then runs with a new
    group, in which it can spawn what it needs to finish.
    """

    def __init__(self, name: str, failed: Callable[[BaseException], None]) -> None:
        self._name = name
        self._failed = failed
        self._error: BaseException | None = None
        self._group: asyncio.TaskGroup | None = None
        self._task: asyncio.Task[None] | None = None
        self._stopping = asyncio.Event()
        self.on_cancelled: Callable[[], Coroutine[Any, Any, None]] | None = None

    @property
    def is_running(self) -> bool:
        """Whether `start` has been called, and `stop` has not."""
        return self._task is not None and not self._stopping.is_set()

    async def start(self) -> None:
        """Start the task group."""
        assert not self.is_running, "a second task group would never be stopped"
        started = asyncio.Event()
        # This task holds the group, because a client outlives the call that starts it. `stop` awaits it.
        self._task = asyncio.create_task(self._supervise(started), name=self._name)  # noqa: TID251
        await started.wait()

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine until `stop`."""
        assert self._group is not None, "spawn before start"
        if self._stopping.is_set() or self._error is not None or (self._task is not None and self._task.cancelling()):
            work.close()
            return
        self._group.create_task(work)

    def check(self) -> None:
        """Raise the error of a failed task, if any."""
        if self._error is not None:
            raise self._error

    def check_started(self) -> None:
        """Raise ClientError before `start`: without its tasks, a client would accept work and never do it."""
        if self._task is None:
            raise ClientError(f"this {self._name} was not started: use `async with`, or await its `start()` first")

    async def stop(self) -> None:
        """Cancel all tasks and wait for them."""
        self._stopping.set()
        if self._task is not None:
            self._task.cancel()
            await wait_for_futures([self._task])

    async def _supervise(self, started: asyncio.Event) -> None:
        async def wait_for_stop() -> None:
            started.set()
            await self._stopping.wait()

        try:
            await self._run_group(wait_for_stop)
        except asyncio.CancelledError:
            if self.on_cancelled is not None and not self._stopping.is_set():
                await self._finish(self.on_cancelled)
            raise

    async def _finish(self, last_work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        task = asyncio.current_task()
        assert task is not None

        async def work_and_stop() -> None:
            await last_work()
            # Leaving the group by an exception cancels its tasks.
            raise asyncio.CancelledError

        while task.uncancel():
            pass
        try:
            await self._run_group(work_and_stop)
        finally:
            self._stopping.set()

    async def _run_group(self, body: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                self._group = group
                await body()
        except* Exception as errors:  # noqa: BLE001 - kept, reported and raised by check()
            self._error = errors.exceptions[0]
            self._failed(self._error)
