"""Spreads work over the iterations of the event loop, so that heartbeats, elections and requests run in between.

A *round* is the work that a `RoundLimiter` lets through in one iteration: a few milliseconds. Each piece of work takes
a share of it. Without that limit, twenty jobs that each yield often would block the loop for twenty steps at a time.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from heapq import heappop, heappush
from itertools import count
from typing import NamedTuple
from weakref import WeakKeyDictionary

CALLBACKS_PER_ROUND = 8
"""One answer takes about 0.3 ms, so other work waits three milliseconds at most."""
SMALL_SHARE = 1 / CALLBACKS_PER_ROUND
"""The share of a callback, and of a step of work that is frequent or that no client waits for."""
BACKLOG_THRESHOLD = 100
"""When this many wait, a rest follows each round, twice as long as the round took."""


class _Waiter(NamedTuple):
    rank: float
    arrival: int
    share: float
    turn: asyncio.Future[None]


class RoundLimiter:
    """Lets a round of work through in each iteration of the loop. A cancelled waiter takes no share."""

    def __init__(self, *, rests: bool = True) -> None:
        """`rests` leaves most of the processor to other work during a backlog."""
        self._rests = rests
        self._left = 1.0
        """The free share of this round. It is 1 exactly if no round runs, and then nobody waits."""
        self._began_s = 0.0
        self._waiting: list[_Waiter] = []
        """A heap."""
        self._arrivals = count()
        self._rank = 0.0
        """Of the waiter that was woken last. Ranks are counted from it, so that all jobs get the same time."""
        self._context = Context()
        """Rounds belong to no caller: a test cluster holds back the callbacks of a paused node."""

    def call(self, begin: Callable[[], None]) -> None:
        """Call `begin` as soon as a round has room, possibly at once."""
        if self._take(SMALL_SHARE):
            begin()
        else:
            self._queue(SMALL_SHARE).add_done_callback(lambda _: begin())

    async def acquire(self) -> None:
        """Wait until a round has room, possibly not at all."""
        if not self._take(SMALL_SHARE):
            await self._queue(SMALL_SHARE)

    async def next_round(self, share: float = 1.0, *, rank: float | None = None) -> None:
        """Wait for room in a later iteration. If the callers give ranks, the lowest goes first."""
        await (asyncio.sleep(0) if self._take(share) else self._queue(share, rank))

    def _take(self, share: float) -> bool:
        if self._waiting or self._left < share:
            return False
        if self._left == 1:
            self._begin_round()
        self._left -= share
        return True

    def _queue(self, share: float, rank: float | None = None) -> asyncio.Future[None]:
        assert share <= 1, "it would fit into no round"
        turn = asyncio.get_running_loop().create_future()
        rank = self._rank + share if rank is None else rank
        heappush(self._waiting, _Waiter(rank, next(self._arrivals), share, turn))
        return turn

    def _begin_round(self) -> None:
        loop = asyncio.get_running_loop()
        self._began_s = loop.time()
        loop.call_soon(self._end_round, context=self._context)

    def _end_round(self) -> None:
        if self._rests and len(self._waiting) >= BACKLOG_THRESHOLD:
            # uvloop's clock does not advance within an iteration, so the next one measures how long this one took.
            asyncio.get_running_loop().call_soon(self._rest)
        else:
            self._wake_round()

    def _rest(self) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(2 * (loop.time() - self._began_s), self._wake_round)

    def _wake_round(self) -> None:
        self._left = 1.0
        while self._waiting and self._waiting[0].share <= self._left:
            waiter = heappop(self._waiting)
            if not waiter.turn.done():
                waiter.turn.set_result(None)
                self._rank = waiter.rank
                self._left -= waiter.share
        if self._left < 1:
            # The round ends after the turns of those who were woken, so they can get the next one, too.
            self._begin_round()


_long_work: WeakKeyDictionary[asyncio.AbstractEventLoop, RoundLimiter] = WeakKeyDictionary()


async def yield_to_loop(share: float = 1.0) -> None:
    """Let other tasks run, and continue in turn with the other long work of this loop.

    Call it directly only after a step that is known to be long. Otherwise `YieldBudget` measures the time.
    """
    loop = asyncio.get_running_loop()
    rounds = _long_work.get(loop)
    if rounds is None:
        rounds = _long_work[loop] = RoundLimiter(rests=False)
    await rounds.next_round(share)
