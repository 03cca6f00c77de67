"""Tracks when each key must be checked next. Pure."""

import heapq


class Deadlines:
    """Keeps the next check of each key, ordered by time. Postponing a deadline adds no entry."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, str]] = []
        # The earliest check of each key in the heap; that check finds later deadlines.
        self._next_ms: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self._heap)

    @property
    def first_ms(self) -> int | None:
        """Return when the next key is due, or None."""
        return self._heap[0][0] if self._heap else None

    def add(self, key: str, at_ms: int) -> bool:
        """Schedule a check of `key` no later than `at_ms`. Returns whether it is now the earliest of all."""
        known_ms = self._next_ms.get(key)
        if known_ms is not None and known_ms <= at_ms:
            # The earlier check finds this deadline.
            return False
        self._next_ms[key] = at_ms
        heapq.heappush(self._heap, (at_ms, key))
        return self._heap[0][0] == at_ms

    def due(self, now_ms: int) -> list[str]:
        """Remove and return the keys that are due."""
        keys = []
        while self._heap and self._heap[0][0] <= now_ms:
            at_ms, key = heapq.heappop(self._heap)
            # Skip entries that an earlier one has replaced.
            if self._next_ms.get(key) == at_ms:
                del self._next_ms[key]
                keys.append(key)
        return keys
