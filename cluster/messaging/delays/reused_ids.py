"""Asks the leader of a partition whether it has other records under the request ids of delayed ones."""

from collections.abc import Sequence

import msgspec

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.cluster.messaging.publishing.repeated_requests import check_repeat
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.records.batch import parse_header
from ottla.records.errors import InvalidRecordError


class FindReusedId(msgspec.Struct, frozen=True, array_like=True):
    """Batches that are not appended yet, each with the producer id of its request."""

    topic: str
    partition: int
    batches: Sequence[bytes]


class ReusedId(msgspec.Struct, frozen=True, array_like=True):
    """The first batch that the leader would refuse because of its id, and why."""

    index: int | None = None
    """None if there is no such batch."""
    reason: str = ""
    later: list[tuple[int, str]] = []
    """The same for further batches."""
    delivered: list[int] = []
    """The indexes of the batches that are committed. Storing one again would let a client cancel what has appeared."""

    @property
    def reasons(self) -> dict[int, str]:
        """The reasons for all such batches, by their indexes."""
        return {} if self.index is None else {self.index: self.reason, **dict(self.later)}


FIND_REUSED_ID: RpcMethod[FindReusedId, ReusedId] = RpcMethod(
    "FindReusedId", FindReusedId, ReusedId, TrafficClass.CLIENTS
)
"""Sent to the leader of a partition."""


class ReusedIds:
    """Queries the leader of a partition, and answers such queries."""

    def __init__(self, partitions: ServedPartitions, metadata_view: MetadataView, peers: PeerRpc) -> None:
        self._partitions = partitions
        self._leaders = peers.register(FIND_REUSED_ID, self, PartitionLeaderLocator(metadata_view))

    async def find(self, target: DelayTarget, batches: Sequence[bytes], timeout_s: float) -> ReusedId:
        """Ask the leader once. Raises OttlaError if it does not answer."""
        return await self._leaders.call_target_once(FindReusedId(*target, batches), timeout_s)

    async def handle_rpc(self, query: FindReusedId) -> ReusedId:
        """Answer a query. Raises OttlaError if this node does not have the partition."""
        yield_budget = YieldBudget()
        reused, delivered = list[tuple[int, str]](), list[int]()
        for index, batch in enumerate(query.batches):
            partition = self._partitions.serve(query.topic, query.partition)
            try:
                duplicate = partition.log.duplicate_of(parse_header(batch))
                if duplicate is not None:
                    await check_repeat(partition, duplicate.first_offset, batch)
                    delivered += [index] if duplicate.first_offset < partition.high_watermark else []
            except InvalidRecordError as error:
                reused.append((index, str(error)))
            await yield_budget.pause()
        return ReusedId(*reused[0], reused[1:], delivered) if reused else ReusedId(delivered=delivered)
