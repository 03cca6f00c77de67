"""The state of a share group as an immutable value, its assignor, and the records that store it."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple
from uuid import UUID

from msgspec import Struct
from msgspec.structs import replace

from ottla.cluster.groups.records import share as stored
from ottla.cluster.groups.records.consumer import TopicPartitions
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.cluster.security.caller import ANONYMOUS

ASSIGNOR = "simple"
DELETED_TOPICS_MAX = 1_000
"""The most names of deleted topics that a group remembers."""
SharePartitions = Mapping[UUID, Iterable[int]]
"""Partition numbers by topic id."""


class ShareMember(NamedTuple):
    """A member, as its two records have it."""

    subscription: stored.ShareGroupMemberMetadataValue
    assignment: stored.ShareGroupCurrentMemberAssignmentValue


NEW_MEMBER = ShareMember(stored.ShareGroupMemberMetadataValue(), stored.ShareGroupCurrentMemberAssignmentValue())


class GroupTopic(NamedTuple):
    """The share-partitions of a group in one topic. A deleted topic has none."""

    name: str
    initializing: frozenset[int] = frozenset()
    """Their states are being created, reset or deleted. No member gets them."""
    initialized: frozenset[int] = frozenset()
    """These have a start offset: the stored one, or else the start of the log. They stay here during a reset or a
    deletion, so that the group skips nothing if that is interrupted."""

    @property
    def partitions(self) -> frozenset[int]:
        """All partitions that may have a state."""
        return self.initializing | self.initialized


class ShareGroupState(Struct, frozen=True):
    """A share group. Its epoch increases whenever the assignment may change."""

    epoch: int = 0
    members: Mapping[str, ShareMember] = {}
    topics: Mapping[UUID, GroupTopic] = {}
    owner: str = ANONYMOUS
    """The principal that has created it. The group and its states count against that principal's part of the limits."""
    has_forgotten_topics: bool = False
    """Whether it has had more than DELETED_TOPICS_MAX deleted topics. It may then have read a topic of any name."""

    @property
    def phase(self) -> str:
        """Kafka's name for the group's state."""
        return "Stable" if self.members else "Empty"

    def subscribed_topics(self) -> frozenset[str]:
        """Return the topics to which any member has subscribed."""
        return frozenset().union(*(member.subscription.subscribed_topic_names for member in self.members.values()))

    def with_member(self, member_id: str, member: ShareMember) -> ShareGroupState:
        """Return the state with a new or changed member."""
        old = self.members.get(member_id)
        is_same = old and old.subscription.subscribed_topic_names == member.subscription.subscribed_topic_names
        return replace(self, epoch=self.epoch + (not is_same), members={**self.members, member_id: member})

    def without_members(self, member_ids: Iterable[str]) -> ShareGroupState:
        """Return the state without some members."""
        members = dict(self.members)
        for member_id in member_ids:
            del members[member_id]
        return replace(self, epoch=self.epoch + 1, members=members)

    def with_topics(self, topics: Mapping[UUID, GroupTopic]) -> ShareGroupState:
        """Return the state with other share-partitions."""
        return self if topics == self.topics else replace(self, epoch=self.epoch + 1, topics=topics)

    def following(self, existing: TopicsSnapshot, names: Collection[str]) -> ShareGroupState:
        """Return the state with all partitions of the named topics, and without those of deleted topics.

        Once the group reads a topic, it skips nothing under that name, whichever members are running. So partitions
        that are added start at their first record, and so do those of a topic that is created again or restored.
        """
        read = {topic.name for topic in self.topics.values() if topic.initialized or not topic.initializing}
        topics, deleted = {}, []
        for topic_id, topic in self.topics.items():
            if existing.topic_id(topic.name) == topic_id:
                topics[topic_id] = topic
            elif topic.name not in names or topic.name not in existing.by_name:
                deleted.append(topic_id)
        # The names that were deleted first are forgotten first, unless they have subscribers.
        deleted.sort(key=lambda key: bool(self.topics[key].partitions) or self.topics[key].name in names)
        topics |= {key: GroupTopic(self.topics[key].name) for key in deleted[-DELETED_TOPICS_MAX:]}
        for name in sorted(existing.by_name.keys() & names):
            image = existing.by_name[name]
            topic = topics.get(image.topic_id, GroupTopic(name))
            if len(topic.initialized) < len(image.partitions):
                added = frozenset(image.partitions) - topic.partitions
                topics[image.topic_id] = (
                    topic._replace(initialized=topic.initialized | added)
                    if name in read or self.has_forgotten_topics
                    else topic._replace(initializing=topic.initializing | added)
                )
        state = self.with_topics(topics)
        return replace(state, has_forgotten_topics=True) if len(deleted) > DELETED_TOPICS_MAX else state

    def marked(self, partitions: SharePartitions, *, is_initialized: bool) -> ShareGroupState:
        """Return the state in which those of these partitions that the group has are initialized, or initializing."""
        topics = dict(self.topics)
        for topic_id, numbers in partitions.items():
            if (topic := topics.get(topic_id)) is not None:
                known = topic.partitions.intersection(numbers)
                topics[topic_id] = (
                    GroupTopic(topic.name, topic.initializing - known, topic.initialized | known)
                    if is_initialized
                    else topic._replace(initializing=topic.initializing | known)
                )
        return self.with_topics(topics)

    def initializing(self, member_id: str) -> dict[UUID, frozenset[int]]:
        """Return the partitions of a member's topics that cannot be assigned yet."""
        names = self.members[member_id].subscription.subscribed_topic_names
        return {
            topic_id: topic.initializing
            for topic_id, topic in self.topics.items()
            if topic.initializing and topic.name in names
        }

    def target_assignment(self, member_id: str) -> tuple[TopicPartitions, ...]:
        """Return the partitions that a member should fetch.

        Each subscriber of a topic gets an equal stretch of its partitions, and every partition that this touches. For
        example, three members get {0}, {0, 1} and {1} of two partitions. So each can do the same amount of work.
        """
        subscribers, earlier = Counter[str](), Counter[str]()
        for other_id, other in self.members.items():
            subscribers.update(other.subscription.subscribed_topic_names)
            if other_id < member_id:
                earlier.update(other.subscription.subscribed_topic_names)
        names, assignment = frozenset(self.members[member_id].subscription.subscribed_topic_names), []
        for topic_id, topic in self.topics.items():
            if topic.name in names and (partitions := sorted(topic.initialized - topic.initializing)):
                rank, count = earlier[topic.name], subscribers[topic.name]
                first, last = rank * len(partitions) // count, ((rank + 1) * len(partitions) - 1) // count
                assignment.append(TopicPartitions(topic_id=topic_id, partitions=tuple(partitions[first : last + 1])))
        return tuple(assignment)

    def replayed(self, record: GroupRecord) -> ShareGroupState:
        """Return the state after a stored record."""
        key, value = record
        if isinstance(key, stored.ShareGroupMetadataKey):
            metadata = value if isinstance(value, stored.ShareGroupMetadataValue) else stored.ShareGroupMetadataValue()
            return replace(
                self, epoch=metadata.epoch, owner=metadata.owner, has_forgotten_topics=metadata.has_forgotten_topics
            )
        if isinstance(key, stored.ShareGroupStatePartitionMetadataKey):
            assert value is None or isinstance(value, stored.ShareGroupStatePartitionMetadataValue)
            return replace(self, topics={} if value is None else _decoded_topics(value))
        assert isinstance(key, stored.ShareGroupMemberMetadataKey | stored.ShareGroupCurrentMemberAssignmentKey)
        members = dict(self.members)
        member = members.pop(key.member_id, NEW_MEMBER)
        if isinstance(value, stored.ShareGroupMemberMetadataValue):
            members[key.member_id] = member._replace(subscription=value)
        elif isinstance(value, stored.ShareGroupCurrentMemberAssignmentValue):
            members[key.member_id] = member._replace(assignment=value)
        return replace(self, members=members)


NO_GROUP = ShareGroupState()
"""The state before a group's creation and after its deletion."""


def changed_records(group_id: str, old: ShareGroupState, new: ShareGroupState) -> Iterator[GroupRecord]:
    """Yield the records that turn one state of a group into another."""
    for member_id in {**old.members, **new.members}:
        before, after = old.members.get(member_id, (None, None)), new.members.get(member_id, (None, None))
        if after[0] != before[0]:
            yield GroupRecord(stored.ShareGroupMemberMetadataKey(group=group_id, member_id=member_id), after[0])
        if after[1] != before[1]:
            key = stored.ShareGroupCurrentMemberAssignmentKey(group=group_id, member_id=member_id)
            yield GroupRecord(key, after[1])
    if new.topics != old.topics:
        yield GroupRecord(stored.ShareGroupStatePartitionMetadataKey(group=group_id), _encoded_topics(new.topics))
    if new.epoch != old.epoch:
        value = stored.ShareGroupMetadataValue(
            epoch=new.epoch, owner=new.owner, has_forgotten_topics=new.has_forgotten_topics
        )
        yield GroupRecord(stored.ShareGroupMetadataKey(group=group_id), value if new.epoch else None)


def _encoded_topics(topics: Mapping[UUID, GroupTopic]) -> stored.ShareGroupStatePartitionMetadataValue | None:
    def listed(partitions: Mapping[UUID, frozenset[int]]) -> tuple[stored.TopicPartitionsInfo, ...]:
        return tuple(
            stored.TopicPartitionsInfo(topic_id=key, topic_name=topics[key].name, partitions=tuple(sorted(numbers)))
            for key, numbers in partitions.items()
        )

    if not topics:
        return None
    return stored.ShareGroupStatePartitionMetadataValue(
        initializing_topics=listed({key: topic.initializing for key, topic in topics.items() if topic.initializing}),
        initialized_topics=listed({key: topic.initialized for key, topic in topics.items()}),
    )


def _decoded_topics(value: stored.ShareGroupStatePartitionMetadataValue) -> dict[UUID, GroupTopic]:
    topics = {
        topic.topic_id: GroupTopic(topic.topic_name, frozenset(topic.partitions)) for topic in value.initializing_topics
    }
    for topic in value.initialized_topics:
        known = topics.get(topic.topic_id, GroupTopic(topic.topic_name))
        topics[topic.topic_id] = known._replace(initialized=frozenset(topic.partitions))
    return topics
