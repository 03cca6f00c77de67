"""Decides when to commit offsets."""

import asyncio
from collections.abc import Sequence

from ottla.app.handlers.ack import Ack
from ottla.common.concurrency import wait_for_event


class CommitSchedule:
    """Uses the shortest interval of an app's handlers."""

    def __init__(self, acks: Sequence[Ack]) -> None:
        """`acks` must not be empty."""
        self._every_s = min(ack.every_s for ack in acks)
        self._records = min((ack.records for ack in acks if ack.records), default=0)
        self._finished = 0
        self._enough = asyncio.Event()

    def finished(self, records: int = 1) -> None:
        """Count processed records."""
        self._finished += records
        if self._records and self._finished >= self._records:
            self._enough.set()

    async def due(self) -> None:
        """Wait until the next commit is due."""
        await wait_for_event(self._enough, self._every_s)
        self._enough.clear()
        self._finished = 0
