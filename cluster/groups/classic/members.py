"""JoinGroup, SyncGroup, Heartbeat and LeaveGroup of one classic group. Pure; model: Kafka's GroupMetadataManager."""

import random

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.group import ClassicGroup, ClassicGroupState
from ottla.cluster.groups.classic.member import ClassicMember, rebalance_timeout_ms
from ottla.cluster.groups.classic.subscriptions import subscribed_topics
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import (
    FencedInstanceIdError,
    GroupMaxSizeReachedError,
    IllegalGenerationError,
    InconsistentGroupProtocolError,
    MemberIdRequiredError,
    RebalanceInProgressError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse

NEW_MEMBER_JOIN_TIMEOUT_MS = 5 * 60 * 1000
"""A new member sends heartbeats only after it has joined; its join may take this long."""


class ClassicMembers:
    """Checks the members' requests and passes them to their group. Refusals are raised as CoordinatorError."""

    def __init__(self, context: CoordinatorContext, rng: random.Random) -> None:
        self._context = context
        self._rng = rng

    def join(
        self,
        group: ClassicGroup,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Add a member, or let one rejoin for the next generation."""
        names = [protocol.name for protocol in request.protocols]
        if not group.supports(request.protocol_type, names):
            raise InconsistentGroupProtocolError(
                f"group {group.group_id} does not support {request.protocol_type!r} with any of {names}"
            )
        self._check_size(group, request)
        if not request.member_id:
            return self._join_new(group, request, caller, pending_reply, now)
        if request.member_id in group.pending:
            return self._add(group, request.member_id, request, caller, pending_reply, now)
        member = self._member(group, request.member_id, request.group_instance_id)
        return self._join_known(group, member, request, pending_reply, now)

    def _check_size(self, group: ClassicGroup, request: JoinGroupRequest) -> None:
        known = request.member_id in group.members or request.group_instance_id in group.static
        max_size = self._context.settings.max_size
        if not known and len(group.members) >= max_size:
            raise GroupMaxSizeReachedError(
                f"group {group.group_id} has {counted(len(group.members), 'member')}; group.max.size={max_size}"
            )

    def _join_new(
        self,
        group: ClassicGroup,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        instance_id = request.group_instance_id
        member_id = caller.new_member_id(instance_id, self._rng)
        if instance_id is not None and instance_id in group.static:
            return self._replace_static(group, instance_id, member_id, request, caller, pending_reply, now)
        if instance_id is None and caller.knows_member_id_required:
            group.expect(member_id, now.now_ms + request.session_timeout_ms)
            required = JoinGroupResponse(error_code=MemberIdRequiredError.code, member_id=member_id, protocol_name=None)
            return GroupStep().answer(pending_reply, required)
        return self._add(group, member_id, request, caller, pending_reply, now)

    def _add(
        self,
        group: ClassicGroup,
        member_id: str,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        member = ClassicMember(
            member_id=member_id,
            instance_id=request.group_instance_id,
            client_id=caller.client_id,
            client_host=caller.host,
            session_timeout_ms=request.session_timeout_ms,
            rebalance_timeout_ms=rebalance_timeout_ms(request),
            protocols=tuple((protocol.name, protocol.metadata) for protocol in request.protocols),
            session_deadline_ms=now.now_ms + NEW_MEMBER_JOIN_TIMEOUT_MS,
            joining=pending_reply,
            is_new=True,
        )
        group.add(member, request.protocol_type)
        return group.rebalance(self._context.settings, now)

    def _replace_static(
        self,
        group: ClassicGroup,
        instance_id: str,
        member_id: str,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Replace the process of a static member and fence the old one (KIP-345)."""
        old = group.members[group.static[instance_id]]
        fenced = FencedInstanceIdError(f"another process has joined as {instance_id}")
        before = old.refuse(fenced)
        old_subscription = _subscription_of(group, old)
        was_leader = group.leader_id == old.member_id
        member = group.replace_static(instance_id, member_id, caller)
        member.renew(request, now.now_ms)
        same = group.state is ClassicGroupState.STABLE and group.select_protocol() == group.protocol
        if same and _subscription_of(group, member) == old_subscription:
            # Nothing changes for the other members, and a leader learns that it need not assign (KIP-814). The answer
            # waits until the log has the new id: otherwise the next coordinator might fence the new process.
            assignments = {peer.member_id: peer.assignment for peer in group.members.values()}
            step = GroupStep(records=[group.record(assignments, now.wall_ms)])
            step.answer(pending_reply, group.joined(member, skip_assignment=was_leader))
        else:
            member.join(pending_reply)
            step = group.rebalance(self._context.settings, now)
        return step.after(before)

    def _join_known(
        self,
        group: ClassicGroup,
        member: ClassicMember,
        request: JoinGroupRequest,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        same = member.protocols == tuple((protocol.name, protocol.metadata) for protocol in request.protocols)
        leads = group.leader_id == member.member_id
        settled = group.state is ClassicGroupState.COMPLETING_REBALANCE or (
            group.state is ClassicGroupState.STABLE and not leads
        )
        if same and settled:
            # The member did not receive the previous answer.
            member.renew_session(now.now_ms)
            return GroupStep().answer(pending_reply, group.joined(member))
        if group.state in (ClassicGroupState.EMPTY, ClassicGroupState.DEAD):
            raise _unknown(group, member.member_id)
        member.renew(request, now.now_ms)
        superseded = member.join(pending_reply)
        return group.rebalance(self._context.settings, now).after(superseded)

    def sync(
        self,
        group: ClassicGroup,
        request: SyncGroupRequest,
        pending_reply: PendingReply[SyncGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Return a member's assignment, or wait for it. The leader's request contains the assignment for all."""
        member = self._member(group, request.member_id, request.group_instance_id)
        _check_generation(group, request.generation_id)
        _check_protocol(group, request)
        match group.state:
            case ClassicGroupState.PREPARING_REBALANCE:
                raise RebalanceInProgressError(f"group {group.group_id} is rebalancing")
            case ClassicGroupState.STABLE:
                member.sync(now.now_ms)
                return GroupStep().answer(pending_reply, group.synced(member))
            case ClassicGroupState.COMPLETING_REBALANCE:
                return self._sync(group, member, request, pending_reply, now)
        raise _unknown(group, member.member_id)

    def _sync(
        self,
        group: ClassicGroup,
        member: ClassicMember,
        request: SyncGroupRequest,
        pending_reply: PendingReply[SyncGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        member.sync(now.now_ms)
        superseded = member.await_assignment(pending_reply)
        if member.member_id != group.leader_id or group.is_storing_assignment:
            return superseded
        assignments = {entry.member_id: entry.assignment for entry in request.assignments}
        step = group.assign(assignments, now)
        assert not superseded.answers, "a leader that syncs twice waits for the log"
        return step

    def heartbeat(
        self,
        group: ClassicGroup,
        request: HeartbeatRequest,
        pending_reply: PendingReply[HeartbeatResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Renew a member's session, and tell it if it must rejoin."""
        member = self._member(group, request.member_id, request.group_instance_id)
        _check_generation(group, request.generation_id)
        if group.state in (ClassicGroupState.EMPTY, ClassicGroupState.DEAD):
            raise _unknown(group, member.member_id)
        member.renew_session(now.now_ms)
        if group.state is ClassicGroupState.PREPARING_REBALANCE:
            raise RebalanceInProgressError(f"group {group.group_id} is rebalancing")
        return GroupStep().answer(pending_reply, HeartbeatResponse())

    def leave(
        self,
        group: ClassicGroup,
        request: LeaveGroupRequest,
        pending_reply: PendingReply[LeaveGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Remove members, at their own or an administrator's request."""
        is_batched = bool(request.members) or not request.member_id
        identities = request.members if is_batched else (MemberIdentity(member_id=request.member_id),)
        results: list[MemberResponse] = []
        leaving: list[str] = []
        pending = False
        for identity in identities:
            code = ErrorCode.NONE
            if identity.group_instance_id is None and identity.member_id in group.pending:
                group.forget(identity.member_id)
                pending = True
            else:
                try:
                    leaving.append(self._leaving(group, identity))
                except OttlaError as error:
                    code = error.code
            results.append(
                MemberResponse(
                    member_id=identity.member_id, group_instance_id=identity.group_instance_id, error_code=code
                )
            )
        step = GroupStep()
        if leaving or pending:
            step = group.leave(leaving, self._context.settings, now)
        if is_batched:
            return step.answer(pending_reply, LeaveGroupResponse(members=tuple(results)))
        return step.answer(pending_reply, LeaveGroupResponse(error_code=results[0].error_code))

    def _leaving(self, group: ClassicGroup, identity: MemberIdentity) -> str:
        instance_id = identity.group_instance_id
        if instance_id is not None and not identity.member_id:
            if instance_id not in group.static:
                raise UnknownMemberIdError(f"group {group.group_id} has no static member {instance_id}")
            return group.static[instance_id]
        return self._member(group, identity.member_id, instance_id).member_id

    def check_commit(
        self, group: ClassicGroup, generation: int, member_id: str, instance_id: str | None, now: Timestamps
    ) -> None:
        """Check that a member may commit offsets, and renew its session. Other clients may only commit while the group
        is empty (bugs.md G3).
        """
        if generation < 0 and group.state is ClassicGroupState.EMPTY:
            # A client that uses the group only for its offsets.
            return
        member = self._member(group, member_id, instance_id)
        _check_generation(group, generation)
        if group.state is ClassicGroupState.COMPLETING_REBALANCE:
            member.renew_session(now.now_ms)
            raise RebalanceInProgressError(f"group {group.group_id} is rebalancing")
        member.renew_session(now.now_ms)

    def _member(self, group: ClassicGroup, member_id: str, instance_id: str | None) -> ClassicMember:
        if group.state is ClassicGroupState.DEAD:
            raise CoordinatorNotAvailableError(f"group {group.group_id} is being deleted")
        if instance_id is not None:
            current = group.static.get(instance_id)
            if current is None:
                raise UnknownMemberIdError(f"group {group.group_id} has no static member {instance_id}")
            if current != member_id:
                raise FencedInstanceIdError(f"another process has joined as {instance_id}")
        member = group.members.get(member_id)
        if member is None:
            raise _unknown(group, member_id)
        return member


def _subscription_of(group: ClassicGroup, member: ClassicMember) -> object:
    """Return the part of the member's metadata whose change requires a new assignment.

    For consumers, this is the list of topics. Owned partitions do not count, because a restarted consumer has none.
    """
    metadata = member.metadata(group.protocol or "")
    topics = subscribed_topics(group.protocol_type, (metadata,))
    return metadata if topics is None else topics


def _check_generation(group: ClassicGroup, generation: int) -> None:
    if generation != group.generation:
        raise IllegalGenerationError(
            f"group {group.group_id} is at generation {group.generation}, the request at {generation}"
        )


def _check_protocol(group: ClassicGroup, request: SyncGroupRequest) -> None:
    wrong_type = request.protocol_type is not None and request.protocol_type != group.protocol_type
    wrong_name = request.protocol_name is not None and request.protocol_name != group.protocol
    if wrong_type or wrong_name:
        raise InconsistentGroupProtocolError(
            f"group {group.group_id} uses {group.protocol_type}/{group.protocol}, the request "
            f"{request.protocol_type}/{request.protocol_name}"
        )


def _unknown(group: ClassicGroup, member_id: str) -> UnknownMemberIdError:
    return UnknownMemberIdError(f"group {group.group_id} has no member {member_id!r}")
