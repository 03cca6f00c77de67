"""Sends a node's requests to the leader of a partition, which may be the node itself."""

import asyncio
from contextlib import suppress

import msgspec

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.messaging.log_access.log_continuity import (
    Continuation,
    PositionTruncatedError,
    epoch_before,
    find_discontinuity,
)
from ottla.cluster.messaging.log_access.lost_records import confirmed_loss
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.delete_records import DeleteRecordsService
from ottla.cluster.services.fetch import FetchPosition, FetchService, Isolation
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.offsets import OffsetQuery, OffsetService
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage

MAX_WAIT_S = 30.0


class ReadBatches(msgspec.Struct, frozen=True, tag=True):
    """Reads committed batches from an offset on. The leader waits up to `wait_ms` for the first one."""

    topic: str
    partition: int
    offset: int
    max_bytes: int
    wait_ms: int = 0
    continuation: Continuation | None = None
    """If set, the read fails unless the log continues what the reader has read before `offset`."""


class ReadStart(msgspec.Struct, frozen=True):
    """Where a reader wants to start."""

    offset: int | OffsetQuery
    timestamp_ms: int
    continuation: Continuation
    metadata_offset: int
    """The leader must have applied this metadata, so that it knows if it was replaced before the reader's call."""


class GetOffsetRange(msgspec.Struct, frozen=True, tag=True):
    """Reads the start and end offsets of the partition. With `stable`, it ends at the last stable offset."""

    topic: str
    partition: int
    stable: bool = False
    closed_at: int = -1
    """For a closed retry log, a metadata offset at which it was closed. The leader answers when the end is final."""
    read_start: ReadStart | None = None
    """If set, the range begins there."""


class DeleteRecordsBefore(msgspec.Struct, frozen=True, tag=True):
    """Deletes the records before an offset."""

    topic: str
    partition: int
    offset: int


class LeaderAnswer(msgspec.Struct, frozen=True):
    """The leader's reply: `batches` and `next_offset` for `ReadBatches`, `start` and `end` for `GetOffsetRange`."""

    batches: bytes = b""
    next_offset: int = -1
    start: int = -1
    end: int = -1
    """For `ReadBatches`, the last stable offset."""
    last_epoch: int = -1
    """For a `ReadStart`, the leader epoch of the record before `start`."""
    high_watermark: int = -1
    """For `ReadBatches`."""
    superseding_offset: int = 0
    """For `ReadBatches` with a continuation: records may be missing because of later ones before this offset."""


LeaderQuery = ReadBatches | GetOffsetRange | DeleteRecordsBefore
ASK_LEADER: RpcMethod[LeaderQuery, LeaderAnswer] = RpcMethod(
    "PartitionLeader", LeaderQuery, LeaderAnswer, TrafficClass.CLIENTS
)
"""Sent to the leader of a partition."""


class PartitionLeaderClient:
    """Sends requests to leaders, and answers requests for partitions that this node leads."""

    def __init__(
        self,
        metadata_view: MetadataView,
        partitions: ServedPartitions,
        fetch: FetchService,
        offsets: OffsetService,
        delete_records: DeleteRecordsService,
        peers: PeerRpc,
    ) -> None:
        self._metadata_view = metadata_view
        self._partitions = partitions
        self._fetch = fetch
        self._offsets = offsets
        self._delete_records = delete_records
        self._leaders = peers.register(ASK_LEADER, self, PartitionLeaderLocator(metadata_view))
        self._waiting_reads: dict[asyncio.Timeout, ReadBatches] = {}
        """This node's reads that wait at a leader, each under the timeout that can end it early."""

    async def call(self, query: LeaderQuery, timeout_s: float = MAX_WAIT_S) -> LeaderAnswer:
        """Return the leader's answer. Raises the errors of `RpcEndpoint.call_target`.

        A read that waits for records returns none if the leader changes, or if its records are found lost.
        """
        if not (isinstance(query, ReadBatches) and query.wait_ms):
            return await self._leaders.call_target(query, timeout_s)
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as wait:
                self._waiting_reads[wait] = query
                try:
                    attempt_s = query.wait_ms / 1000 + ATTEMPT_S
                    return await self._leaders.call_target(query, timeout_s, attempt_s)
                finally:
                    del self._waiting_reads[wait]
        return LeaderAnswer(next_offset=query.offset)

    async def call_once(self, query: GetOffsetRange) -> LeaderAnswer:
        """Like `call`, but raise a retriable error instead of trying again."""
        try:
            async with asyncio.timeout(ATTEMPT_S):
                return await self._leaders.call_target_once(query, ATTEMPT_S)
        except TimeoutError:
            raise PeerGoneError(f"the leader of {query.topic}-{query.partition} has not answered in time") from None

    def end_outdated_reads(self, old: MetadataImage, new: MetadataImage) -> None:
        """End the waiting reads whose leader has changed or whose records are lost. They would last until a timeout."""
        for wait, read in self._waiting_reads.items():
            before, after = (image.partition(read.topic, read.partition) for image in (old, new))
            has_moved = before and after and before.leader != after.leader
            if (has_moved or confirmed_loss(new, read.topic, read.partition, read.offset)) and not wait.expired():
                wait.reschedule(0)

    async def handle_rpc(self, query: LeaderQuery) -> LeaderAnswer:
        """Answer another node's request for a partition that this node leads. Raises the partition's error."""
        match query:
            case ReadBatches():
                return await self._read(query)
            case GetOffsetRange(topic, partition, read_start=ReadStart() as start):
                return await self._range_from(topic, partition, start)
            case GetOffsetRange():
                return await self._offset_range(query)
            case DeleteRecordsBefore(topic, partition, offset):
                done = await self._delete_records.delete(THIS_BROKER, topic, partition, offset)
                _check(done.error)
                return LeaderAnswer()

    async def _read(self, query: ReadBatches) -> LeaderAnswer:
        if query.continuation is not None:
            await self.require_continuity(query.topic, query.partition, query.offset, query.continuation)
        request = FetchPosition(query.topic, query.partition, query.offset, -1, query.max_bytes)
        (fetched,) = await self._fetch.fetch(
            THIS_BROKER,
            (request,),
            max_wait_s=query.wait_ms / 1000,
            min_bytes=1,
            max_bytes=query.max_bytes,
            # The node that delivers the records counts them.
            counted=False,
        )
        superseding_offset = 0
        if query.continuation is not None:
            # The log may have changed while the fetch waited.
            partition = await self.require_continuity(query.topic, query.partition, query.offset, query.continuation)
            superseding_offset = partition.log.state.superseding_end.end_offset
        _check(fetched.error)
        return LeaderAnswer(
            bytes(fetched.batches),
            fetched.next_offset,
            end=fetched.last_stable_offset,
            high_watermark=fetched.high_watermark,
            superseding_offset=superseding_offset,
        )

    async def require_continuity(self, topic: str, index: int, offset: int, continuation: Continuation) -> Partition:
        """Return the partition if a reader can continue. Raises DiscontinuityError only as the confirmed leader."""
        partition = self._led_partition(topic, index)
        if find_discontinuity(partition, offset, continuation) is None:
            return partition
        # A leader that was replaced without knowing it lacks the records that a reader has got from its successor.
        await self._metadata_view.confirm_metadata(ATTEMPT_S)
        partition = self._led_partition(topic, index)
        if (error := find_discontinuity(partition, offset, continuation)) is None:
            # What the caller has read before the wait may be from another log.
            raise OffsetNotAvailableError(f"{partition.name} has just changed: try again")
        if isinstance(error, PositionTruncatedError):
            partition.log.state.require_complete()
        raise error

    def _led_partition(self, topic: str, index: int) -> Partition:
        if self._metadata_view.image.partition(topic, index) is None:
            # The partition may be new. If it was deleted instead, the asking node soon learns that itself.
            raise OffsetNotAvailableError(f"this node does not know {topic}-{index} yet: try again")
        partition = self._partitions.serve(topic, index)
        partition.require_leader()
        return partition

    async def _range_from(self, topic: str, index: int, start: ReadStart) -> LeaderAnswer:
        if self._metadata_view.image.offset < start.metadata_offset:
            raise OffsetNotAvailableError(f"the leader of {topic}-{index} lacks the newest metadata: try again")
        # The end comes first, so that a search by time which finds nothing has covered all records before it.
        end = await self._offsets.find(THIS_BROKER, topic, index, OffsetQuery.LATEST, -1)
        _check(end.error)
        offset = start.offset
        if isinstance(offset, OffsetQuery):
            isolation = Isolation.READ_COMMITTED if offset is OffsetQuery.LATEST else Isolation.READ_UNCOMMITTED
            first = await self._offsets.find(THIS_BROKER, topic, index, offset, start.timestamp_ms, isolation)
            _check(first.error)
            offset = first.offset if first.offset >= 0 else end.offset
        partition = await self.require_continuity(topic, index, offset, start.continuation)
        last_epoch = epoch_before(partition, offset) if offset <= partition.high_watermark else -1
        return LeaderAnswer(start=offset, end=end.offset, last_epoch=last_epoch)

    async def _offset_range(self, query: GetOffsetRange) -> LeaderAnswer:
        topic_partition = query.topic, query.partition
        if query.closed_at >= 0:
            self._partitions.require_final_end(*topic_partition, query.closed_at)
        start = await self._offsets.find(THIS_BROKER, *topic_partition, OffsetQuery.EARLIEST, -1)
        isolation = Isolation.READ_COMMITTED if query.stable else Isolation.READ_UNCOMMITTED
        end = await self._offsets.find(THIS_BROKER, *topic_partition, OffsetQuery.LATEST, -1, isolation)
        _check(start.error or end.error)
        return LeaderAnswer(start=start.offset, end=end.offset)


def _check(error: OttlaError | None) -> None:
    if error is not None:
        raise error
