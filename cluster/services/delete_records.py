"""DeleteRecords: removes everything below an offset on all replicas (KIP-107)."""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from ottla.cluster.errors import NotLeaderOrFollowerError, ReplicasTimedOutError
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import uses_object_store
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.internal_topic_guard import check_not_internal
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.remote_tier import RemoteTier
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.common.callbacks import Callbacks
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.storage.errors import OffsetOutOfRangeError

FORWARD_TIMEOUT_S = 10.0
REPLICATION_TIMEOUT_S = 8.0
"""How long a deletion waits for the ISR, unless the client says otherwise. A node that hangs leaves it much sooner."""


class DeleteRecordsRequest(msgspec.Struct, frozen=True):
    """A client's request for one partition. The leader authorizes and audits `caller`, as if it had called there."""

    caller: Caller
    topic: str
    partition: int
    before_offset: int


DELETE_RECORDS: RpcMethod[DeleteRecordsRequest, int] = RpcMethod(
    "DeleteRecords", DeleteRecordsRequest, int, TrafficClass.CLIENTS
)
"""Sent to the leader of a partition. The reply is the new log start offset."""


class RecordDeletion(NamedTuple):
    """The outcome for one partition."""

    error: OttlaError | None
    log_start_offset: int = -1
    """The new log start offset; -1 after an error."""


class DeleteRecordsService:
    """Deletes the oldest records of partitions that this broker leads."""

    def __init__(self, partitions: ServedPartitions, remote: Callable[[], RemoteTier] | None = None) -> None:
        self._remote = remote
        self._find = partitions.find
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    async def delete(
        self, caller: Caller, topic: str, index: int, before_offset: int, timeout_s: float = REPLICATION_TIMEOUT_S
    ) -> RecordDeletion:
        """Delete the records before an offset; -1 means the high watermark. On return the deletion is durable on the
        ISR. With an object store, it is in the metadata.
        """
        try:
            check_not_internal(topic)
            partition = self._find(caller, "DeleteRecords", topic, index)
            epoch = partition.leader().leader_epoch
            if not partition.log.config.deletes:
                raise PolicyViolationError(
                    f"records of {topic} cannot be deleted: its cleanup.policy does not include delete; add it first"
                )
            high_watermark = partition.high_watermark
            start_offset = high_watermark if before_offset == -1 else before_offset
            if not 0 <= start_offset <= high_watermark:
                raise OffsetOutOfRangeError(
                    f"records of {partition.name} can be deleted up to the high watermark {high_watermark}, "
                    f"not {start_offset}"
                )
            if start_offset > partition.start_offset:
                detail = f"partition {index}, before offset {start_offset}"
                self.on_audit_event.run(
                    AuditEvent.of_caller(AuditKind.RECORDS_DELETED, caller, resource=f"topic:{topic}", detail=detail)
                )
                if self._remote is not None and uses_object_store(partition):
                    await self._remote().delete_before(partition, start_offset)
                else:
                    partition.advance_local_start(start_offset)
            # The leader may have the deletion already, from an attempt that was not confirmed.
            if self._remote is None or not uses_object_store(partition):
                await _store_start(partition, min(start_offset, partition.log.local_start_offset), timeout_s)
            self._find(caller, "DeleteRecords", topic, index).leader_in(epoch)
        except OttlaError as error:
            return RecordDeletion(error)
        return RecordDeletion(None, partition.start_offset)


async def _store_start(partition: Partition, offset: int, timeout_s: float) -> None:
    """Make a deletion durable. Raises ReplicasTimedOutError, NotLeaderOrFollowerError and the log's errors."""
    if partition.log.maintenance.durable_start_offset < offset:
        await partition.log.maintenance.checkpoint()
    try:
        async with asyncio.timeout(timeout_s):
            await partition.replicate_deletion(offset)
    except TimeoutError:
        raise ReplicasTimedOutError(
            f"the leader of {partition.name} has deleted the records before offset {offset}, but its in-sync replicas "
            "have not confirmed that in time: repeat the deletion, and see `ottla cluster check`"
        ) from None


class DeleteRecordsForwarder:
    """Deletes records at any node, for gRPC clients, which need not know the leaders."""

    def __init__(self, service: DeleteRecordsService, peers: PeerRpc, leaders: PartitionLeaderLocator) -> None:
        self._service = service
        self._leaders = peers.register(DELETE_RECORDS, self, leaders)

    async def delete(self, caller: Caller, topic: str, index: int, before_offset: int) -> RecordDeletion:
        """Like `DeleteRecordsService.delete`. If the leader does not answer, the error is the one of this node."""
        # This node checks the rights first, so that a caller without them learns nothing about the topic.
        deletion = await self._service.delete(caller, topic, index, before_offset)
        if not isinstance(deletion.error, NotLeaderOrFollowerError):
            return deletion
        request = DeleteRecordsRequest(caller, topic, index, before_offset)
        try:
            return RecordDeletion(None, await self._leaders.call_target_once(request, FORWARD_TIMEOUT_S))
        except PeerGoneError:
            return deletion
        except OttlaError as error:
            return RecordDeletion(error)

    async def handle_rpc(self, request: DeleteRecordsRequest) -> int:
        """Delete records of a partition that this node leads. Raises the partition's error."""
        deletion = await self._service.delete(request.caller, request.topic, request.partition, request.before_offset)
        if deletion.error is not None:
            raise deletion.error
        return deletion.log_start_offset
