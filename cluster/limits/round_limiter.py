"""Limits how many callbacks run in one iteration of the event loop."""

import asyncio
from collections import deque
from collections.abc import Callable

CALLBACKS_PER_ROUND = 8
"""One answer takes about 0.3 ms, so other work waits three milliseconds at most."""
BACKLOG_THRESHOLD = 100
"""When this many callbacks wait, a pause follows each round, twice as long as the round took."""


class RoundLimiter:
    """Starts a few waiting callbacks per loop iteration, so that heartbeats, elections and requests run in between."""

    def __init__(self) -> None:
        self._waiting: deque[Callable[[], None]] = deque()
        self._left = CALLBACKS_PER_ROUND
        self._began_s = 0.0

    def call(self, begin: Callable[[], None]) -> None:
        """Call `begin` as soon as a slot is free, possibly at once."""
        if self._left == CALLBACKS_PER_ROUND:
            self._begin_round(self._done)
        if self._left:
            self._left -= 1
            begin()
        else:
            self._waiting.append(begin)

    async def acquire(self) -> None:
        """Wait for a slot."""
        turn = asyncio.Event()
        self.call(turn.set)
        await turn.wait()

    def _begin_round(self, call: Callable[[], None]) -> None:
        loop = asyncio.get_running_loop()
        self._began_s = loop.time()
        loop.call_soon(call)

    def _done(self) -> None:
        """End a round: its callbacks have run as far as they can without waiting."""
        if len(self._waiting) < BACKLOG_THRESHOLD:
            self._next_round()
        else:
            # uvloop's clock does not advance within an iteration, so the next one measures how long this one took.
            asyncio.get_running_loop().call_soon(self._pause_rounds)

    def _pause_rounds(self) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(2 * (loop.time() - self._began_s), self._next_round)

    def _next_round(self) -> None:
        self._left = CALLBACKS_PER_ROUND
        while self._waiting and self._left:
            self._left -= 1
            self._waiting.popleft()()
        if self._left < CALLBACKS_PER_ROUND:
            self._begin_round(self._done)
