"""How long one thing held the event loop: processor time of its thread, since the machine has other work, too.

Less what the garbage collector took of it: that comes to whoever makes the next object, and most of what it looks at
here is the fuzzer's own.
"""

import asyncio
import gc
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

OWN = "fuzzer"
"""How the names of tasks begin that are no part of the node."""


class Held(NamedTuple):
    """what: the code; told: whose task it was, and where it waits now."""

    what: str
    seconds: float
    told: str


class LoopTime:
    """longest_s: of all steps; told: those that took more than `limit_s`."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._collecting_since_s = 0.0
        self._collected_s = 0.0
        self.longest_s = 0.0
        self.told: list[Held] = []

    def _collecting(self, phase: str, _info: Mapping[str, Any]) -> None:
        """Told by `gc.callbacks`, in whatever thread it is; the loop is in the first."""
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
        """Every step of asyncio's own loop, until the end of the block."""
        run = asyncio.Handle._run
        now_s = time.thread_time

        def timed(handle: asyncio.Handle) -> None:
            began_s = now_s() - self._collected_s
            run(handle)
            seconds = now_s() - self._collected_s - began_s
            if seconds > self.longest_s or seconds > self._limit_s:
                self._took(handle, seconds)

        asyncio.Handle._run = timed  # type: ignore[method-assign, assignment]
        gc.callbacks.append(self._collecting)
        try:
            yield
        finally:
            gc.callbacks.remove(self._collecting)
            asyncio.Handle._run = run  # type: ignore[method-assign]
