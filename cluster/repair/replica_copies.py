"""Requests batches from the other replicas of a partition, and answers their requests."""

import math
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from enum import Enum
from functools import partial
from typing import NamedTuple
from uuid import UUID

from msgspec import Struct
from msgspec.structs import replace

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.cluster.repair.copy_rules import (
    BatchCrcs,
    ReplicaCopy,
    ReplicaState,
    Verdict,
    crcs_of,
    have_same_batches,
    is_final,
    judge,
)
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import FollowerState
from ottla.cluster.replication.remote_part import uses_object_store
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.node_log import get_logger
from ottla.kraft.metadata_cache import Metadata
from ottla.records.batch import BatchHeader, iter_headers
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.errors import CopyAwaitedError, DiskFullError, LogDamagedError, LogOfflineError, UnreadableFileError
from ottla.storage.log_damage import DamageState
from ottla.storage.log_repair import CopiedBatches
from ottla.storage.partition_log import PartitionLog
from ottla.storage.replaced_logs import ReplacedLog

log = get_logger("repair")

READ_BYTES = 1 << 20
READ_TIMEOUT_S = 5 * ATTEMPT_S
"""The other node may have to rebuild the indexes of a segment."""
COMPARISONS_MAX = 16
"""How many parts of two logs are read to find batches that can be compared."""
_NO_OLD_LOG = ReplicaState(start_offset=0, end_offset=0, high_watermark=0, epochs=(), is_old_log=True)


class Source(NamedTuple):
    """A log that may have a copy: a node's replica, or the old log that the node has set aside."""

    node_id: int
    is_old_log: bool = False

    def __str__(self) -> str:
        return f"the old log of node {self.node_id}" if self.is_old_log else f"node {self.node_id}"


class Content(Enum):
    """What a `ReadReplica` requests."""

    UNCONTESTED_BATCHES = "uncontested-batches"
    """For a repair, which gets only what a follower would get."""
    CRCS = "crcs"
    """For a comparison, which must also get those of contested batches."""


class ReadReplica(Struct, frozen=True):
    """Requests the first batches within [offset, end_offset). Without offsets it requests only the state."""

    topic_id: UUID
    partition: int
    offset: int = 0
    end_offset: int = 0
    is_old_log: bool = False
    content: Content = Content.UNCONTESTED_BATCHES


class KeepCopy(ReadReplica, frozen=True):
    """Makes a node keep these offsets, or its whole old log, as a stray log. The leader is about to give them up."""


READ_REPLICA: RpcMethod[ReadReplica, ReplicaCopy] = RpcMethod(
    "ReadReplica", ReadReplica, ReplicaCopy, TrafficClass.CLIENTS
)
KEEP_COPY: RpcMethod[KeepCopy, None] = RpcMethod("KeepCopy", KeepCopy, type(None), TrafficClass.CLIENTS)


async def read_headers(opened: PartitionLog, offset: int) -> list[BatchHeader]:
    """Return the headers of a log's next batches, contested or not. Raises the errors of a read."""

    def read(reads: DiskReads) -> memoryview:
        # Either end of the log may move past the offset while a thread reads.
        start = min(max(offset, opened.local_start_offset), opened.log_end_offset)
        return opened.read(start, READ_BYTES, end_offset=opened.log_end_offset, reads=reads)

    return [header for _, header in iter_headers(await read_without_blocking(read))]


def batch_crcs(partition: Partition, headers: Iterable[BatchHeader]) -> BatchCrcs:
    """Return the CRCs of a replica's batches. A foreign batch may look compacted where compaction has never been."""
    opened = partition.log
    # After an unclean election, a download may bring compacted batches without a superseding end.
    may_be_downloaded = opened.config.compacts and uses_object_store(partition) and partition.unclean_epoch
    is_known = opened.state.knows_superseding_end and not may_be_downloaded
    return crcs_of(headers, opened.state.superseding_end.end_offset if is_known else math.inf)


class ReplicaCopies:
    """Sends and serves `ReadReplica` and `KeepCopy`."""

    def __init__(self, replicas: ReplicaManager, metadata: Metadata, rpc: PeerRpc) -> None:
        self.node_id = replicas.node_id
        self._replicas = replicas
        self._metadata = metadata
        self._reads = rpc.register(READ_REPLICA, self)
        self._keeps = rpc.register(KEEP_COPY, _CopyKeeper(replicas))

    def state_of(self, partition: Partition) -> ReplicaState:
        """Describe a replica on this node."""
        has_old_log = _old_log(self._replicas, *partition.identity) is not None
        return replace(_state_of(partition.log), high_watermark=partition.high_watermark, has_old_log=has_old_log)

    def is_running(self, node_id: int) -> bool:
        """Return whether a node is worth a request."""
        broker = self._metadata.image.brokers.get(node_id)
        return node_id == self.node_id or (broker is not None and not broker.fenced)

    def other_replicas(self, partition: Partition) -> list[int]:
        """Return the other nodes to which a partition is assigned."""
        registration = self._metadata.image.partition(*partition.identity)
        return [node_id for node_id in registration.replicas if node_id != self.node_id] if registration else []

    async def request_copy(
        self,
        source: Source,
        partition: Partition,
        offsets: range = range(0),
        content: Content = Content.UNCONTESTED_BATCHES,
    ) -> ReplicaCopy | None:
        """Return a node's answer, or None if there is none."""
        if not self.is_running(source.node_id):
            return None
        request = ReadReplica(*partition.identity, offsets.start, offsets.stop, source.is_old_log, content)
        return await self._reads.call_or_none(source.node_id, request, READ_TIMEOUT_S if offsets else ATTEMPT_S)

    async def copy_again(self, partition: Partition, reason: str) -> None:
        """Replace a follower's whole log, if its leader can send all of it, and the ISR stays as it is now."""
        role, registration = partition.role, self._metadata.image.partition(*partition.identity)
        if isinstance(role, FollowerState):
            leader = await self.request_copy(Source(role.leader_id), partition)
            is_current = partition.role is role and self._metadata.image.partition(*partition.identity) == registration
            if leader is not None and not leader.state.is_damaged and is_current:
                self._replicas.copy_again(partition.identity, reason)

    async def keep_copy(self, source: Source, partition: Partition, offsets: range) -> None:
        """Return once a node has a stray log with its copy of these offsets. Raises OttlaError."""
        request = KeepCopy(*partition.identity, offsets.start, offsets.stop, source.is_old_log)
        await self._keeps.call(source.node_id, request, READ_TIMEOUT_S)

    async def handle_rpc(self, request: ReadReplica) -> ReplicaCopy:
        """Answer another replica. Raises NotLeaderOrFollowerError, LogChangedError, LogOfflineError."""
        if request.is_old_log:
            return await self._read_old_log(request)
        partition = self._replicas.partitions.get(TopicIdPartition(request.topic_id, request.partition))
        if partition is None or partition.offline is not None:
            raise NotLeaderOrFollowerError(f"node {self.node_id} has no usable replica of the partition", -1, -1)
        is_unchanged = partition.log.state.unchanged()
        copy = await _read(
            partition.log, request, partition if request.content is Content.UNCONTESTED_BATCHES else None
        )
        if request.content is Content.CRCS:
            headers = () if copy.is_damaged else (header for _, header in iter_headers(copy.batches))
            copy = replace(copy, batches=b"", crcs=batch_crcs(partition, headers))
        # The state must describe the log that the batches are from.
        state = self.state_of(partition)
        return replace(copy, state=state) if is_unchanged() else ReplicaCopy(state, request.offset)

    async def _read_old_log(self, request: ReadReplica) -> ReplicaCopy:
        old_logs, old = self._replicas.replaced_logs, _old_log(self._replicas, request.topic_id, request.partition)
        if old is None:
            return ReplicaCopy(_NO_OLD_LOG, request.offset)
        try:
            async with old_logs.reading(old, RESERVE_BYTES) as opened:
                copy = await _read(opened, request)
                if not opened.damage.is_checked:
                    # The next request finds out which offsets are damaged.
                    return ReplicaCopy(_state_of(opened), request.offset)
        except DiskFullError:
            raise
        except LogDamagedError, LogOfflineError, UnreadableFileError:
            return ReplicaCopy(_NO_OLD_LOG, request.end_offset, is_damaged=True)
        state = replace(copy.state, is_old_log=True)
        unconfirmed = copy.unconfirmed or (
            None if old_logs.has_identity(old) else (state.start_offset, state.end_offset)
        )
        return replace(copy, state=state, unconfirmed=unconfirmed)


class _CopyKeeper:
    """Serves `KeepCopy`."""

    def __init__(self, replicas: ReplicaManager) -> None:
        self._replicas = replicas

    async def handle_rpc(self, request: KeepCopy) -> None:
        """Make the stray log. Raises OttlaError."""
        replicas, folders = self._replicas, []
        if request.is_old_log:
            old_logs = replicas.replaced_logs.logs_of(request.topic_id, request.partition)
            folders = [await replicas.replaced_logs.keep_as_stray(old) for old in old_logs]
        elif stray := await replicas.stray_logs.copy_tail(
            str(request.topic_id), request.partition, request.offset, RESERVE_BYTES, request.end_offset
        ):
            folders.append(stray.folder)
        for folder in folders:
            log.warning("stray log kept: it may have records whose loss was accepted", folder=folder)


def _old_log(replicas: ReplicaManager, topic_id: UUID, partition: int) -> ReplacedLog | None:
    """Return the newest old log of a partition, which is the one that repairs read."""
    old_logs = replicas.replaced_logs.logs_of(topic_id, partition)
    return old_logs[-1] if old_logs else None


def _state_of(opened: PartitionLog) -> ReplicaState:
    return ReplicaState(
        start_offset=opened.local_start_offset,
        end_offset=opened.log_end_offset,
        high_watermark=opened.local_start_offset,
        epochs=opened.state.epochs.entries(),
        purged_offset=opened.state.purged_offset,
        compacted_offset=opened.compacted_offset,
        is_damaged=opened.is_damaged,
        may_lack_epochs=not opened.damage.is_complete,
        superseding_offset=opened.state.superseding_end.end_offset,
    )


async def _read(opened: PartitionLog, request: ReadReplica, partition: Partition | None = None) -> ReplicaCopy:
    """Read the first batches that a request asks for; with a `partition`, only uncontested ones.

    Raises LogChangedError, LogOfflineError.
    """
    offset, damage, unconfirmed = request.offset, opened.damage, None
    if not opened.local_start_offset <= offset < min(request.end_offset, opened.log_end_offset):
        return ReplicaCopy(_state_of(opened), offset)
    try:
        if damage.is_checked and DamageState.DAMAGED in damage.states(offset, offset + 1):
            next_offset, distrusted_batches, distrusted = await opened.repair.read_damaged(offset)
            if not distrusted_batches:
                return ReplicaCopy(_state_of(opened), next_offset, is_damaged=True)
            batches, unconfirmed = memoryview(distrusted_batches), (distrusted.start, distrusted.stop)
        elif partition is not None:
            read_uncontested = partial(partition.read, offset, READ_BYTES, end_offset=opened.log_end_offset)
            batches = (await read_without_blocking(read_uncontested)).batches
        else:
            read = partial(opened.read, offset, READ_BYTES, end_offset=opened.log_end_offset)
            batches = await read_without_blocking(read)
    except LogDamagedError:
        # This node now checks the segment, and then knows which offsets are damaged. Or the batch is contested.
        return ReplicaCopy(_state_of(opened), offset)
    size = 0
    for position, header in iter_headers(batches):
        offset = min(header.next_offset, request.end_offset)
        if header.base_offset >= request.end_offset:
            break
        size = position + header.size
    return ReplicaCopy(_state_of(opened), offset, bytes(batches[:size]), unconfirmed is not None, unconfirmed)


class CopySearch:
    """Searches the logs of a partition for the batches of damaged ranges. It stays with a log while that has them."""

    def __init__(self, replica_copies: ReplicaCopies, partition: Partition) -> None:
        self._replica_copies = replica_copies
        self._partition = partition
        # The damaged log itself may have distrusted batches that no other log has.
        node_ids = [*replica_copies.other_replicas(partition), replica_copies.node_id]
        self._sources = [Source(node_id) for node_id in node_ids]
        self._confirmed: dict[tuple[Source, tuple[int, int]], bool] = {}
        self._purged_offset, self._compacted_offset = 0, partition.log.compacted_offset
        """What the copies so far make of the log's offsets. Later copies must agree with them, too."""
        self.obstacles: dict[Source, Verdict] = {}
        """The logs that may have batches which the search did not get."""

    @property
    def old_logs(self) -> list[Source]:
        """The old logs that the search has met."""
        return [source for source in self._sources if source.is_old_log]

    async def copies(self, offsets: range) -> AsyncGenerator[CopiedBatches | range]:
        """Yield in order the batches for these offsets, and the offsets for which no log has a usable copy.

        Raises CopyAwaitedError if a log may still send or confirm a copy. A repair would remove the damaged log's own
        bytes there, which may be the last intact ones: distrusted, or unreadable only for now.
        """
        async with aclosing(self._search(offsets)) as copies:
            async for copy in copies:
                if isinstance(copy, range) and not is_final(self.obstacles.values()):
                    raise CopyAwaitedError(f"another replica may still have offset {copy.start}: wait for the repair")
                yield copy

    async def _search(self, offsets: range) -> AsyncGenerator[CopiedBatches | range]:
        while offsets:
            next_offset, copy = await self._next_copy(offsets)
            if copy is None:
                yield range(offsets.start, next_offset)
            else:
                state = copy.state
                purged_offset = state.purged_offset if state.purged_offset > offsets.start else 0
                self._purged_offset = max(self._purged_offset, purged_offset)
                self._compacted_offset = min(self._compacted_offset, max(offsets.start, state.compacted_offset))
                yield CopiedBatches(copy.batches, purged_offset, state.compacted_offset, state.superseding_offset)
            offsets = range(next_offset, offsets.stop)

    async def can_repair(self, offsets: range) -> bool:
        """Return whether there is a copy of some of these offsets."""
        is_complete = True
        async with aclosing(self._search(offsets)) as copies:
            async for copy in copies:
                if isinstance(copy, range):
                    is_complete = False
                elif copy.batches:
                    return True
        return is_complete

    async def _next_copy(self, offsets: range) -> tuple[int, ReplicaCopy | None]:
        """Return the first usable copy and the offset after it, or the next offset that is worth a request."""
        next_offset, obstacles, unconfirmed = offsets.stop, dict[Source, Verdict](), dict[Source, ReplicaCopy]()
        asked = set[Source]()
        while source := next((source for source in self._sources if source not in asked), None):
            asked.add(source)
            copy = await self._request(source, offsets)
            verdict = judge(self._own_state(), offsets, copy)
            if copy is not None and verdict is Verdict.USABLE:
                if copy.unconfirmed is None:
                    return copy.next_offset, copy
                unconfirmed[source] = copy
            elif not verdict.rules_out_copy:
                obstacles[source] = verdict
            if copy is not None and copy.is_damaged and copy.next_offset > offsets.start:
                next_offset = min(next_offset, copy.next_offset)
            # Otherwise each part of a long range would wait for a silent node.
            self._sources.remove(source)
            self._sources.append(source)
        for source, copy in unconfirmed.items():
            if await self._is_confirmed(source, copy):
                return copy.next_offset, copy
            if not copy.is_damaged:
                obstacles[source] = Verdict.UNUSABLE
        self.obstacles |= obstacles
        return next_offset, None

    async def _request(self, source: Source, offsets: range) -> ReplicaCopy | None:
        copy = await self._replica_copies.request_copy(source, self._partition, offsets)
        if copy is not None and copy.state.has_old_log and Source(source.node_id, True) not in self._sources:
            self._sources.append(Source(source.node_id, True))
        return copy

    def _own_state(self) -> ReplicaState:
        state = self._replica_copies.state_of(self._partition)
        return replace(
            state,
            purged_offset=max(state.purged_offset, self._purged_offset),
            compacted_offset=min(state.compacted_offset, self._compacted_offset),
        )

    async def _is_confirmed(self, source: Source, copy: ReplicaCopy) -> bool:
        """Return whether another log has some of the same batches: no two disks get the same misdirected write."""
        assert copy.unconfirmed is not None, source
        key = source, copy.unconfirmed
        if key not in self._confirmed:
            self._confirmed[key] = False
            for witness in [witness for witness in self._sources if witness != source]:
                if await self._have_same_batches(source, witness, range(*copy.unconfirmed)):
                    self._confirmed[key] = True
                    break
        return self._confirmed[key]

    async def _have_same_batches(self, source: Source, witness: Source, offsets: range) -> bool:
        for _ in range(COMPARISONS_MAX):
            if not offsets:
                break
            first, second = await self._request(source, offsets), await self._request(witness, offsets)
            for asked, copy in (source, first), (witness, second):
                if copy is None or copy.state.start_offset <= offsets.start == copy.next_offset < copy.state.end_offset:
                    self.obstacles[asked] = Verdict.SILENT if copy is None else Verdict.NOT_YET
            if first is None or second is None:
                break
            if (is_same := have_same_batches(first.batches, second.batches)) is not None:
                return is_same
            # A log that has nothing to compare says where it continues.
            without_batches = [
                max(copy.next_offset, copy.state.start_offset) for copy in (first, second) if not copy.batches
            ]
            next_offset = max(without_batches, default=min(first.next_offset, second.next_offset))
            if next_offset <= offsets.start:
                break
            offsets = range(next_offset, offsets.stop)
        return False
