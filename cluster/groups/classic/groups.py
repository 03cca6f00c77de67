"""The classic groups of one coordinator by id. Pure."""

import random

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.group import ClassicGroup, ClassicGroupState
from ottla.cluster.groups.classic.members import ClassicMembers
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import (
    GroupIdNotFoundError,
    InvalidGroupIdError,
    NonEmptyGroupError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.kind import CLASSIC, GroupView, MemberView, OffsetRetention
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.records.classic import GroupMetadataKey, GroupMetadataValue
from ottla.cluster.groups.records.group_record import GroupRecord, Key
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.common.wording import counted
from ottla.wire.consumer_protocol import PROTOCOL_TYPE
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


class ClassicGroups:
    """The `GroupKind` of classic groups. It also answers for ids that no kind holds, which may have offsets."""

    def __init__(self, context: CoordinatorContext, rng: random.Random) -> None:
        self.groups: dict[str, ClassicGroup] = {}
        self._context = context
        self._members = ClassicMembers(context, rng)

    def owns_key(self, key: Key) -> bool:
        """Return whether the key is that of a classic group."""
        return isinstance(key, GroupMetadataKey)

    def load(self, record: GroupRecord, now: Timestamps) -> None:
        """Load a group record written by an earlier coordinator."""
        key, value = record
        assert isinstance(key, GroupMetadataKey)
        if value is None:
            self.groups.pop(key.group, None)
        else:
            assert isinstance(value, GroupMetadataValue)
            self.groups[key.group] = ClassicGroup.restored(key.group, value, now.now_ms)

    def loaded(self, now: Timestamps) -> None:
        """Start serving after all records were loaded."""
        for group in self.groups.values():
            if group.state is ClassicGroupState.STABLE and group.leader_id is None:
                # It was a KIP-848 group, and its members have not rejoined yet.
                group.prepare(self._context.settings, now)

    def join(
        self,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Process a JoinGroup request. The first member creates the group."""
        group = self.groups.get(request.group_id)
        if group is None:
            if request.member_id:
                raise UnknownMemberIdError(f"there is no group {request.group_id}")
            group = ClassicGroup(request.group_id, state_since_wall_ms=now.wall_ms)
            step = self._members.join(group, request, caller, pending_reply, now)
            self.groups[request.group_id] = group
            return step
        return self._members.join(group, request, caller, pending_reply, now)

    def sync(
        self, request: SyncGroupRequest, pending_reply: PendingReply[SyncGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Process a SyncGroup request."""
        return self._members.sync(self._existing_group(request.group_id), request, pending_reply, now)

    def heartbeat(
        self, request: HeartbeatRequest, pending_reply: PendingReply[HeartbeatResponse], now: Timestamps
    ) -> GroupStep:
        """Process a Heartbeat request."""
        return self._members.heartbeat(self._existing_group(request.group_id), request, pending_reply, now)

    def leave(
        self, request: LeaveGroupRequest, pending_reply: PendingReply[LeaveGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Process a LeaveGroup request. For an unknown group, each member is refused separately."""
        if request.members and request.group_id and request.group_id not in self.groups:
            return GroupStep().answer(
                pending_reply,
                LeaveGroupResponse(
                    members=tuple(
                        MemberResponse(
                            member_id=member.member_id,
                            group_instance_id=member.group_instance_id,
                            error_code=UnknownMemberIdError.code,
                        )
                        for member in request.members
                    )
                ),
            )
        return self._members.leave(self._existing_group(request.group_id), request, pending_reply, now)

    def _existing_group(self, group_id: str) -> ClassicGroup:
        check_name(group_id)
        group = self.groups.get(group_id)
        if group is None:
            raise UnknownMemberIdError(f"there is no group {group_id}")
        return group

    def check_commit(self, request: OffsetCommitRequest, now: Timestamps, *, has_offsets: bool) -> None:
        """Check that the client may commit these offsets, and renew a classic member's session."""
        group_id, generation = request.group_id, request.generation_id_or_member_epoch
        group = self.groups.get(group_id)
        if group is not None:
            self._members.check_commit(group, generation, request.member_id, request.group_instance_id, now)
        elif generation >= 0 and has_offsets:
            raise UnknownMemberIdError(f"group {group_id} has no members")
        elif generation >= 0:
            raise GroupIdNotFoundError(f"there is no group {group_id}, and so no generation {generation}")

    def check_fetch(self, group_id: str, member_id: str | None, member_epoch: int) -> None:
        """Allow every fetch, because classic requests do not identify the member."""

    def delete(self, group_id: str) -> GroupStep:
        """Delete a group. It disappears when the deletion is committed. Raises NonEmptyGroupError."""
        group = self.groups.get(group_id)
        if group is not None and group.state is not ClassicGroupState.EMPTY:
            raise NonEmptyGroupError(f"group {group_id} has members ({len(group.members)}); stop them first")

        def on_commit() -> GroupStep:
            current = self.groups.get(group_id)
            if current is group and (group is None or group.state is ClassicGroupState.EMPTY):
                self.groups.pop(group_id, None)
            return GroupStep()

        return GroupStep(records=[GroupRecord(GroupMetadataKey(group=group_id), None)], on_commit=on_commit)

    def check_delete_offsets(self, group_id: str) -> None:
        """Check that offsets of a group may be deleted. Raises NonEmptyGroupError.

        While a group has members with another protocol than the consumer protocol, it is unknown which topics they
        read, so no offsets may be deleted.
        """
        group = self.groups.get(group_id)
        if group is not None and group.members and group.protocol_type != PROTOCOL_TYPE:
            raise NonEmptyGroupError(
                f"group {group_id} has {counted(len(group.members), 'member')} of the protocol "
                f"{group.protocol_type!r}; stop them first"
            )

    def may_read(self, group_id: str, topic: str) -> bool:
        """Return whether a group with members may be reading a topic."""
        group = self.groups.get(group_id)
        if group is None or group.state in (ClassicGroupState.EMPTY, ClassicGroupState.DEAD):
            return False
        return group.subscribed is None or topic in group.subscribed

    def offset_retention(self, group_id: str) -> OffsetRetention | None:
        """Return what protects the group's offsets from expiry, or None while its topics are unknown."""
        group = self.groups.get(group_id)
        if group is None:
            return OffsetRetention()
        if group.state is ClassicGroupState.EMPTY:
            return OffsetRetention(empty_since_wall_ms=group.state_since_wall_ms if group.protocol_type else -1)
        if group.state is not ClassicGroupState.STABLE or group.subscribed is None:
            return None
        return OffsetRetention(group.subscribed)

    def is_abandoned(self, group_id: str) -> bool:
        """Return whether the group exists without members or pending joins."""
        group = self.groups.get(group_id)
        return group is not None and group.state is ClassicGroupState.EMPTY and not group.pending

    def expire(self, group_id: str, now: Timestamps) -> GroupStep:
        """Process a group's timeouts that are due."""
        group = self.groups.get(group_id)
        return group.expire(self._context.settings, now) if group is not None else GroupStep()

    def member_disconnected(self, disconnection: Disconnection, now: Timestamps) -> GroupStep:
        """Shorten a member's session because its connection broke."""
        group = self.groups.get(disconnection.group_id)
        return group.shorten_session(disconnection, now.now_ms) if group is not None else GroupStep()

    def next_deadline_ms(self, group_id: str) -> int | None:
        """Return when `expire` must be called for a group."""
        group = self.groups.get(group_id)
        return group.next_deadline_ms if group is not None else None

    def describe(self, group_id: str) -> GroupView:
        """Return a group with its members. Their metadata and assignments are shown only while it is stable."""
        group = self.groups.get(group_id)
        if group is None:
            return GroupView(group_id, CLASSIC, ClassicGroupState.EMPTY.value, "", "")
        stable = group.state is ClassicGroupState.STABLE
        protocol = group.protocol or "" if stable else ""
        return GroupView(
            group_id,
            CLASSIC,
            group.state.value,
            group.protocol_type or "",
            protocol,
            tuple(
                MemberView(
                    member.member_id,
                    member.instance_id,
                    member.client_id,
                    member.client_host,
                    member.metadata(protocol) if stable else b"",
                    member.assignment if stable else b"",
                )
                for member in group.members.values()
            ),
            group.state_since_wall_ms,
        )

    def member_count(self, group_id: str) -> int:
        """Return the number of members."""
        group = self.groups.get(group_id)
        return 0 if group is None else len(group.members)

    def subscribed_topics(self, group_id: str) -> frozenset[str]:
        """Return the topics to which the members have subscribed, as far as they are known."""
        group = self.groups.get(group_id)
        return frozenset(group.subscribed or () if group is not None and group.members else ())


def check_name(group_id: str) -> None:
    """Check the group's name. Raises InvalidGroupIdError."""
    if not group_id:
        raise InvalidGroupIdError("a group needs a name")
