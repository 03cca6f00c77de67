"""Validates requests to a KIP-848 group before anything is decided. Pure."""

from ottla.cluster.groups.consumer.assignors import ASSIGNORS
from ottla.cluster.groups.consumer.group import ConsumerGroup
from ottla.cluster.groups.consumer.reconciliation import (
    JOINING,
    LEAVING,
    LEAVING_STATIC,
    AssignedPartition,
    Assignment,
    ConsumerMember,
    MemberState,
)
from ottla.cluster.groups.consumer.state import ConsumerGroupState
from ottla.cluster.groups.errors import (
    FencedInstanceIdError,
    FencedMemberEpochError,
    IllegalGenerationError,
    InvalidGroupRequestError,
    InvalidSessionTimeoutError,
    StaleMemberEpochError,
    UnknownMemberIdError,
    UnreleasedInstanceIdError,
    UnsupportedAssignorError,
)
from ottla.cluster.groups.settings import GroupSettings, MemberClient
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest


def check_request(request: ConsumerGroupHeartbeatRequest, caller: MemberClient, settings: GroupSettings) -> None:
    """Check that the fields are consistent. Raises InvalidGroupRequestError, UnsupportedAssignorError."""
    epoch = request.member_epoch
    if caller.own_times is not None:
        check_session_timeout(caller.own_times.session_timeout_ms, settings)
    for name in ("instance_id", "rack_id"):
        if getattr(request, name) == "":
            raise InvalidGroupRequestError(f"{name} is empty: leave it out instead")
    if epoch < LEAVING_STATIC:
        raise InvalidGroupRequestError(f"member epoch {epoch} is invalid")
    if not request.member_id and (epoch != JOINING or caller.makes_member_id):
        raise InvalidGroupRequestError("a member needs an id")
    if epoch == LEAVING_STATIC and request.instance_id is None:
        raise InvalidGroupRequestError("only a static member can leave for a while")
    if epoch == JOINING:
        _check_first(request)
    if request.server_assignor is not None:
        offered = [assignor for assignor in settings.consumer_assignors if assignor in ASSIGNORS]
        if request.server_assignor not in offered:
            raise UnsupportedAssignorError(
                f"there is no assignor {request.server_assignor!r}; there is {', '.join(offered)}"
            )


def check_session_timeout(timeout_ms: int, settings: GroupSettings) -> None:
    """Check that a member may use this session timeout. Raises InvalidSessionTimeoutError."""
    low, high = settings.min_session_timeout_ms, settings.max_session_timeout_ms
    if not low <= timeout_ms <= high:
        raise InvalidSessionTimeoutError(
            f"a session timeout of {timeout_ms} ms; the broker takes {low} to {high} "
            f"(group.min.session.timeout.ms, group.max.session.timeout.ms)"
        )


def _check_first(request: ConsumerGroupHeartbeatRequest) -> None:
    if request.rebalance_timeout_ms < 0:
        raise InvalidGroupRequestError("the first heartbeat must contain the rebalance timeout")
    if request.topic_partitions is None or request.topic_partitions:
        raise InvalidGroupRequestError("a joining member must send an empty list of partitions")
    # An empty list is a subscription: Java's client sends it if a pattern matches no topic yet.
    if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
        raise InvalidGroupRequestError("the first heartbeat must contain a subscription")


def checked_member(group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest) -> ConsumerMember:
    """Return the member that sent a request, if the request is valid. Raises CoordinatorError."""
    state, instance_id, epoch = group.current, request.instance_id, request.member_epoch
    if instance_id is None:
        member = state.members.get(request.member_id)
        if member is None:
            raise _unknown(group, request.member_id)
    else:
        member = _static(group, instance_id, request)
    takes_over = instance_id is not None and epoch == JOINING
    if member.classic is not None and not takes_over:
        raise UnknownMemberIdError(f"member {member.member_id} of group {group.group_id} uses the classic protocol")
    if epoch > JOINING:
        _check_epoch(member, epoch, owned_partitions(request))
    return member


def _static(group: ConsumerGroup, instance_id: str, request: ConsumerGroupHeartbeatRequest) -> ConsumerMember:
    state = group.current
    current_id = state.static.get(instance_id)
    if current_id is None:
        raise UnknownMemberIdError(f"group {group.group_id} has no static member {instance_id}")
    member = state.members[current_id]
    if request.member_epoch == JOINING:
        # The same process may join again because its first answer was lost.
        is_replaceable = member.epoch == LEAVING_STATIC or member.classic is not None
        if current_id != request.member_id and not is_replaceable:
            raise UnreleasedInstanceIdError(
                f"static member {instance_id} of group {group.group_id} is {current_id}, which has not left"
            )
        if current_id != request.member_id and request.member_id in state.members:
            raise InvalidGroupRequestError(f"{request.member_id} is another member of group {group.group_id} already")
    elif current_id != request.member_id:
        raise FencedInstanceIdError(f"another process has joined as {instance_id}")
    return member


def _check_epoch(member: ConsumerMember, epoch: int, owned: Assignment | None) -> None:
    if epoch == member.epoch:
        return
    lost_an_answer = epoch == member.previous_epoch and owned is not None and owned <= member.owned
    if epoch > member.epoch or not lost_an_answer:
        raise FencedMemberEpochError(
            f"member {member.member_id} is at epoch {member.epoch}, the request at {epoch}: "
            "release all partitions and join again"
        )


def owned_partitions(request: ConsumerGroupHeartbeatRequest) -> Assignment | None:
    """Return the partitions that the member reports as owned, or None if the request omits them."""
    if request.topic_partitions is None:
        return None
    return frozenset(
        AssignedPartition(topic.topic_id, number)
        for topic in request.topic_partitions
        if topic.topic_id is not None
        for number in topic.partitions
    )


def check_commit(group_id: str, state: ConsumerGroupState, member_id: str, epoch: int) -> None:
    """Check that a member may commit offsets.

    Raises UnknownMemberIdError, and StaleMemberEpochError or IllegalGenerationError, depending on the member's
    protocol.
    """
    if epoch < 0 and not state.members:
        # An administrator, or a client that uses the group only for its offsets.
        return
    _check_member_epoch(group_id, state, member_id, epoch)


def check_fetch(group_id: str, state: ConsumerGroupState, member_id: str | None, epoch: int) -> None:
    """Check that a member may fetch offsets. Clients that are not members always may. Raises the errors of
    `check_commit`.
    """
    if not member_id and epoch < 0:
        return
    _check_member_epoch(group_id, state, member_id or "", epoch)


def _check_member_epoch(group_id: str, state: ConsumerGroupState, member_id: str, epoch: int) -> None:
    member = state.members.get(member_id)
    if member is None:
        raise UnknownMemberIdError(f"group {group_id} has no member {member_id!r}")
    if member.classic is not None:
        if epoch != member.epoch or member.is_held_back:
            raise IllegalGenerationError(
                f"member {member_id} of group {group_id} is at generation {member.epoch}, the request at {epoch}"
            )
        return
    must_revoke = member.state is MemberState.UNREVOKED_PARTITIONS
    if epoch != member.epoch and not (must_revoke and epoch == member.previous_epoch):
        raise StaleMemberEpochError(
            f"member {member_id} of group {group_id} is at epoch {member.epoch}, the request at {epoch}"
        )


def _unknown(group: ConsumerGroup, member_id: str) -> UnknownMemberIdError:
    return UnknownMemberIdError(f"group {group.group_id} has no member {member_id!r}")


assert LEAVING_STATIC < LEAVING < JOINING
