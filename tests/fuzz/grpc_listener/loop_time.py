"""Measures how long each step blocks the event loop. It uses the thread's CPU time, because the machine may be busy.

Garbage collection is subtracted: it hits whichever code allocates next, and most of the objects that it scans belong to
the fuzzer.
"""

import asyncio
import gc
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

OWN = "fuzzer"
"""The name prefix of tasks that belong to the fuzzer, not to the node."""


class Held(NamedTuple):
    """A step that blocked the loop. what: the code that ran; told: its task, and where that task waits now."""

    what: str
    seconds: float
    told: str


class LoopTime:
    """Times the loop's steps. longest_s: the longest step; told: the steps that took more than `limit_s`."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._collecting_since_s = 0.0
        self._collected_s = 0.0
        self.longest_s = 0.0
        self.told: list[Held] = []

    def _collecting(self, phase: str, _info: Mapping[str, Any]) -> None:
        """Time a garbage collection. `gc.callbacks` run in any thread, but only the main thread has the loop."""
        if threading.current_thread() is not threading.main_thread():
            return
        now_s = time.thread_time()
        if phase == "start":
            self._collecting_since_s = now_s
        else:
            self._collected_s += now_s - self._collecting_since_s

    def _took(self, handle: asyncio.Handle, seconds: float) -> None:
        callback = getattr(handle, "_callback", None)
        task = getattr(callback, "__self__", None)
        what = repr(callback)
        if isinstance(task, asyncio.Task):
            if task.get_name().startswith(OWN):
                return
            what = getattr(task.get_coro(), "__qualname__", None) or what
            if what.startswith("Insider"):
                what = task.get_name().split()[0]
        self.longest_s = max(self.longest_s, seconds)
        if seconds > self._limit_s:
            self.told.append(Held(what, seconds, f"{task!r} {handle!r}"))

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Time every step of the standard asyncio loop for the duration of the block."""
        run = asyncio.Handle._run
        now_s = time.thread_time

        def timed(handle: asyncio.Handle) -> None:
            began_s = now_s() - self._collected_s
            run(handle)
            seconds = now_s() - self._collected_s - began_s
            if seconds > self.longest_s or seconds > self._limit_s:
                self._took(handle, seconds)

        asyncio.Handle._run = timed
        gc.callbacks.append(self._collecting)
        try:
            yield
        finally:
            gc.callbacks.remove(self._collecting)
            asyncio.Handle._run = run
