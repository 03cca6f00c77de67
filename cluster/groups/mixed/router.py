"""Routes the requests of members between classic and KIP-848 groups, which can turn into each other. Pure."""

import random
from collections.abc import Callable

from ottla.cluster.coordination.errors import CoordinatorError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.groups import ClassicGroups, check_name
from ottla.cluster.groups.consumer.checks import check_session_timeout
from ottla.cluster.groups.consumer.group import ConsumerGroup
from ottla.cluster.groups.consumer.groups import ConsumerGroups
from ottla.cluster.groups.consumer.reconciliation import JOINING
from ottla.cluster.groups.consumer.regexes import TopicViewer
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import GroupIdNotFoundError, InconsistentGroupProtocolError
from ottla.cluster.groups.kind import GroupKind
from ottla.cluster.groups.mixed.bridge import ClassicBridge
from ottla.cluster.groups.mixed.migration import check_upgrade, refuse_waiting, upgraded
from ottla.cluster.groups.records.classic import GroupMetadataKey
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.errors import OttlaError
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


class ProtocolRouter:
    """Passes a member's request to its group, and migrates the group if the member has the other protocol.

    Refusals are raised as CoordinatorError before anything changes.
    """

    def __init__(
        self,
        context: CoordinatorContext,
        classic: ClassicGroups,
        consumer: ConsumerGroups,
        kind_of: Callable[[str], GroupKind],
        rng: random.Random,
    ) -> None:
        self._context = context
        self._classic = classic
        self._consumer = consumer
        self._kind_of = kind_of
        self._bridge = ClassicBridge(context, rng)

    def _check_group_id(self, group_id: str, refusal: type[CoordinatorError]) -> None:
        """Check that a member may use or create a group with this id. Each protocol has its own refusal."""
        check_name(group_id)
        if self._kind_of(group_id) not in (self._classic, self._consumer):
            raise refusal(f"group {group_id} is a share group: use another group id for consumers")

    def consumer_heartbeat(
        self,
        request: ConsumerGroupHeartbeatRequest,
        caller: MemberClient,
        viewer: TopicViewer,
        pending_reply: PendingReply[ConsumerGroupHeartbeatResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Process a ConsumerGroupHeartbeat. A new member upgrades a classic group, if that is allowed."""
        group_id = request.group_id
        self._check_group_id(group_id, GroupIdNotFoundError)
        classic = self._classic.groups.get(group_id)
        if classic is None:
            return self._consumer.heartbeat(request, caller, viewer, pending_reply, now)
        before = [GroupRecord(GroupMetadataKey(group=group_id), None)]
        if classic.members and request.member_epoch == JOINING:
            check_upgrade(classic, self._context.settings)
            before += upgraded(classic, self._context.topics)

        def on_create_failed() -> None:
            self._classic.groups.setdefault(group_id, classic)

        step = self._consumer.heartbeat(
            request, caller, viewer, pending_reply, now, before=before, on_create_failed=on_create_failed
        )
        step.extend(refuse_waiting(classic))
        del self._classic.groups[group_id]
        return step

    def join(
        self,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Process a JoinGroup request."""
        self._check_group_id(request.group_id, InconsistentGroupProtocolError)
        check_session_timeout(request.session_timeout_ms, self._context.settings)
        consumer = self._consumer.groups.get(request.group_id)
        if consumer is not None:
            return self._join_consumers(consumer, request, caller, pending_reply, now)
        return self._classic.join(request, caller, pending_reply, now)

    def _join_consumers(
        self,
        group: ConsumerGroup,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Let a classic member join a KIP-848 group.

        A group without members becomes a classic one, and so does a group whose last member with the new protocol is
        replaced. In both cases, the deletion of the old group is stored first.
        """
        if not group.current.members:
            step = self._consumer.delete(group.group_id)
        elif self._replaces_last_consumer_member(group, request):
            assert request.group_instance_id is not None
            group.remove([group.current.static[request.group_instance_id]], now)
            step = self._consumer.apply_downgrade(group.group_id, group.finish(GroupStep()))
        else:
            return self._bridge.join(group, request, caller, pending_reply, now)
        earlier_on_commit = step.on_commit
        assert earlier_on_commit is not None

        def on_commit() -> GroupStep:
            earlier_on_commit()
            try:
                return self.join(request, caller, pending_reply, now)
            except OttlaError as error:
                return GroupStep().answer(pending_reply, error)

        step.on_commit = on_commit
        step.add_on_failure(lambda cause: GroupStep().answer(pending_reply, cause))
        return step

    def _replaces_last_consumer_member(self, group: ConsumerGroup, request: JoinGroupRequest) -> bool:
        members = group.current.members
        old_id = group.current.static.get(request.group_instance_id or "")
        return (
            old_id is not None
            and not request.member_id
            and members[old_id].classic is None
            and all(member.classic is not None for member in members.values() if member.member_id != old_id)
            and self._context.settings.consumer_migration_policy.downgrades
        )

    def sync(
        self, request: SyncGroupRequest, pending_reply: PendingReply[SyncGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Process a SyncGroup request."""
        consumer = self._with_members(request.group_id)
        if consumer is not None:
            return self._bridge.sync(consumer, request, pending_reply, now)
        return self._classic.sync(request, pending_reply, now)

    def heartbeat(
        self, request: HeartbeatRequest, pending_reply: PendingReply[HeartbeatResponse], now: Timestamps
    ) -> GroupStep:
        """Process a Heartbeat request."""
        consumer = self._with_members(request.group_id)
        if consumer is not None:
            return self._bridge.heartbeat(consumer, request, pending_reply, now)
        return self._classic.heartbeat(request, pending_reply, now)

    def leave(
        self, request: LeaveGroupRequest, pending_reply: PendingReply[LeaveGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Process a LeaveGroup request."""
        consumer = self._consumer.groups.get(request.group_id)
        if consumer is not None:
            return self._consumer.leave(consumer, request, pending_reply, now)
        return self._classic.leave(request, pending_reply, now)

    def _with_members(self, group_id: str) -> ConsumerGroup | None:
        group = self._consumer.groups.get(group_id)
        return group if group is not None and group.current.members else None
