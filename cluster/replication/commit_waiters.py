"""The requests that wait until the ISR of one partition has stored records, or a deletion, up to an offset."""

import asyncio
from bisect import insort
from collections import deque
from collections.abc import Callable
from operator import attrgetter
from typing import NamedTuple

from ottla.errors import OttlaError
from ottla.kraft.waiting import fail


class _Waiter(NamedTuple):
    end_offset: int
    done: "asyncio.Future[None]"


class CommitWaiters:
    """Futures that complete in the order of their end offsets. All belong to the current leader epoch."""

    __slots__ = ("_waiters",)

    def __init__(self) -> None:
        self._waiters: deque[_Waiter] = deque()

    def __bool__(self) -> bool:
        """Return whether a request still waits."""
        return any(not waiter.done.done() for waiter in self._waiters)

    def add_waiter(self, end_offset: int) -> "asyncio.Future[None]":
        """Return a future that completes when the ISR reaches `end_offset`."""
        waiter = _Waiter(end_offset, asyncio.get_running_loop().create_future())
        if self._waiters and self._waiters[-1].end_offset > end_offset:
            # A duplicate of an earlier batch waits for an earlier offset.
            insort(self._waiters, waiter, key=attrgetter("end_offset"))
        else:
            self._waiters.append(waiter)
        return waiter.done

    def complete_up_to(self, reached_offset: int) -> None:
        """Complete the futures up to an offset that the ISR has reached."""
        waiters = self._waiters
        while waiters and waiters[0].end_offset <= reached_offset:
            done = waiters.popleft().done
            if not done.done():
                done.set_result(None)

    def fail_all(self, new_error: Callable[[], OttlaError]) -> None:
        """Fail every future with an error of its own."""
        for waiter in self._waiters:
            fail(waiter.done, new_error())
        self._waiters.clear()
