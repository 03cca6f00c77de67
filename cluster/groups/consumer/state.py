"""The state of a KIP-848 group, built from its records. Pure."""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from uuid import UUID

import msgspec
from msgspec.structs import replace

from ottla.cluster.groups.consumer.host import host_of
from ottla.cluster.groups.consumer.reconciliation import (
    JOINING,
    NOTHING,
    AssignedPartition,
    Assignment,
    ClassicProtocolMetadata,
    ConsumerMember,
    MemberState,
)
from ottla.cluster.groups.records import consumer as r
from ottla.cluster.groups.records.group_record import GroupRecord, Key, Value
from ottla.cluster.groups.settings import ConsumerTimes


class ConsumerGroupPhase(Enum):
    """The states, with the names that Kafka's tools show."""

    EMPTY = "Empty"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"
    STABLE = "Stable"
    DEAD = "Dead"


class ConsumerGroupState(msgspec.Struct):
    """The state that the records of one group add up to."""

    exists: bool = False
    epoch: int = 0
    metadata_hash: int = 0
    assignment_epoch: int = 0
    members: dict[str, ConsumerMember] = msgspec.field(default_factory=dict)
    static: dict[str, str] = msgspec.field(default_factory=dict)
    """The member id of each instance id."""
    targets: dict[str, Assignment] = msgspec.field(default_factory=dict)
    regexes: dict[str, tuple[str, ...]] = msgspec.field(default_factory=dict)
    """The topics that each regular expression has matched."""
    owners: dict[AssignedPartition, str] = msgspec.field(default_factory=dict)
    """The owner of each partition, whether assigned or pending revocation."""

    def copy(self) -> ConsumerGroupState:
        """Return a copy that shares the immutable members and assignments."""
        return replace(
            self,
            members=dict(self.members),
            static=dict(self.static),
            targets=dict(self.targets),
            regexes=dict(self.regexes),
            owners=dict(self.owners),
        )

    @property
    def phase(self) -> ConsumerGroupPhase:
        """Return the group's state."""
        if not self.exists:
            return ConsumerGroupPhase.DEAD
        if not self.members:
            return ConsumerGroupPhase.EMPTY
        if self.epoch > self.assignment_epoch:
            return ConsumerGroupPhase.ASSIGNING
        settled = all(self.is_settled(member) for member in self.members.values())
        return ConsumerGroupPhase.STABLE if settled else ConsumerGroupPhase.RECONCILING

    def is_settled(self, member: ConsumerMember) -> bool:
        """Return whether a member has its complete target assignment.

        It must also know the current epoch, unless a node hosts it for a client: such a member is not informed of
        epochs that do not change its partitions, and nothing is stored. There may be thousands of members without
        partitions while others join and leave.
        """
        if member.state is not MemberState.STABLE:
            return False
        if member.epoch == self.assignment_epoch:
            return True
        return (
            member.epoch > JOINING
            and member.assigned == self.targets.get(member.member_id, NOTHING)
            and host_of(member.member_id) is not None
        )

    def topics_of(self, member: ConsumerMember) -> frozenset[str]:
        """Return the names that a member has subscribed to, including the matches of its regular expression."""
        if member.regex is None:
            return frozenset(member.topics)
        return frozenset(member.topics).union(self.regexes.get(member.regex, ()))

    def subscribed_topics(self) -> frozenset[str]:
        """Return the names that any member has subscribed to."""
        topics: set[str] = set()
        for member in self.members.values():
            topics.update(member.topics)
        for regex in self.used_regexes():
            topics.update(self.regexes.get(regex, ()))
        return frozenset(topics)

    def used_regexes(self) -> set[str]:
        """Return the regular expressions of all members."""
        return {member.regex for member in self.members.values() if member.regex is not None}

    def assignor(self, default: str) -> str:
        """Return the assignor that most members request."""
        votes = Counter(member.assignor for member in self.members.values() if member.assignor is not None)
        # The name breaks a tie, so that every coordinator decides alike.
        return max(votes, key=lambda name: (votes[name], name)) if votes else default

    def is_free(self, member_id: str, partition: AssignedPartition) -> bool:
        """Return whether no other member owns a partition."""
        return self.owners.get(partition, member_id) == member_id

    def needs_heartbeat(self, member_id: str) -> bool:
        """Return whether a member's next heartbeat would change something.

        This is the case if the target assignment must be computed, or if the member must release or can get partitions.
        """
        member = self.members.get(member_id)
        if member is None or member.state is MemberState.UNREVOKED_PARTITIONS:
            return False
        target = self.targets.get(member_id, NOTHING)
        return (
            self.epoch > self.assignment_epoch
            or not member.assigned <= target
            or any(self.is_free(member_id, partition) for partition in target - member.assigned)
        )

    def replay_all(self, records: Iterable[GroupRecord]) -> None:
        """Apply records in their order."""
        for key, value in records:
            self.replay(key, value)

    def replay(self, key: Key, value: Value | None) -> None:
        """Apply one record. After compaction, the records may come in any order, with the last one of each key."""
        match key:
            case r.ConsumerGroupMetadataKey():
                assert value is None or isinstance(value, r.ConsumerGroupMetadataValue)
                self.exists = value is not None
                self.epoch = 0 if value is None else value.epoch
                self.metadata_hash = 0 if value is None else value.metadata_hash
            case r.ConsumerGroupTargetAssignmentMetadataKey():
                assert value is None or isinstance(value, r.ConsumerGroupTargetAssignmentMetadataValue)
                self.assignment_epoch = 0 if value is None else value.assignment_epoch
            case r.ConsumerGroupMemberMetadataKey():
                assert value is None or isinstance(value, r.ConsumerGroupMemberMetadataValue)
                self._replay_subscription(key.member_id, value)
            case r.ConsumerGroupTargetAssignmentMemberKey():
                assert value is None or isinstance(value, r.ConsumerGroupTargetAssignmentMemberValue)
                if value is None:
                    self.targets.pop(key.member_id, None)
                else:
                    self.targets[key.member_id] = _partitions(value.topic_partitions)
            case r.ConsumerGroupCurrentMemberAssignmentKey():
                assert value is None or isinstance(value, r.ConsumerGroupCurrentMemberAssignmentValue)
                self._replay_assignment(key.member_id, value)
            case r.ConsumerGroupRegularExpressionKey():
                assert value is None or isinstance(value, r.ConsumerGroupRegularExpressionValue)
                if value is None:
                    self.regexes.pop(key.regular_expression, None)
                else:
                    self.regexes[key.regular_expression] = value.topics

    def _replay_subscription(self, member_id: str, value: r.ConsumerGroupMemberMetadataValue | None) -> None:
        old = self.members.get(member_id, ConsumerMember(member_id))
        if old.instance_id is not None and self.static.get(old.instance_id) == member_id:
            del self.static[old.instance_id]
        if value is None:
            self._put(replace(old, assigned=NOTHING, revoking=NOTHING))
            self.members.pop(member_id, None)
            return
        if value.instance_id is not None:
            self.static[value.instance_id] = member_id
        self._put(
            replace(
                old,
                instance_id=value.instance_id,
                rack_id=value.rack_id,
                client_id=value.client_id,
                client_host=value.client_host,
                rebalance_timeout_ms=value.rebalance_timeout_ms,
                topics=value.subscribed_topic_names,
                regex=value.subscribed_topic_regex,
                assignor=value.server_assignor,
                classic=_classic(value.classic_member_metadata),
                own_times=_own_times(value.own_times),
            )
        )

    def _replay_assignment(self, member_id: str, value: r.ConsumerGroupCurrentMemberAssignmentValue | None) -> None:
        old = self.members.get(member_id)
        if value is None:
            if old is not None:
                self._put(replace(old, epoch=0, assigned=NOTHING, revoking=NOTHING))
            return
        self._put(
            replace(
                old or ConsumerMember(member_id),
                epoch=value.member_epoch,
                previous_epoch=value.previous_member_epoch,
                state=_state(value),
                assigned=_partitions(value.assigned_partitions),
                revoking=_partitions(value.partitions_pending_revocation),
            )
        )

    def _put(self, member: ConsumerMember) -> None:
        old = self.members.get(member.member_id)
        self.members[member.member_id] = member
        before = NOTHING if old is None else old.owned
        after = member.owned
        if before == after:
            return
        for partition in before - after:
            if self.owners.get(partition) == member.member_id:
                del self.owners[partition]
        for partition in after - before:
            self.owners[partition] = member.member_id


def _classic(value: r.ClassicMemberMetadata | None) -> ClassicProtocolMetadata | None:
    if value is None:
        return None
    return ClassicProtocolMetadata(
        value.session_timeout_ms, tuple((protocol.name, protocol.metadata) for protocol in value.supported_protocols)
    )


def _own_times(value: r.MemberTimeouts | None) -> ConsumerTimes | None:
    if value is None:
        return None
    return ConsumerTimes(value.session_timeout_ms, value.heartbeat_interval_ms)


def _state(value: r.ConsumerGroupCurrentMemberAssignmentValue) -> MemberState:
    """Return the state. If a later release has written an unknown one, return a state in which the member waits."""
    with suppress(ValueError):
        return MemberState(value.state)
    if value.partitions_pending_revocation:
        return MemberState.UNREVOKED_PARTITIONS
    return MemberState.UNRELEASED_PARTITIONS


def _partitions(topics: Iterable[r.TopicPartitions]) -> Assignment:
    return frozenset(
        AssignedPartition(topic.topic_id, number)
        for topic in topics
        if topic.topic_id is not None
        for number in topic.partitions
    )


def by_topic(assignment: Assignment) -> Mapping[UUID, tuple[int, ...]]:
    """Return topic -> partition numbers, sorted."""
    numbers_by_topic: dict[UUID, list[int]] = {}
    for topic_id, number in sorted(assignment):
        numbers_by_topic.setdefault(topic_id, []).append(number)
    return {topic_id: tuple(numbers) for topic_id, numbers in numbers_by_topic.items()}
