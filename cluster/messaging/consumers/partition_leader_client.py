"""Sends a node's requests to the leader of a partition, which may be the node itself."""

import asyncio
from contextlib import suppress

import msgspec

from ottla.cluster.messaging.consumers.lost_records import confirmed_loss
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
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


class GetOffsetRange(msgspec.Struct, frozen=True, tag=True):
    """Reads the start and end offsets of the partition. With `stable`, it ends at the last stable offset."""

    topic: str
    partition: int
    stable: bool = False
    closed_at: int = -1
    """For a closed retry log, a metadata offset at which it was closed. The leader answers when the end is final."""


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

    async def call(self, query: LeaderQuery) -> LeaderAnswer:
        """Return the leader's answer. Raises the errors of `RpcEndpoint.call_target`.

        A read that waits for records returns none if the leader changes, or if its records are found lost.
        """
        if not (isinstance(query, ReadBatches) and query.wait_ms):
            return await self._leaders.call_target(query, MAX_WAIT_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as wait:
                self._waiting_reads[wait] = query
                try:
                    return await self._leaders.call_target(query, MAX_WAIT_S, query.wait_ms / 1000 + ATTEMPT_S)
                finally:
                    del self._waiting_reads[wait]
        return LeaderAnswer(next_offset=query.offset)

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
            case GetOffsetRange():
                return await self._offset_range(query)
            case DeleteRecordsBefore(topic, partition, offset):
                done = await self._delete_records.delete(THIS_BROKER, topic, partition, offset)
                _check(done.error)
                return LeaderAnswer()

    async def _read(self, query: ReadBatches) -> LeaderAnswer:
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
        _check(fetched.error)
        return LeaderAnswer(bytes(fetched.batches), fetched.next_offset)

    async def _offset_range(self, query: GetOffsetRange) -> LeaderAnswer:
        where = query.topic, query.partition
        if query.closed_at >= 0:
            self._partitions.require_final_end(*where, query.closed_at)
        start = await self._offsets.find(THIS_BROKER, *where, OffsetQuery.EARLIEST, -1)
        isolation = Isolation.READ_COMMITTED if query.stable else Isolation.READ_UNCOMMITTED
        end = await self._offsets.find(THIS_BROKER, *where, OffsetQuery.LATEST, -1, isolation)
        _check(start.error or end.error)
        return LeaderAnswer(start=start.offset, end=end.offset)


def _check(error: OttlaError | None) -> None:
    if error is not None:
        raise error
