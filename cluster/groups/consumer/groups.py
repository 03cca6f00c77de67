"""The KIP-848 groups of one coordinator by name: creation, deletion and loading. Pure."""

import random
from collections.abc import Callable, Sequence

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer import changes
from ottla.cluster.groups.consumer.checks import check_request
from ottla.cluster.groups.consumer.group import ConsumerGroup, Successor
from ottla.cluster.groups.consumer.members import ConsumerMembers
from ottla.cluster.groups.consumer.reconciliation import JOINING
from ottla.cluster.groups.consumer.regexes import TopicViewer
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import NonEmptyGroupError, UnknownMemberIdError
from ottla.cluster.groups.records.consumer import ConsumerKey, ConsumerValue
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.errors import ErrorCode
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse


class ConsumerGroups:
    """Holds the groups by name."""

    def __init__(self, conditions: CoordinatorContext, successor: Successor, rng: random.Random) -> None:
        self.groups: dict[str, ConsumerGroup] = {}
        self._conditions = conditions
        self._successor = successor
        self._members = ConsumerMembers(conditions, rng)

    def _new_group(self, group_id: str) -> ConsumerGroup:
        return ConsumerGroup(group_id, self._conditions, self._successor)

    def load(self, key: ConsumerKey, value: ConsumerValue | None) -> None:
        """Load one record written by an earlier coordinator."""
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
        not_kept: Callable[[], None] = lambda: None,
    ) -> GroupStep:
        """Process a ConsumerGroupHeartbeat. The first member creates the group.

        before: records that a new group starts with. not_kept: called when a new group could not be stored.
        """
        check_request(request, caller, self._conditions.settings)
        group = self.groups.get(request.group_id)
        if group is not None:
            return self._members.heartbeat(group, request, caller, viewer, pending_reply, now)
        if request.member_epoch != JOINING:
            raise UnknownMemberIdError(f"there is no group {request.group_id}")
        group = self._new_group(request.group_id)
        group.emit(*before)
        for member in group.current.members.values():
            group.renew_session(member, now)
        step = self._members.heartbeat(group, request, caller, viewer, pending_reply, now)
        self.groups[request.group_id] = group
        step.add_on_failure(lambda _: self._never_was(group, not_kept))
        return step

    def _never_was(self, group: ConsumerGroup, not_kept: Callable[[], None]) -> GroupStep:
        if not group.current.exists and self.groups.get(group.group_id) is group:
            del self.groups[group.group_id]
            not_kept()
        return GroupStep()

    def delete(self, group_id: str) -> GroupStep:
        """Delete a group without members. Raises NonEmptyGroupError."""
        group = self.groups[group_id]
        if group.current.members:
            raise NonEmptyGroupError(f"group {group_id} has members ({len(group.current.members)}); stop them first")
        group.emit(*changes.no_group(group_id, group.current))
        step = group.finish(GroupStep())
        del self.groups[group_id]
        step.add_on_failure(lambda _: self._still_is(group))
        return step

    def _still_is(self, group: ConsumerGroup) -> GroupStep:
        if group.current.exists:
            self.groups.setdefault(group.group_id, group)
        return GroupStep()

    def take_out(self, group: ConsumerGroup) -> None:
        """Remove a group that another one replaces."""
        del self.groups[group.group_id]

    def put_back(self, group: ConsumerGroup) -> None:
        """Restore a group because its replacement could not be stored."""
        self.groups[group.group_id] = group

    def leave(
        self,
        group: ConsumerGroup,
        request: LeaveGroupRequest,
        pending_reply: PendingReply[LeaveGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Process a LeaveGroup request, with which an administrator removes members."""
        wanted = request.members or (MemberIdentity(member_id=request.member_id),)
        gone: dict[str, None] = {}
        results = []
        for each in wanted:
            member_id = self._identified(group, each)
            if member_id is not None:
                gone[member_id] = None
            results.append(
                MemberResponse(
                    member_id=each.member_id,
                    group_instance_id=each.group_instance_id,
                    error_code=ErrorCode.NONE if member_id else ErrorCode.UNKNOWN_MEMBER_ID,
                )
            )
        step = GroupStep()
        if gone:
            group.remove(gone, now)
            step = group.finish(step)
        if request.members:
            return step.answer(pending_reply, LeaveGroupResponse(members=tuple(results)))
        return step.answer(pending_reply, LeaveGroupResponse(error_code=results[0].error_code))

    @staticmethod
    def _identified(group: ConsumerGroup, identity: MemberIdentity) -> str | None:
        state, instance_id = group.current, identity.group_instance_id
        if instance_id is None:
            return identity.member_id if identity.member_id in state.members else None
        found = state.static.get(instance_id)
        return found if identity.member_id in ("", found) else None
