"""Lets all open tabs share the result of one computation."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable

RESULTS_MAX = 8


class SharedResults[T]:
    """Keeps the newest result for each of a few keys. One computation runs at a time."""

    def __init__(self) -> None:
        self._results: dict[Hashable, tuple[Hashable, T]] = {}
        self._computing = asyncio.Lock()

    async def get_result(self, key: Hashable, version: Hashable, compute: Callable[[], Awaitable[T]]) -> T:
        """Return the result for a key, which is computed again if it has another version."""
        cached = self._results.get(key)
        if cached is not None and cached[0] == version:
            return cached[1]
        async with self._computing:
            cached = self._results.pop(key, None)
            if cached is None or cached[0] != version:
                cached = (version, await compute())
            self._results[key] = cached
            if len(self._results) > RESULTS_MAX:
                del self._results[next(iter(self._results))]
            return cached[1]
