"""Processes thousands of items in pieces, so that other requests run in between.

Long work of a node yields through `YieldBudget`: by time in production, and by the seed in a simulation.
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from itertools import batched
from typing import Any

from ottla.common.clock import real_time
from ottla.common.interleaving import INTERLEAVING
from ottla.common.rounds import yield_to_loop

HELD_S = 0.005
"""How long work with a whole share holds the event loop."""
FREED_PER_STEP = 1000
"""Number of items that are freed at once."""
SORTED_PER_STEP = 10_000
"""Number of names that are sorted at once."""


class YieldBudget:
    """Yields to the event loop while one answer is built, once the time budget is used up. Call `pause` after each
    item.
    """

    def __init__(self, share: float = 1.0) -> None:
        """`share` is a fraction of the usual budget. Use less for work that no client waits for."""
        self._share = share
        self._interleaving = INTERLEAVING.get()
        self._until_s = real_time.perf_counter() + HELD_S * share

    def may_pause(self) -> bool:
        """Return whether `pause` may yield now. Asking first saves a tight loop a coroutine for each item."""
        return self._interleaving is not None or real_time.perf_counter() > self._until_s

    async def pause(self) -> None:
        """Yield to the event loop if the budget is used up; otherwise this costs almost nothing."""
        if self._interleaving is not None:
            await self._interleaving.maybe_yield()
        elif real_time.perf_counter() > self._until_s:
            await yield_to_loop(self._share)
            self._until_s = real_time.perf_counter() + HELD_S * self._share


async def collect_in_pieces[T](items: Iterable[T], yield_budget: YieldBudget | None = None) -> tuple[T, ...]:
    """Collect the items of a generator in pieces. Its source must not change before this returns.

    If the items are only a part of a response, pass the budget of the whole response.
    """
    yield_budget = yield_budget or YieldBudget()
    collected = []
    for item in items:
        collected.append(item)
        await yield_budget.pause()
    return tuple(collected)


async def group_in_pieces[T, U](
    pairs: Iterable[tuple[T, U]], yield_budget: YieldBudget | None = None
) -> dict[T, list[U]]:
    """Return the values of each key, under the conditions of `collect_in_pieces`."""
    yield_budget = yield_budget or YieldBudget()
    groups: dict[T, list[U]] = {}
    for key, value in pairs:
        await yield_budget.pause()
        groups.setdefault(key, []).append(value)
    return groups


async def sort_in_pieces(items: Iterable[str]) -> Iterator[str]:
    """Sort the items in pieces: sorted runs are merged lazily, since the caller may not need all items."""
    yield_budget = YieldBudget()
    runs = []
    for run in batched(list(items), SORTED_PER_STEP, strict=False):
        runs.append(sorted(run))
        await yield_budget.pause()
    return merge(*runs)


async def map_in_pieces[T, U](
    items: Iterable[T], function: Callable[[T], U], yield_budget: YieldBudget | None = None
) -> list[U]:
    """Apply a function to each item, under the conditions of `collect_in_pieces`."""
    return list(await collect_in_pieces(map(function, items), yield_budget))


async def clear_in_pieces(*lists: list[Any]) -> None:
    """Empty long lists that are no longer needed, in pieces: freeing 100,000 items takes a tenth of a second."""
    yield_budget = YieldBudget()
    for items in lists:
        while items:
            del items[-FREED_PER_STEP:]
            await yield_budget.pause()
