"""Notices that a program blocks its event loop, from a thread."""

import asyncio
import threading
import time
from typing import Protocol

from ottla.common.clock import IS_SIMULATED


class LoopObserver(Protocol):
    """Handles a blocked event loop."""

    def blocked(self, blocked_s: float) -> None:
        """Record that the loop has not responded for this many seconds. Called in another thread than the loop's."""
        ...


class LoopWatch:
    """Notifies its observer repeatedly, in a thread of its own, while an event loop is blocked."""

    def __init__(self, name: str, observer: LoopObserver, every_s: float = 1.0, probes: int = 1) -> None:
        """A thread with this name notifies at intervals of `every_s`, and checks the loop `probes` times in each. A
        block counts from the first check after it began.
        """
        self._probe_s = every_s / probes
        self._name = name
        self._observer = observer
        self.every_s = every_s
        self._responded = threading.Event()
        self._responded.set()
        self._stopped = threading.Event()
        self._probed_s = 0.0
        self.thread_id = 0
        """The loop's thread."""

    def start(self) -> None:
        """Watch the running loop, unless its time is virtual."""
        if IS_SIMULATED.get():
            return
        self.thread_id = threading.get_ident()
        loop = asyncio.get_running_loop()
        threading.Thread(target=self._run, args=(loop,), name=self._name, daemon=True).start()

    def stop(self) -> None:
        """End the thread, without waiting for it."""
        self._stopped.set()

    @property
    def blocked_s(self) -> float:
        """For how many seconds the loop has not responded. Other threads may read it."""
        return 0.0 if self._responded.is_set() else time.perf_counter() - self._probed_s

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        while not self._stopped.wait(self._probe_s):
            self._probed_s = time.perf_counter()
            self._responded.clear()
            try:
                loop.call_soon_threadsafe(self._responded.set)
            except RuntimeError:
                # The loop was closed.
                return
            while not self._responded.wait(self.every_s):
                if self._stopped.is_set() or loop.is_closed():
                    return
                self._observer.blocked(time.perf_counter() - self._probed_s)
