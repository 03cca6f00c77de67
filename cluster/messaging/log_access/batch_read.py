"""Reads committed batches: from this node's replica while it is in sync, otherwise from the leader."""

import asyncio
from functools import partial

from ottla.cluster.event_loop.coarse_timers import Due
from ottla.cluster.messaging.log_access.dependencies import ReadDependencies
from ottla.cluster.messaging.log_access.log_continuity import find_discontinuity
from ottla.cluster.messaging.log_access.partition_leader_client import MAX_WAIT_S, GetOffsetRange, ReadBatches
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.fetch import FetchClient, Fetched, FetchPosition
from ottla.errors import OttlaError
from ottla.storage.disk_reads import read_without_blocking

READ_BYTES = 256 << 10
WAIT_MS = 5000
"""After this time without new records, a read checks which node to read from."""
ANY_REPLICA = FetchClient(any_replica=True)


class BatchRead:
    """One read of one partition, with the node's own rights."""

    def __init__(self, dependencies: ReadDependencies, query: ReadBatches) -> None:
        self._node = dependencies
        self._query = query
        self._changed = asyncio.Event()
        """Ends the wait at this node's replica."""
        self._due = Due()
        """When `on_timeout` checks that wait."""
        self.high_watermark = -1
        """As last seen while the read found no records. If it is above the offset, an open transaction holds them."""
        self.superseding_offset = 0
        """The batches may lack records that compaction has removed in favour of later ones before this offset."""

    async def fetch_batches(self, timeout_s: float = MAX_WAIT_S) -> Fetched:
        """Return the batches, the offset after them, and the last stable offset. Raises the leader's errors.

        A query with `wait_ms` waits for records at the local replica for as long as that is in sync.
        """
        query = self._query
        while (replica := self._own_replica()) is not None:
            request = FetchPosition(query.topic, query.partition, query.offset, -1, query.max_bytes)
            fetched = await read_without_blocking(
                partial(self._node.fetch.read, THIS_BROKER, request, query.max_bytes, reader=ANY_REPLICA)
            )
            if fetched.error is not None or not self._continues():
                break
            if len(fetched.batches) or not query.wait_ms:
                self.superseding_offset = replica.log.state.superseding_end.end_offset
                return fetched
            self.high_watermark = fetched.high_watermark if fetched.last_stable_offset == query.offset else -1
            await self._wait_for_records(replica)
        reply = await self._node.leaders.call(query, timeout_s)
        self.high_watermark = reply.high_watermark if reply.end == query.offset else -1
        self.superseding_offset = reply.superseding_offset
        return Fetched(
            query.topic,
            query.partition,
            None,
            high_watermark=reply.high_watermark,
            batches=memoryview(reply.batches),
            next_offset=reply.next_offset,
            last_stable_offset=reply.end,
        )

    def _continues(self) -> bool:
        """Look the replica up again: the topic may have been created again while the read waited for the disk."""
        if (continuation := self._query.continuation) is None:
            return True
        replica = self._own_replica()
        return replica is not None and find_discontinuity(replica, self._query.offset, continuation) is None

    def _own_replica(self) -> Partition | None:
        return own_replica(self._node, self._query.topic, self._query.partition)

    async def _wait_for_records(self, replica: Partition) -> None:
        """Wait until the replica has new records or another node must be asked."""
        self._changed.clear()
        replica.on_commit.add(self._changed.set)
        self._schedule_check()
        try:
            await self._changed.wait()
        finally:
            replica.on_commit.discard(self._changed.set)
            self._due.cancel(self)

    def _schedule_check(self) -> None:
        now_s = asyncio.get_running_loop().time()
        self._due = self._node.timetable.add(self, now_s, self._query.wait_ms / 1000)

    def on_timeout(self) -> None:
        """Wake up only if something has changed: thousands of readers wait, and a wake-up costs more than a check."""
        replica = self._own_replica()
        if replica is not None and replica.last_stable_offset == self._query.offset:
            self._schedule_check()
        else:
            self._changed.set()


def own_replica(node: ReadDependencies, topic: str, partition: int) -> Partition | None:
    """Return this node's replica if it is in sync."""
    registration = node.metadata_view.image.partition(topic, partition)
    if registration is None or node.incarnation.node_id not in registration.isr:
        return None
    try:
        return node.fetch.partition(THIS_BROKER, topic, partition)
    except OttlaError:
        # The leader reports the reason.
        return None


async def find_start(node: ReadDependencies, topic: str, partition: int, offset: int) -> int:
    """Return a partition's start offset, or one that is not above `offset` if that still exists. Raises OttlaError.

    Only the leader can say that a record is deleted: a follower applies the retention by itself.
    """
    if (replica := own_replica(node, topic, partition)) is not None and replica.start_offset <= offset:
        return 0
    return (await node.leaders.call_once(GetOffsetRange(topic, partition))).start
