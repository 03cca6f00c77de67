"""Group descriptions for administrators. Pure."""

from typing import NamedTuple

from ottla.cluster.groups.classic.group import ClassicGroupState
from ottla.cluster.groups.consumer.reconciliation import NOTHING, Assignment, ConsumerMember
from ottla.cluster.groups.coordinator import Coordinator
from ottla.wire.consumer_protocol import PROTOCOL_TYPE

CLASSIC = "classic"
CONSUMER = "consumer"


class MemberView(NamedTuple):
    """One member. metadata, assignment: encoded as in its protocol."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    metadata: bytes
    assignment: bytes


class GroupView(NamedTuple):
    """One group. state: with Kafka's name. since_wall_ms: the time of the last state change, -1 if unknown."""

    group_id: str
    group_type: str
    state: str
    protocol_type: str
    protocol: str
    members: tuple[MemberView, ...] = ()
    since_wall_ms: int = -1


class ConsumerMemberView(NamedTuple):
    """A member of a KIP-848 group with its target assignment."""

    member: ConsumerMember
    target: Assignment


class ConsumerGroupView(NamedTuple):
    """A KIP-848 group. state: with Kafka's name."""

    group_id: str
    state: str
    epoch: int
    assignment_epoch: int
    assignor: str
    members: tuple[ConsumerMemberView, ...]


def consumer_described(coordinator: Coordinator, group_id: str, default_assignor: str) -> ConsumerGroupView | None:
    """Return the committed state of a KIP-848 group, or None if the group is not one."""
    group = coordinator.groups.consumer.groups.get(group_id)
    if group is None:
        return None
    state = group.committed
    return ConsumerGroupView(
        group_id,
        state.phase.value,
        state.epoch,
        state.assignment_epoch,
        state.assignor(default_assignor),
        tuple(ConsumerMemberView(each, state.targets.get(each.member_id, NOTHING)) for each in state.members.values()),
    )


def described(coordinator: Coordinator, group_id: str) -> GroupView:
    """Return an existing group, with its members if it is a classic one."""
    consumer = coordinator.groups.consumer.groups.get(group_id)
    if consumer is not None:
        phase = consumer.committed.phase.value
        return GroupView(group_id, CONSUMER, phase, PROTOCOL_TYPE, "")
    group = coordinator.groups.classic.get(group_id)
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
                each.member_id,
                each.instance_id,
                each.client_id,
                each.client_host,
                each.metadata(protocol) if stable else b"",
                each.assignment if stable else b"",
            )
            for each in group.members.values()
        ),
        group.state_since_wall_ms,
    )


def listed(coordinator: Coordinator) -> list[GroupView]:
    """Return all groups without their members."""
    return [described(coordinator, group_id)._replace(members=()) for group_id in coordinator.group_ids()]


def topics_subscribed(coordinator: Coordinator, group_id: str) -> frozenset[str]:
    """Return the topics to which a group's members have subscribed, as far as they are known."""
    consumer = coordinator.groups.consumer.groups.get(group_id)
    if consumer is not None:
        return consumer.committed.subscribed_topics()
    classic = coordinator.groups.classic.get(group_id)
    return frozenset(classic.subscribed or () if classic is not None and classic.members else ())


def members_count(coordinator: Coordinator, group_id: str) -> int:
    """Return the number of members of a group with either protocol."""
    consumer = coordinator.groups.consumer.groups.get(group_id)
    if consumer is not None:
        return len(consumer.committed.members)
    classic = coordinator.groups.classic.get(group_id)
    return 0 if classic is None else len(classic.members)
