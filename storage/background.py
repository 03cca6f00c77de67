"""A thread for work that may take minutes and that no request waits for. It is slow so as not to disturb the event
loop.

A computing thread keeps the interpreter lock for five milliseconds at a time, and a single acknowledgement needs
the lock several times. So this thread works for half a millisecond and then sleeps for two, or for another
half if the work is urgent. If it had to wait for the lock, a processor or the disk, the machine is busy, and it sleeps
much longer.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from ottla.common.clock import real_time
from ottla.common.concurrency import run_uncancelled
from ottla.storage.work_steps import Steps

SLICE_S = 0.025
"""The time after which the event loop is asked whether to continue."""
WORK_S = 0.0005
PAUSE_S = 0.002
URGENT_PAUSE_S = WORK_S
WAIT_BACKOFF_FACTOR = 10
"""The thread sleeps this many times as long as it had to wait."""
PAUSE_MAX_S = 0.01
"""The longest sleep, so that compaction makes progress on a machine that is always busy."""


class BackgroundThread:
    """One thread for all background work, in slices, so that a long piece does not delay the others."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="background")

    async def run_steps_in_thread[T](
        self, steps: Steps[T], is_valid: Callable[[], bool], is_urgent: Callable[[], bool]
    ) -> T | None:
        """Run the steps as Disk.in_background describes. After it ends, nothing is running any more, even if it was
        cancelled.
        """
        slices = _Slices(steps)
        loop = asyncio.get_running_loop()
        while True:
            pause_s = URGENT_PAUSE_S if is_urgent() else PAUSE_S
            if await run_uncancelled(loop.run_in_executor(self._thread, slices.next, pause_s)):
                return slices.result
            if not is_valid():
                steps.close()
                return None

    def close(self) -> None:
        """Wait for running work and end the thread."""
        self._thread.shutdown(wait=True)


class _Slices[T]:
    """The steps of one piece of work, as the thread runs them."""

    def __init__(self, steps: Steps[T]) -> None:
        self._steps = steps
        self.result: T | None = None

    def next(self, pause_s: float) -> bool:
        """Continue for SLICE_S. Returns whether the work is done, with its `result`. Raises the errors of the work."""
        now_s = real_time.perf_counter()
        end_s = now_s + SLICE_S
        while now_s < end_s:
            began_s, cpu_s = now_s, real_time.thread_time()
            pause_at_s = now_s + WORK_S
            while now_s < pause_at_s:
                try:
                    next(self._steps)
                except StopIteration as done:
                    self.result = done.value
                    return True
                now_s = real_time.perf_counter()
            waited_s = now_s - began_s - (real_time.thread_time() - cpu_s)
            real_time.sleep(min(pause_s + WAIT_BACKOFF_FACTOR * max(waited_s, 0.0), PAUSE_MAX_S))
            now_s = real_time.perf_counter()
        return False
