"""Lets requests wait for a partition's log that this broker is still creating."""

import asyncio
from collections.abc import Iterable

from ottla.cluster.replication.partition import TopicIdPartition


class PendingLogs:
    """The new replicas of this broker, from their assignment until the first attempt to create their logs has ended.

    Nobody waits for later attempts: after a failure, clients must look for another leader.
    """

    def __init__(self) -> None:
        self.identities: set[TopicIdPartition] = set()
        self._waiters: dict[TopicIdPartition, asyncio.Event] = {}

    def add_pending(self, identity: TopicIdPartition) -> None:
        """Record that this replica's log will be created."""
        self.identities.add(identity)

    def end_pending(self, identities: Iterable[TopicIdPartition]) -> None:
        """Wake the requests that wait for these logs, whether the logs exist now or not."""
        for identity in identities:
            self.identities.discard(identity)
            if (ended := self._waiters.pop(identity, None)) is not None:
                ended.set()

    async def wait_while_pending(self, identity: TopicIdPartition) -> None:
        """Wait until the attempt to create this log has ended. This method has no timeout."""
        if identity in self.identities:
            await self._waiters.setdefault(identity, asyncio.Event()).wait()
