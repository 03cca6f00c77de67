"""The groups of one coordinator with either protocol, and their migration between protocols. Pure."""

import random
from typing import NamedTuple

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.group import ClassicGroup, ClassicGroupState
from ottla.cluster.groups.classic.members import ClassicMembers
from ottla.cluster.groups.consumer.checks import check_commit, check_fetch, check_session_timeout
from ottla.cluster.groups.consumer.group import ConsumerGroup
from ottla.cluster.groups.consumer.groups import ConsumerGroups
from ottla.cluster.groups.consumer.reconciliation import JOINING
from ottla.cluster.groups.consumer.regexes import TopicViewer
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import (
    GroupIdNotFoundError,
    InvalidGroupIdError,
    NonEmptyGroupError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.mixed.bridge import ClassicBridge
from ottla.cluster.groups.mixed.migration import Downgrades, check_upgrade, refuse_waiting, upgraded
from ottla.cluster.groups.records.classic import GroupMetadataKey, GroupMetadataValue
from ottla.cluster.groups.records.consumer import ConsumerKey
from ottla.cluster.groups.records.group_record import GroupRecord, OffsetCommitValue
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.errors import OttlaError
from ottla.wire.consumer_protocol import PROTOCOL_TYPE
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


class SubscribedTopics(NamedTuple):
    """The topics that a group currently reads.

    idle_since_wall_ms: since when it has no members, in milliseconds since the Unix epoch; -1 if it never had any, or
    has some.
    """

    topics: frozenset[str] = frozenset()
    idle_since_wall_ms: int = -1


class GroupTable:
    """Holds the groups by name: `classic` ones, and KIP-848 groups in `consumer`.

    Refusals are raised as CoordinatorError before anything changes.
    """

    def __init__(self, conditions: CoordinatorContext, rng: random.Random) -> None:
        self._conditions = conditions
        self._downgrades = Downgrades(conditions)
        self.classic: dict[str, ClassicGroup] = {}
        self.consumer = ConsumerGroups(conditions, self._downgrades, rng)
        self._members = ClassicMembers(conditions, rng)
        self._bridge = ClassicBridge(conditions, rng)

    def __contains__(self, group_id: str) -> bool:
        return group_id in self.classic or group_id in self.consumer.groups

    def names(self) -> list[str]:
        """Return the names of all groups."""
        return [*self.classic, *self.consumer.groups]

    def load(self, record: GroupRecord, now: Timestamps) -> None:
        """Load a group record written by an earlier coordinator."""
        key, value = record
        if isinstance(key, ConsumerKey):
            assert not isinstance(value, OffsetCommitValue | GroupMetadataValue)
            self.consumer.load(key, value)
            return
        assert isinstance(key, GroupMetadataKey)
        if value is None:
            self.classic.pop(key.group, None)
        else:
            assert isinstance(value, GroupMetadataValue)
            self.classic[key.group] = ClassicGroup.restored(key.group, value, now.now_ms)

    def loaded(self, now: Timestamps) -> None:
        """Start serving after all records were loaded."""
        self.consumer.loaded(now)
        for group in self.classic.values():
            if group.state is ClassicGroupState.STABLE and group.leader_id is None:
                # It was a KIP-848 group, and its members have not rejoined yet.
                group.prepare(self._conditions.settings, now)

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
        check_name(group_id)
        classic = self.classic.get(group_id)
        if classic is None:
            step = self.consumer.heartbeat(request, caller, viewer, pending_reply, now)
            return self._apply_downgrade(group_id, step)
        before = [GroupRecord(GroupMetadataKey(group=group_id), None)]
        if classic.members and request.member_epoch == JOINING:
            check_upgrade(classic, self._conditions.settings)
            before += upgraded(classic, self._conditions.topics)

        def not_kept() -> None:
            self.classic.setdefault(group_id, classic)

        step = self.consumer.heartbeat(request, caller, viewer, pending_reply, now, before=before, not_kept=not_kept)
        step.extend(refuse_waiting(classic))
        del self.classic[group_id]
        return step

    def _apply_downgrade(self, group_id: str, step: GroupStep) -> GroupStep:
        """Replace a KIP-848 group with its classic successor, if `Downgrades` has just created one."""
        classic = self._downgrades.take_classic_group(group_id)
        if classic is None:
            return step
        group = self.consumer.groups[group_id]
        self.consumer.take_out(group)
        self.classic[group_id] = classic

        def on_failure(cause: OttlaError) -> GroupStep:
            if self.classic.get(group_id) is not classic:
                return GroupStep()
            del self.classic[group_id]
            self.consumer.put_back(group)
            return classic.refuse_all(cause)

        step.add_on_failure(on_failure)
        return step

    def join(
        self,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Process a JoinGroup request. The first member creates the group."""
        check_name(request.group_id)
        check_session_timeout(request.session_timeout_ms, self._conditions.settings)
        consumer = self.consumer.groups.get(request.group_id)
        if consumer is not None:
            return self._join_consumers(consumer, request, caller, pending_reply, now)
        group = self.classic.get(request.group_id)
        if group is None:
            if request.member_id:
                raise UnknownMemberIdError(f"there is no group {request.group_id}")
            group = ClassicGroup(request.group_id, state_since_wall_ms=now.wall_ms)
            step = self._members.join(group, request, caller, pending_reply, now)
            self.classic[request.group_id] = group
            return step
        return self._members.join(group, request, caller, pending_reply, now)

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
            step = self.consumer.delete(group.group_id)
        elif self._replaces_the_last(group, request):
            assert request.group_instance_id is not None
            group.remove([group.current.static[request.group_instance_id]], now)
            step = self._apply_downgrade(group.group_id, group.finish(GroupStep()))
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

    def _replaces_the_last(self, group: ConsumerGroup, request: JoinGroupRequest) -> bool:
        members = group.current.members
        old_id = group.current.static.get(request.group_instance_id or "")
        return (
            old_id is not None
            and not request.member_id
            and members[old_id].classic is None
            and all(each.classic is not None for each in members.values() if each.member_id != old_id)
            and self._conditions.settings.consumer_migration_policy.downgrades
        )

    def sync(
        self, request: SyncGroupRequest, pending_reply: PendingReply[SyncGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Process a SyncGroup request."""
        consumer = self._with_members(request.group_id)
        if consumer is not None:
            return self._bridge.sync(consumer, request, pending_reply, now)
        return self._members.sync(self._known(request.group_id), request, pending_reply, now)

    def heartbeat(
        self, request: HeartbeatRequest, pending_reply: PendingReply[HeartbeatResponse], now: Timestamps
    ) -> GroupStep:
        """Process a Heartbeat request."""
        consumer = self._with_members(request.group_id)
        if consumer is not None:
            return self._bridge.heartbeat(consumer, request, pending_reply, now)
        return self._members.heartbeat(self._known(request.group_id), request, pending_reply, now)

    def leave(
        self, request: LeaveGroupRequest, pending_reply: PendingReply[LeaveGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Process a LeaveGroup request. For an unknown group, each member is refused separately."""
        consumer = self.consumer.groups.get(request.group_id)
        if consumer is not None:
            step = self.consumer.leave(consumer, request, pending_reply, now)
            return self._apply_downgrade(request.group_id, step)
        if request.members and request.group_id and request.group_id not in self.classic:
            return GroupStep().answer(
                pending_reply,
                LeaveGroupResponse(
                    members=tuple(
                        MemberResponse(
                            member_id=each.member_id,
                            group_instance_id=each.group_instance_id,
                            error_code=UnknownMemberIdError.code,
                        )
                        for each in request.members
                    )
                ),
            )
        return self._members.leave(self._known(request.group_id), request, pending_reply, now)

    def _with_members(self, group_id: str) -> ConsumerGroup | None:
        found = self.consumer.groups.get(group_id)
        return found if found is not None and found.current.members else None

    def _known(self, group_id: str) -> ClassicGroup:
        check_name(group_id)
        group = self.classic.get(group_id)
        if group is None:
            raise UnknownMemberIdError(f"there is no group {group_id}")
        return group

    def check_commit(self, request: OffsetCommitRequest, now: Timestamps, *, has_positions: bool) -> None:
        """Check that the client may commit these offsets, and renew a classic member's session."""
        group_id, generation = request.group_id, request.generation_id_or_member_epoch
        consumer = self.consumer.groups.get(group_id)
        if consumer is not None:
            check_commit(group_id, consumer.current, request.member_id, generation)
            return
        group = self.classic.get(group_id)
        if group is not None:
            self._members.check_commit(group, generation, request.member_id, request.group_instance_id, now)
        elif generation >= 0 and has_positions:
            raise UnknownMemberIdError(f"group {group_id} has no members")
        elif generation >= 0:
            raise GroupIdNotFoundError(f"there is no group {group_id}, and so no generation {generation}")

    def check_fetch(self, group_id: str, member_id: str | None, member_epoch: int) -> None:
        """Check that a member may fetch the group's offsets. Classic requests do not identify the member."""
        consumer = self.consumer.groups.get(group_id)
        if consumer is not None:
            check_fetch(group_id, consumer.committed, member_id, member_epoch)

    def delete(self, group_id: str) -> GroupStep:
        """Delete a group. It disappears when the deletion is committed. Raises NonEmptyGroupError."""
        if group_id in self.consumer.groups:
            return self.consumer.delete(group_id)
        group = self.classic.get(group_id)
        if group is not None and group.state is not ClassicGroupState.EMPTY:
            raise NonEmptyGroupError(f"group {group_id} has members ({len(group.members)}); stop them first")

        def on_commit() -> GroupStep:
            current = self.classic.get(group_id)
            if current is group and (group is None or group.state is ClassicGroupState.EMPTY):
                self.classic.pop(group_id, None)
            return GroupStep()

        return GroupStep(records=[GroupRecord(GroupMetadataKey(group=group_id), None)], on_commit=on_commit)

    def check_delete_offsets(self, group_id: str) -> None:
        """Check that offsets of a group may be deleted. Raises NonEmptyGroupError.

        While a group has members with another protocol than the consumer protocol, it is unknown which topics they
        read, so no offsets may be deleted.
        """
        group = self.classic.get(group_id)
        if group is not None and group.members and group.protocol_type != PROTOCOL_TYPE:
            raise NonEmptyGroupError(
                f"group {group_id} has {len(group.members)} members of the protocol {group.protocol_type!r}; stop them "
                "first"
            )

    def may_read(self, group_id: str, topic: str) -> bool:
        """Return whether a group with members may be reading a topic."""
        consumer = self.consumer.groups.get(group_id)
        if consumer is not None:
            return topic in consumer.current.subscribed_topics()
        group = self.classic.get(group_id)
        if group is None or group.state in (ClassicGroupState.EMPTY, ClassicGroupState.DEAD):
            return False
        return group.subscribed is None or topic in group.subscribed

    def reading(self, group_id: str) -> SubscribedTopics | None:
        """Return the topics that a group reads, or None if that is currently unknown."""
        consumer = self.consumer.groups.get(group_id)
        if consumer is not None:
            return SubscribedTopics(consumer.current.subscribed_topics())
        group = self.classic.get(group_id)
        if group is None:
            return SubscribedTopics()
        if group.state is ClassicGroupState.EMPTY:
            return SubscribedTopics(idle_since_wall_ms=group.state_since_wall_ms if group.protocol_type else -1)
        if group.state is not ClassicGroupState.STABLE or group.subscribed is None:
            return None
        return SubscribedTopics(group.subscribed)

    def is_abandoned(self, group_id: str) -> bool:
        """Return whether the group exists without members or pending joins."""
        group = self.classic.get(group_id)
        if group is not None:
            return group.state is ClassicGroupState.EMPTY and not group.pending
        consumer = self.consumer.groups.get(group_id)
        return consumer is not None and not consumer.current.members

    def expire(self, group_id: str, now: Timestamps) -> GroupStep:
        """Process a group's timeouts that are due."""
        consumer = self.consumer.groups.get(group_id)
        if consumer is not None:
            return self._apply_downgrade(group_id, consumer.expire(now))
        group = self.classic.get(group_id)
        return group.expire(self._conditions.settings, now) if group is not None else GroupStep()

    def absent(self, who: Disconnection, now: Timestamps) -> GroupStep:
        """Shorten a member's session because its connection broke."""
        consumer = self.consumer.groups.get(who.group_id)
        if consumer is not None:
            consumer.absent(who, now)
            return GroupStep()
        group = self.classic.get(who.group_id)
        return group.absent(who, now.now_ms) if group is not None else GroupStep()

    def next_deadline_ms(self, group_id: str) -> int | None:
        """Return when `expire` must be called for a group."""
        consumer = self.consumer.groups.get(group_id)
        if consumer is not None:
            return consumer.sessions.first_ms
        group = self.classic.get(group_id)
        return group.next_deadline_ms if group is not None else None


def check_name(group_id: str) -> None:
    """Check the group's name. Raises InvalidGroupIdError."""
    if not group_id:
        raise InvalidGroupIdError("a group needs a name")
