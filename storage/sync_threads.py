"""The threads that sync files. Every acknowledgement waits for them, so they do less than an executor: a job needs no
future and no lock, and its end takes one iteration of the event loop instead of four.
"""

import asyncio
from collections.abc import Callable, Sequence
from queue import SimpleQueue
from threading import Thread

Job = Callable[[], None]


class SyncThreads:
    """At most `max_threads` threads, which start when they are needed. It belongs to one event loop."""

    def __init__(self, max_threads: int) -> None:
        self._max_threads = max_threads  # 0 after `close`.
        self._threads: list[Thread] = []
        self._queue: SimpleQueue[tuple[_JobBatch, Job] | None] = SimpleQueue()  # None ends a thread.
        self._pending = 0  # The jobs of all running calls of `run_jobs`. Only the event loop changes it.

    async def run_jobs(self, jobs: Sequence[Job]) -> None:
        """Run all jobs; waits for every one, even if cancelled, and then raises the first error."""
        assert self._max_threads, "the threads have stopped"
        while len(self._threads) < min(self._pending + len(jobs), self._max_threads):
            thread = Thread(target=self._serve, name="sync", daemon=True)
            thread.start()
            self._threads.append(thread)
        batch = _JobBatch(asyncio.get_running_loop(), len(jobs))
        self._pending += len(jobs)
        for job in jobs:
            self._queue.put((batch, job))
        try:
            await batch.over()
        except asyncio.CancelledError:
            # The threads use the descriptors until they are done.
            await batch.over()
            raise
        finally:
            self._pending -= len(jobs)
        if batch.errors:
            raise batch.errors[0]

    def close(self) -> None:
        """Wait for all jobs and end the threads."""
        self._max_threads = 0
        for _ in self._threads:
            self._queue.put(None)
        while self._threads:
            self._threads.pop().join()

    def _serve(self) -> None:
        for batch, job in iter(self._queue.get, None):
            batch.work(job)


class _JobBatch:
    """A batch of jobs in threads, and a waiter for all of them."""

    def __init__(self, loop: asyncio.AbstractEventLoop, jobs: int) -> None:
        self.errors: list[Exception] = []
        self._loop = loop
        self._unfinished = list(range(jobs))
        """Each job pops a number when it ends. `pop` is atomic, so exactly one job gets 0, and it is the last."""
        self._is_over = not jobs  # Only the event loop sets it, after the last job.
        self._waiter: asyncio.Future[None] | None = None

    def work(self, job: Callable[[], None]) -> None:
        """Run one job in a thread. Only the last one wakes the event loop."""
        try:
            job()
        except Exception as error:  # noqa: BLE001 - it is raised where the batch is waited for
            self.errors.append(error)
        if self._unfinished.pop() == 0:
            self._loop.call_soon_threadsafe(self._end)

    async def over(self) -> None:
        """Wait until all jobs are done."""
        if not self._is_over:
            self._waiter = self._loop.create_future()
            await self._waiter

    def _end(self) -> None:
        self._is_over = True
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
