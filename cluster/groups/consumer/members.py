"""The heartbeats of one KIP-848 group: join, stay, revoke and leave. Pure.

Model: Kafka's GroupMetadataManager. A heartbeat contains a member's subscription, the partitions that it owns, and its
last known epoch. It may start a new group epoch, compute the target assignment, and change this member's partitions.
"""

import random
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer import changes
from ottla.cluster.groups.consumer.checks import checked_member, owned_partitions
from ottla.cluster.groups.consumer.group import ConsumerGroup
from ottla.cluster.groups.consumer.reconciliation import (
    JOINING,
    LEAVING,
    LEAVING_STATIC,
    NOTHING,
    Assignment,
    ConsumerMember,
    MemberState,
)
from ottla.cluster.groups.consumer.regexes import TopicViewer
from ottla.cluster.groups.consumer.state import by_topic
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.cluster.groups.topics import compiled
from ottla.wire.messages import consumer_group_heartbeat as wire
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse

WAITING_INTERVAL_MS = 500
"""The heartbeat interval of a member that waits for partitions of others, so that they are soon read again."""


class ConsumerMembers:
    """Validates and answers heartbeats. Refusals are raised as CoordinatorError before anything changes."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    def heartbeat(
        self,
        group: ConsumerGroup,
        request: ConsumerGroupHeartbeatRequest,
        caller: MemberClient,
        viewer: TopicViewer,
        pending_reply: PendingReply[ConsumerGroupHeartbeatResponse],
        now: Timestamps,
    ) -> GroupStep:
        """Process a ConsumerGroupHeartbeat."""
        if request.member_epoch in (LEAVING, LEAVING_STATIC):
            return self._leave(group, request, pending_reply, now)
        if request.subscribed_topic_regex:
            compiled(request.subscribed_topic_regex)
        member_id = request.member_id or str(UUID(int=self._rng.getrandbits(128), version=4))
        before = self._admit(group, member_id, request, caller)
        updated = _updated_member(before, request, caller)
        group.note_rights(updated, viewer)
        group.subscribe(before, updated, now)
        after = self._move(group, member_id, request, now)
        group.renew_session(after, now)
        return group.finish(GroupStep().answer(pending_reply, self._answer(group, request, before, after)))

    @staticmethod
    def _admit(
        group: ConsumerGroup, member_id: str, request: ConsumerGroupHeartbeatRequest, caller: MemberClient
    ) -> ConsumerMember:
        """Return the member before this request.

        A new one owns nothing. A static member's new process takes over the partitions of the old one.
        """
        if request.member_epoch != JOINING:
            return checked_member(group, request)
        state, instance_id = group.current, request.instance_id
        if instance_id is not None and instance_id in state.static:
            if caller.replaces_static and member_id not in state.members:
                return group.take_over(state.members[state.static[instance_id]], member_id)
            old = checked_member(group, request)
            if old.epoch == LEAVING_STATIC or old.classic is not None:
                return group.take_over(old, member_id)
            return old
        if member_id in state.members:
            return checked_member(group, request)
        group.check_size()
        return ConsumerMember(member_id, instance_id=instance_id)

    @staticmethod
    def _move(
        group: ConsumerGroup, member_id: str, request: ConsumerGroupHeartbeatRequest, now: Timestamps
    ) -> ConsumerMember:
        member = group.current.members[member_id]
        if JOINING < request.member_epoch < member.epoch:
            # The last answer was lost. The member gets it again before it is reconciled further, so it is never two
            # epochs behind.
            return member
        # A joining member reports that it owns nothing, but the request may be an old one that arrives late.
        owned = None if request.member_epoch == JOINING else owned_partitions(request)
        return group.move(member, owned, now)

    def _answer(
        self,
        group: ConsumerGroup,
        request: ConsumerGroupHeartbeatRequest,
        before: ConsumerMember,
        after: ConsumerMember,
    ) -> ConsumerGroupHeartbeatResponse:
        is_full_request = (
            request.rebalance_timeout_ms >= 0
            and (request.subscribed_topic_names is not None or request.subscribed_topic_regex is not None)
            and request.topic_partitions is not None
        )
        repeated = request.member_epoch != before.epoch
        assignment = None
        if is_full_request or repeated or before.assigned != after.assigned:
            assignment = _assignment(after.assigned)
        return ConsumerGroupHeartbeatResponse(
            member_id=after.member_id,
            member_epoch=after.epoch,
            heartbeat_interval_ms=self._interval_ms(group, after),
            assignment=assignment,
        )

    def _interval_ms(self, group: ConsumerGroup, member: ConsumerMember) -> int:
        interval_ms = group.times_of(member).heartbeat_interval_ms
        # A member with its own times is notified when the partitions are free (MemberWatches).
        waits = member.state is MemberState.UNRELEASED_PARTITIONS and member.own_times is None
        return min(interval_ms, WAITING_INTERVAL_MS) if waits else interval_ms

    @staticmethod
    def _leave(
        group: ConsumerGroup,
        request: ConsumerGroupHeartbeatRequest,
        pending_reply: PendingReply[ConsumerGroupHeartbeatResponse],
        now: Timestamps,
    ) -> GroupStep:
        member = checked_member(group, request)
        if request.member_epoch == LEAVING_STATIC:
            # The member has stopped reading; its partitions are kept for its return until the session expires.
            away = replace(member, epoch=LEAVING_STATIC, state=MemberState.STABLE, revoking=NOTHING)
            group.emit(changes.current(group.group_id, away))
            group.sessions.cancel_rebalance_timeout(member.member_id)
        else:
            group.remove([member.member_id], now)
        response = ConsumerGroupHeartbeatResponse(member_id=member.member_id, member_epoch=request.member_epoch)
        return group.finish(GroupStep().answer(pending_reply, response))


def _updated_member(
    before: ConsumerMember, request: ConsumerGroupHeartbeatRequest, caller: MemberClient
) -> ConsumerMember:
    """Return the member updated from the request."""
    names, regex = request.subscribed_topic_names, request.subscribed_topic_regex
    return replace(
        before,
        instance_id=request.instance_id or before.instance_id,
        rack_id=request.rack_id or before.rack_id,
        client_id=caller.client_id,
        client_host=caller.host,
        rebalance_timeout_ms=(
            request.rebalance_timeout_ms if request.rebalance_timeout_ms >= 0 else before.rebalance_timeout_ms
        ),
        topics=before.topics if names is None else tuple(sorted(set(names))),
        # An empty expression removes the old one; null keeps it.
        regex=before.regex if regex is None else (regex or None),
        assignor=request.server_assignor or before.assignor,
        own_times=caller.own_times,
    )


def _assignment(partitions: Assignment) -> wire.Assignment:
    return wire.Assignment(
        topic_partitions=tuple(
            wire.ResponseTopicPartitions(topic_id=topic_id, partitions=numbers)
            for topic_id, numbers in by_topic(partitions).items()
        )
    )
