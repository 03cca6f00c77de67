"""Reads one partition continuously for a group, and skips records that were deleted meanwhile."""

from collections.abc import Callable, Sequence
from uuid import UUID

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.log_access.batch_read import READ_BYTES, WAIT_MS, BatchRead
from ottla.cluster.messaging.log_access.batch_unpacker import BatchUnpacker
from ottla.cluster.messaging.log_access.log_continuity import Continuation
from ottla.cluster.messaging.log_access.lost_records import LostRecords
from ottla.cluster.messaging.log_access.partition_leader_client import GetOffsetRange, ReadBatches
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Record

log = get_logger("consumers")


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
        read_bytes: int = READ_BYTES,
        *,
        topic_id: UUID | None = None,
        on_deleted: Callable[[range], None] | None = None,
    ) -> None:
        """Without `start`, reading begins at the first record. `on_deleted` gets the offsets that are skipped.

        With `topic_id`, it never reads a new topic with the same name.
        """
        self._continuation = None if topic_id is None else Continuation(topic_id)
        self._on_deleted = on_deleted
        self._node = dependencies
        self._lost = lost
        self._read_bytes = read_bytes
        self._topic = topic
        self._partition = partition
        self._next = start
        """Where the next read of batches begins; None until the log's start is known."""
        self.position = start or 0
        """All records before this offset were returned."""
        self._unpacker = BatchUnpacker(b"", 0, "")
        """Has the records from `position` to `_next`, which are read but not returned yet."""
        self._end: int | None = None
        """The last stable offset at the latest read; -1 if the leader has not reported it."""
        self._yield_budget = YieldBudget()

    @property
    def is_at_end(self) -> bool:
        """Whether all records were returned that the partition had at the latest read."""
        return self._end is not None and self.position >= self._end

    async def read(self) -> Sequence[Record]:
        """Return the next records, as soon as there are any. Raises OttlaError when the topic was deleted."""
        while True:
            if not self.is_at_end:
                # A cached log never suspends its reader, and a node may load hundreds of them at once.
                await self._yield_budget.pause()
            if records := await self.advance():
                return records

    async def advance(self) -> Sequence[Record]:
        """Like `read`, but also return without records if only `position` or `is_at_end` has changed."""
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
            # The first read does not wait, so that it also finds the end of a partition without new records.
            wait_ms = 0 if self._end is None else WAIT_MS
            read = ReadBatches(self._topic, self._partition, self._next, self._read_bytes, wait_ms, self._continuation)
            try:
                fetched = await BatchRead(self._node, read).fetch_batches()
            except OttlaError as error:
                if error.code == ErrorCode.INCONSISTENT_TOPIC_ID:
                    raise LogTruncatedError(f"the topic {self._topic} was deleted and created again") from None
                if error.code not in (ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.POSITION_OUT_OF_RANGE):
                    raise
                # The next records were deleted, by retention or on request.
                await self._skip_deleted(self._next)
                continue
            was_at_end, self._end = self.is_at_end, fetched.last_stable_offset
            if len(fetched.batches):
                partition_name = f"{self._topic}-{self._partition}"
                self._unpacker = BatchUnpacker(fetched.batches, self._next, partition_name)
                self._next = fetched.next_offset
            elif self.is_at_end and not was_at_end:
                return ()
            del fetched

    def rewind(self, offset: int) -> None:
        """Drop what was fetched, and continue at this offset."""
        self.position = self._next = offset
        self._unpacker = BatchUnpacker(b"", 0, "")

    def drop_unread(self) -> None:
        """Drop the records that were fetched but not returned yet, and fetch them again later."""
        if self._next is not None:
            self.rewind(self.position)

    def close(self) -> None:
        """Do nothing: a reader holds no resources."""

    async def _skip_deleted(self, offset: int) -> None:
        """Continue at the first available record. Raises LogTruncatedError if the log ends before `offset`."""
        reply = await self._node.leaders.call(GetOffsetRange(self._topic, self._partition))
        partition_name = f"{self._topic}-{self._partition}"
        if reply.end < offset:
            # Clients with records in flight would receive other records with the same offsets.
            raise LogTruncatedError(
                f"{partition_name} ends at {reply.end}, and {offset} was next: it was truncated or recreated"
            )
        if offset < reply.start:
            log.warning(
                "records were deleted before the group read them",
                partition=partition_name,
                first_offset=offset,
                next_offset=reply.start,
            )
            self._next = reply.start
            if self._on_deleted is not None:
                self._on_deleted(range(offset, reply.start))
