"""The KIP-848 groups of one coordinator by name: creation, deletion and loading. Pure."""

import random
from collections.abc import Callable, Sequence

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer import changes
from ottla.cluster.groups.consumer.checks import check_commit, check_fetch, check_request
from ottla.cluster.groups.consumer.group import ConsumerGroup, Successor
from ottla.cluster.groups.consumer.members import ConsumerMembers
from ottla.cluster.groups.consumer.reconciliation import JOINING
from ottla.cluster.groups.consumer.regexes import TopicViewer
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import NonEmptyGroupError, UnknownMemberIdError
from ottla.cluster.groups.kind import CONSUMER, GroupView, OffsetRetention
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.records.consumer import ConsumerKey, ConsumerValue
from ottla.cluster.groups.records.group_record import GroupRecord, Key
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.errors import ErrorCode
from ottla.wire.consumer_protocol import PROTOCOL_TYPE
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse
from ottla.wire.messages.offset_commit import OffsetCommitRequest


class ConsumerGroups:
    """The `GroupKind` of KIP-848 groups. Requests are decided on their current state; descriptions are committed."""

    def __init__(self, context: CoordinatorContext, successor: Successor, rng: random.Random) -> None:
        self.groups: dict[str, ConsumerGroup] = {}
        self._context = context
        self._successor = successor
        self._members = ConsumerMembers(rng)

    def _new_group(self, group_id: str) -> ConsumerGroup:
        return ConsumerGroup(group_id, self._context, self._successor)

    def owns_key(self, key: Key) -> bool:
        """Return whether the key is one of those of a KIP-848 group."""
        return isinstance(key, ConsumerKey)

    def load(self, record: GroupRecord, now: Timestamps) -> None:  # noqa: ARG002
        """Load one record written by an earlier coordinator."""
        key, value = record
        assert isinstance(key, ConsumerKey)
        assert value is None or isinstance(value, ConsumerValue)
        group = self.groups.get(key.group)
        if group is None:
            if value is None:
                return
            group = self.groups[key.group] = self._new_group(key.group)
        group.load(key, value)

    def loaded(self, now: Timestamps) -> None:
        """Start serving after all records were loaded. Deleted groups have only left tombstones."""
        for group_id, group in tuple(self.groups.items()):
            if group.current.exists:
                group.loaded(now)
            else:
                del self.groups[group_id]

    def heartbeat(
        self,
        request: ConsumerGroupHeartbeatRequest,
        caller: MemberClient,
        viewer: TopicViewer,
        pending_reply: PendingReply[ConsumerGroupHeartbeatResponse],
        now: Timestamps,
        *,
        before: Sequence[GroupRecord] = (),
        on_create_failed: Callable[[], None] = lambda: None,
    ) -> GroupStep:
        """Process a ConsumerGroupHeartbeat. The first member creates the group.

        A new group starts with the records in `before`. If it cannot be stored, `on_create_failed` is called.
        """
        check_request(request, caller, self._context.settings)
        group = self.groups.get(request.group_id)
        if group is not None:
            step = self._members.heartbeat(group, request, caller, viewer, pending_reply, now)
            return self.apply_downgrade(group.group_id, step)
        if request.member_epoch != JOINING:
            raise UnknownMemberIdError(f"there is no group {request.group_id}")
        group = self._new_group(request.group_id)
        group.emit(*before)
        for member in group.current.members.values():
            group.renew_session(member, now)
        step = self._members.heartbeat(group, request, caller, viewer, pending_reply, now)
        self.groups[request.group_id] = group
        step.add_on_failure(lambda _: self._undo_create(group, on_create_failed))
        return step

    def _undo_create(self, group: ConsumerGroup, on_create_failed: Callable[[], None]) -> GroupStep:
        if not group.current.exists and self.groups.get(group.group_id) is group:
            del self.groups[group.group_id]
            on_create_failed()
        return GroupStep()

    def delete(self, group_id: str) -> GroupStep:
        """Delete a group without members. Raises NonEmptyGroupError."""
        group = self.groups[group_id]
        if group.current.members:
            raise NonEmptyGroupError(f"group {group_id} has members ({len(group.current.members)}); stop them first")
        group.emit(*changes.no_group(group_id, group.current))
        step = group.finish(GroupStep())
        del self.groups[group_id]
        step.add_on_failure(lambda _: self._undo_delete(group))
        return step

    def _undo_delete(self, group: ConsumerGroup) -> GroupStep:
        if group.current.exists:
            self.groups.setdefault(group.group_id, group)
        return GroupStep()

    def apply_downgrade(self, group_id: str, step: GroupStep) -> GroupStep:
        """Hand a group over to its successor, if the step has replaced it. The group returns if the step fails."""
        group = self.groups[group_id]

        def restore() -> None:
            self.groups[group_id] = group

        if self._successor.install(group_id, step, restore):
            del self.groups[group_id]
        return step

    def leave(
        self,
        group: ConsumerGroup,
        request: LeaveGroupRequest,
        pending_reply: PendingReply[LeaveGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Process a LeaveGroup request, with which an administrator removes members."""
        identities = request.members or (MemberIdentity(member_id=request.member_id),)
        leaving: dict[str, None] = {}
        results = []
        for identity in identities:
            member_id = self._identified(group, identity)
            if member_id is not None:
                leaving[member_id] = None
            results.append(
                MemberResponse(
                    member_id=identity.member_id,
                    group_instance_id=identity.group_instance_id,
                    error_code=ErrorCode.NONE if member_id else ErrorCode.UNKNOWN_MEMBER_ID,
                )
            )
        step = GroupStep()
        if leaving:
            group.remove(leaving, now)
            step = self.apply_downgrade(group.group_id, group.finish(step))
        if request.members:
            return step.answer(pending_reply, LeaveGroupResponse(members=tuple(results)))
        return step.answer(pending_reply, LeaveGroupResponse(error_code=results[0].error_code))

    @staticmethod
    def _identified(group: ConsumerGroup, identity: MemberIdentity) -> str | None:
        state, instance_id = group.current, identity.group_instance_id
        if instance_id is None:
            return identity.member_id if identity.member_id in state.members else None
        member_id = state.static.get(instance_id)
        return member_id if identity.member_id in ("", member_id) else None

    def is_abandoned(self, group_id: str) -> bool:
        """Return whether the group has no members."""
        return not self.groups[group_id].current.members

    def next_deadline_ms(self, group_id: str) -> int | None:
        """Return when `expire` must be called for a group."""
        return self.groups[group_id].sessions.first_ms

    def expire(self, group_id: str, now: Timestamps) -> GroupStep:
        """Process a group's timeouts that are due."""
        return self.apply_downgrade(group_id, self.groups[group_id].expire(now))

    def member_disconnected(self, disconnection: Disconnection, now: Timestamps) -> GroupStep:
        """Shorten a member's session because its connection broke."""
        self.groups[disconnection.group_id].shorten_session(disconnection, now)
        return GroupStep()

    def describe(self, group_id: str) -> GroupView:
        """Return a group without its members, which `describe_consumer_group` adds."""
        return GroupView(group_id, CONSUMER, self.groups[group_id].committed.phase.value, PROTOCOL_TYPE, "")

    def member_count(self, group_id: str) -> int:
        """Return the number of members with either protocol."""
        return len(self.groups[group_id].committed.members)

    def subscribed_topics(self, group_id: str) -> frozenset[str]:
        """Return the topics to which the members have subscribed."""
        return self.groups[group_id].committed.subscribed_topics()

    def check_commit(self, request: OffsetCommitRequest, now: Timestamps, *, has_offsets: bool) -> None:  # noqa: ARG002
        """Check that the client is a member with a valid epoch, unless the group is empty."""
        state = self.groups[request.group_id].current
        check_commit(request.group_id, state, request.member_id, request.generation_id_or_member_epoch)

    def check_fetch(self, group_id: str, member_id: str | None, member_epoch: int) -> None:
        """Check the epoch of a client that fetches offsets as a member."""
        check_fetch(group_id, self.groups[group_id].committed, member_id, member_epoch)

    def check_delete_offsets(self, group_id: str) -> None:
        """Allow the deletion, because the topics of the members are always known."""

    def may_read(self, group_id: str, topic: str) -> bool:
        """Return whether a member has subscribed to a topic."""
        return topic in self.groups[group_id].current.subscribed_topics()

    def offset_retention(self, group_id: str) -> OffsetRetention:
        """Return the subscribed topics. The retention of other offsets counts from their commit."""
        return OffsetRetention(self.groups[group_id].current.subscribed_topics())
