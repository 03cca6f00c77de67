"""Requests batches from the other replicas of a partition, and answers their requests."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from uuid import UUID

from msgspec import Struct

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.cluster.repair.copy_rules import ReplicaCopy, ReplicaState, Verdict, judge
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.kraft.metadata_cache import Metadata
from ottla.records.batch import iter_headers
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.errors import LogDamagedError
from ottla.storage.log_directory import LogKey

READ_BYTES = 1 << 20
READ_TIMEOUT_S = 5 * ATTEMPT_S
"""The other node may have to rebuild the indexes of a segment."""


class ReadReplica(Struct, frozen=True):
    """Requests the first committed batches within [offset, end_offset). Without offsets it requests only the state."""

    topic_id: UUID
    partition: int
    offset: int = 0
    end_offset: int = 0


READ_REPLICA: RpcMethod[ReadReplica, ReplicaCopy] = RpcMethod(
    "ReadReplica", ReadReplica, ReplicaCopy, TrafficClass.CLIENTS
)


class ReplicaCopies:
    """Sends and serves `ReadReplica`. Release 0.1.0 does not know it, and so counts as silent."""

    def __init__(self, replicas: ReplicaManager, metadata: Metadata, rpc: PeerRpc) -> None:
        self._replicas = replicas
        self._metadata = metadata
        self._reads = rpc.register(READ_REPLICA, self)

    def state_of(self, partition: Partition) -> ReplicaState:
        """Describe a replica on this node."""
        log, (topic_id, number) = partition.log, partition.identity
        return ReplicaState(
            start_offset=log.local_start_offset,
            end_offset=log.log_end_offset,
            high_watermark=partition.high_watermark,
            epochs=log.leader_epochs(),
            purged_offset=log.purged_offset,
            compacted_offset=log.compacted_offset,
            has_transactions=any(segment.has_transactions for segment in log.segments),
            is_damaged=log.is_damaged,
            may_lack_epochs=not log.repair.knows_all_batches,
            has_old_log=LogKey(str(topic_id), number) in self._replicas.replaced_logs.logs,
        )

    def other_replicas(self, partition: Partition) -> list[int]:
        """Return the other nodes to which a partition is assigned."""
        registration = self._metadata.image.partition(*partition.identity)
        return (
            [node_id for node_id in registration.replicas if node_id != self._replicas.node_id] if registration else []
        )

    async def request_copy(self, node_id: int, partition: Partition, offsets: range = range(0)) -> ReplicaCopy | None:
        """Return a node's answer, or None if there is none."""
        broker = self._metadata.image.brokers.get(node_id)
        if broker is None or broker.fenced:
            return None
        request = ReadReplica(*partition.identity, offsets.start, offsets.stop)
        return await self._reads.call_or_none(node_id, request, READ_TIMEOUT_S if offsets else ATTEMPT_S)

    async def handle_rpc(self, request: ReadReplica) -> ReplicaCopy:
        """Answer another replica. Raises NotLeaderOrFollowerError, LogOfflineError."""
        return await read_without_blocking(partial(self._read, request))

    def _read(self, request: ReadReplica, reads: DiskReads) -> ReplicaCopy:
        partition = self._replicas.partitions.get(TopicIdPartition(request.topic_id, request.partition))
        if partition is None or partition.offline is not None:
            raise NotLeaderOrFollowerError(
                f"node {self._replicas.node_id} has no usable replica of the partition", -1, -1
            )
        log, offset, state = partition.log, request.offset, self.state_of(partition)
        if log.repair.is_checked:
            for damaged in log.repair.damaged_offsets():
                if offset in damaged:
                    return ReplicaCopy(state, damaged.stop, is_damaged=True)
        if not log.local_start_offset <= offset < min(request.end_offset, state.high_watermark):
            return ReplicaCopy(state, offset)
        try:
            batches = log.read(offset, READ_BYTES, end_offset=state.high_watermark, reads=reads)
        except LogDamagedError:
            # This node now checks the segment, and then knows which offsets are damaged.
            return ReplicaCopy(self.state_of(partition), offset)
        size = 0
        for position, header in iter_headers(batches):
            offset = min(header.next_offset, request.end_offset)
            if header.base_offset >= request.end_offset:
                break
            size = position + header.size
        return ReplicaCopy(state, offset, bytes(batches[:size]))


class CopySearch:
    """Searches the other replicas for the batches of one damaged range."""

    def __init__(self, replica_copies: ReplicaCopies, partition: Partition) -> None:
        self._replica_copies = replica_copies
        self._partition = partition
        self._sources = replica_copies.other_replicas(partition)
        self.obstacles: dict[int, Verdict] = {}
        """The nodes that may have batches which the search did not get."""

    async def copies(self, offsets: range) -> AsyncGenerator[bytes | range, None]:
        """Yield in order the batches for these offsets, and the offsets for which no replica has sent any."""
        while offsets:
            next_offset, batches = await self._next_copy(offsets)
            if batches is None:
                yield range(offsets.start, next_offset)
            elif batches:
                yield batches
            offsets = range(next_offset, offsets.stop)

    async def can_repair(self, offsets: range) -> bool:
        """Return whether a repair would restore some of these offsets."""
        is_complete = True
        async with aclosing(self.copies(offsets)) as copies:
            async for copy in copies:
                if not isinstance(copy, range):
                    return True
                is_complete = False
        return is_complete

    async def _next_copy(self, offsets: range) -> tuple[int, bytes | None]:
        """Return the first usable batches and the offset after them, or the next offset that is worth a request."""
        next_offset, obstacles = offsets.stop, {}
        for node_id in list(self._sources):
            copy = await self._replica_copies.request_copy(node_id, self._partition, offsets)
            verdict = judge(self._replica_copies.state_of(self._partition), offsets, copy)
            if copy is not None and verdict is Verdict.USABLE:
                return copy.next_offset, copy.batches
            if copy is not None and verdict is Verdict.DAMAGED and copy.next_offset > offsets.start:
                next_offset = min(next_offset, copy.next_offset)
            if not verdict.rules_out_copy:
                obstacles[node_id] = verdict
            # Otherwise each part of a long range would wait for a silent node.
            self._sources.remove(node_id)
            self._sources.append(node_id)
        self.obstacles |= obstacles
        return next_offset, None
