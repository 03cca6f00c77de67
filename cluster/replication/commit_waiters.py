"""The requests that wait until the ISR of one partition has stored records, or a deletion, up to an offset."""

import asyncio
from bisect import insort
from collections import deque
from collections.abc import Callable
from operator import itemgetter

from ottla.errors import OttlaError
from ottla.kraft.waiting import fail


class CommitWaiters:
    """Futures that complete in the order of their end offsets. All belong to the current leader epoch."""

    __slots__ = ("_waiters",)

    def __init__(self) -> None:
        self._waiters: deque[tuple[int, asyncio.Future[None]]] = deque()
        """By end offset. Cancelled ones stay until their turn."""

    def __bool__(self) -> bool:
        """Return whether a request still waits."""
        return any(not done.done() for _, done in self._waiters)

    def add_waiter(self, end_offset: int) -> asyncio.Future[None]:
        """Return a future that completes when the ISR reaches `end_offset`."""
        done = asyncio.get_running_loop().create_future()
        # A duplicate of an earlier batch waits for an earlier offset.
        insort(self._waiters, (end_offset, done), key=itemgetter(0))
        return done

    def complete_up_to(self, reached_offset: int) -> None:
        """Complete the futures up to an offset that the ISR has reached."""
        waiters = self._waiters
        while waiters and waiters[0][0] <= reached_offset:
            _, done = waiters.popleft()
            if not done.done():
                done.set_result(None)

    def fail_all(self, new_error: Callable[[], OttlaError]) -> None:
        """Fail every future with an error of its own."""
        for _, done in self._waiters:
            fail(done, new_error())
        self._waiters.clear()
