"""Decides which of a node's long scans continues."""

import asyncio
from heapq import heappop, heappush
from itertools import count


class ScanTurns:
    """Continues one scan in each iteration of the event loop: the one with the least work left.

    If they took turns evenly, many long scans would delay a shorter one, and would all reach their timeouts together.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._arrivals = count()
        self._is_running = False

    async def wait(self, bytes_left: int) -> None:
        """Wait until this scan may continue for a few milliseconds."""
        loop = asyncio.get_running_loop()
        heappush(self._waiting, (bytes_left, next(self._arrivals), turn := loop.create_future()))
        if not self._is_running:
            self._is_running = True
            loop.call_soon(self._wake_next)
        await turn

    def _wake_next(self) -> None:
        while self._waiting:
            *_, turn = heappop(self._waiting)
            if not turn.done():
                turn.set_result(None)
                # This runs after the scan's turn, so the same scan can get the next one.
                asyncio.get_running_loop().call_soon(self._wake_next)
                return
        self._is_running = False
