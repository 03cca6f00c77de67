"""Reads the partitions of a topic in turn, and keeps the cursor that says how far it has come.

Each partition is in one of these states:

- *ready*: it may have records, and waits for its turn.
- *open*: its batches are in memory. Only one partition is open, so a reader holds one large read at most.
- *waiting*: it is at its end, or has no leader. `RecordWaits` makes it ready again, and the others continue meanwhile.
- *done*: it has caught up, and the client wants no more.

Reading batches does not move the cursor, so they can be dropped at any time. The cursor must never pass a record that
the caller has not seen: each read names the topic id and the last leader epoch, and the replica checks both. The only
exception is a deleted record that the client wants to skip, and `skipped_partitions` then reports it.

A tombstone that compaction has removed is such a record, too, but only its time can tell: see `sync_times`. So each
read also says how long ago the reader was at the end. Waits are shared and say nothing, so a partition waits only if
it has just been at its end, or if its read has failed.

Compaction may also remove a record that was there when the call began, in favour of a later one. A reader that stopped
at the original end would have neither. So the end moves behind all records that may have replaced unread ones.
"""

import asyncio
import copy
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import islice
from typing import NamedTuple

from ottla.cluster.messaging.log_access.batch_read import WAIT_MS, BatchRead
from ottla.cluster.messaging.log_access.dependencies import NotServingError, ReadDependencies
from ottla.cluster.messaging.log_access.log_continuity import Continuation, TopicRecreatedError
from ottla.cluster.messaging.log_access.lost_records import LostRecordsError, confirmed_loss
from ottla.cluster.messaging.log_access.partition_leader_client import ReadBatches
from ottla.cluster.messaging.reading.cursor import Coverage, Cursor, Position
from ottla.cluster.messaging.reading.open_batches import SHARED_BYTES_MAX, OpenBatches
from ottla.cluster.messaging.reading.read_options import ReadOptions, check_partition_count
from ottla.cluster.messaging.reading.record_waits import RecordWaits
from ottla.cluster.messaging.reading.start_positions import PartitionStart, StartFinder
from ottla.cluster.messaging.reading.sync_times import SyncTimes
from ottla.cluster.peers.rpc import ATTEMPT_S
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal, UnknownTopicError
from ottla.kraft.metadata.image import TopicImage

AT_END_MS = 500
"""A partition whose end was seen longer ago, because the client is slow, is read again before it waits."""
OPEN_TRANSACTIONS_MAX = 10


class _Waiting(NamedTuple):
    query: ReadBatches
    read: BatchRead


class TopicReader:
    """The state of one Read call. It checks no rights."""

    def __init__(
        self,
        dependencies: ReadDependencies,
        waits: RecordWaits,
        options: ReadOptions,
        topic: TopicImage,
        starts: Mapping[int, PartitionStart],
        *,
        coverage: Coverage,
        reads_whole_topic: bool,
        began_ms: int,
    ) -> None:
        """`starts` has the partitions to read. The reader has caught up at their end offsets, which were found after
        `began_ms`.
        """
        self._node = dependencies
        self._waits = waits
        self._options = options
        self._topic = topic
        self._stops_at_end = options.stops_at_end
        self._follows_new_partitions = reads_whole_topic and not options.stops_at_end
        # The client's cursor keeps the positions of the partitions that this call does not read.
        earlier = options.cursor or Cursor(topic.topic_id, reads_whole_topic, {})
        positions = earlier.positions | {index: start.position for index, start in starts.items()}
        self._cursor = Cursor(topic.topic_id, earlier.is_whole_topic, positions, coverage)
        start_ms = began_ms if options.cursor is None else earlier.synced_ms or 0
        self._times = SyncTimes(
            starts, start_ms, is_new=options.cursor is None, has_others=len(positions) > len(starts)
        )
        for index, (position, end, _) in starts.items():
            if position.offset < end:
                self._times.note_end(index, end, began_ms)
            else:
                self._times.note_at_end(index, began_ms)
                self._times.note_position(index, position.offset)
        self.has_moved = False
        """Whether the cursor has changed. The caller resets this when it sends the cursor."""
        self.skipped_partitions = [index for index, start in starts.items() if start.has_skipped]
        """Where the cursor has passed deleted records. The caller sends this with the cursor, and empties it."""
        self._end_offsets = {index: end for index, (position, end, _) in starts.items() if position.offset < end}
        """Of the partitions that have not caught up."""
        self._ready = dict.fromkeys(self._end_offsets if options.stops_at_end else starts)
        """In the order of their turns. None of them is open or in `_waiting`."""
        self._waiting: dict[int, _Waiting] = {}
        """The longest wait comes first."""
        self._held_offsets: dict[int, int] = {}
        """Where the reader's own latest read of a partition has seen an open transaction, or -1. A wait at another node
        reports that only after seconds."""
        self._failed: set[int] = set()
        """The partitions whose latest read has failed."""
        self._refusal: Refusal | None = None
        """The first error of a wait, which `check_topic` raises."""
        self._shared: OpenBatches | None = None
        """What a wait has read for a ready partition. Only one is kept, because the client may be slow."""
        self.batches: OpenBatches | None = None
        self.changed = asyncio.Event()
        """Set when the caller should look at `check_topic` and `has_work` again."""

    @property
    def has_work(self) -> bool:
        """Whether a partition is open or ready."""
        return self.batches is not None or bool(self._ready)

    @property
    def has_caught_up(self) -> bool:
        """Whether the cursor has reached the end offsets."""
        return not self._end_offsets

    @property
    def original_partitions(self) -> int:
        """The number of partitions before the topic gained any."""
        return self._topic.original_partitions or len(self._topic.partitions)

    def cursor_text(self) -> str:
        """Return the cursor for a response."""
        self._note_waiting(self._waiting)
        self._cursor.synced_ms = self._times.oldest_ms()
        return self._cursor.to_text()

    def open_transactions(self) -> dict[int, int]:
        """Return the offsets of the open transactions at which the reader has waited longest, by partition."""
        held = (
            (index, query.offset)
            for index, (query, read) in self._waiting.items()
            if query.offset < read.high_watermark or query.offset == self._held_offsets.get(index)
        )
        return dict(islice(held, OPEN_TRANSACTIONS_MAX))

    def _note_waiting(self, partitions: Iterable[int]) -> None:
        """Count waiting partitions as being at their ends, unless the node may be cut off from new records."""
        if self._node.lease.holds:
            now_ms = self._node.clock.wall_ms()
            for index in partitions:
                if index not in self._failed:
                    self._times.note_at_end(index, now_ms)

    def check_topic(self) -> None:
        """Add the topic's new partitions. Raises OttlaError if the reader cannot continue at this node."""
        if self._node.lease.has_lost_cluster:
            raise NotServingError("this node has lost its cluster: continue at another node, with the last cursor")
        topic = self._node.metadata_view.image.topics_by_name.get(self._topic.name)
        if topic is None:
            raise UnknownTopicError(f"the topic {self._topic.name} was deleted")
        if topic is not self._topic:
            self._apply_topic(topic)
        if self._refusal is not None:
            raise self._refusal.to_error()

    def _apply_topic(self, topic: TopicImage) -> None:
        if topic.topic_id != self._cursor.topic_id:
            raise TopicRecreatedError(topic.name)
        for index in self._end_offsets:
            if topic.partitions[index].unclean_epoch != self._topic.partitions[index].unclean_epoch:
                # The log may never reach the old end offset again.
                raise NotServingError(f"{topic.name}-{index} had an unclean election: call again with the last cursor")
        if self._options.key_partition_only:
            self._options.check_key_has_not_moved(topic, self._cursor)
        if self._follows_new_partitions:
            check_partition_count(topic.name, topic.partitions)
            for index in range(len(self._topic.partitions), len(topic.partitions)):
                self._times.note_at_end(index, self._node.clock.wall_ms())
                self._move_cursor(index, Position(0))
                self._ready[index] = None
        self._topic = topic

    async def open_batches(self, max_bytes: int) -> None:
        """Read the next ready partition. `batches` stays None if it has no records now. Raises OttlaError."""
        assert self.batches is None
        partition = next(iter(self._ready))
        del self._ready[partition]
        if (shared := self._shared) is not None and shared.partition == partition:
            self._shared = None
            if shared.size <= max_bytes and partition not in self._end_offsets:
                self._failed.discard(partition)
                self.batches = copy.copy(shared)
                return
        query = self._query(partition, max_bytes, 0, self._age_ms(partition))
        if loss := confirmed_loss(self._node.metadata_view.image, query.topic, partition, query.offset):
            raise LostRecordsError(
                f"the offsets {loss.start_offset} to {loss.end_offset - 1} of {query.topic}-{partition} are lost in "
                "the object store: see `ottla backup status`"
            )
        asked_ms, read = self._node.clock.wall_ms(), BatchRead(self._node, query)
        try:
            fetched = await read.fetch_batches(ATTEMPT_S)
        except OttlaError as error:
            if self._may_skip(error.code):
                await self._skip_deleted(partition)
                return
            if not error.retriable or partition in self._failed:
                self.check_topic()
                raise
            # The wait keeps trying, without holding up the other partitions.
            self._failed.add(partition)
            self._wait_for_records(partition)
            return
        self._failed.discard(partition)
        if partition in self._end_offsets:
            # After an unclean election, the log may end before its superseding records.
            superseding_offset = min(read.superseding_offset, fetched.last_stable_offset)
            self._end_offsets[partition] = max(self._end_offsets[partition], superseding_offset)
        self._times.note_end(partition, fetched.last_stable_offset, asked_ms)
        is_held = fetched.last_stable_offset < fetched.high_watermark
        self._held_offsets[partition] = fetched.last_stable_offset if is_held else -1
        if not len(fetched.batches):
            self._times.note_position(partition, query.offset)
            self._wait_for_records(partition)
            return
        end_offset = (
            min(fetched.next_offset, self._end_offsets[partition]) if self._stops_at_end else fetched.next_offset
        )
        self.batches = OpenBatches(fetched, query.offset, end_offset, self._options.keys)

    def _may_skip(self, code: int) -> bool:
        return self._options.skips_deleted and code == ErrorCode.OFFSET_OUT_OF_RANGE

    async def _skip_deleted(self, partition: int) -> None:
        ask_leader = partial(self._node.leaders.call, timeout_s=ATTEMPT_S)
        finder = StartFinder(ask_leader, self._options, self._cursor.topic_id, self._node.metadata_view.image.offset)
        start = await finder.check_or_skip(partition, self._cursor.positions[partition])
        if start.has_skipped:
            self.skipped_partitions.append(partition)
        self._move_cursor(partition, start.position)
        if not self._is_done(partition):
            self._ready[partition] = None

    def _move_cursor(self, partition: int, position: Position) -> None:
        self.has_moved |= self._cursor.positions.get(partition) != position
        self._cursor.positions[partition] = position
        self._times.note_position(partition, position.offset)
        if partition in self._end_offsets and position.offset >= self._end_offsets[partition]:
            del self._end_offsets[partition]

    def _is_done(self, partition: int) -> bool:
        return self._stops_at_end and partition not in self._end_offsets

    def advance_cursor(self, count: int) -> None:
        """Move past `count` decoded records. If there were none, move past the markers and gaps after the last one."""
        batches = self.batches
        assert batches is not None
        assert count or not batches.records
        partition = batches.partition
        offset = batches.records[count - 1].offset + 1 if count else batches.end_offset
        batches.records = batches.records[count:]
        self._move_cursor(partition, Position(offset, batches.epochs.epoch_at(offset - 1)))
        if offset < batches.end_offset:
            return
        self.batches = None
        if self._is_done(partition):
            return
        if batches.is_last and self._age_ms(partition) <= AT_END_MS:
            self._wait_for_records(partition)
        else:
            self._ready[partition] = None

    def drop_batches(self) -> None:
        """Free the open batches. Their remaining records are read again."""
        if self.batches is not None:
            self._ready[self.batches.partition] = None
            self.batches = None

    def close(self) -> None:
        """Stop waiting for records."""
        for query, _ in self._waiting.values():
            self._waits.remove_waiter(query, self._on_readable)
        self._waiting.clear()
        self.batches = None

    def _age_ms(self, partition: int) -> int:
        return 0 if self._options.skips_deleted else self._times.age_ms(partition, self._node.clock.wall_ms())

    def _query(self, partition: int, max_bytes: int, wait_ms: int, age_ms: int) -> ReadBatches:
        offset, last_epoch = self._cursor.positions[partition]
        continuation = Continuation(self._cursor.topic_id, last_epoch, age_ms)
        return ReadBatches(self._topic.name, partition, offset, max_bytes, wait_ms, continuation)

    def _wait_for_records(self, partition: int) -> None:
        age_ms = self._age_ms(partition) if partition in self._failed else 0
        query = self._query(partition, SHARED_BYTES_MAX, WAIT_MS, age_ms)
        self._waiting[partition] = _Waiting(query, self._waits.add_waiter(query, self._on_readable))

    def _on_readable(self, partition: int, shared: OpenBatches | None, refusal: Refusal | None) -> None:
        del self._waiting[partition]
        if refusal is None:
            self._note_waiting([partition])
        self._ready[partition] = None
        self._shared = self._shared or shared
        # If records were deleted, the next read gets the same error, and skips them.
        if refusal is not None and not self._may_skip(refusal.code):
            self._refusal = self._refusal or refusal
        self.changed.set()
