"""Opens a partition log: determines its segments, its end, and the state of its producers and leader epochs.

The *recovery point* is the offset up to which the checkpoint knows the log to be synced. A power cut leaves two kinds
of faults in the bytes that were not synced, and so not acknowledged:

- A *torn tail*: bytes after the last complete batch, without a valid batch after them. They are truncated.
- A *hole*: the disk has stored a later page but not an earlier one, which reads as zeros. The log ends before the hole.
  The bytes from there on are set aside, because a disk that has lost synced bytes can look the same.

Both lie past the recovery point, and a hole also past the offset that the caller knows to be synced. Any other fault is
damage. A log that is not *repairable*, such as the metadata log, is then refused and left unchanged. A repairable one
opens with its intact batches: damage between them becomes a damaged range, and damage after the last one a lost end.

If the checkpoint has the indexes of the active segment, the scan begins at their last entry before the recovery point.
Reads and the scrub find damage in the earlier bytes, as in a closed segment. If the scan finds damage, or ends before
the recovery point, the whole segment is scanned after all. The metadata log has no metadata level, and so never saves
these indexes: each start checks all of its active segment.
"""

from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from typing import NamedTuple

import msgspec

from ottla.common.wording import counted
from ottla.records.batch import HEADER_BYTES
from ottla.storage import append_times, log_checkpoint
from ottla.storage.batch_scan import has_blank_sector, valid_batch_from
from ottla.storage.disk import Disk, DiskFile, shortage
from ottla.storage.errors import LogDamagedError, LogOfflineError, SegmentDamagedError, UnreadableFileError
from ottla.storage.indexes import active_index, index_files
from ottla.storage.indexes.offset_index import RELATIVE_OFFSET_MAX, OffsetIndex
from ottla.storage.leader_epochs import NO_BATCH_HAS_THIS_EPOCH, UNDEFINED, UNDEFINED_EPOCH, EpochEnd, LeaderEpochs
from ottla.storage.log_checkpoint import LogCheckpoint
from ottla.storage.log_config import LogConfig
from ottla.storage.log_replay import producers_at, replay, rewind_producers
from ottla.storage.log_state import LogState
from ottla.storage.producers.producer_state import ProducerStates, open_transactions_in
from ottla.storage.producers.recent_snapshots import RecentSnapshots
from ottla.storage.segment import IndexedPrefix, Segment
from ottla.storage.segment_check import MISDIRECTED_BYTES_MAX, REPLACED, UNREADABLE, DamagedRange
from ottla.storage.segment_files import SegmentFiles
from ottla.storage.segment_name import SegmentName, resolve
from ottla.storage.work_steps import BATCHES_PER_STEP, run_steps


class RecoveredLog(NamedTuple):
    """An opened log."""

    state: LogState
    saved: LogCheckpoint | None = None
    """The checkpoint that is on the disk."""
    notes: Sequence[str] = ()
    """Messages for the operator, such as about a truncated tail."""


class RecoveryProgress(msgspec.Struct):
    """How far the opening of some logs has come. The thread that opens them writes it, and others may read it."""

    remaining_logs: int = 0
    path: str = ""
    """The segment that was scanned last."""
    percent: int = 0
    """How much of that segment is scanned."""
    scanned_bytes: int = 0
    replayed_batches: int = 0

    def read(self, file: DiskFile, position: int, length: int) -> memoryview:
        """Read for a scan, and count the bytes. Raises OSError."""
        data = file.read(position, length)
        self.scanned_bytes += len(data)
        self.path, self.percent = file.path, 100 * (position + len(data)) // max(file.size, 1)
        return data


class _Recovery(msgspec.Struct):
    """One recovery: its inputs, and the part of the checkpoint that is still valid after later truncations."""

    files: SegmentFiles
    config: LogConfig
    now_ms: int
    repairable: bool
    synced_offset: int
    """The caller knows that the records before it were synced, although the checkpoint may not."""
    progress: RecoveryProgress
    saved: LogCheckpoint | None = None
    has_lost_checkpoint: bool = False
    recovery_point: int = 0
    sequence: int = 0
    """The sequence of the newest segment that the log ever had."""
    epochs: LeaderEpochs = msgspec.field(default_factory=LeaderEpochs)
    """The leader epochs of the checkpoint."""
    snapshots: RecentSnapshots = msgspec.field(default_factory=RecentSnapshots)
    dropped: bool = False
    """Whether bytes at the log's end were dropped, but are still on the disk. A new segment must then begin before any
    append. Otherwise the next start might find the dropped bytes and take them for a continuation.
    """
    notes: list[str] = msgspec.field(default_factory=list)
    out_of_order: set[int] = msgspec.field(default_factory=set)
    """The last offsets of batches whose epoch contradicts that of their neighbour in another segment."""

    @property
    def checkpoint_holds(self) -> bool:
        """Whether there is a checkpoint, and the log was not truncated below its recovery point afterwards."""
        return self.saved is not None and self.saved.recovery_point == self.recovery_point

    def epoch_at(self, offset: int) -> int:
        """Return the leader epoch of an offset if the checkpoint knows it, otherwise -1."""
        incomplete_from = None if self.saved is None else self.saved.incomplete_from
        is_known = offset < self.recovery_point and (incomplete_from is None or offset < incomplete_from)
        if is_known:
            return self.epochs.epoch_at(offset)
        return NO_BATCH_HAS_THIS_EPOCH if offset in self.out_of_order else UNDEFINED_EPOCH

    def is_unsynced_hole(self, segment: Segment, damaged: DamagedRange) -> bool:
        """Return whether a power cut explains damaged bytes. Raises OSError."""
        synced_offset = max(self.recovery_point, self.synced_offset)
        is_unsynced = damaged.start_offset >= synced_offset and damaged.reason not in (UNREADABLE, REPLACED)
        return is_unsynced and has_blank_sector(segment.file, damaged.position, damaged.stop, damaged.start_offset)

    def report(self, damage: str) -> None:
        """Note damage for the operator. Raises LogDamagedError unless the log is repairable."""
        if not self.repairable:
            raise LogDamagedError(f"{damage}; nothing was truncated, the other replicas have these records")
        self.notes.append(damage)


def begin(disk: Disk, folder: str, config: LogConfig, start_offset: int, *, now_ms: int) -> RecoveredLog:
    """Create a log with one empty segment. Raises DiskFullError, LogOfflineError."""
    name = SegmentName(start_offset, 0, resets=True)
    files = SegmentFiles(disk, folder)
    try:
        disk.make_folder(folder)
        segment = files.create_segment(name, config.index_interval_bytes, now_ms)
    except OSError as error:
        disk_full = shortage(f"create {folder}", error)
        raise disk_full or LogOfflineError(f"{folder} cannot be created: {error}") from error
    if segment.file.size:
        segment.file.close()
        raise LogOfflineError(
            f"{segment.path} is not empty, but {folder}/partition.meta is missing; move this folder away, and the "
            "node copies the records from the other replicas"
        )
    state = LogState(
        files,
        config,
        [segment],
        local_start_offset=start_offset,
        synced_offset=start_offset,
        first_dirty_offset=start_offset,
        sequence=0,
        epochs=LeaderEpochs(),
        producers=ProducerStates(),
        clock_ms=now_ms,
    )
    return RecoveredLog(state)


def recover(
    disk: Disk,
    folder: str,
    config: LogConfig,
    *,
    clean: bool,
    now_ms: int,
    repairable: bool,
    synced_offset: int,
    progress: RecoveryProgress,
) -> RecoveredLog:
    """Open the log in `folder`. Raises LogDamagedError, UnreadableFileError, LogOfflineError, OSError."""
    run = _Recovery(SegmentFiles(disk, folder), config, now_ms, repairable, synced_offset, progress)
    scanned_before = progress.scanned_bytes
    live, log_start = _find_segments(run)
    run.files.lost_end.load()
    segments = _open_segments(run, live, clean=clean)
    saved, end = run.saved, segments[-1].end_offset
    if log_start > end:
        raise LogDamagedError(f"{folder} ends at offset {end}, before its start {log_start}: use the other replicas")
    unclean = not clean or end != run.recovery_point
    for segment in segments:
        segment.has_durable_name = not unclean
    purged_offset = _purged_offset(run, segments)
    epochs, producers = _rebuild(run, segments)
    epochs.truncate_from_start(log_start)
    append_times.set_creation_times(segments, saved, now_ms)
    state = LogState(
        run.files,
        config,
        segments,
        local_start_offset=log_start,
        synced_offset=run.recovery_point,
        first_dirty_offset=min(saved.first_dirty_offset, end) if saved else 0,
        sequence=run.sequence,
        epochs=epochs,
        producers=producers,
        clock_ms=now_ms,
        purged_offset=purged_offset,
        superseding_end=_superseding_end(saved, segments, epochs, purged_offset),
        # Without a checkpoint, a log with gaps may be a partial copy.
        knows_superseding_end=saved.knows_superseding_end if saved else not purged_offset,
        snapshots=run.snapshots,
        # The scan does not count batches, so this assumes the smallest ones.
        recovery_cost=(progress.scanned_bytes - scanned_before) // HEADER_BYTES,
    )
    for segment in segments:
        state.damage.note_check(segment)
    state.damage.has_lost_checkpoint = run.has_lost_checkpoint
    if saved is not None:
        state.metadata_level = max(state.metadata_level, saved.metadata_level)
        state.damage.incomplete_from = saved.incomplete_from
    state.damage.note_skipped(producers.skipped)
    if run.dropped or not segments[-1].can_grow:
        state.roll(now_ms)
    if end >= run.files.lost_end.offset:
        state.forget_lost_end()
    return RecoveredLog(state, saved, run.notes)


def _find_segments(run: _Recovery) -> tuple[list[SegmentName], int]:
    """Read the checkpoint, and return the names of the log's segments and its start."""
    files, names = run.files, run.files.names()
    if not names:
        raise LogDamagedError(f"{files.folder} has no segment: its files were removed by another program")
    live, void = resolve(names)
    files.make_void(*void)
    try:
        run.saved = log_checkpoint.load(files.disk, files.folder)
    except UnreadableFileError as error:
        if not run.repairable:
            raise
        run.has_lost_checkpoint = True
        run.notes.append(f"{error}; the whole log was read instead")
    missing = _missing_first_segment(run, live[0], names)
    live, names = missing + live, missing + names
    saved = run.saved
    newer = [name for name in names if saved is not None and name.sequence > saved.sequence]
    log_start = live[0].base_offset
    if saved is not None and not any(name.resets for name in newer):
        log_start, run.epochs = max(log_start, saved.local_start_offset), LeaderEpochs(saved.epochs)
        run.snapshots = RecentSnapshots(saved.snapshots)
    while len(live) > 1 and live[1].base_offset <= log_start:
        files.make_void(live.pop(0))
    point = log_start if saved is None else saved.recovery_point
    # A segment that is newer than the checkpoint and begins below its recovery point is a truncation.
    point = min([point, *(name.base_offset for name in newer)])
    run.recovery_point = max(point, live[0].base_offset)
    run.sequence = max(name.sequence for name in names)
    return live, log_start


def _purged_offset(run: _Recovery, segments: Sequence[Segment]) -> int:
    """Return the stored purged offset. Without one, any record that compaction has removed counts as a tombstone."""
    if run.saved is not None and run.saved.purged_offset is not None:
        return run.saved.purged_offset
    for segment in reversed(segments):
        if not segment.name.gaps:
            continue
        if segment.name.revision or run.saved is None:
            return segment.end_offset
        # With such a checkpoint, every segment of a compacted log allows gaps. It may have copied some from a leader.
        try:
            end_offset = _end_of_gaps(segment)
        except SegmentDamagedError:
            _rescan(run, segment, segment.end_offset)
            _report_damage(run, segment)
            end_offset = _end_of_gaps(segment)
        if end_offset:
            return end_offset
    return 0


def _end_of_gaps(segment: Segment) -> int:
    """Return the end of the last batch in or before which a record is missing, or 0. Damage does not count."""
    end_offset, expected = 0, segment.base_offset
    for batch in segment.batches(segment.base_offset) if segment.size else ():
        if isinstance(batch, DamagedRange):
            expected = batch.end_offset
            continue
        if batch.header.lacks_records_from(expected):
            end_offset = batch.header.next_offset
        expected = batch.header.next_offset
    return end_offset


def _superseding_end(
    saved: LogCheckpoint | None, segments: Sequence[Segment], epochs: LeaderEpochs, purged_offset: int
) -> EpochEnd:
    """Return the stored superseding end. Without one, any closed segment of a compacted log may supersede records."""
    if saved is not None and saved.superseding_end is not None:
        return saved.superseding_end
    return EpochEnd(epochs.latest_epoch, max(purged_offset, segments[-1].base_offset)) if purged_offset else UNDEFINED


def _missing_first_segment(run: _Recovery, first: SegmentName, names: Sequence[SegmentName]) -> list[SegmentName]:
    """Return the name of a new, empty file that stands for the log's oldest segments, if they are missing.

    Without it, the log would make its followers delete theirs, too. A log begins with a reset, and retention writes the
    new start to the checkpoint before it removes a file. Without a checkpoint, only another replica can tell whether
    these offsets were deleted.
    """
    saved, files = run.saved, run.files
    start = max(
        [0 if saved is None else saved.local_start_offset, *(name.base_offset for name in names if name.resets)]
    )
    if first.base_offset <= start:
        return []
    missing = f"a segment or {log_checkpoint.FILE_NAME}" if saved is None else "a segment"
    run.report(
        f"{files.folder} should begin at offset {start}, but its first segment begins at {first.base_offset}: "
        f"{missing} was removed by another program"
    )
    start = max(start, first.base_offset - RELATIVE_OFFSET_MAX)
    name = SegmentName(start, first.sequence - 1, max(name.revision for name in names) + 1, resets=True)
    files.create_segment(name, 0, run.now_ms).file.close()
    return [name]


def _open_segments(run: _Recovery, live: list[SegmentName], *, clean: bool) -> list[Segment]:
    segments: list[Segment] = []
    for index, name in enumerate(live):
        following = live[index + 1] if index + 1 < len(live) else None
        segment = run.files.open(name, run.config.index_interval_bytes)
        segments.append(segment)
        tail = _load(run, segment, following, clean=clean)
        if index and _note_epochs_out_of_order(run, segments[-2], segment):
            _load(run, segments[-2], name, clean=clean)
            tail = _load(run, segment, following, clean=clean)
        if following is not None and segment.end_offset == following.base_offset:
            if segment.has_side_files:
                segment.release_indexes()
            continue
        _handle_end(run, segment, tail)
        if following is not None:
            # The lost tail was never synced, so nothing after it was acknowledged.
            run.files.make_void(*live[index + 1 :])
            run.dropped = True
            run.notes.append(f"{segment.path}: {counted(len(live) - index - 1, 'unsynced segment')} after it dropped")
        break
    for segment, later in reversed(list(pairwise(segments))):
        if segment.damage:
            segment.last_append_ms = min(segment.last_append_ms, later.last_append_ms)
    return segments


def _load(run: _Recovery, segment: Segment, following: SegmentName | None, *, clean: bool) -> DamagedRange | None:
    """Load a segment's state. Returns the damage after its last intact batch, if its end offset is not known."""
    saved, size, name = run.saved, segment.file.size, segment.name
    end = run.recovery_point if following is None else following.base_offset
    _expect(run, segment, None)
    indexes = index_files.load(run.files.disk, segment.stem, segment.base_offset)
    is_trusted = end <= run.recovery_point
    if following is None:
        is_trusted = clean and not name.gaps and _checkpoint_in(run, segment) == (size, end)
    is_trusted = is_trusted and saved is not None and name.sequence not in saved.damaged_segments
    if indexes is not None and indexes.crc_sum is None and segment.crc_sum is not None:
        # The file with the CRCs is lost.
        is_trusted = False
    if is_trusted and indexes is not None and indexes.end_offset == end and indexes.size <= size:
        segment.use_saved(indexes)
        segment.has_side_files = following is not None
        return None
    tail = _scan_after_checkpoint(run, segment, following, 0 if indexes is None else indexes.size)
    _report_damage(run, segment)
    if following is None and _has_longer_index(segment, indexes):
        # New batches must not take the positions for which the saved index has other CRCs.
        run.dropped = True
    if indexes is not None and following is not None and indexes.end_offset >= end:
        segment.last_append_ms = indexes.last_append_ms
    else:
        segment.last_append_ms = (
            run.now_ms if segment.damage else append_times.last_append_after_rescan(segment, saved, run.now_ms)
        )
    return tail


def _expect(run: _Recovery, segment: Segment, crcs: OffsetIndex | None) -> None:
    if run.saved is None:
        segment.expect(None, None, None)
    else:
        segment.expect(run.saved.fingerprints.get(segment.name.key), run.saved.crc_sums.get(segment.name.key), crcs)


def _scan_after_checkpoint(
    run: _Recovery, segment: Segment, following: SegmentName | None, indexed_bytes: int
) -> DamagedRange | None:
    """Scan as little of a segment as possible; returns as `_load` does. Its index files cover `indexed_bytes`."""
    saved = None if run.saved is None else run.saved.indexes.get(segment.name.key)
    indexes = None if saved is None else active_index.load(segment.disk, segment.stem, segment.base_offset, saved)
    if saved is None or indexes is None:
        if run.saved is not None:
            # The next checkpoint must not continue a damaged file.
            run.saved.indexes.pop(segment.name.key, None)
        return _scan(run, segment, following, None)
    # A check takes the CRCs from the index files unless it is given others.
    crcs = indexes.offsets if saved.size >= indexed_bytes else None
    prefix, tail = _indexed_prefix(run, segment, indexes), None
    if prefix is not None:
        _expect(run, segment, crcs)
        tail = _scan(run, segment, following, prefix)
    if prefix is None or segment.damage or segment.end_offset < run.recovery_point:
        _expect(run, segment, crcs)
        tail = _scan(run, segment, following, None)
    if not segment.damage:
        segment.written_crcs = None
    return tail


def _indexed_prefix(run: _Recovery, segment: Segment, indexes: active_index.Indexes) -> IndexedPrefix | None:
    """Return the part of a segment that the checkpoint describes, and that no later truncation has removed."""
    saved, name = run.saved, segment.name
    assert saved is not None
    is_intact = name.sequence not in saved.damaged_segments and saved.incomplete_from is None
    if not is_intact or saved.segment != name.key:
        return None
    if run.checkpoint_holds:
        return IndexedPrefix(run.recovery_point, indexes)
    if (snapshot := run.snapshots.latest(name, run.recovery_point)) is None:
        return None
    return IndexedPrefix(snapshot.offset, indexes, open_transactions_in(snapshot.producers))


def _scan(
    run: _Recovery, segment: Segment, following: SegmentName | None, prefix: IndexedPrefix | None
) -> DamagedRange | None:
    """Scan a segment up to its end, its truncation or a hole; returns as `_load` does."""
    is_closed = following is not None and not following.provisional
    tail = _rescan(run, segment, following.base_offset if following is not None and is_closed else None, prefix)
    if following is not None and segment.end_offset > following.base_offset:
        # The log was truncated here.
        tail = _rescan(run, segment, following.base_offset, prefix)
    if not is_closed and segment.damage and run.is_unsynced_hole(segment, segment.damage[0]):
        tail = segment.damage[0]
        _rescan(run, segment, tail.start_offset, prefix)
    return tail


def _note_epochs_out_of_order(run: _Recovery, previous: Segment, segment: Segment) -> bool:
    """Return whether the epoch falls from one segment to the next. Either of the two batches may be the damaged one."""
    if not previous.size or not segment.size or run.epoch_at(segment.base_offset) != UNDEFINED_EPOCH:
        return False
    try:
        *_, last = previous.batches(previous.end_offset - 1)
        first = next(segment.batches(segment.base_offset))
    except SegmentDamagedError:
        # The segment was not read so far. The first read of it reports the damage.
        return False
    if isinstance(last, DamagedRange) or isinstance(first, DamagedRange):
        return False
    if first.header.partition_leader_epoch >= last.header.partition_leader_epoch:
        return False
    run.out_of_order |= {last.header.last_offset, first.header.last_offset}
    return True


def _has_longer_index(segment: Segment, indexes: index_files.SavedIndexes | None) -> bool:
    if indexes is not None:
        return indexes.size > segment.size
    crcs = index_files.load_crcs(segment.disk, segment.stem, segment.base_offset, None)
    return crcs is not None and crcs.crc_sum.position > segment.size


def _checkpoint_in(run: _Recovery, segment: Segment) -> tuple[int, int]:
    """Return the position and the offset of the recovery point if it is in this segment, otherwise -1, -1."""
    saved, name = run.saved, segment.name
    if saved is not None and run.checkpoint_holds and saved.segment == name.key:
        return saved.position, saved.recovery_point
    return -1, -1


def _rescan(
    run: _Recovery, segment: Segment, end_offset: int | None, prefix: IndexedPrefix | None = None
) -> DamagedRange | None:
    file, checkpoint = segment.file, _checkpoint_in(run, segment)
    span = segment.span(run.epoch_at)._replace(end_offset=end_offset, stop=file.size, checkpoint=checkpoint)
    segment.has_side_files = False
    return run_steps(segment.rescan(partial(run.progress.read, file), span, prefix))


def _report_damage(run: _Recovery, segment: Segment) -> None:
    for first, end, position, _, reason in segment.damage:
        if first < end:
            run.report(
                f"{segment.path} is damaged at byte {position}: {reason}; offsets {first} to {end - 1} are lost here"
            )


def _handle_end(run: _Recovery, segment: Segment, tail: DamagedRange | None) -> None:
    """Truncate a torn tail, end the log before a hole, or note that its end is lost.

    `tail` is the damage after the segment's end.
    """
    end, size, saved = segment.end_offset, segment.file.size, run.saved
    problem = f"{segment.path} ends at offset {end}"
    if tail is not None:
        problem = f"{segment.path} is damaged at byte {tail.position} (offset {end}): {tail.reason}"
        if tail.reason == UNREADABLE:
            # The bytes may be intact, and cannot be set aside.
            raise LogDamagedError(problem)
    if end < run.recovery_point:
        run.report(f"{problem}; everything before offset {run.recovery_point} had been synced")
    elif saved is not None and saved.sequence > run.sequence:
        run.report(f"{problem}; a later segment had been synced, and was removed by another program")
    elif tail is None:
        return
    elif valid_batch_from(segment.file, tail.position, size, first_offset=segment.base_offset, next_offset=end) is None:
        run.notes.append(f"{problem}; {size - segment.size} bytes of a torn write were truncated")
        damage = [damaged for damaged in segment.damage if damaged.offsets]
        if damage and tail.position - damage[-1].stop <= MISDIRECTED_BYTES_MAX:
            # The end of a misdirected write looks the same. The file keeps it, so that each check finds it again.
            run.dropped = True
        else:
            segment.file.truncate(segment.size)
            segment.damage = damage
        return
    elif run.is_unsynced_hole(segment, tail):
        run.notes.append(f"{problem}; this was never written, and {size - segment.size} unsynced bytes were set aside")
        run.files.lost_end.record_unsynced(end, run.sequence, segment.file, segment.size)
        run.dropped = True
        return
    else:
        run.report(f"{problem}; a valid batch follows, so it is not a torn tail")
    run.sequence = max(run.sequence, 0 if saved is None else saved.sequence)
    run.files.lost_end.record(max(run.recovery_point, end + 1), run.sequence, segment.file, segment.size)
    run.recovery_point, run.dropped = min(run.recovery_point, end), True


def _rebuild(run: _Recovery, segments: list[Segment]) -> tuple[LeaderEpochs, ProducerStates]:
    """Return (epochs, producers): those of the checkpoint, updated with the batches since then."""
    point, unchecked = run.recovery_point, {segment.base_offset: segment for segment in segments}
    while True:
        epochs = run.epochs.copy()
        epochs.truncate_from_end(point)
        try:
            producers = _producers_at_recovery_point(run, segments)
            for _ in replay(segments, point, segments[-1].end_offset, producers, epochs, run.now_ms, run.snapshots):
                run.progress.replayed_batches += BATCHES_PER_STEP
        except SegmentDamagedError as error:
            # The replay may begin in a segment that was not read so far.
            if error.base_offset not in unchecked:
                raise
            segment = unchecked.pop(error.base_offset)
            _rescan(run, segment, segment.end_offset)
            _report_damage(run, segment)
        else:
            return epochs, producers


def _producers_at_recovery_point(run: _Recovery, segments: list[Segment]) -> ProducerStates:
    if run.saved is None:
        return run_steps(producers_at(segments, run.recovery_point, run.now_ms))
    producers = ProducerStates.decode(run.saved.producers)
    if run.checkpoint_holds:
        return producers
    return run_steps(rewind_producers(segments, run.recovery_point, run.now_ms, run.snapshots, producers))
