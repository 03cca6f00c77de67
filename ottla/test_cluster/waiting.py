"""Waits for a condition. A timeout error names the condition and what was observed instead."""

import asyncio
import inspect
from typing import Any

from ottla.common.backoff import Backoff
from ottla.common.clock import real_time
from ottla.errors import ErrorCode, OttlaError

FIRST_PAUSE_S, LAST_PAUSE_S = 0.002, 0.05


class TimedOutError(OttlaError, TimeoutError):
    """A condition was not met in time."""

    code = ErrorCode.REQUEST_TIMED_OUT


class ConditionWait:
    """One wait for a condition, polled at growing intervals."""

    def __init__(self, what: str, timeout_s: float) -> None:
        self._what = what
        """Describes the expected state, for the error."""
        self._timeout_s = timeout_s
        self._ends_s = _now_s() + timeout_s
        self._backoff = Backoff(FIRST_PAUSE_S, LAST_PAUSE_S)
        self.pause_s = self._backoff.next_s()
        """How long to wait before the next check."""
        self.over = False
        """Whether the last check found the condition met."""

    def record_obstacle(self, obstacle: str) -> None:
        """Record the obstacle that a check found, or "" if there is none. Raises TimedOutError after the timeout."""
        __tracebackhide__ = True
        self.over = not obstacle
        if obstacle and _now_s() > self._ends_s:
            raise TimedOutError(f"condition not met within {self._timeout_s:g} s: {self._what}; last seen: {obstacle}")
        self.pause_s = self._backoff.next_s()


def _now_s() -> float:
    """Return the time of the running event loop, which is virtual in a simulation, or else the machine's."""
    try:
        return asyncio.get_running_loop().time()
    except RuntimeError:
        return real_time.perf_counter()


def condition_source(condition: Any) -> str:
    """Return the source text of a condition, or its repr. Raises OttlaError when it cannot be called."""
    __tracebackhide__ = True
    if not callable(condition):
        raise OttlaError(f"{condition!r} is a value, not a condition; write `lambda:` before it")
    try:
        lines, _ = inspect.getsourcelines(condition)
    except OSError, TypeError:
        return repr(condition)
    return " ".join(line.strip() for line in lines[:3])
