"""DeleteRecords: removes everything below an offset on all replicas (KIP-107)."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from enum import Enum
from functools import partial
from typing import NamedTuple

import msgspec

from ottla.cluster.errors import NotLeaderOrFollowerError, ReplicasTimedOutError
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.replication.checkpoint_choice import CHECKPOINTS_AT_ONCE
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import uses_object_store
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.internal_topic_guard import check_not_internal
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.offsets import not_known_yet
from ottla.cluster.services.remote_tier import RemoteTier
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.common.callbacks import Callbacks
from ottla.common.concurrency import map_at_once
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.storage.errors import LogDamagedError, OffsetOutOfRangeError

FORWARD_TIMEOUT_S = 10.0
REPLICATION_TIMEOUT_S = 8.0
"""How long a deletion waits for the ISR, unless the client says otherwise. A node that hangs leaves it much sooner."""
FINISHED = -2
"""Stands for the offset up to which all groups have finished. A node of an earlier release refuses it."""
PARTITIONS_AT_ONCE = 500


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


class RecordsToDelete(NamedTuple):
    """One partition of a request."""

    topic: str
    partition: int
    before_offset: int


class Hold(Enum):
    """Why the records from an offset on do not count as finished. The value says it to a client."""

    NO_GROUP = "no group reads the topic"
    NO_POSITION = "{group} has committed nothing here"
    BEYOND_END = "{group} has committed an offset beyond the end"
    UNFINISHED = "{group} has not finished the next one"
    GIVEN_UP = "{group} has given up jobs among them"


class Finished(NamedTuple):
    """How far all groups have finished a partition, and which of them is the last."""

    offset: int
    hold: Hold
    group: str = ""


FindFinished = Callable[[Partition], Awaitable[Finished]]
"""Raises OttlaError if that is unknown, or means nothing for the topic."""


class RecordDeletion(NamedTuple):
    """The outcome for one partition."""

    error: OttlaError | None
    log_start_offset: int = -1
    """The new log start offset; -1 after an error."""
    freed_bytes: int | None = None
    """What the leader's disk will get back. It is unknown if the request was forwarded."""
    held: Finished | None = None
    """Why a deletion of finished records has left some."""


class DeleteRecordsService:
    """Deletes the oldest records of partitions that this broker leads."""

    def __init__(self, partitions: ServedPartitions, remote: Callable[[], RemoteTier] | None = None) -> None:
        self._remote = remote
        self._find = partitions.find
        self._checkpoints = asyncio.Semaphore(CHECKPOINTS_AT_ONCE)
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    async def delete_all(
        self, caller: Caller, requested: Sequence[RecordsToDelete], timeout_s: float
    ) -> list[RecordDeletion]:
        """Do what `delete` does for many partitions at once. The timeout is for all together."""
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + timeout_s
        return await map_at_once(
            lambda each: self.delete(caller, *each, deadline_s - now_s()), requested, PARTITIONS_AT_ONCE
        )

    async def delete(
        self,
        caller: Caller,
        topic: str,
        index: int,
        before_offset: int,
        timeout_s: float = REPLICATION_TIMEOUT_S,
        find_finished: FindFinished | None = None,
    ) -> RecordDeletion:
        """Delete the records before an offset; -1 means the high watermark. With `find_finished`, it may be FINISHED.

        On return the deletion is durable on the ISR. With an object store, it is in the metadata.
        """
        try:
            check_not_internal(topic)
            partition = self._find(caller, "DeleteRecords", topic, index)
            epoch, held = partition.leader().leader_epoch, None
            if before_offset == FINISHED and find_finished is not None:
                finished = await find_finished(partition)
                self._find(caller, "DeleteRecords", topic, index).leader_in(epoch)
                before_offset, held = finished.offset, finished if finished.offset < partition.high_watermark else None
            start_offset = _checked_start(partition, before_offset)
            freed_bytes = None
            # Damaged records can be deleted, too.
            with suppress(LogDamagedError):
                freed_bytes = await partition.log.cutter.freeable_bytes(max(start_offset, partition.local_start_offset))
            # The topic may have been deleted meanwhile, and another one may have its name.
            partition.leader_in(epoch)
            if start_offset > partition.start_offset:
                detail = f"partition {index}, before offset {start_offset}"
                self.on_audit_event.run(
                    AuditEvent.of_caller(AuditKind.RECORDS_DELETED, caller, resource=f"topic:{topic}", detail=detail)
                )
                await self.advance_start(partition, start_offset)
            # The leader may have the deletion already, from an attempt that was not confirmed.
            if self._remote is None or not uses_object_store(partition):
                await self._store_start(partition, min(start_offset, partition.log.local_start_offset), timeout_s)
            self._find(caller, "DeleteRecords", topic, index).leader_in(epoch)
        except OttlaError as error:
            return RecordDeletion(error)
        return RecordDeletion(None, partition.start_offset, freed_bytes, held)

    async def advance_start(self, partition: Partition, offset: int) -> None:
        """Delete committed records as a retention does: without waiting for the replicas. Raises OttlaError."""
        if self._remote is not None and uses_object_store(partition):
            await self._remote().delete_before(partition, offset)
        else:
            partition.advance_local_start(offset)

    async def _store_start(self, partition: Partition, offset: int, timeout_s: float) -> None:
        """Make a deletion durable. Raises ReplicasTimedOutError, NotLeaderOrFollowerError and the log's errors."""
        if partition.log.maintenance.durable_start_offset < offset:
            async with self._checkpoints:
                partition.log.state.check_online()
                await partition.log.maintenance.checkpoint()
        try:
            async with asyncio.timeout(timeout_s):
                await partition.replicate_deletion(offset)
        except TimeoutError:
            raise ReplicasTimedOutError(
                f"the leader of {partition.name} has deleted the records before offset {offset}, but its in-sync "
                "replicas have not confirmed that in time: repeat the deletion, and see `ottla cluster check`"
            ) from None


def _checked_start(partition: Partition, before_offset: int) -> int:
    """Return where the log is to start. Raises PolicyViolationError, OffsetOutOfRangeError, OffsetNotAvailableError."""
    if not partition.log.config.deletes:
        raise PolicyViolationError(
            f"records of {partition.topic} cannot be deleted: its cleanup.policy does not include delete; add it first"
        )
    high_watermark = partition.high_watermark
    # A deletion up to the high watermark does not wait: on full disks, that may not advance until space is free.
    if high_watermark < min(before_offset, partition.leader().epoch_start_offset):
        raise not_known_yet(partition)
    start_offset = high_watermark if before_offset == -1 else before_offset
    if not 0 <= start_offset <= high_watermark:
        raise OffsetOutOfRangeError(
            f"records of {partition.name} can be deleted up to the high watermark {high_watermark}, not {start_offset}"
        )
    return start_offset


class DeleteRecordsForwarder:
    """Deletes records at any node, for gRPC clients, which need not know the leaders."""

    def __init__(
        self,
        service: DeleteRecordsService,
        peers: PeerRpc,
        leaders: PartitionLeaderLocator,
        new_survey: Callable[[], FindFinished],
    ) -> None:
        self._service = service
        self._leaders = peers.register(DELETE_RECORDS, self, leaders)
        self._new_survey = new_survey

    async def delete_all(self, caller: Caller, requested: Sequence[RecordsToDelete]) -> list[RecordDeletion]:
        """Like `DeleteRecordsService.delete_all`. If a leader does not answer, the error is the one of this node."""
        return await map_at_once(partial(self._delete, caller, self._new_survey()), requested, PARTITIONS_AT_ONCE)

    async def _delete(self, caller: Caller, survey: FindFinished, requested: RecordsToDelete) -> RecordDeletion:
        # This node checks the rights first, so that a caller without them learns nothing about the topic.
        deletion = await self._service.delete(caller, *requested, find_finished=survey)
        if not isinstance(deletion.error, NotLeaderOrFollowerError):
            return deletion
        request = DeleteRecordsRequest(caller, *requested)
        try:
            return RecordDeletion(None, await self._leaders.call_target_once(request, FORWARD_TIMEOUT_S))
        except PeerGoneError:
            return deletion
        except OttlaError as error:
            return RecordDeletion(error)

    async def handle_rpc(self, request: DeleteRecordsRequest) -> int:
        """Delete records of a partition that this node leads. Raises the partition's error."""
        deletion = await self._service.delete(
            request.caller, request.topic, request.partition, request.before_offset, find_finished=self._new_survey()
        )
        if deletion.error is not None:
            raise deletion.error
        return deletion.log_start_offset
