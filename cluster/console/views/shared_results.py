"""Lets all open tabs share the result of one computation."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Generic, TypeVar

T = TypeVar("T")

RESULTS_MAX = 8


class SharedResults(Generic[T]):
    """Keeps the newest result for each of a few keys. One computation runs at a time."""

    def __init__(self) -> None:
        self._results: dict[Hashable, tuple[Hashable, T]] = {}
        self._computing = asyncio.Lock()

    async def get_result(self, key: Hashable, version: Hashable, compute: Callable[[], Awaitable[T]]) -> T:
        """Return the result for a key, which is computed again if it has another version."""
        found = self._results.get(key)
        if found is not None and found[0] == version:
            return found[1]
        async with self._computing:
            found = self._results.pop(key, None)
            if found is None or found[0] != version:
                found = (version, await compute())
            self._results[key] = found
            if len(self._results) > RESULTS_MAX:
                del self._results[next(iter(self._results))]
            return found[1]
