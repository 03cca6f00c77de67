"""Opens a partition log: determines its segments, its end, and the state of its producers and leader epochs.

A torn tail is truncated: bytes after the last complete batch and past the recovery point, without a valid batch after
them. No record in it was acknowledged. Any other fault is damage: the log is refused and never truncated.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from ottla.storage import append_times, log_checkpoint
from ottla.storage.batch_scan import Damage, valid_batch_from
from ottla.storage.disk import Disk, shortage
from ottla.storage.errors import LogDamagedError, LogOfflineError
from ottla.storage.leader_epochs import LeaderEpochs
from ottla.storage.log_checkpoint import LogCheckpoint
from ottla.storage.log_config import LogConfig
from ottla.storage.log_replay import producers_at, replay
from ottla.storage.log_state import LogState
from ottla.storage.producers.producer_state import ProducerStates
from ottla.storage.segment import Segment
from ottla.storage.segment_files import SegmentFiles
from ottla.storage.segment_name import SegmentName, resolve
from ottla.storage.verified_bytes import VerifiedBytes
from ottla.storage.work_steps import run_steps


class RecoveredLog(NamedTuple):
    """An opened log.

    saved: the checkpoint that is on the disk. notes: messages for the operator (such as a truncated tail).
    """

    state: LogState
    saved: LogCheckpoint | None = None
    notes: Sequence[str] = ()


class _Recovery(msgspec.Struct):
    """One recovery: its inputs, and the part of the checkpoint that is still valid after later truncations."""

    files: SegmentFiles
    config: LogConfig
    now_ms: int
    saved: LogCheckpoint | None
    recovery_point: int
    verified: int = 0
    """The number of bytes of the last opened segment that were certainly synced."""
    dropped: bool = False
    """Whether segments after a lost tail were dropped. A new segment must then begin before any append. Otherwise the
    next start might find the dropped ones and take them for a continuation.
    """
    notes: list[str] = msgspec.field(default_factory=list)

    @property
    def checkpoint_holds(self) -> bool:
        """Whether there is a checkpoint, and the log was not truncated below its recovery point afterwards."""
        return self.saved is not None and self.saved.recovery_point == self.recovery_point


def begin(disk: Disk, folder: str, config: LogConfig, start_offset: int, *, now_ms: int) -> RecoveredLog:
    """Create a log with one empty segment. Raises DiskFullError, LogOfflineError."""
    name = SegmentName(start_offset, 0, resets=True, gaps=config.compacts)
    files = SegmentFiles(disk, folder)
    try:
        disk.make_folder(folder)
        segment = files.create_segment(name, config.index_interval_bytes, now_ms)
    except OSError as error:
        short = shortage(f"create {folder}", error)
        raise short or LogOfflineError(f"{folder} cannot be created: {error}") from error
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


def recover(disk: Disk, folder: str, config: LogConfig, *, clean: bool, now_ms: int) -> RecoveredLog:
    """Open the log in `folder`. Raises LogDamagedError, UnreadableFileError, LogOfflineError, OSError."""
    saved, files = log_checkpoint.load(disk, folder), SegmentFiles(disk, folder)
    names = files.names()
    if not names:
        raise LogDamagedError(f"{folder} has no segment: its files were removed by another program")
    live, void = resolve(names)
    _check_first_segment(folder, live[0], names, saved)
    files.make_void(*void)
    newer = [name for name in names if saved is not None and name.sequence > saved.sequence]
    reset = max((name for name in newer if name.resets), key=lambda n: n.sequence, default=None)
    log_start = live[0].base_offset
    if saved is not None and reset is None:
        log_start = max(log_start, saved.local_start_offset)
    while len(live) > 1 and live[1].base_offset <= log_start:
        files.make_void(live.pop(0))
    point = log_start if saved is None else saved.recovery_point
    point = min([point, *(name.base_offset for name in newer)])
    run = _Recovery(files, config, now_ms, saved, max(point, live[0].base_offset))
    segments = _open_segments(run, live, clean=clean)
    append_times.set_creation_times(segments, saved, now_ms)
    end = segments[-1].end_offset
    if log_start > end:
        raise LogDamagedError(f"{folder} ends at offset {end}, before its start {log_start}: use the other replicas")
    unclean = not clean or end != run.recovery_point
    for segment in segments:
        segment.named = not unclean
    epochs, producers = _rebuild(run, segments)
    epochs.truncate_from_start(log_start)
    state = LogState(
        files,
        config,
        segments,
        local_start_offset=log_start,
        synced_offset=run.recovery_point,
        first_dirty_offset=min(saved.first_dirty_offset, end) if saved else 0,
        sequence=max(name.sequence for name in names),
        epochs=epochs,
        producers=producers,
        clock_ms=now_ms,
        purged_offset=_purged_offset(saved, segments),
    )
    if saved is not None:
        state.metadata_level = max(state.metadata_level, saved.metadata_level)
    if run.dropped:
        state.roll(now_ms)
    return RecoveredLog(state, saved, run.notes)


def _purged_offset(saved: LogCheckpoint | None, segments: Sequence[Segment]) -> int:
    """Return the stored purged offset. Without one, everything that compaction has rewritten counts as purged."""
    if saved is not None and saved.purged_offset is not None:
        return saved.purged_offset
    return max((segment.end_offset for segment in segments if segment.name.revision), default=0)


def _check_first_segment(
    folder: str, first: SegmentName, names: Sequence[SegmentName], saved: LogCheckpoint | None
) -> None:
    """Refuse a log whose oldest segments are missing. As a leader, it would make its followers delete theirs, too.

    A log begins with a reset, and retention writes the new start to the checkpoint before it removes a file.
    """
    starts = [0 if saved is None else saved.local_start_offset, *(name.base_offset for name in names if name.resets)]
    if first.base_offset > max(starts):
        missing = f"a segment or {log_checkpoint.FILE_NAME}" if saved is None else "a segment"
        raise LogDamagedError(
            f"{folder} should begin at offset {max(starts)}, but its first segment begins at {first.base_offset}: "
            f"{missing} was removed by another program; the other replicas have these records"
        )


def _open_segments(run: _Recovery, live: list[SegmentName], *, clean: bool) -> list[Segment]:
    segments: list[Segment] = []
    for index, name in enumerate(live):
        following = live[index + 1] if index + 1 < len(live) else None
        segment = run.files.open(name, run.config.index_interval_bytes)
        segments.append(segment)
        damage = _load(run, segment, following, clean=clean)
        if following is not None and segment.end_offset >= following.base_offset:
            if segment.end_offset > following.base_offset:
                segment.cut(following.base_offset)
            if segment.end_offset == following.base_offset:
                if segment.settled:
                    segment.release_indexes()
                continue
        if following is not None and not following.provisional:
            what = f"{segment.path} ends" if damage is None else f"{segment.path} is damaged"
            raise LogDamagedError(
                f"{what} at offset {segment.end_offset}, but the next segment begins at {following.base_offset}: "
                "records in between are lost here; other replicas have them"
            )
        if damage is not None:
            _handle_damage(run, segment, damage)
        elif segment.end_offset < run.recovery_point:
            raise LogDamagedError(
                f"{segment.path} ends at offset {segment.end_offset}, but everything before "
                f"{run.recovery_point} had been synced"
            )
        if following is None:
            break
        # The lost tail was never synced, so nothing after it was acknowledged.
        run.files.make_void(*live[index + 1 :])
        run.dropped = True
        run.notes.append(f"{segment.path}: {len(live) - index - 1} unsynced segments after it dropped")
        break
    return segments


def _load(run: _Recovery, segment: Segment, following: SegmentName | None, *, clean: bool) -> Damage | None:
    """Load a segment's state; returns the damage that stopped it, if any."""
    saved, size = run.saved, segment.file.size
    last = following is None
    at_point = (
        saved is not None and run.checkpoint_holds and saved.segment == (segment.name.sequence, segment.name.revision)
    )
    verified = saved.position if at_point and saved is not None else 0
    below = following is not None and following.base_offset <= run.recovery_point
    enough = run.recovery_point if following is None else following.base_offset
    trusted = below or (clean and last and at_point and verified == size)
    if trusted and segment.load_saved() and segment.end_offset >= enough:
        segment.settled = not last
        return None
    if below:
        verified = size
    if verified > size:
        raise LogDamagedError(f"{segment.path} has {size} bytes, {verified} had been synced")
    due = run.recovery_point if at_point else None
    verify_from = size if trusted else verified
    damage = segment.rescan(verify_from, due)
    segment.verified = VerifiedBytes(verify_from)
    segment.last_append_ms = append_times.of_rescanned(segment, saved, run.now_ms)
    run.verified = verified
    return damage


def _handle_damage(run: _Recovery, segment: Segment, damage: Damage) -> None:
    """Truncate a torn tail; raise an error for any other damage."""
    where = f"{segment.path} is damaged at byte {damage.position} (offset {segment.end_offset}): {damage.reason}"
    if segment.end_offset < run.recovery_point:
        raise LogDamagedError(
            f"{where}; it is before offset {run.recovery_point}, up to which everything had been synced; nothing was "
            "truncated, the other replicas have these records"
        )
    if damage.position < run.verified:
        raise LogDamagedError(
            f"{where}; the first {run.verified} bytes had been synced; nothing was truncated, the other replicas have "
            "these records"
        )
    size = segment.file.size
    valid = valid_batch_from(
        segment.file, damage.position, size, first_offset=segment.base_offset, next_offset=segment.end_offset
    )
    if valid is not None:
        raise LogDamagedError(
            f"{where}; there is a valid batch at byte {valid}, so it is not a torn tail; nothing was truncated"
        )
    run.notes.append(f"{where}; {size - segment.size} bytes of a torn write were truncated")
    segment.file.truncate(segment.size)


def _rebuild(run: _Recovery, segments: list[Segment]) -> tuple[LeaderEpochs, ProducerStates]:
    """Return (epochs, producers): those of the checkpoint, updated with the batches since then."""
    saved, point = run.saved, run.recovery_point
    epochs = LeaderEpochs(saved.epochs if saved is not None else ())
    epochs.truncate_from_end(point)
    if saved is not None and run.checkpoint_holds:
        producers = ProducerStates.decode(saved.producers)
    else:
        producers = run_steps(producers_at(segments, point, run.now_ms))
    end = segments[-1].end_offset
    run_steps(replay(segments, point, end, producers, epochs, run.now_ms))
    return epochs, producers
