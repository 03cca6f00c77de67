"""An asyncio event loop with virtual time: when nothing is ready, it jumps to the next timer.

It has no selector and no threads. Code that waits for real I/O is a mistake in the test and fails at once.
"""

import asyncio
import math
import selectors
from collections import deque
from collections.abc import Coroutine
from contextvars import copy_context
from heapq import heappush
from typing import Any, TypeVar

from ottla.clock import IS_SIMULATED
from ottla.lab.pausable_loop import PausableCallbacks

T = TypeVar("T")


class DeadlockError(AssertionError):
    """All tasks are waiting and no timer is set."""


class _Clockwork:
    """Replaces the selector. Instead of waiting it advances the clock."""

    def __init__(self) -> None:
        self.now_s = 0.0

    def select(self, timeout: float | None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is None:
            raise DeadlockError("deadlock: no callback is ready and no timer is set")
        self.now_s += timeout
        return []


class _Task(asyncio.Task[Any]):
    """A task that is hashed by its number, so that asyncio's sets of tasks have the same order in every run."""

    def __init__(self, number: int, coroutine: Any, **options: Any) -> None:
        self._number = number
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        return self._number


class _Timer(asyncio.TimerHandle):
    """A timer. Timers with equal times fire in the order in which they were set; a heap alone does not ensure it."""

    __slots__ = ("_order",)

    def __init__(self, number: int, when: float, *what: Any) -> None:
        super().__init__(when, *what)
        self._order = when, number

    def __lt__(self, other: object) -> bool:
        assert isinstance(other, _Timer)
        return self._order < other._order


class SimLoop(asyncio.BaseEventLoop):
    """A deterministic event loop. Ready callbacks run in order, timers by time and then in the order they were set."""

    def __init__(self, started_s: float = 1000.0) -> None:
        super().__init__()
        self._selector = _Clockwork()
        self._selector.now_s = started_s
        self._clock_resolution = 1e-9
        self._tasks_made = self._timers_set = 0
        self._scheduled: list[_Timer]
        self._ready: deque[asyncio.Handle]
        self.errors: list[dict[str, Any]] = []
        self.set_exception_handler(lambda _, context: self.errors.append(context))

    def time(self) -> float:
        """Return the virtual time in seconds."""
        return self._selector.now_s

    def hold_up(self, seconds: float) -> None:
        """Advance the clock without running anything, as when the machine gives its cores to other processes."""
        self._selector.now_s += seconds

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

    def call_later(  # type: ignore[override]  # typeshed wants to know the arguments
        self, delay: float, callback: Any, *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        """Schedule a callback. A positive delay advances the clock, even if rounding would swallow it."""
        now_s = self._selector.now_s
        when = max(now_s + delay, math.nextafter(now_s, math.inf)) if delay > 0 else now_s + delay
        return self.call_at(when, callback, *args, context=context)

    def call_at(  # type: ignore[override]  # typeshed wants to know the arguments
        self, when: float, callback: Any, *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        """Schedule a callback. Callbacks with equal times keep their order."""
        if 0 < when - self._selector.now_s < self._clock_resolution:
            # asyncio would run it without advancing the clock, and code that waits for the rest would loop forever.
            self._selector.now_s = when
        self._timers_set += 1
        timer = _Timer(self._timers_set, when, callback, args, self, context)
        heappush(self._scheduled, timer)
        timer._scheduled = True  # type: ignore[attr-defined]  # noqa: SLF001  # as BaseEventLoop does
        return timer

    def create_task(self, coro: Any, *, name: Any = None, context: Any = None) -> "asyncio.Task[Any]":
        """Create a task with a number."""
        self._tasks_made += 1
        return _Task(self._tasks_made, coro, loop=self, name=name, context=context)

    def _process_events(self, _event_list: object) -> None:
        """Do nothing: there are no I/O events."""

    def _write_to_self(self) -> None:
        """Do nothing: no other thread calls this loop."""

    def run_in_executor(self, *_: Any) -> Any:  # type: ignore[override]
        """Raise AssertionError: a simulation has no threads."""
        raise AssertionError("the simulation cannot run a function in a thread")


def simulate(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to its end on a new SimLoop. Also fails when a task left an unhandled exception."""
    loop, context = SimLoop(), copy_context()
    context.run(IS_SIMULATED.set, True)
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        try:
            result = runner.run(work, context=context)
        finally:
            # The runner cancels the remaining tasks and waits for them.
            loop.resume_all()
    assert not loop.errors, f"unhandled: {loop.errors[0]}"
    return result
