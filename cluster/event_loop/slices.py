"""Iteration over long collections that yields to the event loop."""

from collections.abc import AsyncIterator, Iterable

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.common.rounds import SMALL_SHARE


async def in_slices[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Yield the items. Other tasks may run after any of them, so pass a copy of a collection that can change.

    The budget is small, because a scrape or a page of the console runs many such loops, one after the other.
    """
    yield_budget = YieldBudget(SMALL_SHARE)
    for item in items:
        yield item
        if yield_budget.may_pause():
            await yield_budget.pause()
