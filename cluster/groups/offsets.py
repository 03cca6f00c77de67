"""Committed offsets of the groups of one coordinator. Pure.

Only offsets that are committed in the log can be read, so a failover never reverts one that a client has read
(KAFKA-5600).
"""

from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from itertools import batched
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.clocks.recorded_times import ClockLag
from ottla.cluster.groups.pending_offsets import PendingOffsets
from ottla.cluster.groups.records.group_record import GroupRecord, OffsetCommitKey, OffsetCommitValue
from ottla.cluster.groups.step import GroupStep
from ottla.records.transactions import Marker

OFFSETS_PER_STEP = 500
"""Takes a few milliseconds."""


class CommittedOffset(NamedTuple):
    """A committed offset. Its times are milliseconds since the Unix epoch."""

    offset: int
    leader_epoch: int
    metadata: str
    committed_wall_ms: int
    expires_wall_ms: int = -1
    """-1 if the configured retention time applies."""
    topic_id: UUID | None = None
    """The topic that had the name at the commit. An offset that was stored without it gets it when loaded."""


class OffsetPartition(NamedTuple):
    """A partition, identified by its topic's name as in the log."""

    topic: str
    partition: int


class CommittedOffsets:
    """Holds the offsets: group -> partition -> offset."""

    def __init__(self) -> None:
        self._groups: dict[str, dict[OffsetPartition, CommittedOffset]] = {}
        # group -> partition -> number of commits in progress.
        self._in_flight: dict[str, Counter[OffsetPartition]] = {}
        self._pending: dict[str, PendingOffsets[OffsetPartition, CommittedOffset]] = {}

    def of(self, group: str) -> Mapping[OffsetPartition, CommittedOffset]:
        """Return all offsets of a group."""
        return self._groups.get(group, {})

    def groups(self) -> Iterable[str]:
        """Return the groups that have offsets."""
        return self._groups.keys()

    def unstable(self, group: str) -> Collection[OffsetPartition]:
        """Return the partitions whose offsets an open transaction may still change (KIP-447)."""
        return self._pending[group].by_key if group in self._pending else ()

    def partitions(self, group: str) -> Collection[OffsetPartition]:
        """Return the partitions that have an offset or may be about to get one. A deletion must cover all of them."""
        return dict.fromkeys([*self.of(group), *self._in_flight.get(group, ()), *self.unstable(group)])

    def pending_producers(self, group: str) -> list[tuple[OffsetPartition, int]]:
        """Return the partitions whose offset is in an open transaction, each with the first such producer."""
        by_key = self._pending[group].by_key if group in self._pending else {}
        return [(topic_partition, next(iter(offsets))) for topic_partition, offsets in by_key.items()]

    def replay_pending(self, producer_id: int, record: GroupRecord) -> None:
        """Apply a record of an open transaction."""
        key, value = record
        assert isinstance(key, OffsetCommitKey)
        assert isinstance(value, OffsetCommitValue)
        pending = self._pending.setdefault(key.group, PendingOffsets())
        pending.add(producer_id, OffsetPartition(key.topic, key.partition), _offset_of(value))

    def end_transaction(self, marker: Marker) -> None:
        """Apply or drop the offsets of a transaction."""
        for group, pending in list(self._pending.items()):
            for topic_partition, position in pending.end(marker.producer.producer_id, commit=marker.commit).items():
                self.put(group, topic_partition, position)
            if not pending.by_key:
                del self._pending[group]

    def replay(self, key: OffsetCommitKey, value: OffsetCommitValue | None) -> None:
        """Apply a committed record."""
        topic_partition = OffsetPartition(key.topic, key.partition)
        if key.group in self._pending:
            self._pending[key.group].supersede(topic_partition)
        if value is None:
            offsets = self._groups.get(key.group)
            if offsets is not None:
                offsets.pop(topic_partition, None)
                if not offsets:
                    del self._groups[key.group]
            return
        self.put(key.group, topic_partition, _offset_of(value))

    def put(self, group: str, topic_partition: OffsetPartition, position: CommittedOffset) -> None:
        """Store a committed offset."""
        self._groups.setdefault(group, {})[topic_partition] = position

    def has_pending_commits(self, group: str) -> bool:
        """Return whether commits are in progress: then the known offsets are outdated."""
        return group in self._in_flight or group in self._pending

    def commit(self, group: str, offsets: Mapping[OffsetPartition, CommittedOffset]) -> GroupStep:
        """Store offsets. They can be read once they are committed."""
        records = [
            GroupRecord(
                OffsetCommitKey(group=group, topic=topic_partition.topic, partition=topic_partition.partition),
                OffsetCommitValue(
                    offset=position.offset,
                    leader_epoch=position.leader_epoch,
                    metadata=position.metadata,
                    commit_timestamp=position.committed_wall_ms,
                    expire_timestamp=position.expires_wall_ms,
                    topic_id=position.topic_id,
                ),
            )
            for topic_partition, position in offsets.items()
        ]
        if not records:
            return GroupStep()
        self._in_flight.setdefault(group, Counter()).update(offsets.keys())

        def commit_ended(_: object = None) -> GroupStep:
            left = self._in_flight.pop(group)
            left.subtract(offsets.keys())
            if left := +left:
                self._in_flight[group] = left
            return GroupStep()

        return GroupStep(records=records, on_commit=commit_ended, on_failure=commit_ended)

    def correct_times(self, behind: ClockLag) -> list[GroupStep]:
        """Rewrite offsets that were committed while the clock was behind; otherwise they would expire too soon.

        Offsets with a commit in progress are skipped, because their known values are outdated.
        """
        steps = []
        for group, known in self._groups.items():
            in_flight = {*self._in_flight.get(group, ()), *self.unstable(group)}
            noted = {
                topic_partition: position._replace(
                    committed_wall_ms=behind.corrected(position.committed_wall_ms),
                    expires_wall_ms=behind.corrected(position.expires_wall_ms),
                )
                for topic_partition, position in known.items()
                if topic_partition not in in_flight
            }
            changed = {
                topic_partition: corrected
                for topic_partition, corrected in noted.items()
                if corrected != known[topic_partition]
            }
            if changed:
                steps.append(self.commit(group, changed))
        return steps

    def match_topics(
        self, topic_id_of: Callable[[str], UUID | None], deleted: Container[str]
    ) -> Iterator[GroupStep | None]:
        """Delete in steps the loaded offsets whose topic is gone, and add the topic id to those that lack it.

        A coordinator knows every topic that its predecessors knew, so an unknown id is that of a deleted topic.
        `deleted` has the names that may have passed to a new topic. No request may come in between: a rewritten offset
        would replace its commit or deletion.
        """
        checked = 0
        for group in dict.fromkeys([*self._groups, *self._pending]):
            partitions = list(self.partitions(group))
            for part in batched(partitions, OFFSETS_PER_STEP, strict=False):
                with_id, tombstones = {}, []
                known, unstable = self.of(group), self.unstable(group)
                for partition in part:
                    topic_id = topic_id_of(partition.topic)
                    if partition in unstable:
                        # Offsets without an id belong to the present topic, unless that may be a new one.
                        ids = self._topic_ids(group, partition)
                        is_gone = topic_id not in ids if ids else topic_id is None or partition.topic in deleted
                        if is_gone:
                            tombstones.append(tombstone(group, partition))
                    elif known[partition].topic_id is None and topic_id and partition.topic not in deleted:
                        with_id[partition] = known[partition]._replace(topic_id=topic_id)
                    elif topic_id is None or known[partition].topic_id != topic_id:
                        tombstones.append(tombstone(group, partition))
                if with_id or tombstones:
                    yield self.commit(group, with_id)
                    yield GroupStep(records=tombstones)
                if (checked := checked + len(part)) >= 4 * OFFSETS_PER_STEP:
                    checked = 0
                    yield None

    def delete(self, group: str, partitions: Iterable[OffsetPartition]) -> GroupStep:
        """Delete the offsets of these partitions, which the caller has checked."""
        known = self.partitions(group)
        return GroupStep(records=[tombstone(group, partition) for partition in partitions if partition in known])

    def forget(self, topics: Mapping[str, UUID | None]) -> GroupStep:
        """Delete all offsets of deleted topics, so that a new topic with the same name is read from its start.

        `topics` has the ids of such new topics. Their offsets stay: a coordinator that learns late of a deletion may
        have loaded some. In the log, the tombstones follow commits that are in progress.
        """
        records = []
        for group in dict.fromkeys([*self._groups, *self._in_flight, *self._pending]):
            records += [
                tombstone(group, partition)
                for partition in self.partitions(group)
                if partition.topic in topics and topics[partition.topic] not in self._topic_ids(group, partition)
            ]
        return GroupStep(records=records)

    def _topic_ids(self, group: str, partition: OffsetPartition) -> set[UUID]:
        """Return the topic ids of a partition's committed offset, and of those in open transactions."""
        pending = self._pending[group].by_key.get(partition, {}) if group in self._pending else {}
        offsets = self.of(group).get(partition), *pending.values()
        return {offset.topic_id for offset in offsets if offset is not None and offset.topic_id is not None}

    def expired(
        self, group: str, *, wall_ms: int, retention_ms: int, since_wall_ms: int, subscribed: frozenset[str]
    ) -> list[GroupRecord]:
        """Return tombstones for the expired offsets of a group (KIP-211), except those of the subscribed topics.

        The retention counts from each commit, or from `since_wall_ms`, when the group became empty, if that is later.
        """
        tombstones = []
        for topic_partition, position in self.of(group).items():
            if topic_partition.topic in subscribed:
                continue
            if position.expires_wall_ms >= 0:
                is_expired = position.expires_wall_ms <= wall_ms
            else:
                begin = max(position.committed_wall_ms, since_wall_ms)
                is_expired = begin + retention_ms <= wall_ms
            if is_expired:
                tombstones.append(tombstone(group, topic_partition))
        return tombstones


def _offset_of(value: OffsetCommitValue) -> CommittedOffset:
    return CommittedOffset(
        value.offset, value.leader_epoch, value.metadata, value.commit_timestamp, value.expire_timestamp, value.topic_id
    )


def tombstone(group: str, topic_partition: OffsetPartition) -> GroupRecord:
    """Return the tombstone of an offset."""
    return GroupRecord(
        OffsetCommitKey(group=group, topic=topic_partition.topic, partition=topic_partition.partition), None
    )
