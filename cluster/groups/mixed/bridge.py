"""Members with the classic protocol in a KIP-848 group: JoinGroup, SyncGroup and Heartbeat. Pure.

Model: Kafka's GroupMetadataManager. No member waits for others, and there is no leader: a join is answered at once
with the member's epoch as its generation, a sync with the coordinator's assignment. A classic member reports its
partitions in the subscription of its join, so a join corresponds to a full heartbeat of other members. The answer to
a heartbeat tells it when to rejoin.
"""

import random

from msgspec.structs import replace

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.member import rebalance_timeout_ms
from ottla.cluster.groups.consumer.group import ConsumerGroup
from ottla.cluster.groups.consumer.reconciliation import (
    JOINING,
    NOTHING,
    ClassicProtocolMetadata,
    ConsumerMember,
    MemberState,
)
from ottla.cluster.groups.consumer.state import ConsumerGroupState
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import (
    FencedInstanceIdError,
    IllegalGenerationError,
    InconsistentGroupProtocolError,
    MemberIdRequiredError,
    RebalanceInProgressError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.mixed.partitions import assignment_bytes, by_topic_id
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.wire.consumer_protocol import PROTOCOL_TYPE, ConsumerProtocolSubscription, read
from ottla.wire.errors import WireError
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


class ClassicBridge:
    """Answers classic members. Refusals are raised as CoordinatorError before anything changes."""

    def __init__(self, context: CoordinatorContext, rng: random.Random) -> None:
        self._context = context
        self._rng = rng

    def join(
        self,
        group: ConsumerGroup,
        request: JoinGroupRequest,
        caller: MemberClient,
        pending_reply: PendingReply[JoinGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Add a member, or let one report its partitions and ask for its new assignment."""
        state = group.current
        if request.member_id not in state.members and request.group_instance_id not in state.static:
            group.check_size()
        subscription = _checked_subscription(group, request)
        member_id = request.member_id or caller.new_member_id(request.group_instance_id, self._rng)
        if not (request.member_id or request.group_instance_id) and caller.knows_member_id_required:
            required = JoinGroupResponse(error_code=MemberIdRequiredError.code, member_id=member_id, protocol_name=None)
            return GroupStep().answer(pending_reply, required)
        before = self._admit(group, member_id, request)
        after = replace(
            before,
            instance_id=request.group_instance_id,
            rack_id=subscription.rack_id or before.rack_id,
            client_id=caller.client_id,
            client_host=caller.host,
            rebalance_timeout_ms=rebalance_timeout_ms(request),
            topics=tuple(sorted(set(subscription.topics))),
            regex=None,
            assignor=None,
            classic=ClassicProtocolMetadata(
                request.session_timeout_ms, tuple((protocol.name, protocol.metadata) for protocol in request.protocols)
            ),
        )
        group.subscribe(before, after, now)
        owned = by_topic_id(subscription.owned_partitions, self._context.topics)
        member = group.current.members[member_id]
        if owned and (member.epoch == JOINING or member.is_held_back) and not member.owned:
            member = group.hold_back(member)
        else:
            member = group.reconcile(member, owned)
        group.renew_session(member, now)
        # The member must fetch its assignment in time.
        group.start_rebalance_timeout(member, now)
        joined = JoinGroupResponse(
            generation_id=member.epoch,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=request.protocols[0].name,
            member_id=member_id,
        )
        return group.finish(GroupStep().answer(pending_reply, joined))

    def _admit(self, group: ConsumerGroup, member_id: str, request: JoinGroupRequest) -> ConsumerMember:
        """Return the member before this request.

        A static member's new process replaces the old one, whichever protocol that uses.
        """
        state, instance_id = group.current, request.group_instance_id
        if instance_id is not None and not request.member_id:
            old_id = state.static.get(instance_id)
            if old_id is not None:
                return group.take_over(state.members[old_id], member_id)
        elif instance_id is not None:
            return _member(group, member_id, instance_id)
        elif member_id in state.members:
            return _member(group, member_id, None)
        return ConsumerMember(member_id)

    def sync(
        self,
        group: ConsumerGroup,
        request: SyncGroupRequest,
        pending_reply: PendingReply[SyncGroupResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Return a member's assignment."""
        member = _member(group, request.member_id, request.group_instance_id)
        assert member.classic is not None
        _check_generation(group, member, request.generation_id)
        protocol, subscription = member.classic.protocols[0]
        if request.protocol_type not in (None, PROTOCOL_TYPE) or request.protocol_name not in (None, protocol):
            raise InconsistentGroupProtocolError(
                f"member {member.member_id} uses {PROTOCOL_TYPE}/{protocol}, the request has "
                f"{request.protocol_type}/{request.protocol_name}"
            )
        must_revoke = member.state is MemberState.UNREVOKED_PARTITIONS
        if group.current.epoch > member.epoch and not must_revoke:
            raise self._join_again(group, member, now)
        group.sessions.cancel_rebalance_timeout(member.member_id)
        group.renew_session(member, now)
        synced = SyncGroupResponse(
            protocol_type=PROTOCOL_TYPE,
            protocol_name=protocol,
            assignment=assignment_bytes(member.assigned, self._context.topics, subscription),
        )
        return group.finish(GroupStep().answer(pending_reply, synced))

    def heartbeat(
        self,
        group: ConsumerGroup,
        request: HeartbeatRequest,
        pending_reply: PendingReply[HeartbeatResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Renew a member's session, and tell it if it must rejoin."""
        member = _member(group, request.member_id, request.group_instance_id)
        _check_generation(group, member, request.generation_id)
        group.renew_session(member, now)
        # There is no leader that would notice topic changes.
        group.follow_topics(now, bump_epoch=False)
        if _has_to_join(group.current, member):
            return group.finish(GroupStep().answer(pending_reply, self._join_again(group, member, now)))
        return group.finish(GroupStep().answer(pending_reply, HeartbeatResponse()))

    @staticmethod
    def _join_again(group: ConsumerGroup, member: ConsumerMember, now: Timestamps) -> RebalanceInProgressError:
        if not group.sessions.rebalancing([member.member_id]):
            group.start_rebalance_timeout(member, now)
        return RebalanceInProgressError(
            f"group {group.group_id} is at epoch {group.current.epoch}, member {member.member_id} at {member.epoch}"
        )


def _has_to_join(state: ConsumerGroupState, member: ConsumerMember) -> bool:
    match member.state:
        case MemberState.UNREVOKED_PARTITIONS:
            return True
        case MemberState.UNRELEASED_PARTITIONS if member.epoch == state.epoch:
            # It rejoins once, when all partitions that it waits for are free.
            waits_for = state.targets.get(member.member_id, NOTHING) - member.assigned
            return all(state.is_free(member.member_id, partition) for partition in waits_for)
    return member.epoch < state.epoch


def _checked_subscription(group: ConsumerGroup, request: JoinGroupRequest) -> ConsumerProtocolSubscription:
    """Return the member's subscription, which is the same for all its assignors.

    Raises InconsistentGroupProtocolError.
    """
    names = {protocol.name for protocol in request.protocols}
    for member in group.current.members.values():
        if member.classic is not None:
            names &= {name for name, _ in member.classic.protocols}
    if request.protocol_type != PROTOCOL_TYPE or not names:
        raise InconsistentGroupProtocolError(
            f"the members of group {group.group_id} do not support {request.protocol_type!r} with any of "
            f"{[protocol.name for protocol in request.protocols]}"
        )
    try:
        return read(ConsumerProtocolSubscription, request.protocols[0].metadata)
    except WireError as error:
        raise InconsistentGroupProtocolError(
            f"a member of group {group.group_id} sent an invalid subscription: {error}"
        ) from None


def _member(group: ConsumerGroup, member_id: str, instance_id: str | None) -> ConsumerMember:
    state = group.current
    if instance_id is not None:
        current = state.static.get(instance_id)
        if current is None:
            raise UnknownMemberIdError(f"group {group.group_id} has no static member {instance_id}")
        if current != member_id:
            raise FencedInstanceIdError(f"another process has joined as {instance_id}")
    member = state.members.get(member_id)
    if member is None or member.classic is None:
        raise _unknown(group, member_id)
    return member


def _unknown(group: ConsumerGroup, member_id: str) -> UnknownMemberIdError:
    return UnknownMemberIdError(f"group {group.group_id} has no member {member_id!r} with the classic protocol")


def _check_generation(group: ConsumerGroup, member: ConsumerMember, generation: int) -> None:
    if generation != member.epoch:
        raise IllegalGenerationError(
            f"member {member.member_id} of group {group.group_id} is at generation {member.epoch}, the request at "
            f"{generation}"
        )
