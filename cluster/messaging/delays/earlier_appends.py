"""Finds delayed records that are already in their topic, when they were sent longer ago than request ids are kept.

The topic's log remembers request ids for some minutes. If the cluster is down for longer between an append and its
confirmation, the log itself is searched.
"""

from array import array
from collections.abc import Collection
from functools import partial

import msgspec

from ottla.cluster.errors import NotCaughtUpError, ReplicasTimedOutError
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.common.rounds import yield_to_loop
from ottla.kraft.metadata.errors import InvalidRequestError, UnknownTopicError
from ottla.records.batch import iter_headers
from ottla.storage.disk_reads import read_without_blocking

CALL_S = 60.0
"""Up to a gigabyte may have to be searched."""
READ_BYTES = 1 << 20


class FindAppends(msgspec.Struct, frozen=True, array_like=True):
    """Asks which of these producer ids a partition has received since `since_ms`."""

    topic: str
    partition: int
    since_ms: int
    requests: bytes
    """The ids, with 8 bytes each."""


class FoundAppends(msgspec.Struct, frozen=True, array_like=True):
    """The requests that were found."""

    requests: bytes


FIND_APPENDS: RpcMethod[FindAppends, FoundAppends] = RpcMethod(
    "FindAppends", FindAppends, FoundAppends, TrafficClass.CLIENTS
)
"""Sent to the leader of a partition."""


class EarlierAppends:
    """Queries the leader of a partition, and answers such queries."""

    def __init__(self, partitions: ServedPartitions, metadata_view: MetadataView, peers: PeerRpc) -> None:
        self._partitions = partitions
        self._leaders = peers.register(FIND_APPENDS, self, PartitionLeaderLocator(metadata_view))

    async def find(self, target: DelayTarget, since_ms: int, requests: Collection[int]) -> set[int]:
        """Return the requests that are committed. Raises OttlaError when that is currently unknown."""
        query = FindAppends(*target, since_ms, array("Q", requests).tobytes())
        try:
            reply = await self._leaders.call_target_once(query, CALL_S)
        except (PeerGoneError, UnknownTopicError) as error:
            raise NotCaughtUpError(f"the leader of {target} does not report what it contains: {error}") from error
        return set(array("Q", reply.requests))

    async def handle_rpc(self, query: FindAppends) -> FoundAppends:
        """Answer a query. Raises InvalidRequestError for malformed data, OttlaError when the answer is unknown."""
        try:
            requests = array("Q", query.requests)
        except ValueError as error:
            raise InvalidRequestError(f"these are not producer ids: {error}") from error
        appended = await self._search_log(DelayTarget(query.topic, query.partition), query.since_ms, requests)
        return FoundAppends(array("Q", appended).tobytes())

    async def _search_log(self, target: DelayTarget, since_ms: int, requests: Collection[int]) -> set[int]:
        partition = self._partitions.serve(*target)
        epoch = partition.leader().leader_epoch
        producer_ids, appended, last = set(requests), set[int](), -1
        offset, end = partition.log.appended_since(since_ms), partition.log.log_end_offset
        while offset < end:
            read = await read_without_blocking(partial(partition.read, offset, READ_BYTES, end_offset=end))
            for _, header in iter_headers(read.batches):
                if header.producer_id in producer_ids:
                    appended.add(header.producer_id)
                    last = header.base_offset
            offset = read.next_offset if read.batches else end
            await yield_to_loop()
            partition.leader_in(epoch)
        if last >= partition.high_watermark:
            raise ReplicasTimedOutError(f"{partition.name} contains them but has not committed them yet")
        return appended
