"""The coordinator of the groups and offsets in one partition of `__consumer_offsets`. Pure.

Requests return records and answers (`GroupStep`); `replay` applies committed records. Offsets become visible when
they are committed, so a client never reads one that is lost in a failover.
"""

import random
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from ottla.cluster.clocks.recorded_times import ClockLag
from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer import hosted
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import GroupIdNotFoundError, RebalanceInProgressError
from ottla.cluster.groups.offset_loader import OffsetLoader, is_offset_key
from ottla.cluster.groups.offsets import CommittedOffset, CommittedOffsets, OffsetPartition, tombstone
from ottla.cluster.groups.records.group_record import GroupRecord, OffsetCommitKey, OffsetCommitValue, decode_record
from ottla.cluster.groups.settings import GroupSettings
from ottla.cluster.groups.share.groups import ShareGroups
from ottla.cluster.groups.step import GroupStep
from ottla.cluster.groups.table import GroupTable
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.common.formats import unknown_format
from ottla.records.transactions import Marker, ProducerIdAndEpoch
from ottla.wire.messages.offset_commit import OffsetCommitRequest


class Coordinator:
    """Manages groups and their offsets. Refusals are raised as CoordinatorError before anything changes."""

    def __init__(self, settings: GroupSettings, rng: random.Random) -> None:
        self._context = CoordinatorContext(settings)
        self.groups = GroupTable(self._context, rng)
        self.offsets = CommittedOffsets()
        self._loader = OffsetLoader()
        self._deleted_topics: set[str] = set()
        """The names of deleted topics whose tombstones are not in the log yet."""
        self._deleted_groups: list[str] = []
        self._corrected = 0
        self._hosts: Mapping[int, int] = {}

    def configure(self, settings: GroupSettings) -> None:
        """Apply new settings; existing sessions continue unchanged."""
        self._context.settings = settings

    def update_topics(self, topics: TopicsSnapshot, deleted: Iterable[str] = ()) -> None:
        """Apply new topics, and remember the deleted ones for `delete_offsets_of_deleted_topics`."""
        self._context.topics = topics
        self._deleted_topics.update(deleted)

    def update_hosts(self, hosts: Mapping[int, int]) -> None:
        """Apply the live nodes and their epochs: members hosted on other nodes are gone."""
        self._hosts = hosts

    def members_of_lost_nodes(self) -> Iterator[tuple[str, list[str]]]:
        """Yield the members whose node is gone, by group."""
        for group_id, group in self.groups.consumer.groups.items():
            member_ids = hosted.members_of_lost_nodes(group.current, self._hosts)
            if member_ids:
                yield group_id, member_ids

    def expire_members(self, group_id: str, member_ids: Iterable[str], now: Timestamps) -> None:
        """Expire the sessions of missing members."""
        group = self.groups.consumer.groups.get(group_id)
        if group is not None:
            for member_id in member_ids:
                group.sessions.shorten_session(member_id, now.now_ms)

    def delete_offsets_of_deleted_topics(self) -> GroupStep:
        """Delete the offsets of deleted topics. If the log refuses the tombstones, the next call tries again."""
        deleted, self._deleted_topics = self._deleted_topics, set()
        if not deleted:
            return GroupStep()
        step = self.offsets.forget({name: self._context.topics.topic_id(name) for name in deleted})

        def try_again(_: object) -> GroupStep:
            self._deleted_topics.update(key.topic for key, _ in step.records if isinstance(key, OffsetCommitKey))
            return GroupStep()

        return GroupStep(records=step.records, on_failure=try_again)

    def read(self, key: bytes, value: bytes | None, now: Timestamps) -> None:
        """Load one record. For offsets, only the last record of each key is decoded, in `read_all`."""
        if is_offset_key(key):
            self._loader.load_record(key, value)
        else:
            record = decode_record(key, value)
            if record is None:
                raise unknown_format("a record of __consumer_offsets", f"type {int.from_bytes(key[:2])}")
            self.load(record, now)

    def read_all(self) -> Iterator[GroupStep | None]:
        """Decode and apply the loaded offsets in steps, and tie each to a topic's id."""
        yield from self._loader.replay(self.offsets)
        yield from self._loader.replay_pending(self.offsets)
        # The topics may change between the steps.
        yield from self.offsets.match_topics(lambda name: self._context.topics.topic_id(name), self._deleted_topics)  # noqa: PLW0108

    def read_pending(self, producer_id: int, key: bytes, value: bytes) -> None:
        """Load an offset of a transaction."""
        self._loader.load_pending(producer_id, key, value)

    def replay_pending(self, producer_id: int, records: Iterable[GroupRecord]) -> None:
        """Apply the offsets of an open transaction."""
        for record in records:
            self.offsets.replay_pending(producer_id, record)

    def end_transaction(self, marker: Marker) -> None:
        """Apply or drop the offsets of a transaction. The loader has them until `read_all`."""
        self._loader.load_marker(marker)
        self.offsets.end_transaction(marker)

    def replay(self, records: Iterable[GroupRecord]) -> None:
        """Apply committed offsets."""
        for key, value in records:
            if isinstance(key, OffsetCommitKey):
                assert value is None or isinstance(value, OffsetCommitValue)
                self.offsets.replay(key, value)

    def load(self, record: GroupRecord, now: Timestamps) -> None:
        """Apply a record written by an earlier coordinator, for a group or an offset."""
        if isinstance(record.key, OffsetCommitKey):
            self.replay((record,))
        else:
            self.groups.load(record, now)

    def loaded(self, now: Timestamps) -> GroupStep:
        """Start serving, and expire the sessions of members whose node is gone."""
        self.groups.loaded(now)
        for group_id, member_ids in self.members_of_lost_nodes():
            self.expire_members(group_id, member_ids, now)
        return self.delete_offsets_of_deleted_topics()

    def expire(self, group_id: str, now: Timestamps) -> GroupStep:
        """Process a group's timeouts that are due."""
        return self.groups.kind_of(group_id).expire(group_id, now)

    def next_deadline_ms(self, group_id: str) -> int | None:
        """Return when `expire` must be called for a group."""
        return self.groups.kind_of(group_id).next_deadline_ms(group_id)

    def deadlines(self) -> Iterator[tuple[str, int]]:
        """Yield the next deadline of every group that has one."""
        for group_id in self.groups.names():
            at_ms = self.groups.kind_of(group_id).next_deadline_ms(group_id)
            if at_ms is not None:
                yield group_id, at_ms

    def exists(self, group_id: str) -> bool:
        """Return whether a group has or had members, or has offsets."""
        return group_id in self.groups or bool(self.offsets.of(group_id) or self.offsets.unstable(group_id))

    def group_ids(self) -> list[str]:
        """Return all groups, including those that only have offsets."""
        return list(dict.fromkeys([*self.groups.names(), *self.offsets.groups()]))

    def share_groups(self, group_id: str) -> ShareGroups:
        """Return the share groups, unless another kind of group has this id. Raises GroupIdNotFoundError."""
        is_taken = self.exists(group_id) or self.offsets.has_pending_commits(group_id)
        if is_taken and group_id not in self.groups.share.groups:
            raise GroupIdNotFoundError(f"Group {group_id} is not a share group.")
        return self.groups.share

    def check_commit(self, request: OffsetCommitRequest, now: Timestamps) -> None:
        """Check that the client may commit these offsets."""
        has_offsets = bool(self.offsets.of(request.group_id))
        self.groups.kind_of(request.group_id).check_commit(request, now, has_offsets=has_offsets)

    def commit(
        self,
        group_id: str,
        offsets: Mapping[OffsetPartition, CommittedOffset],
        request: OffsetCommitRequest,
        now: Timestamps,
        producer: ProducerIdAndEpoch | None = None,
    ) -> GroupStep:
        """Store offsets. They can be read once they are committed, and so is the transaction of `producer`, if any."""
        if producer is None or group_id in self.groups.share.groups:
            self.check_commit(request, now)
        # A producer from before KIP-447 names no member, and is fenced by its transactional id alone.
        elif request.generation_id_or_member_epoch >= 0 or request.member_id or request.group_instance_id:
            # The member has the current generation. A producer cannot wait for the assignment, as a consumer would.
            with suppress(RebalanceInProgressError):
                self.check_commit(request, now)
        # A topic may have been deleted since the request was checked. Its tombstones would precede this commit.
        topic_id_of = self._context.topics.topic_id
        offsets = {key: offset for key, offset in offsets.items() if offset.topic_id in (None, topic_id_of(key.topic))}
        if self._deleted_topics and (names := self._deleted_topics.intersection(key.topic for key in offsets)):
            # The tombstones would follow this commit, and delete it.
            raise CoordinatorNotAvailableError(f"the offsets of the deleted topic {min(names)} still exist: try again")
        step = self.offsets.commit(group_id, offsets)
        step.producer = producer
        return step

    def delete_group(self, group_id: str) -> GroupStep:
        """Delete a group without members, and its offsets. It disappears when the deletion is committed."""
        if not self.exists(group_id):
            raise GroupIdNotFoundError(f"there is no group {group_id}")
        offsets = self.offsets.partitions(group_id)
        step = self.groups.kind_of(group_id).delete(group_id)
        step.records[:0] = [tombstone(group_id, topic_partition) for topic_partition in offsets]
        remove_group = step.on_commit or GroupStep

        def deleted() -> GroupStep:
            self._deleted_groups.append(group_id)
            return remove_group()

        step.on_commit = deleted
        return step

    def take_deleted_groups(self) -> list[str]:
        """Return the groups that were deleted or have expired since the last call."""
        deleted, self._deleted_groups = self._deleted_groups, []
        return deleted

    def check_delete_offsets(self, group_id: str) -> None:
        """Check that offsets of a group may be deleted. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        if not self.exists(group_id):
            raise GroupIdNotFoundError(f"there is no group {group_id}")
        self.groups.kind_of(group_id).check_delete_offsets(group_id)

    def correct_times(self, behind: Sequence[ClockLag]) -> Iterator[GroupStep]:
        """Rewrite offsets that were committed while the clock was behind.

        `behind` has all corrections of the clock, in order, including those that earlier calls have applied.
        """
        for lag in behind[self._corrected :]:
            yield from self.offsets.correct_times(lag)
        self._corrected = len(behind)

    def expire_offsets(self, now: Timestamps, restored_wall_ms: int = 0) -> list[GroupStep]:
        """Delete offsets that were unused for the retention time, and groups that are empty without them."""
        steps = []
        for group_id in self.group_ids():
            if self.offsets.has_pending_commits(group_id):
                # A commit is pending. The known offsets are outdated, and a tombstone would delete the new one.
                continue
            records = self._expired(group_id, now, restored_wall_ms)
            left = len(self.offsets.of(group_id)) - len(records)
            if not left and self.groups.kind_of(group_id).is_abandoned(group_id):
                steps.append(self.delete_group(group_id))
            elif records:
                steps.append(GroupStep(records=records))
        return steps

    def _expired(self, group_id: str, now: Timestamps, restored_wall_ms: int) -> list[GroupRecord]:
        retention = self.groups.kind_of(group_id).offset_retention(group_id)
        if retention is None:
            # Nothing expires while it is unknown which topics are read (KAFKA-13636).
            return []
        return self.offsets.expired(
            group_id,
            wall_ms=now.wall_ms,
            retention_ms=self._context.settings.offsets_retention_ms,
            since_wall_ms=max(retention.empty_since_wall_ms, restored_wall_ms),
            subscribed=retention.subscribed,
        )
