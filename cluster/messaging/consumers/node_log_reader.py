"""Reads one partition continuously: from this node's replica while it is in sync, otherwise from the leader."""

import asyncio
from collections.abc import Sequence
from functools import partial

from ottla.cluster.event_loop.coarse_timers import Due
from ottla.cluster.messaging.consumers.batch_unpacker import BatchUnpacker
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.lost_records import LostRecords
from ottla.cluster.messaging.consumers.partition_leader_client import GetOffsetRange, ReadBatches
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.fetch import FetchClient, FetchPosition
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Record
from ottla.storage.disk_reads import read_without_blocking

log = get_logger("consumers")

READ_BYTES = 256 << 10
WAIT_S = 5.0
"""After this time without new records, the reader checks which node to read from."""
ANY_REPLICA = FetchClient(any_replica=True)


class LogTruncatedError(OttlaError):
    """A partition has lost records that were already read, so it must be claimed again."""

    code = ErrorCode.OFFSET_OUT_OF_RANGE
    retriable = True


class NodeLogReader:
    """Reads one partition from a start offset on; implements `LogReader`."""

    def __init__(
        self,
        dependencies: ConsumerDependencies,
        topic: str,
        partition: int,
        start: int | None,
        lost: LostRecords | None = None,
    ) -> None:
        """Without `start`, reading begins at the first record."""
        self._node = dependencies
        self._lost = lost
        self._topic = topic
        self._partition = partition
        self._next = start
        self.position = start or 0
        """All records before this offset were returned."""
        self._unpacker = BatchUnpacker(b"", 0, "")
        self._changed = asyncio.Event()
        self._due: Due = {}

    async def read(self) -> Sequence[Record]:
        """Return the next records, as soon as there are any. Raises OttlaError when the topic was deleted."""
        while True:
            if records := await self.advance():
                return records

    async def advance(self) -> Sequence[Record]:
        """Like `read`, but also return, without records, when `position` has passed markers or aborted records."""
        while True:
            if records := await self._unpacker.next():
                self.position = records[-1].offset + 1
                return records
            if self._next is None:
                query = GetOffsetRange(self._topic, self._partition)
                self._next = (await self._node.leaders.call(query)).start
            if self.position < self._next:
                self.position = self._next
                return ()
            if self._lost is not None:
                await self._lost.until_readable(self._topic, self._partition, self._next)
            try:
                batches, following = await self._read_batches(self._next)
            except OttlaError as error:
                if error.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                    raise
                # The next records were deleted, by retention or on request.
                await self._skip_deleted(self._next)
                continue
            if len(batches):
                where = f"{self._topic}-{self._partition}"
                self._unpacker = BatchUnpacker(batches, self._next, where)
                self._next = following

    def rewind(self, offset: int) -> None:
        """Drop what was read from this offset on, and read it again later."""
        self.position = self._next = offset
        self._unpacker = BatchUnpacker(b"", 0, "")

    def close(self) -> None:
        """Do nothing: a reader holds no resources."""

    async def _read_batches(self, offset: int) -> tuple[memoryview | bytes, int]:
        while (replica := self._own_replica()) is not None:
            request = FetchPosition(self._topic, self._partition, offset, -1, READ_BYTES)
            fetched = await read_without_blocking(
                partial(self._node.fetch.read, THIS_BROKER, request, READ_BYTES, reader=ANY_REPLICA)
            )
            if fetched.error is not None:
                break
            if len(fetched.batches):
                return fetched.batches, fetched.next_offset
            await self._wait_for_records(replica)
        query = ReadBatches(self._topic, self._partition, offset, READ_BYTES, int(WAIT_S * 1000))
        reply = await self._node.leaders.call(query)
        return reply.batches, reply.next_offset

    def _own_replica(self) -> Partition | None:
        """Return this node's replica if it is in sync."""
        registration = self._node.metadata_view.image.partition(self._topic, self._partition)
        if registration is None or self._node.incarnation.node_id not in registration.isr:
            return None
        try:
            return self._node.fetch.partition(THIS_BROKER, self._topic, self._partition)
        except OttlaError:
            # The leader reports the reason.
            return None

    async def _wait_for_records(self, replica: Partition) -> None:
        """Wait until the replica has new records or another node must be asked."""
        self._changed.clear()
        replica.on_commit.add(self._changed.set)
        self._schedule_check()
        try:
            await self._changed.wait()
        finally:
            replica.on_commit.discard(self._changed.set)
            self._due.pop(self, None)

    def _schedule_check(self) -> None:
        now_s = asyncio.get_running_loop().time()
        self._due = self._node.timetable.add(self, now_s, WAIT_S)

    def on_timeout(self) -> None:
        """Wake up only if something has changed: thousands of readers wait, and a wake-up costs more than a check."""
        replica = self._own_replica()
        if replica is not None and replica.last_stable_offset == self._next:
            self._schedule_check()
        else:
            self._changed.set()

    async def _skip_deleted(self, offset: int) -> None:
        """Continue at the first available record. Raises LogTruncatedError if the log ends before `offset`."""
        reply = await self._node.leaders.call(GetOffsetRange(self._topic, self._partition))
        where = f"{self._topic}-{self._partition}"
        if reply.end < offset:
            # Clients with records in flight would receive other records with the same offsets.
            raise LogTruncatedError(
                f"{where} ends at {reply.end}, and {offset} was next: it was truncated or recreated"
            )
        if offset < reply.start:
            log.warning(
                "records were deleted before the group read them",
                partition=where,
                first_offset=offset,
                next_offset=reply.start,
            )
            self._next = reply.start
