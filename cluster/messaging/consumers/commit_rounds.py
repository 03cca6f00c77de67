"""Lets the busy streams of a node commit at the same moment.

A commit is a replicated write, and costs several times as much as the record that it acknowledges. Commits that leave
together share their frame to the coordinator, its sync, and its frames to the followers.
"""

import asyncio

ROUND_S = 0.05
FULL_ROUND_COMMITS = 100
"""A round of this size begins at once: its commits are sent in one iteration of the event loop."""


class CommitRounds:
    """Begins a round at most every ROUND_S. A commit after a quiet time does not wait."""

    def __init__(self) -> None:
        self._next_round_s = 0.0
        """Before this time, only a full round begins."""
        self._begun = asyncio.Event()
        """Is set and cleared at once, so it wakes only the commits that wait at that moment."""
        self._waiting = 0
        """The commits that have arrived for the next round."""
        self._timer: asyncio.TimerHandle | None = None
        """Begins the next round. It exists exactly if `_waiting` is positive."""

    async def next_round(self) -> None:
        """Wait until a commit may be sent."""
        loop = asyncio.get_running_loop()
        self._waiting += 1
        if loop.time() >= self._next_round_s or self._waiting >= FULL_ROUND_COMMITS:
            self._begin_round()
            return
        self._timer = self._timer or loop.call_at(self._next_round_s, self._begin_round)
        await self._begun.wait()

    def _begin_round(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._next_round_s, self._waiting, self._timer = asyncio.get_running_loop().time() + ROUND_S, 0, None
        self._begun.set()
        self._begun.clear()
