"""Lets the seed of a simulation decide what the speed of the processor decides in production.

Computing takes no virtual time. Without this module, long work would never yield to the event loop in a simulation,
and no seed would find the bugs that need another task to run in between.
"""

import asyncio
import random
from collections.abc import Callable
from contextvars import ContextVar

YIELD_MAX_S = 0.005
THREAD_MAX_S = 0.02


class Interleaving:
    """The seeded delays of one simulated process."""

    def __init__(self, rng: random.Random, yield_chance: float = 0.0) -> None:
        """`yield_chance` is the share of the calls of `maybe_yield` that yield."""
        self._rng = rng
        self._yield_chance = yield_chance

    async def maybe_yield(self) -> None:
        """Yield to the event loop by chance: for one iteration, or long enough for messages to arrive."""
        if self._yield_chance and self._rng.random() < self._yield_chance:
            await asyncio.sleep(self._rng.choice((0, self._rng.uniform(0, YIELD_MAX_S))))

    async def run_like_thread[T](self, work: Callable[[], T]) -> T:
        """Return the result of the work. Other tasks run before it begins, and before the caller continues."""
        await asyncio.sleep(self._rng.uniform(0, THREAD_MAX_S / 2))
        try:
            return work()
        finally:
            await asyncio.sleep(self._rng.uniform(0, THREAD_MAX_S / 2))


INTERLEAVING: ContextVar[Interleaving | None] = ContextVar("ottla_interleaving", default=None)
"""None outside a simulation."""
