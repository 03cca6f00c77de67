"""Migration of a group with members to the other protocol (KIP-848): one record set replaces the other. Pure.

In an upgrade, the generation of the classic group becomes the epoch of the group, its assignment and its members, and
the members' assignments become both their current and their target assignments. In a downgrade, the epoch becomes the
generation, and the members must rejoin. Until they have, the stored group has no leader, so that the next coordinator
makes them rejoin, too.

An upgraded member also owns the partitions that its last subscription claims, because in the middle of a rebalance a
cooperative member keeps reading although nothing is assigned to it. A downgrade stores what the members own, where
Kafka stores the target assignment.
"""

from collections.abc import Callable, Iterable, Mapping

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.group import ClassicGroup, ClassicGroupState
from ottla.cluster.groups.classic.groups import ClassicGroups
from ottla.cluster.groups.classic.member import ClassicMember
from ottla.cluster.groups.consumer import changes
from ottla.cluster.groups.consumer.group import ConsumerGroup
from ottla.cluster.groups.consumer.reconciliation import (
    NOTHING,
    AssignedPartition,
    Assignment,
    ClassicProtocolMetadata,
    ConsumerMember,
)
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import GroupIdNotFoundError, RebalanceInProgressError
from ottla.cluster.groups.mixed.partitions import assignment_bytes, by_topic_id
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.settings import GroupSettings
from ottla.cluster.groups.step import GroupStep
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.errors import OttlaError
from ottla.wire.consumer_protocol import (
    PROTOCOL_TYPE,
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    SubscribedPartitions,
    read,
)
from ottla.wire.errors import WireError


def check_upgrade(group: ClassicGroup, settings: GroupSettings) -> None:
    """Check that a classic group may be upgraded. Raises GroupIdNotFoundError."""
    reason = ""
    if not settings.consumer_migration_policy.upgrades:
        policy = settings.consumer_migration_policy.value
        reason = f"group.consumer.migration.policy={policy} allows no other members: stop them first"
    elif group.protocol_type != PROTOCOL_TYPE:
        reason = f"its protocol type is {group.protocol_type!r}, not {PROTOCOL_TYPE!r}"
    elif len(group.members) > settings.consumer_max_size:
        reason = f"group.consumer.max.size={settings.consumer_max_size}, and there are {len(group.members)}"
    if reason:
        raise GroupIdNotFoundError(f"the members of group {group.group_id} use the classic protocol; {reason}")


def upgraded(group: ClassicGroup, topics: TopicsSnapshot) -> list[GroupRecord]:
    """Return the KIP-848 records for a classic group with members.

    Raises GroupIdNotFoundError for metadata that cannot be decoded, CoordinatorNotAvailableError for unknown topics.
    """
    group_id, epoch = group.group_id, group.generation
    owned = _owned_partitions(group, topics)
    # If the group was rebalancing, its members need a new target assignment.
    settled = group.state is ClassicGroupState.STABLE and group.subscribed is not None
    topics_hash = topics.metadata_hash(group.subscribed or ()) if settled else 0
    records = [changes.epoch(group_id, epoch, topics_hash)]
    for classic in group.members.values():
        subscription = read(ConsumerProtocolSubscription, _subscription(group, classic))
        member = ConsumerMember(
            classic.member_id,
            instance_id=classic.instance_id,
            rack_id=subscription.rack_id,
            client_id=classic.client_id,
            client_host=classic.client_host,
            rebalance_timeout_ms=classic.rebalance_timeout_ms,
            topics=tuple(sorted(set(subscription.topics))),
            epoch=epoch,
            previous_epoch=epoch,
            assigned=owned[classic.member_id],
            classic=ClassicProtocolMetadata(classic.session_timeout_ms, classic.protocols),
        )
        records += [
            changes.subscription(group_id, member),
            changes.target(group_id, classic.member_id, member.assigned),
            changes.current(group_id, member),
        ]
    records.append(changes.assignment_epoch(group_id, epoch))
    return records


def _subscription(group: ClassicGroup, member: ClassicMember) -> bytes:
    return member.metadata(group.protocol or "") or member.protocols[0][1]


def _owned_partitions(group: ClassicGroup, topics: TopicsSnapshot) -> Mapping[str, Assignment]:
    """Return the partitions that each member may be reading: its assignment, and those it reported when it rejoined."""
    all_owned: set[AssignedPartition] = set()
    owned = dict.fromkeys(group.members, NOTHING)
    try:
        assigned = {
            member.member_id: _all_known(
                group, read(ConsumerProtocolAssignment, member.assignment).assigned_partitions, topics
            )
            for member in group.members.values()
            if member.assignment
        }
        claimed = {
            member.member_id: _all_known(
                group, read(ConsumerProtocolSubscription, _subscription(group, member)).owned_partitions, topics
            )
            for member in group.members.values()
        }
    except WireError as error:
        raise GroupIdNotFoundError(
            f"the members of group {group.group_id} use the classic protocol, with metadata that is not in Kafka's "
            f"consumer protocol: {error}"
        ) from None
    for by_member in (assigned, claimed):
        for member_id, partitions in by_member.items():
            free = partitions - all_owned
            owned[member_id] |= free
            all_owned |= free
    return owned


def _all_known(group: ClassicGroup, partitions: Iterable[SubscribedPartitions], topics: TopicsSnapshot) -> Assignment:
    """Return the partitions by topic id. Raises CoordinatorNotAvailableError for an unknown topic.

    A member may read topics that this node does not know yet. If they were left out, other members would get them. For
    a deleted topic, the error ends when the group's leader has noticed the deletion.
    """
    for entry in partitions:
        if topics.topic_id(entry.topic) is None:
            raise CoordinatorNotAvailableError(
                f"group {group.group_id} reads {entry.topic}, which this node does not know (yet): try again"
            )
    return by_topic_id(partitions, topics)


def refuse_waiting(group: ClassicGroup) -> GroupStep:
    """Fail all waiting requests, so that the members rejoin."""
    again = RebalanceInProgressError(f"group {group.group_id} changes its protocol")
    return group.refuse_all(again)


class Downgrades:
    """Downgrades KIP-848 groups that only have classic members."""

    def __init__(self, context: CoordinatorContext, classic: ClassicGroups) -> None:
        self._classic = classic
        self._context = context
        self._begun: dict[str, ClassicGroup] = {}

    def takes_over(self, group: ConsumerGroup, now: Timestamps) -> bool:
        """Replace the group by a classic one, whose members must rejoin. Returns whether that is allowed."""
        settings, state = self._context.settings, group.current
        if not (
            settings.consumer_migration_policy.downgrades
            and 0 < len(state.members) <= settings.max_size
            and all(member.classic is not None for member in state.members.values())
        ):
            return False
        classic, targets = _downgraded(group, self._context.topics, now)
        records = changes.no_group(group.group_id, state)
        group.emit(*records, classic.record(targets, now.wall_ms))
        begun = classic.prepare(settings, now)
        assert not begun.records, "no member has joined yet"
        self._begun[group.group_id] = classic
        return True

    def install(self, group_id: str, step: GroupStep, restore: Callable[[], None]) -> bool:
        """Serve the classic group that `takes_over` has created, if any, unless the step fails."""
        classic, groups = self._begun.pop(group_id, None), self._classic.groups
        if classic is None:
            return False
        groups[group_id] = classic

        def on_failure(cause: OttlaError) -> GroupStep:
            if groups.get(group_id) is not classic:
                return GroupStep()
            del groups[group_id]
            restore()
            return classic.refuse_all(cause)

        step.add_on_failure(on_failure)
        return True


def _downgraded(group: ConsumerGroup, topics: TopicsSnapshot, now: Timestamps) -> tuple[ClassicGroup, dict[str, bytes]]:
    state = group.current
    classic = ClassicGroup(
        group.group_id,
        PROTOCOL_TYPE,
        members={member.member_id: _classic(member, now.now_ms) for member in state.members.values()},
        state=ClassicGroupState.STABLE,
        generation=state.epoch,
        state_since_wall_ms=now.wall_ms,
    )
    protocol = classic.choose_protocol()
    targets = {
        member.member_id: assignment_bytes(member.owned, topics, classic.members[member.member_id].metadata(protocol))
        for member in state.members.values()
    }
    classic.set_assignments(targets)
    return classic, targets


def _classic(member: ConsumerMember, now_ms: int) -> ClassicMember:
    metadata = member.classic
    assert metadata is not None
    return ClassicMember(
        member_id=member.member_id,
        instance_id=member.instance_id,
        client_id=member.client_id,
        client_host=member.client_host,
        session_timeout_ms=metadata.session_timeout_ms,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        protocols=metadata.protocols,
        session_deadline_ms=now_ms + metadata.session_timeout_ms,
    )
