"""An asyncio event loop with virtual time: when nothing is ready, it jumps to the next timer.

It has no selector and no threads. Code that waits for real I/O is a mistake in the test and fails at once.
Callbacks run in the same order as on asyncio's loop, but the scheduling is written here: asyncio's own took a quarter
of the time of a simulation.
"""

import asyncio
import math
import random
from collections import deque
from collections.abc import Coroutine
from contextvars import Context, copy_context
from heapq import heapify, heappop, heappush
from typing import Any

from ottla.client.randomness import SEEDS
from ottla.common.clock import IS_SIMULATED
from ottla.common.interleaving import INTERLEAVING, Interleaving
from ottla.test_cluster.pausable_loop import PausableCallbacks

RESOLUTION_S = 1e-9
"""Timers that are closer together fire in the same round."""
MAX_JUMP_S = 24 * 3600.0
"""As in asyncio. It keeps the clock finite while a task sleeps forever."""
SPARE_TIMERS = 100


class DeadlockError(AssertionError):
    """All tasks are waiting and no timer is set."""


class _Task(asyncio.Task[Any]):
    """A task that is hashed by its number, so that asyncio's sets of tasks have the same order in every run."""

    def __init__(self, number: int, coroutine: Any, **options: Any) -> None:
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self._number


class _Callback:
    """Replaces asyncio's Handle and TimerHandle, without their support for debugging."""

    __slots__ = ("_context", "_when", "args", "function")

    def __init__(self, when: float, function: Any, args: tuple[Any, ...], context: Context | None) -> None:
        self._when = when
        self.function = function
        self.args = args
        self._context = copy_context() if context is None else context

    def when(self) -> float:
        return self._when

    def cancel(self) -> None:
        self.function, self.args = None, ()

    def cancelled(self) -> bool:
        return self.function is None


class SimLoop(asyncio.BaseEventLoop):
    """A deterministic event loop. Ready callbacks run in order, timers by time and then in the order they were set."""

    def __init__(self, started_s: float = 1000.0) -> None:
        super().__init__()
        self._now_s = started_s
        self._task_count = self._timer_count = 0
        # A heap of (time, number, callback). The number keeps timers with equal times in order.
        self._scheduled: list[tuple[float, int, _Callback]]
        self._timers_max = SPARE_TIMERS
        self._ready: deque[Any]
        self.errors: list[dict[str, Any]] = []
        self.set_exception_handler(lambda _, context: self.errors.append(context))

    def time(self) -> float:
        """Return the virtual time in seconds."""
        return self._now_s

    def hold_up(self, seconds: float) -> None:
        """Advance the clock without running anything, as when the machine gives its cores to other processes."""
        self._now_s += seconds

    def pause(self, node: int) -> None:
        """Hold back all callbacks of a node from now on."""
        if not isinstance(self._ready, PausableCallbacks):
            # A plain deque is faster, so this one is used only during pauses.
            due, self._ready = self._ready, PausableCallbacks()
            self._ready.extend(due)
        self._ready.held.setdefault(node, [])

    def resume(self, node: int) -> None:
        """Run the callbacks of a node that were held back, and continue as usual."""
        if isinstance(self._ready, PausableCallbacks):
            self._ready.extend(self._ready.held.pop(node, ()))
            if not self._ready.held:
                self._ready = deque(self._ready)

    def resume_all(self) -> None:
        """Resume every paused node."""
        while isinstance(self._ready, PausableCallbacks):
            self.resume(min(self._ready.held))

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """Schedule a callback for the next round."""
        if self._closed:  # type: ignore[attr-defined]  # typeshed does not know it
            raise RuntimeError("Event loop is closed")
        handle = _Callback(self._now_s, callback, args, context)
        self._ready.append(handle)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """Schedule a callback. A positive delay advances the clock, even if rounding would swallow it."""
        when = self._now_s + delay
        if when == self._now_s and delay > 0:
            when = math.nextafter(when, math.inf)
        return self._set_timer(when, _Callback(when, callback, args, context))

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """Schedule a callback. Callbacks with equal times keep their order."""
        return self._set_timer(when, _Callback(when, callback, args, context))

    def _set_timer(self, when: float, timer: _Callback) -> _Callback:
        if 0 < when - self._now_s < RESOLUTION_S:
            # It would run without advancing the clock, and code that waits for the rest would loop forever.
            self._now_s = when
        self._timer_count += 1
        heappush(self._scheduled, (when, self._timer_count, timer))
        if len(self._scheduled) > self._timers_max:
            self._drop_cancelled_timers()
        return timer

    def _drop_cancelled_timers(self) -> None:
        """Most timers are timeouts that are cancelled long before their time."""
        self._scheduled[:] = [entry for entry in self._scheduled if entry[2].function is not None]
        heapify(self._scheduled)
        self._timers_max = 2 * len(self._scheduled) + SPARE_TIMERS

    def _run_once(self) -> None:
        """Run one round: the ready callbacks, then the due timers. Those that they schedule wait for the next one."""
        timers = self._scheduled
        if not self._ready and not self._stopping:  # type: ignore[attr-defined]  # typeshed does not know it
            self._jump_to_next_timer()
        due_s = self._now_s + RESOLUTION_S
        while timers and timers[0][0] < due_s:
            self._ready.append(heappop(timers)[2])
        for _ in range(len(self._ready)):
            # A callback may replace `_ready` by pausing a node.
            handle = self._ready.popleft()
            if handle.function is not None:
                try:
                    handle._context.run(handle.function, *handle.args)  # noqa: SLF001  # named as in asyncio's Handle
                except SystemExit, KeyboardInterrupt:
                    raise
                except BaseException as error:  # noqa: BLE001  # as asyncio does
                    message = f"Exception in callback {handle.function!r}"
                    self.call_exception_handler({"message": message, "exception": error})
            # A task's traceback refers to this frame, which must not refer back to the task.
            del handle

    def _jump_to_next_timer(self) -> None:
        timers = self._scheduled
        while timers and timers[0][2].function is None:
            heappop(timers)
        if not timers:
            raise DeadlockError("deadlock: no callback is ready and no timer is set")
        wait_s = timers[0][0] - self._now_s
        if wait_s > 0:
            self._now_s += min(wait_s, MAX_JUMP_S)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        """Create a task with a number."""
        self._task_count += 1
        return _Task(self._task_count, coro, loop=self, **options)

    def run_in_executor(self, *_: Any) -> Any:  # type: ignore[override]
        """Raise AssertionError: a simulation has no threads. `run_in_cpu_thread` works without one."""
        raise AssertionError("the simulation cannot run a function in a thread")


def simulate[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to its end on a new SimLoop. Also fails when a task left an unhandled exception."""
    loop, context = SimLoop(), copy_context()
    context.run(IS_SIMULATED.set, True)
    context.run(INTERLEAVING.set, Interleaving(random.Random(0)))
    context.run(SEEDS.set, random.Random(0))
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        try:
            result = runner.run(work, context=context)
        finally:
            # The runner cancels the remaining tasks and waits for them.
            loop.resume_all()
    assert not loop.errors, f"unhandled: {loop.errors[0]}"
    return result
