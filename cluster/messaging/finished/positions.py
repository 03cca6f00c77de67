"""How far all groups have finished a partition. Pure.

A group belongs to a topic if a member has subscribed to it, or if the group has a position in any of its partitions.
It then holds every partition: at its commit, or at the start. So a group that is away loses nothing of new partitions.

A commit passes records that wait in a retry log or among the dead letters, because these have copies. A share group
has no such copies, so it holds the records that it has given up.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.services.delete_records import Finished, Hold
from ottla.cluster.shares.core.records import GIVEN_UP_MAX, SharePartitionKey, ShareSnapshot

NO_POSITION = -1


class SurveyedTopic(NamedTuple):
    """A topic as the asking node knows it. The coordinator's own metadata may be older."""

    topic_id: UUID
    partitions: int


class GroupPosition(NamedTuple):
    """Where a group continues in a partition."""

    group: str
    topic_id: UUID
    partition: int
    offset: int = NO_POSITION
    leader_epoch: int = -1
    """An epoch in which the records before the offset were in the log; -1 if the group does not say."""
    given_up: Sequence[int] = ()
    """As in `ShareSnapshot`."""


def group_positions(
    coordinator: Coordinator, group: str, topics: Mapping[str, SurveyedTopic]
) -> Iterator[GroupPosition | SharePartitionKey]:
    """Yield a group's position in each partition that it holds. For a share group, yield the key that stores it."""
    names = {partition.topic for partition in coordinator.offsets.partitions(group)}
    names |= coordinator.groups.kind_of(group).subscribed_topics(group)
    shared = coordinator.groups.share.groups[group].committed.topics if group in coordinator.groups.share.groups else {}
    names |= {topic.name for topic in shared.values()}
    for name in sorted(names & topics.keys()):
        topic_id, partitions = topics[name]
        stored = shared[topic_id].initialized - shared[topic_id].initializing if topic_id in shared else frozenset()
        for number in range(partitions):
            commit = coordinator.offsets.of(group).get(OffsetPartition(name, number))
            if number in stored:
                yield SharePartitionKey(group, topic_id, number)
            elif commit is not None and commit.topic_id == topic_id:
                yield GroupPosition(group, topic_id, number, commit.offset, commit.leader_epoch)
            else:
                yield GroupPosition(group, topic_id, number)


def share_position(key: SharePartitionKey, snapshot: ShareSnapshot | None) -> GroupPosition:
    """Return the position that a share group has stored."""
    if snapshot is None:
        return GroupPosition(*key)
    return GroupPosition(*key, snapshot.start_offset, snapshot.leader_epoch, snapshot.given_up)


def finished(positions: Iterable[GroupPosition], offsets: range, common_end: Callable[[int], int]) -> Finished:
    """Return how far the groups have finished a log that has these committed offsets.

    `common_end` returns up to where the log still has the records of a leader epoch. After an unclean election, a
    position beyond that says nothing about the records that have these offsets now.
    """
    holds = (_hold(position, offsets, common_end) for position in positions)
    return min(holds, default=Finished(offsets.start, Hold.NO_GROUP), key=lambda hold: hold.offset)


def _hold(position: GroupPosition, offsets: range, common_end: Callable[[int], int]) -> Finished:
    group, given_up = position.group, position.given_up
    if position.offset < 0:
        return Finished(offsets.start, Hold.NO_POSITION, group)
    offset = position.offset if position.leader_epoch < 0 else min(position.offset, common_end(position.leader_epoch))
    if offset > offsets.stop:
        return Finished(offsets.start, Hold.BEYOND_END, group)
    if kept := [each for each in given_up if each >= offsets.start]:
        # A full list has forgotten earlier ones, unless these are deleted already.
        is_complete = len(given_up) < GIVEN_UP_MAX or given_up[0] < offsets.start
        if (first := min(kept) if is_complete else offsets.start) <= offset:
            return Finished(first, Hold.GIVEN_UP, group)
    return Finished(max(offset, offsets.start), Hold.UNFINISHED, group)
