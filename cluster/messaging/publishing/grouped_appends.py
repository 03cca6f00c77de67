"""Groups the appends of small requests: those that arrive during a commit are appended together after it.

A single append costs a sync of three disks and four messages between the nodes, several times the cost of its
request. A busy leader thus makes fewer and larger commits, and a single request does not wait. Databases call this
group commit.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

LONGEST_S = 0.05
"""The longest time that other requests wait for a commit: its partition may lack a replica."""


class GroupedAppends:
    """Admits requests in rounds."""

    def __init__(self) -> None:
        self._round = 0
        self._end: asyncio.TimerHandle | None = None
        self._next = asyncio.Event()
        self._waiting = 0

    @asynccontextmanager
    async def joined(self) -> AsyncIterator[None]:
        """Append and wait for the commit inside this context.

        The first request to complete in a round starts the next one.
        """
        if self._end is None:
            self._start_round()
        else:
            self._waiting += 1
            try:
                await self._next.wait()
            finally:
                self._waiting -= 1
        joined = self._round
        try:
            yield
        finally:
            if self._round == joined:
                self._finish()

    def _start_round(self) -> None:
        self._round += 1
        self._end = asyncio.get_running_loop().call_later(LONGEST_S, self._finish)

    def _finish(self) -> None:
        if self._end is None:
            return
        self._end.cancel()
        self._end = None
        if self._waiting:
            self._start_round()
            self._next.set()
            self._next = asyncio.Event()
