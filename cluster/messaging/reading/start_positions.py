"""Asks the leader of a partition where a reader starts, and where the partition ends now."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.messaging.log_access.log_continuity import Continuation
from ottla.cluster.messaging.log_access.partition_leader_client import GetOffsetRange, LeaderAnswer, ReadStart
from ottla.cluster.messaging.reading.cursor import Position
from ottla.cluster.messaging.reading.read_options import ReadOptions
from ottla.cluster.services.offsets import OffsetQuery
from ottla.errors import ErrorCode, OttlaError


class PartitionStart(NamedTuple):
    """A position that the leader has checked, and the high watermark at that time."""

    position: Position
    end_offset: int
    has_skipped: bool = False
    """Whether the position is later than the requested one, because the records before it are deleted."""


class StartFinder(NamedTuple):
    """Finds the positions of one reader. Its methods raise the errors of `ask_leader`."""

    ask_leader: Callable[[GetOffsetRange], Awaitable[LeaderAnswer]]
    options: ReadOptions
    topic_id: UUID
    metadata_offset: int
    age_ms: int = 0
    """Of the cursor, as in `Continuation`."""

    async def find_start(self, partition: int) -> PartitionStart:
        """Return where the options make a partition start."""
        options = self.options
        if options.cursor is not None:
            # A partition that the cursor lacks was added later.
            position = options.cursor.positions.get(partition, Position(0))
        elif partition in options.offsets:
            position = Position(options.offsets[partition])
        else:
            start = await self._ask(partition, options.start)
            if not options.tail:
                return start
            position = Position(max(start.position.offset - options.tail, 0))
            return (await self.check_or_skip(partition, position))._replace(has_skipped=False)
        return await (
            self.check_or_skip(partition, position) if options.skips_deleted else self._ask(partition, *position)
        )

    async def check_or_skip(self, partition: int, position: Position) -> PartitionStart:
        """Return this position, or the first record if the log now begins later."""
        try:
            return await self._ask(partition, *position)
        except OttlaError as error:
            if error.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                raise
        start = await self._ask(partition, OffsetQuery.EARLIEST)
        if start.position.offset <= position.offset:
            # A new leader may still have records that its predecessor has deleted. The reader must not repeat them.
            raise OffsetNotAvailableError(f"the start of {self.options.topic}-{partition} has just changed: try again")
        return start._replace(has_skipped=True)

    async def _ask(self, partition: int, offset: int | OffsetQuery, last_epoch: int = -1) -> PartitionStart:
        continuation = Continuation(self.topic_id, last_epoch, self.age_ms)
        start = ReadStart(offset, self.options.timestamp_ms, continuation, self.metadata_offset)
        answer = await self.ask_leader(GetOffsetRange(self.options.topic, partition, read_start=start))
        return PartitionStart(Position(answer.start, answer.last_epoch), answer.end)
