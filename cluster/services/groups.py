"""Consumer groups: authorizes and checks requests and passes them to the coordinators. All listeners use it.

Requests and responses are those of the Kafka protocol, because the state of a group consists of their fields.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from itertools import batched
from typing import NamedTuple, NoReturn, Protocol
from uuid import UUID

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError, NotCoordinatorError
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.errors import TopicRecreatedError, UnknownTopicOrPartitionError
from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.groups.controls import ControlView, control_view, member_ids
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.errors import (
    GroupIdNotFoundError,
    GroupSubscribedToTopicError,
    InvalidGroupIdError,
    OffsetMetadataTooLargeError,
    UnstableOffsetCommitError,
)
from ottla.cluster.groups.kind import CLASSIC, GroupView
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.requests import (
    Commit,
    ConsumerHeartbeat,
    Delete,
    DeleteOffsets,
    Heartbeat,
    Join,
    Leave,
    MemberDisconnected,
    Sync,
)
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.groups.views import ConsumerGroupView, GroupListing, describe_consumer_group, described, listed
from ottla.cluster.security.audit.events import AuditKind
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.group_audit import GroupAudit
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.common.clock import Clock
from ottla.common.concurrency import run_until_first_ends
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.group_controls import purged_end
from ottla.kraft.metadata.requests import ClearGroupControl
from ottla.kraft.metadata_cache import Metadata
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.retries import topic_names
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse

COMMIT_TIMEOUT_S = 5.0
"""Kafka's offsets.commit.timeout.ms."""
ITEMS_PER_STEP = 500
"""Number of offsets that are stored or deleted at once, and of members that leave at once: a few milliseconds."""
NO_OFFSET = CommittedOffset(-1, -1, "", -1)
UNSTABLE_OFFSET = CommittedOffset(-1, -1, "", -2)
"""Stands for an offset that an open transaction may still change: the client must ask again."""


def check_stable(group_id: str, offsets: Mapping[OffsetPartition, CommittedOffset]) -> None:
    """Raise UnstableOffsetCommitError for a response that has no error for each partition."""
    for (topic, partition), offset in offsets.items():
        if offset is UNSTABLE_OFFSET:
            raise UnstableOffsetCommitError(
                f"an open transaction has an offset of group {group_id} for {topic}-{partition}: try again"
            )


class TransactionalCommit(NamedTuple):
    """The transaction to which an offset commit belongs, and its producer."""

    transaction: ProducerTransaction
    producer: ProducerIdAndEpoch


class RetryLogDeletion(Protocol):
    """Deletes the retry logs of groups that no longer exist."""

    def group_deleted(self, group_id: str) -> None:
        """Begin to delete the retry logs of a group."""
        ...

    async def kept_topics(self, group_id: str, max_wait_s: float) -> dict[str, str]:
        """Wait for the end of that, and return why each of the group's remaining topics stays."""
        ...


class _MemberRights(NamedTuple):
    """Tells a group which topics a member may see, as a `TopicViewer`."""

    authorizer: Authorizer
    caller: Caller
    acls: object

    def sees_topic(self, name: str) -> bool:
        return self.authorizer.allows(self.caller, "ConsumerGroupHeartbeat", TOPIC, name)


class GroupService:
    """Authorizes and checks requests, and passes them to the group's coordinator on this node.

    It checks the right for the group again after the listeners, because streams and the members that other nodes host
    call it at any time.

    Methods raise AuthorizationError, and CoordinatorError if the response has no field for the error.
    """

    def __init__(
        self,
        coordinators: Coordinators,
        metadata: Metadata,
        settings: GroupSettingsSource,
        clock: Clock,
        authorizer: Authorizer,
        lease: BrokerLease,
        delete_share_states: Callable[[str], Awaitable[None]],
        retry_logs: Callable[[], RetryLogDeletion],
        clear_control: Callable[[ClearGroupControl, float], Awaitable[object]],
    ) -> None:
        self._coordinators = coordinators
        self._metadata = metadata
        self._settings = settings
        self._now_wall_ms = clock.wall_ms
        self._authorizer = authorizer
        self._lease = lease
        self.audit = GroupAudit(clock)
        self.delete_share_states = delete_share_states
        """Deletes the states of a share group."""
        self.retry_logs = retry_logs
        self._clear_control = clear_control

    async def join(self, caller: Caller, request: JoinGroupRequest, client: MemberClient) -> JoinGroupResponse:
        """Add a member. This waits until the group has its next generation."""
        self._check_group(caller, "JoinGroup", request.group_id)
        return await self._coordinators.shard_for_member(request.group_id).call(Join(request, client))

    async def sync(self, caller: Caller, request: SyncGroupRequest) -> SyncGroupResponse:
        """Return the member's assignment. This waits until the group leader has assigned partitions."""
        return await self._shard(caller, "SyncGroup", request.group_id).call(Sync(request))

    async def heartbeat(self, caller: Caller, request: HeartbeatRequest) -> HeartbeatResponse:
        """Renew a member's session without waiting."""
        return await self._shard(caller, "Heartbeat", request.group_id).call(Heartbeat(request))

    async def leave(self, caller: Caller, request: LeaveGroupRequest) -> LeaveGroupResponse:
        """Remove members, thousands of them in several steps."""
        if len(request.members) <= ITEMS_PER_STEP:
            return await self._leave(caller, request)
        members: list[MemberResponse] = []
        yield_budget = YieldBudget()
        for part in batched(request.members, ITEMS_PER_STEP, strict=False):
            await yield_budget.pause()
            response = await self._leave(caller, LeaveGroupRequest(group_id=request.group_id, members=part))
            members += response.members
        return LeaveGroupResponse(members=tuple(members))

    async def _leave(self, caller: Caller, request: LeaveGroupRequest) -> LeaveGroupResponse:
        return await self._shard(caller, "LeaveGroup", request.group_id).call(Leave(request))

    async def consumer_heartbeat(
        self, caller: Caller, request: ConsumerGroupHeartbeatRequest, client: MemberClient
    ) -> ConsumerGroupHeartbeatResponse:
        """Process a KIP-848 heartbeat. This returns when the changes that it caused are committed."""
        self._authorize(caller, "ConsumerGroupHeartbeat", request.group_id)
        viewer = _MemberRights(self._authorizer, caller, self._authorizer.revision)
        response = await self._coordinators.shard_for_member(request.group_id).call(
            ConsumerHeartbeat(request, client, viewer)
        )
        self._coordinators.heartbeat_answered(request.group_id, request.member_id)
        return response

    def absent(self, disconnection: Disconnection) -> None:
        """Tell the coordinator that a member's connection broke, if this node is the coordinator."""
        with suppress(NotCoordinatorError):
            self._coordinators.shard(disconnection.group_id).submit_event(MemberDisconnected(disconnection))

    async def watch_member(
        self, caller: Caller, group_id: str, member_id: str, call: Callable[[], Awaitable[object]]
    ) -> NoReturn:
        """Await `call` each time the member should send a heartbeat, until this node no longer coordinates the group.
        Raises InvalidGroupIdError, NotCoordinatorError.
        """
        shard = self._shard(caller, "WatchMember", group_id)
        with self._coordinators.watching(group_id, member_id) as needs_heartbeat:

            async def call_member() -> None:
                while True:
                    await needs_heartbeat.wait()
                    needs_heartbeat.clear()
                    self._authorize(caller, "WatchMember", group_id)
                    await call()

            await run_until_first_ends(call_member(), shard.closed.wait())
        raise NotCoordinatorError(f"this node does not coordinate group {group_id} any more")

    def _authorize(self, caller: Caller, request: str, group_id: str) -> None:
        self._authorizer.authorize(caller, request, GROUP, group_id)

    def _shard(self, caller: Caller, request: str, group_id: str) -> CoordinatorShard[Coordinator]:
        """Return the group's coordinator shard. Raises AuthorizationError, InvalidGroupIdError, NotCoordinatorError."""
        self._check_group(caller, request, group_id)
        return self._coordinators.shard(group_id)

    def _check_group(self, caller: Caller, request: str, group_id: str) -> None:
        self._authorize(caller, request, group_id)
        if not group_id:
            raise InvalidGroupIdError("a group needs a name")

    async def commit(
        self, caller: Caller, request: OffsetCommitRequest, transactional: TransactionalCommit | None = None
    ) -> OffsetCommitResponse:
        """Return when the offsets are stored. Unknown partitions are refused one by one."""
        if transactional is not None:
            self._authorize(caller, "TxnOffsetCommit", request.group_id)
        offsets: dict[OffsetPartition, CommittedOffset] = {}
        codes: dict[OffsetPartition, ErrorCode] = {}
        yield_budget = YieldBudget()
        for topic in request.topics:
            for partition in topic.partitions:
                await yield_budget.pause()
                topic_partition = OffsetPartition(topic.name, partition.partition_index)
                try:
                    if transactional is not None:
                        self._authorizer.authorize(caller, "TxnOffsetCommit", TOPIC, topic.name)
                    offsets[topic_partition] = self._committed_offset(
                        topic_partition, topic.topic_id, partition, request.retention_time_ms
                    )
                except OttlaError as error:
                    codes[topic_partition] = error.code
        partitions_to_store = list(offsets)
        # A commit without offsets still counts as a member's heartbeat.
        for first in range(0, max(len(partitions_to_store), 1), ITEMS_PER_STEP):
            await yield_budget.pause()
            part = {
                topic_partition: offsets[topic_partition]
                for topic_partition in partitions_to_store[first : first + ITEMS_PER_STEP]
            }
            try:
                await self._store_offsets(caller, request, part, transactional)
            except OttlaError as error:
                codes = dict.fromkeys(partitions_to_store[first:], error.code) | codes
                break

        topics, yield_budget = [], YieldBudget()
        for topic in request.topics:
            indexes = (partition.partition_index for partition in topic.partitions)
            results = (
                OffsetCommitResponsePartition(
                    partition_index=index, error_code=codes.get(OffsetPartition(topic.name, index), ErrorCode.NONE)
                )
                for index in indexes
            )
            partitions = await collect_in_pieces(results, yield_budget)
            topics.append(OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=partitions))
        return OffsetCommitResponse(topics=tuple(topics))

    def _committed_offset(
        self,
        topic_partition: OffsetPartition,
        topic_id: UUID | None,
        request: OffsetCommitRequestPartition,
        retention_ms: int,
    ) -> CommittedOffset:
        topic = self._metadata.image.topics_by_name.get(topic_partition.topic)
        if topic is None or topic_partition.partition not in topic.partitions:
            raise _unknown_partition_error(topic_partition)
        if topic_id not in (None, topic.topic_id):
            raise TopicRecreatedError(f"the topic {topic.name} was deleted and created again: read it from its start")
        metadata = request.committed_metadata or ""
        limit = self._settings.current().offset_metadata_max_bytes
        if len(metadata.encode()) > limit:
            raise OffsetMetadataTooLargeError(
                f"offset metadata of {len(metadata)} characters; offset.metadata.max.bytes={limit}"
            )
        now_ms = self._now_wall_ms()
        expire_ms = now_ms + retention_ms if retention_ms >= 0 else -1
        offset, leader_epoch = request.committed_offset, request.committed_leader_epoch
        return CommittedOffset(offset, leader_epoch, metadata, now_ms, expire_ms, topic.topic_id)

    async def _store_offsets(
        self,
        caller: Caller,
        request: OffsetCommitRequest,
        offsets: dict[OffsetPartition, CommittedOffset],
        transactional: TransactionalCommit | None,
    ) -> None:
        self._authorize(caller, "OffsetCommit", request.group_id)
        is_reset = request.generation_id_or_member_epoch < 0
        if is_reset and self._is_controlled_and_empty(request.group_id):
            await self._end_purge(request.group_id, offsets)
        producer = None
        if transactional is not None and offsets:
            transaction, producer = transactional
            partition = self._shard(caller, "TxnOffsetCommit", request.group_id).partition
            if transaction.needs_verification(partition, producer):
                await transaction.verify((partition,), producer)
            # There is no `await` from this check to the append.
            transaction.check(self._coordinators.shard(request.group_id).partition, producer)
        shard = self._coordinators.shard(request.group_id)
        audited: AbstractContextManager[None] = nullcontext()
        if self.audit.on_audit_event and is_reset:
            old = shard.require_loaded().offsets.of(request.group_id)
            audited = self.audit.resetting(caller, request.group_id, old, offsets)
        try:
            async with asyncio.timeout(COMMIT_TIMEOUT_S):
                with audited:
                    await shard.call(Commit(request, offsets, producer))
        except TimeoutError:
            raise CoordinatorNotAvailableError(
                f"the offsets of {request.group_id} were not committed within {COMMIT_TIMEOUT_S:g} s; they may still be"
            ) from None

    def _is_controlled_and_empty(self, group_id: str) -> bool:
        """Return whether a group has a pause or a purge, and no member that would prevent a reset or a deletion."""
        return group_id in self._metadata.image.group_controls and not member_ids(
            self._coordinators.shard(group_id).require_loaded(), group_id
        )

    async def _end_purge(self, group_id: str, partitions: Iterable[OffsetPartition]) -> None:
        """Remove the marks of partitions before their offsets are reset or deleted.

        In this order, a failure in between lets purged jobs run. In the other, a worker could skip jobs of the replay.
        """
        image = self._metadata.image
        marked = tuple(
            (image.topics_by_name[name].topic_id, number)
            for topic, number in partitions
            for name in (topic, topic_names.retry_log(group_id, topic))
            if purged_end(image, group_id, name, number)
        )
        if marked:
            await self._clear(ClearGroupControl(group=group_id, partitions=marked))

    async def _clear(self, request: ClearGroupControl) -> None:
        try:
            await self._clear_control(request, COMMIT_TIMEOUT_S)
        except OttlaError as error:
            raise CoordinatorNotAvailableError(
                f"the pause or purge of group {request.group} must be removed first, which failed ({error}): try again"
            ) from error

    def controls(self, group_id: str) -> ControlView | None:
        """Return a group's pause and limits, if it has any. The caller has checked the right to describe it."""
        coordinator = self._coordinators.shard(group_id).require_loaded()
        return control_view(coordinator, self._metadata.image, group_id, self._now_wall_ms())

    async def confirm_coordinators(self) -> None:
        """Make the following calls of `positions` linearizable: a replaced coordinator would return old offsets."""
        await self._lease.confirm_roles()

    def positions(
        self,
        caller: Caller,
        group_id: str,
        partitions: Iterable[OffsetPartition] | None,
        *,
        member_id: str | None = None,
        member_epoch: int = -1,
        require_stable: bool = False,
    ) -> dict[OffsetPartition, CommittedOffset]:
        """Return the group's committed offsets: all, or those of `partitions` with NO_OFFSET where there is none.

        A member passes its id and epoch. With `require_stable`, an offset that a transaction may change is
        UNSTABLE_OFFSET (KIP-447). Raises UnknownMemberIdError, StaleMemberEpochError.
        """
        self._authorize(caller, "OffsetFetch", group_id)
        coordinator = self._coordinators.shard(group_id).require_loaded()
        coordinator.groups.kind_of(group_id).check_fetch(group_id, member_id, member_epoch)
        offsets = coordinator.offsets.of(group_id)
        if require_stable and (unstable := coordinator.offsets.unstable(group_id)):
            offsets = {**offsets, **dict.fromkeys(unstable, UNSTABLE_OFFSET)}
        if partitions is None:
            return {partition: offset for partition, offset in offsets.items() if self._applies(partition, offset)}
        requested = ((partition, offsets.get(partition, NO_OFFSET)) for partition in partitions)
        return {partition: offset if self._applies(partition, offset) else NO_OFFSET for partition, offset in requested}

    def _applies(self, partition: OffsetPartition, offset: CommittedOffset) -> bool:
        """Return False for the offset of a deleted topic whose name another topic has now.

        Its tombstone may not be committed yet, for example because too few replicas are in sync.
        """
        topic = self._metadata.image.topics_by_name.get(partition.topic)
        return topic is None or offset.topic_id in (None, topic.topic_id)

    def describe(self, caller: Caller, group_id: str) -> GroupView | ConsumerGroupView:
        """Return the state of a classic or a KIP-848 group. Raises GroupIdNotFoundError."""
        self._authorize(caller, "DescribeGroups", group_id)
        coordinator = self._coordinators.shard(group_id).require_loaded()
        if not coordinator.exists(group_id):
            raise GroupIdNotFoundError(f"there is no group {group_id}")
        default = self._settings.current().consumer_assignors[0]
        view = describe_consumer_group(coordinator, group_id, default) or described(coordinator, group_id)
        if isinstance(view, GroupView) and view.group_type != CLASSIC:
            raise GroupIdNotFoundError(f"Group {group_id} is not a classic group.")
        return view

    def describe_consumer(self, caller: Caller, group_id: str) -> ConsumerGroupView:
        """Return the state of a KIP-848 group. Raises GroupIdNotFoundError."""
        self._authorize(caller, "DescribeGroups", group_id)
        coordinator = self._coordinators.shard(group_id).require_loaded()
        default = self._settings.current().consumer_assignors[0]
        view = describe_consumer_group(coordinator, group_id, default)
        if view is None:
            raise GroupIdNotFoundError(f"Group {group_id} is not a consumer group.")
        return view

    async def list_all(self) -> list[tuple[GroupListing, ControlView | None]]:
        """Return every group that this broker coordinates, with its controls. Raises CoordinatorLoadInProgressError."""
        groups, yield_budget = [], YieldBudget()
        for shard in list(self._coordinators.shards()):
            # If a shard has just ended, another broker lists its groups.
            with suppress(NotCoordinatorError):
                coordinator = shard.require_loaded()
                for group_id in coordinator.group_ids():
                    await yield_budget.pause()
                    if coordinator.exists(group_id):
                        controls = control_view(coordinator, self._metadata.image, group_id, self._now_wall_ms())
                        groups.append((listed(coordinator, group_id), controls))
        return groups

    async def delete(self, caller: Caller, group_id: str) -> None:
        """Delete a group and its offsets. Raises NonEmptyGroupError, GroupIdNotFoundError."""
        self._authorize(caller, "DeleteGroups", group_id)
        if self._is_controlled_and_empty(group_id):
            await self._clear(ClearGroupControl(group=group_id))
        shard = self._coordinators.shard(group_id)
        with self.audit.changing(AuditKind.GROUP_DELETED, caller, group_id):
            if group_id in shard.require_loaded().groups.share.groups:
                await self.delete_share_states(group_id)
            await shard.call(Delete(group_id))
        self.retry_logs().group_deleted(group_id)

    async def kept_topics(self, caller: Caller, group_id: str, max_wait_s: float) -> dict[str, str]:
        """After `delete`, return why each of the group's remaining topics stays, if the caller may describe it."""
        kept = await self.retry_logs().kept_topics(group_id, max_wait_s)
        return {name: kept[name] for name in kept if self._authorizer.allows(caller, "GetMetadata", TOPIC, name)}

    async def delete_offsets(
        self, caller: Caller, group_id: str, partitions: Sequence[OffsetPartition]
    ) -> dict[OffsetPartition, OttlaError | None]:
        """Delete offsets of partitions that the group does not use. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        self._authorize(caller, "OffsetDelete", group_id)
        shard = self._coordinators.shard(group_id)
        coordinator = shard.require_loaded()
        coordinator.check_delete_offsets(group_id)
        errors: dict[OffsetPartition, OttlaError | None] = {}
        yield_budget = YieldBudget()
        for partition in partitions:
            await yield_budget.pause()
            errors[partition] = None
            topic = self._metadata.image.topics_by_name.get(partition.topic)
            if topic is None or partition.partition not in topic.partitions:
                errors[partition] = _unknown_partition_error(partition)
            elif coordinator.groups.kind_of(group_id).may_read(group_id, partition.topic):
                errors[partition] = GroupSubscribedToTopicError(
                    f"group {group_id} reads {partition.topic}: stop its members first"
                )
        deletable = [partition for partition, error in errors.items() if error is None]
        if group_id in self._metadata.image.group_controls:
            await self._end_purge(group_id, deletable)
        for part in batched(deletable, ITEMS_PER_STEP, strict=False):
            await yield_budget.pause()
            names = ", ".join(f"{topic}-{partition}" for topic, partition in part)
            with self.audit.changing(AuditKind.OFFSETS_DELETED, caller, group_id, names):
                await shard.call(DeleteOffsets(group_id, part))
        return errors


def _unknown_partition_error(topic_partition: OffsetPartition) -> OttlaError:
    return UnknownTopicOrPartitionError(f"there is no partition {topic_partition.topic}-{topic_partition.partition}")
