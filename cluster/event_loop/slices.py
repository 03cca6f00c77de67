"""Iteration over long collections that yields to the event loop."""

import asyncio
from collections.abc import AsyncIterator, Iterable

SLICE = 100
"""Items of one or two microseconds each. A scrape may hold the loop for 2 ms and should need a fraction of that."""


async def in_slices[T](items: Iterable[T], size: int = SLICE) -> AsyncIterator[T]:
    """Yield the items, and let the event loop run after every `size` of them. They must not change meanwhile."""
    for number, item in enumerate(items, 1):
        yield item
        if number % size == 0:
            await asyncio.sleep(0)
