"""Limits the calls of handlers in a process: how many run at once, how often they begin, and who goes first."""

import asyncio
import math
import re
from collections.abc import Hashable
from typing import NamedTuple

from ottla.app.handlers.errors import check_option
from ottla.common.durations import milliseconds
from ottla.retries.core.priority_queue import PriorityQueue
from ottla.retries.ports import DueClock

_RATE = re.compile(r"([1-9]\d{0,8})/([smh])", re.ASCII)
CATCH_UP_MS = 10
"""Calls that are closer together than this may begin in groups, because timers are not more precise."""


def check_concurrency(what: str, value: object) -> None:
    """Raise AppError unless a limit is None or a positive number.

    Args:
        what: The name in the error message.
    """
    is_valid = value is None or (type(value) is int and value >= 1)
    check_option(what, value, "a whole number from 1, or None for no limit", is_valid=is_valid)


class CallLimits(NamedTuple):
    """The limits of a handler. interval_ms: the least time between the starts of two calls."""

    interval_ms: float = 0
    max_concurrency: int | None = None
    priority: int = 0

    @classmethod
    def of(cls, rate_limit: str | None, max_concurrency: int | None, priority: int) -> CallLimits:
        """Convert the options of `listen`. Raises AppError."""
        rate = _RATE.fullmatch(rate_limit) if isinstance(rate_limit, str) else None
        solution = 'calls per second, minute or hour: "10/s", "100/m" or "5/h"'
        check_option("listen(rate_limit)", rate_limit, solution, is_valid=rate_limit is None or rate is not None)
        check_concurrency("listen(max_concurrency)", max_concurrency)
        check_option("listen(priority)", priority, "a whole number; higher goes first", is_valid=type(priority) is int)
        interval_ms = milliseconds(f"1{rate[2]}", "listen(rate_limit)") / int(rate[1]) if rate else 0
        return cls(interval_ms, max_concurrency, priority)


class Slots:
    """A semaphore whose waiting tasks have priorities."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting = PriorityQueue[asyncio.Future[None]]()

    async def acquire(self, priority: int = 0) -> None:
        """Wait for a slot."""
        if self._free and not self._waiting:
            self._free -= 1
            return
        granted = asyncio.get_running_loop().create_future()
        self._waiting.add(granted, priority)
        try:
            await granted
        except asyncio.CancelledError:
            self._waiting.discard(granted, priority)
            if not granted.cancelled():
                self.release()
            raise

    def release(self) -> None:
        """Return a slot. It is granted in the loop's next step, so that the caller can compete for it, too."""
        self._free += 1
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._grant)

    def _grant(self) -> None:
        while self._free and self._waiting:
            granted = self._waiting.pop()
            if not granted.cancelled():
                self._free -= 1
                granted.set_result(None)


class CallLimiter:
    """Applies the limits of a handler to all its partitions in a process."""

    def __init__(self, limits: CallLimits, app_slots: Slots | None, clock: DueClock) -> None:
        """All handlers share `app_slots`, which come from `App(max_concurrency=...)`."""
        self._limits = limits
        self._own_slots = None if limits.max_concurrency is None else Slots(limits.max_concurrency)
        self._app_slots = app_slots
        self._clock = clock
        self._rate = asyncio.Lock()
        self._next_ms = 0.0
        self._refunded = asyncio.Event()

    async def acquire(self) -> None:
        """Wait until a call may begin. Call `began` without an `await` in between if one does, and `release` later."""
        if self._own_slots is not None:
            await self._own_slots.acquire()
        try:
            if self._limits.interval_ms:
                async with self._rate:
                    await self._wait_for_rate()
                    await self._acquire_app_slot()
            else:
                await self._acquire_app_slot()
        except asyncio.CancelledError:
            if self._own_slots is not None:
                self._own_slots.release()
            raise

    async def _wait_for_rate(self) -> None:
        # A clock that is set back must not stop the handler.
        self._next_ms = min(self._next_ms, self._clock.now_ms() + self._limits.interval_ms)
        if self._next_ms > self._clock.now_ms():
            self._refunded.clear()
            await self._clock.wait(self._refunded, math.ceil(self._next_ms))

    async def _acquire_app_slot(self) -> None:
        if self._app_slots is not None:
            await self._app_slots.acquire(self._limits.priority)

    def began(self) -> float:
        """Count a call towards the rate. Returns when the next one may begin, for `refund`."""
        interval_ms = self._limits.interval_ms
        earliest_ms = self._clock.now_ms() - (CATCH_UP_MS if interval_ms < CATCH_UP_MS else 0)
        self._next_ms = max(self._next_ms, earliest_ms) + interval_ms
        return self._next_ms

    def refund(self, next_ms: float) -> None:
        """Undo `began`, because the handler was not called. Does nothing if another call has begun since."""
        if next_ms == self._next_ms:
            self._next_ms -= self._limits.interval_ms
            self._refunded.set()

    def release(self) -> None:
        """Return the slots of `acquire`."""
        for slots in (self._own_slots, self._app_slots):
            if slots is not None:
                slots.release()


class Limiters:
    """The limiters of an app. A handler has one for all its groups, so it also covers its retry topics."""

    def __init__(self, max_concurrency: int | None, clock: DueClock) -> None:
        self._slots = None if max_concurrency is None else Slots(max_concurrency)
        self._clock = clock
        self._by_handlers: dict[Hashable, CallLimiter] = {}

    def of(self, handlers: Hashable, limits: CallLimits) -> CallLimiter | None:
        """Return the limiter of a topic's handlers; None if nothing limits them."""
        if self._slots is None and limits == CallLimits():
            return None
        return self._by_handlers.setdefault(handlers, CallLimiter(limits, self._slots, self._clock))
