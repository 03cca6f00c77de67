"""A queue in which a higher priority goes first, and no priority starves."""

from collections.abc import Hashable
from itertools import count

OLDEST_EVERY = 10
"""While several priorities wait, one in this many turns goes to the item that has waited longest."""


class PriorityQueue[T: Hashable]:
    """Holds each item once. Items of the same priority leave in the order of their arrival."""

    def __init__(self) -> None:
        self._by_priority: dict[int, dict[T, int]] = {}
        """The arrival number of each item. No inner dictionary is empty."""
        self._arrivals = count()
        self._contested_turns = 0  # The turns in a row in which several priorities have waited.

    def __bool__(self) -> bool:
        return bool(self._by_priority)

    def add(self, item: T, priority: int) -> None:
        """Add an item, unless it waits already."""
        self._by_priority.setdefault(priority, {}).setdefault(item, next(self._arrivals))

    def discard(self, item: T, priority: int) -> None:
        """Remove an item if it waits."""
        items = self._by_priority.get(priority, {})
        if items.pop(item, None) is not None and not items:
            del self._by_priority[priority]

    def pop(self) -> T:
        """Remove and return the item whose turn it is. The queue must not be empty."""
        levels = self._by_priority
        self._contested_turns = self._contested_turns + 1 if len(levels) > 1 else 0
        if len(levels) == 1 or self._contested_turns % OLDEST_EVERY:
            priority = max(levels)
        else:
            priority = min(levels, key=lambda level: next(iter(levels[level].values())))
        item = next(iter(levels[priority]))
        self.discard(item, priority)
        return item
