"""Limits how many consumers of a node join or leave groups at a time, so that thousands do not block other work."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

from ottla.common.rounds import RoundLimiter

MAX_CONCURRENT_JOINS = 4
"""The number of slots. When the cluster is busy, each join takes longer, so fewer complete per second."""
MAX_HOLD_S = 0.5
"""A join whose coordinator does not answer releases its slot after this time."""


class JoinLimiter:
    """Provides slots for joining and leaving."""

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(MAX_CONCURRENT_JOINS)
        self._ends = RoundLimiter()

    @asynccontextmanager
    async def turn(self, max_wait_s: float | None = None) -> AsyncIterator[None]:
        """Hold a slot for a join or a leave. Raises TimeoutError when none is free in time."""
        async with asyncio.timeout(max_wait_s):
            await self._slots.acquire()
        with ExitStack() as slot:
            slot.callback(self._slots.release)
            timer = asyncio.get_running_loop().call_later(MAX_HOLD_S, slot.close)
            try:
                yield
            finally:
                timer.cancel()

    async def end(self) -> None:
        """Wait for a slot to clean up a consumer without partitions."""
        await self._ends.acquire()
