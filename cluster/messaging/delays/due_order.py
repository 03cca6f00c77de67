"""A heap whose entries may go before their time, without a search and without a long pause. Pure."""

import heapq
from collections.abc import Callable

STALE_MIN = 2000
MOVED_PER_PUSH = 4


class DueOrder[T]:
    """Orders items by their due time, place and offset.

    An item that has gone stays until it is popped. A name that is replaced again and again would fill the heap that
    way. So once most entries are stale, a new heap begins, and each push moves a few live entries over to it.
    """

    def __init__(self, is_live: Callable[[T], bool]) -> None:
        self._is_live = is_live
        self._heap: list[tuple[int, int, int, T]] = []
        self._old_heap: list[tuple[int, int, int, T]] = []

    def __len__(self) -> int:
        return len(self._heap) + len(self._old_heap)

    @property
    def first_due_ms(self) -> int | None:
        """The time of the first entry, which may be stale."""
        return self._first_heap[0][0] if self else None

    @property
    def _first_heap(self) -> list[tuple[int, int, int, T]]:
        is_old = self._old_heap and (not self._heap or self._old_heap[0] < self._heap[0])
        return self._old_heap if is_old else self._heap

    def pop_first(self) -> T:
        """Remove the first entry, which may be stale."""
        return heapq.heappop(self._first_heap)[-1]

    def push_entry(self, entry: tuple[int, int, int, T], live_items: int) -> None:
        """Add an entry, whose offset no other one has."""
        if not self._old_heap and len(self._heap) > 2 * live_items + STALE_MIN:
            self._heap, self._old_heap = [], self._heap
        heapq.heappush(self._heap, entry)
        # A heap stays one without its last entries.
        for _ in range(min(MOVED_PER_PUSH, len(self._old_heap))):
            if self._is_live((last := self._old_heap.pop())[-1]):
                heapq.heappush(self._heap, last)
