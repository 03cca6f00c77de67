"""Group descriptions for administrators. Pure."""

from typing import NamedTuple

from ottla.cluster.groups.consumer.reconciliation import NOTHING, Assignment, ConsumerMember
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.kind import GroupView


class ConsumerMemberView(NamedTuple):
    """A member of a KIP-848 group with its target assignment."""

    member: ConsumerMember
    target: Assignment


class ConsumerGroupView(NamedTuple):
    """A KIP-848 group as ConsumerGroupDescribe shows it, with Kafka's name for its state."""

    group_id: str
    state: str
    epoch: int
    assignment_epoch: int
    assignor: str
    members: tuple[ConsumerMemberView, ...]


class GroupListing(NamedTuple):
    """A group as ListGroups shows it, with Kafka's names for its type and state."""

    group_id: str
    group_type: str
    state: str
    protocol_type: str
    offset_count: int
    idle_since_wall_ms: int | None
    """The last known use of a group that has offsets and no members. KIP-848 groups store only that of commits."""


def describe_consumer_group(coordinator: Coordinator, group_id: str, default_assignor: str) -> ConsumerGroupView | None:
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
        tuple(
            ConsumerMemberView(member, state.targets.get(member.member_id, NOTHING))
            for member in state.members.values()
        ),
    )


def described(coordinator: Coordinator, group_id: str) -> GroupView:
    """Return an existing group, with its members if it is a classic one."""
    return coordinator.groups.kind_of(group_id).describe(group_id)


def listed(coordinator: Coordinator, group_id: str) -> GroupListing:
    """Return an existing group as ListGroups shows it."""
    group, offsets = described(coordinator, group_id), coordinator.offsets.of(group_id)
    idle_since_wall_ms = None
    if offsets and group.state == "Empty":
        idle_since_wall_ms = max(group.since_wall_ms, *(offset.committed_wall_ms for offset in offsets.values()))
    return GroupListing(group_id, group.group_type, group.state, group.protocol_type, len(offsets), idle_since_wall_ms)
