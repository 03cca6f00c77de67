"""The state of one log: its segments, start and end, how far it is durable, and whether it is fenced.

The operations on a log are in higher modules: `log_append`, `log_lookup`, `log_truncation`, `log_maintenance`,
`compaction`. They read these fields and change them only through the methods here, which keep them consistent. So do
other packages, as `PartitionLog.state`. But they never call `append`, `truncate` or `replace`, which check nothing.

A log is *fenced*, or offline, after an I/O error. `compaction` defines *dirty*, *supersede* and *purge*, and
`segment_name` defines *sequence* and *void*.
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import Protocol

from ottla.errors import OttlaError
from ottla.records.buffer import Buffer
from ottla.storage.disk import shortage
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import LogDamagedError, LogOfflineError, OffsetOutOfRangeError, SegmentDamagedError
from ottla.storage.indexes.offset_index import RELATIVE_OFFSET_MAX
from ottla.storage.leader_epochs import UNDEFINED, EpochEnd, LeaderEpochs
from ottla.storage.log_config import LogConfig
from ottla.storage.log_damage import LogDamage
from ottla.storage.log_flush import FlushState, FlushTicket
from ottla.storage.producers.producer_state import ProducerStates
from ottla.storage.producers.recent_snapshots import RecentSnapshots, replay_cost
from ottla.storage.segment import Placed, Segment
from ottla.storage.segment_files import SegmentFiles
from ottla.storage.segment_name import SegmentName

_base_offset = attrgetter("base_offset")


class PublishedOffsets(Protocol):
    """Has a log's start and end as attributes that only `LogState` writes.

    They are read several times for each append and fetch, and a property would take ten times as long.
    """

    local_start_offset: int
    log_end_offset: int


class LogState:
    """Owns the fields of one log: nothing else writes them."""

    __slots__ = (
        "_published",
        "_purged_offset",
        "clock_ms",
        "config",
        "damage",
        "disk",
        "epochs",
        "files",
        "first_dirty_offset",
        "flush_state",
        "folder",
        "knows_superseding_end",
        "local_start_offset",
        "log_end_offset",
        "metadata_level",
        "offline",
        "producers",
        "purges",
        "recovery_cost",
        "segments",
        "sequence",
        "snapshots",
        "superseding_end",
        "truncations",
    )

    def __init__(
        self,
        files: SegmentFiles,
        config: LogConfig,
        segments: list[Segment],
        *,
        local_start_offset: int,
        synced_offset: int,
        first_dirty_offset: int,
        sequence: int,
        epochs: LeaderEpochs,
        producers: ProducerStates,
        clock_ms: int,
        purged_offset: int = 0,
        superseding_end: EpochEnd = UNDEFINED,
        knows_superseding_end: bool = True,
        snapshots: RecentSnapshots | None = None,
        recovery_cost: int = 0,
    ) -> None:
        self.disk = files.disk
        self.folder = files.folder
        self.files = files
        self.config = config
        self.segments = segments
        """Never empty, and ordered by base offset. Only the last one accepts appends."""
        self.sequence = sequence
        """The sequence of the newest segment. It only grows."""
        self.truncations = 0
        """The number of truncations. Only a truncation lowers an offset."""
        self.metadata_level = config.metadata_level
        self.damage = LogDamage(self.folder, lambda: self.local_start_offset)
        self.local_start_offset = local_start_offset
        """At most the log end. It may be inside a batch, and beyond the synced offset."""
        self.log_end_offset = segments[-1].end_offset
        self.first_dirty_offset = first_dirty_offset
        """Compaction has processed everything before it."""
        self._purged_offset = purged_offset  # It never falls, and is at most `purged_offset`.
        self.superseding_end = superseding_end
        """The end of the records for which compaction may have removed older ones, here or in the log that was copied.
        They are of this leader epoch or of earlier ones. A partial copy ends before it.
        """
        self.knows_superseding_end = knows_superseding_end
        """If not, the log may be a partial copy: its checkpoint was lost or lacked that end, and no leader's high
        watermark has confirmed one since.
        """
        self.purges = 0
        """The number of times that compaction has purged tombstones or markers since the log was opened."""
        self.flush_state = FlushState(files, segments, synced_offset)
        self.epochs = epochs
        self.producers = producers
        self.snapshots = snapshots or RecentSnapshots()
        self.recovery_cost = recovery_cost
        """The `replay_cost` of the batches that no checkpoint covers: what one would spare a start after a crash."""
        self.clock_ms = clock_ms
        """The last wall-clock time that was passed to this log."""
        self.offline: LogOfflineError | None = None
        """The error that fenced the log. Until it is opened again, only reads are tried (KAFKA-10778)."""
        self._published: PublishedOffsets | None = None  # The `PartitionLog`, until the log is closed.

    def publish_offsets_to(self, published: PublishedOffsets) -> None:
        """Keep the offsets in `published` equal to those here."""
        self._published = published
        self._publish_offsets()

    def _publish_offsets(self) -> None:
        """Update the published offsets. Every method that moves the log's start or end calls this last."""
        assert self.local_start_offset <= self.log_end_offset, f"{self.folder} starts after its end"
        assert self.flush_state.synced_offset <= self.log_end_offset, f"{self.folder} is synced beyond its end"
        if self._published is not None:
            self._published.local_start_offset = self.local_start_offset
            self._published.log_end_offset = self.log_end_offset

    @property
    def active(self) -> Segment:
        """The segment that accepts appends."""
        return self.segments[-1]

    @property
    def purged_offset(self) -> int:
        """Tombstones and transaction markers before it may have been removed, here or in the log that was copied.

        Another replica that ends before it cannot continue from this log: it would keep deleted and aborted records.
        Superseding records count as such once a later epoch has taken their offsets: their keys are gone, too.
        """
        epoch, end_offset = self.superseding_end
        are_lost = self.epochs.epoch_at(end_offset - 1) > epoch
        return max(self._purged_offset, end_offset if are_lost else 0)

    def segment_index(self, offset: int) -> int:
        """Return the index of the segment that contains `offset`, or 0 for an offset before all segments."""
        if self.segments[-1].base_offset <= offset:
            return len(self.segments) - 1
        return max(0, bisect_right(self.segments, offset, key=_base_offset) - 1)

    def unchanged(self) -> Callable[[], bool]:
        """Return a function that checks whether the present segments are still in the log and not truncated, so that
        data read from them is still valid.
        """
        truncations, segments = self.truncations, list(self.segments)
        return lambda: (self.truncations, self.segments[: len(segments)]) == (truncations, segments)

    def reconfigure(self, config: LogConfig) -> None:
        """Continue with other settings."""
        self.config = config
        self.metadata_level = max(self.metadata_level, config.metadata_level)

    def set_clock(self, now_ms: int) -> None:
        """Set the wall-clock time of the following operations."""
        self.clock_ms = now_ms

    # Fencing.

    def check_online(self) -> None:
        """Raise LogOfflineError if the log is fenced."""
        if self.offline is not None:
            raise LogOfflineError(str(self.offline))

    def fence(self, doing: str, error: OSError) -> LogOfflineError:
        """Fence the log: it accepts and acknowledges nothing from here on. Returns the error to raise."""
        if self.offline is None:
            self.offline = LogOfflineError(
                f"{self.folder} is offline: could not {doing} it: {error}; it must be opened again"
            )
        return self.offline

    def failed(self, doing: str, error: OSError | SegmentDamagedError) -> OttlaError:
        """Return the error to raise for a failed operation that changed nothing. Damage and a shortage such as a full
        disk fail only this operation; any other error fences the log.
        """
        if isinstance(error, OSError):
            return shortage(f"{doing} {self.folder}", error) or self.fence(doing, error)
        if error.base_offset is not None:
            self.damage.suspect(self.segments[self.segment_index(error.base_offset)])
        if self.damage.is_repairable:
            return SegmentDamagedError(f"{error}; it is being repaired, try again")
        return LogDamagedError(f"{error}; no replica has these records, see `ottla cluster check`")

    def require_complete(self) -> None:
        """Raise LogDamagedError unless the producer states and the leader epochs include all batches."""
        if (offset := self.damage.incomplete_from) is not None:
            reason = f"{self.folder} is damaged at offset {offset}, so its producers and leader epochs are not known"
            raise self.failed("read", SegmentDamagedError(reason))

    def close(self) -> None:
        """Close the files; the log accepts no further operations."""
        for segment in self.segments:
            segment.file.close()
        if self.offline is None:
            self.offline = LogOfflineError(f"{self.folder} is closed")
        # It refers to this object. Without the reference cycle, the memory of a deleted log is freed at once.
        self._published = None

    # Appending.

    def append(self, data: Buffer, placed: list[Placed], now_ms: int, begun_ms: int, *, gaps: bool = False) -> None:
        """Append batches that have their offsets. Raises DiskFullError, LogOfflineError.

        `begun_ms` is when their leader created the segment that contains them. `gaps` says that offsets are missing
        before or between them.
        """
        assert placed[0][1] >= self.log_end_offset, f"{self.folder} has offset {placed[0][1]} already"
        active = self.segments[-1]
        if active.file.size < active.size:
            self.damage.suspect(active)
            active = self.roll(now_ms, gaps=gaps)
        elif (gaps and not active.name.gaps) or self._is_full(len(data), placed[-1][2], now_ms):
            active = self.roll(now_ms, gaps=gaps)
        if not active.size:
            active.created_ms = begun_ms
        cost = replay_cost(len(placed), len(data))
        self.snapshots.before_append(active.name, self.log_end_offset, self.producers, cost)
        try:
            active.append(data, placed)
        except OSError as error:
            raise self.failed("append to", error) from error
        active.last_append_ms = now_ms
        self.recovery_cost += cost
        self.log_end_offset = placed[-1][2] + 1
        self._publish_offsets()

    def _is_full(self, size: int, last_offset: int, now_ms: int) -> bool:
        active, config = self.segments[-1], self.config
        return active.size > 0 and (
            active.size + size > config.segment_bytes
            or now_ms - active.created_ms >= config.segment_ms
            or last_offset - active.base_offset > RELATIVE_OFFSET_MAX
            or active.index_bytes >= config.segment_index_bytes
            or (active.has_transactions and active.transactions(reads=BLOCKING).is_full)
        )

    def roll(self, now_ms: int, *, gaps: bool = False) -> Segment:
        """Begin a new segment at the log end. With `gaps`, offsets may be missing in it.

        Raises DiskFullError, LogOfflineError.
        """
        self.check_online()
        segment = self._begin_segment(self.log_end_offset, now_ms, resets=False, gaps=gaps)
        self._snapshot_new_segment()
        return segment

    def _snapshot_new_segment(self) -> None:
        self.active.snapshot = self.producers.encode() if len(self.producers) else None
        self.snapshots.take(self.active.name, self.log_end_offset, self.producers)

    def _begin_segment(self, base_offset: int, now_ms: int, *, resets: bool, gaps: bool = False) -> Segment:
        provisional = not resets and self.flush_state.synced_offset < base_offset
        name = SegmentName(base_offset, self.sequence + 1, 0, resets, gaps, provisional)
        try:
            segment = self.files.create_segment(name, self.config.index_interval_bytes, now_ms)
        except OSError as error:
            raise self.failed("begin a segment of", error) from error
        self.sequence += 1
        self.segments.append(segment)
        return segment

    # Truncation.

    def truncate(self, index: int, end: int, newest: tuple[int, int], producers: ProducerStates) -> None:
        """Truncate the log to `end`, within the segment at `index`.

        `newest` is the result of `Segment.newest_before`, and `producers` are those as of `end`. Raises
        LogDamagedError, DiskFullError, LogOfflineError, OSError.
        """
        segment = self.segments[index]
        assert self.local_start_offset <= end < self.log_end_offset, f"{self.folder} cannot be truncated to {end}"
        assert segment.base_offset <= end, f"offset {end} is before {segment.path}"
        # These may have to be read. Nothing may fail once the new segment exists.
        segment.transactions(reads=BLOCKING)
        self._begin_segment(end, self.clock_ms, resets=False)
        segment.truncate(end, newest, producers.transactions.first_offsets)
        if not self.damage.is_suspect(segment):
            self.damage.note_check(segment)
        self._drop(index if end == segment.base_offset else index + 1)
        self._ends_at(end, producers)

    def truncate_fully_and_start_at(self, offset: int, producers: ProducerStates | None = None) -> None:
        """Remove everything and continue, empty, at `offset`. `producers` are those of the records before it.

        Raises DiskFullError, LogOfflineError.
        """
        self.check_online()
        self._begin_segment(offset, self.clock_ms, resets=True)
        self._drop(0)
        self.local_start_offset = self.first_dirty_offset = offset
        self.flush_state.reset(offset)
        self.epochs.clear()
        self.damage.note_complete()
        self._ends_at(offset, producers or ProducerStates())

    def _drop(self, first: int) -> None:
        """Make all segments from `first` on void, except the newest."""
        for segment in self.segments[first:-1]:
            self.files.make_void(segment.name)
            self.damage.forget(segment)
            segment.file.close()
        del self.segments[first:-1]

    def _ends_at(self, offset: int, producers: ProducerStates) -> None:
        self.truncations += 1
        self.log_end_offset = offset
        self.flush_state.truncate(offset)
        self.epochs.truncate_from_end(offset)
        self.first_dirty_offset = min(self.first_dirty_offset, offset)
        self.producers = producers
        self._snapshot_new_segment()
        self.damage.note_skipped(producers.skipped)
        self._publish_offsets()
        self.forget_lost_end()

    def forget_lost_end(self) -> None:
        """Record that the records that a start has missed at the log's end no longer matter. Raises LogOfflineError."""
        try:
            self.files.lost_end.forget()
        except OSError as error:
            raise self.failed("rename a file of", error) from error

    def advance_local_start(self, offset: int) -> bool:
        """Hide the records below `offset` from readers; durable with the next checkpoint. Returns whether the start
        moved.

        Raises OffsetOutOfRangeError if `offset` is beyond the log end.
        """
        if offset > self.log_end_offset:
            raise OffsetOutOfRangeError(
                f"{self.folder}: the log can't start at {offset}, it ends at {self.log_end_offset}"
            )
        if offset <= self.local_start_offset:
            return False
        self.local_start_offset = offset
        self.epochs.truncate_from_start(offset)
        self.first_dirty_offset = max(self.first_dirty_offset, offset)
        self._publish_offsets()
        return True

    def drop_oldest(self, count: int) -> None:
        """Remove the oldest `count` segments, which must be before the log's start; the caller removes their files."""
        assert 0 < count < len(self.segments), f"{self.folder} cannot lose {count} of {len(self.segments)} segments"
        assert self.segments[count - 1].end_offset <= self.local_start_offset, f"{self.folder} would lose records"
        for segment in self.segments[:count]:
            self.damage.forget(segment)
        del self.segments[:count]

    # Compaction.

    def replace(self, old: Sequence[Segment], rewritten: Segment, *, is_purge: bool = False) -> None:
        """Replace adjacent segments with one rewritten segment, whose name makes them void."""
        self.purges += is_purge
        begin = self.segments.index(old[0])
        assert self.segments[:-1][begin : begin + len(old)] == list(old), "only adjacent closed segments are replaced"
        self.segments[begin : begin + len(old)] = [rewritten]
        self.damage.note_check(rewritten)
        for segment in old:
            self.damage.forget(segment)
            segment.file.close()
            self.files.make_void(segment.name)

    def raise_purged_offset(self, offset: int) -> None:
        """Raise `purged_offset`, which never falls; durable with the next checkpoint."""
        self._purged_offset = max(self._purged_offset, offset)

    def raise_superseding_end(self, offset: int, leader_epoch: int) -> None:
        """Raise `superseding_end`, which never falls; durable with the next checkpoint."""
        if offset > self.superseding_end.end_offset:
            self._raise_superseding_end(offset, leader_epoch)

    def assume_superseding_end(self, offset: int, leader_epoch: int) -> None:
        """Raise an unknown superseding end, which stays unknown; durable with the next checkpoint."""
        if not self.knows_superseding_end and self.config.compacts:
            self._raise_superseding_end(max(offset, self.superseding_end.end_offset), leader_epoch)

    def confirm_superseding_end(self) -> None:
        """Record that the assumed superseding end is the highest possible one; durable with the next checkpoint."""
        self.knows_superseding_end = True

    def _raise_superseding_end(self, offset: int, leader_epoch: int) -> None:
        self._purged_offset = self.purged_offset
        self.superseding_end = EpochEnd(max(leader_epoch, self.superseding_end.epoch), offset)

    def compacted_to(self, offset: int) -> None:
        """Record that compaction has processed everything before `offset`."""
        assert offset <= self.log_end_offset, f"{self.folder} would be compacted beyond its end"
        self.first_dirty_offset = max(self.first_dirty_offset, offset)

    # Repair.

    def reject_epochs_after(self, epoch: int) -> None:
        """Forget impossible leader epochs. A start takes them from the last batch, whose CRC does not cover them."""
        if self.epochs.latest_epoch <= epoch:
            return
        offset = self.epochs.end_offset_for(epoch, self.log_end_offset).end_offset
        self.epochs.truncate_from_end(offset)
        # A check compares only known epochs.
        self.epochs.assign(0, offset)
        for segment in self.segments[self.segment_index(offset) :]:
            if segment.end_offset > offset:
                self.damage.suspect(segment)
                self.damage.note_skipped([range(offset, self.log_end_offset)])

    def prepare_for_copies(self, offset: int, epochs: LeaderEpochs) -> None:
        """Prepare for another replica's batches, which are compacted only up to `offset`. `epochs` has theirs."""
        self.first_dirty_offset = max(self.local_start_offset, min(self.first_dirty_offset, offset))
        self.epochs = epochs
        epochs.truncate_from_start(self.local_start_offset)

    def complete_producers(self, producers: ProducerStates, snapshots: Mapping[Segment, bytes]) -> None:
        """Continue with the producer states that were rebuilt after a repair, and with each segment's new snapshot."""
        self.producers = producers
        self.snapshots.clear()
        for segment, snapshot in snapshots.items():
            segment.snapshot, segment.has_side_files = snapshot, False
        self.damage.note_complete()
        self.damage.note_skipped(producers.skipped)

    # Durability.

    def note_checkpoint(self, covered_cost: int) -> None:
        """Record that a checkpoint is durable. `covered_cost` was the `recovery_cost` when it was taken."""
        self.recovery_cost -= covered_cost

    def begin_flush(self) -> FlushTicket:
        """Return what the next sync must cover. Raises LogOfflineError."""
        self.check_online()
        return self.flush_state.start_flush()

    def complete_flush(self, ticket: FlushTicket) -> None:
        """Record that the ticket's files are synced. Raises LogOfflineError."""
        if self.offline is not None:
            self.flush_state.forget(ticket)
            return
        assert ticket.end_offset <= self.log_end_offset, f"{self.folder} would be synced beyond its end"
        try:
            self.flush_state.complete(ticket)
            if 0 < self.files.lost_end.offset <= self.flush_state.synced_offset:
                self.files.lost_end.forget()
        except OSError as error:
            raise self.fence("publish a segment of", error) from error

    def fail_flush(self, ticket: FlushTicket, error: OSError) -> LogOfflineError:
        """Fence the log after a failed sync, because nothing is known about the bytes since the last successful one."""
        self.flush_state.forget(ticket)
        return self.fence("sync", error)

    def abandon_flush(self, ticket: FlushTicket) -> None:
        """Record that the sync was not waited for; another one will cover the same bytes."""
        self.flush_state.forget(ticket)
