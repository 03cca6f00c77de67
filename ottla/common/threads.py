"""Threads that still take work after the program's main thread has returned.

Python shuts down all pools of `concurrent.futures` at that moment, although it then waits for the program's other
threads, which may run an app or a client for years. From then on, work runs in daemon threads: whoever needs a result
keeps the process alive, and a loop in a daemon thread cannot prevent its end by submitting more.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent import futures
from contextvars import copy_context
from functools import partial
from threading import Condition, Thread, current_thread, main_thread
from typing import Any

IDLE_S = 10.0
"""A daemon thread ends after this long without work."""


class ThreadPool(futures.Executor):
    """Like ThreadPoolExecutor. It need not be shut down: its threads end when it is discarded."""

    def __init__(self, threads_max: int, name: str) -> None:
        self._threads_max = threads_max
        self._name = name
        self._ordinary: futures.Executor | None = None
        self._daemons = _DaemonThreads(threads_max, name)

    def submit[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> futures.Future[T]:
        """Have a thread call the function. Raises RuntimeError if the process cannot start a thread."""
        try:
            # Even the import of that class fails after the shutdown.
            self._ordinary = self._ordinary or futures.ThreadPoolExecutor(self._threads_max, self._name)
            return self._ordinary.submit(work, *args, **kwargs)
        except RuntimeError as error:
            if "shutdown" not in str(error):
                raise
        future = futures.Future[T]()
        self._daemons.add(partial(_complete, future, partial(work, *args, **kwargs)))
        return future


async def run_in_thread[T](work: Callable[[], T]) -> T:
    """Do the same as `asyncio.to_thread`, for occasional work."""
    if current_thread() is main_thread():
        return await asyncio.to_thread(work)
    future = futures.Future[T]()
    Thread(target=copy_context().run, args=(_complete, future, work), name="ottla-work", daemon=True).start()
    return await asyncio.wrap_future(future)


class _DaemonThreads:
    """Makes calls in threads that are started when none is idle."""

    def __init__(self, threads_max: int, name: str) -> None:
        self._threads_max = threads_max
        self._name = name
        self._changed = Condition()
        self._calls = deque[Callable[[], None]]()
        self._count = self._idle = 0

    def add(self, call: Callable[[], None]) -> None:
        """Raises RuntimeError if the process cannot start a thread."""
        with self._changed:
            if len(self._calls) >= self._idle and self._count < self._threads_max:
                Thread(target=self._work, name=self._name, daemon=True).start()
                self._count += 1
            self._calls.append(call)
            self._changed.notify()

    def _work(self) -> None:
        while True:
            with self._changed:
                self._idle += 1
                has_call = self._changed.wait_for(lambda: self._calls, IDLE_S)
                self._idle -= 1
                if not has_call:
                    self._count -= 1
                    return
                call = self._calls.popleft()
            call()


def _complete(future: futures.Future[Any], work: Callable[[], object]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - the future raises it
            future.set_exception(error)
