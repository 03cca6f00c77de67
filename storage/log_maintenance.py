"""Maintenance of a log: deletes expired segments and writes the checkpoint for the next start."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from itertools import pairwise

from crc32c import crc32c
from msgspec.structs import replace

from ottla.storage import append_times, log_checkpoint
from ottla.storage.disk import DISK_FULL_ERRNOS
from ottla.storage.errors import SegmentDamagedError
from ottla.storage.indexes import active_index
from ottla.storage.log_checkpoint import LogCheckpoint
from ottla.storage.log_config import LogConfig
from ottla.storage.log_replay import save_snapshot, snapshot_of
from ottla.storage.log_state import LogState
from ottla.storage.retention import SegmentFacts, expired
from ottla.storage.segment import Segment
from ottla.storage.segment_check import MISDIRECTED_BYTES_MAX, Fingerprint
from ottla.storage.segment_name import SegmentKey

INDEXES_WORTH_SAVING_BYTES = 1024 * 1024
"""Below this size, rebuilding the active segment's indexes at the start is faster than writing them at the stop."""


class LogMaintenance:
    """Does the maintenance work that waits for the disk: one checkpoint, deletion or replacement at a time."""

    def __init__(self, log: LogState, saved: LogCheckpoint | None) -> None:
        self._log = log
        self._saved = None if saved is None else _with_digest(saved)
        """The checkpoint that is on the disk, `_with_digest`. It changes only under `lock`, after the write."""
        self.lock = asyncio.Lock()

    async def checkpoint(self, *, closing: bool = False) -> None:
        """Sync the log and write a checkpoint for the next start.

        This also makes `local_start_offset` durable. Raises DiskFullError, LogOfflineError.
        """
        async with self.lock:
            await self._checkpoint(closing=closing)

    async def _checkpoint(self, *, closing: bool) -> None:
        log = self._log
        while True:
            log.snapshots.take_if_cheap(log.active.name, log.log_end_offset, log.producers)
            truncations, cost, index = log.truncations, log.recovery_cost, self._index_update()
            content = _checkpoint_of(log)
            await _make_durable(log, content.recovery_point)
            if log.truncations == truncations:
                break
            # The log was truncated, so the checkpoint's content is no longer true.
        try:
            await log.files.lost_end.make_durable()
            # An index is evidence against other batches, so it must not have any that a power cut can take back.
            for segment in list(log.segments[:-1]):
                if segment.end_offset <= log.flush_state.synced_offset:
                    await _save_side_files(log, segment)
            is_worth_saving = log.active.size >= INDEXES_WORTH_SAVING_BYTES and not log.flush_state.dirty
            # A start scans an active segment with gaps in any case.
            if closing and is_worth_saving and not log.active.name.gaps:
                await log.active.save_indexes()
            await self._save(content, index)
            log.note_checkpoint(cost)
            # After another truncation, a void segment's name may be the only record of where the log starts.
            if log.truncations == truncations:
                await _remove_void(log)
        except OSError as error:
            raise log.failed("maintain", error) from error

    def _index_update(self) -> active_index.Update | None:
        """Return what the checkpoint adds to the saved indexes of the active segment, if it saves them."""
        active = self._log.active
        if not _saves_active_index(self._log):
            return None
        saved = self._saved_indexes.get(active.name.key, active_index.EMPTY)
        return active_index.update(active.stem, saved, active.indexes_to_save(), active.size, active.end_offset)

    @property
    def _saved_indexes(self) -> dict[SegmentKey, active_index.ActiveIndex]:
        return {} if self._saved is None else self._saved.indexes

    async def _save(self, content: LogCheckpoint, update: active_index.Update | None) -> None:
        """Write a checkpoint whose records are durable, unless the disk has the same one. Raises OSError."""
        log, old = self._log, self._saved_indexes
        indexes = {key: index for key, index in old.items() if key[0] in content.damaged_segments}
        if update is not None and await active_index.append(log.disk, update):
            indexes[content.segment] = update.saved
        content = replace(content, indexes=indexes)
        if (digested := _with_digest(content)) != self._saved:
            await log_checkpoint.save(log.disk, log.folder, content)
            self._saved = digested
        for segment in [segment for segment in log.segments if segment.name.key in old.keys() - indexes.keys()]:
            await active_index.remove(log.disk, segment.stem)

    @property
    def durable_start_offset(self) -> int:
        """The start of the log in the checkpoint that is on the disk. Records below it stay deleted after a crash."""
        return 0 if self._saved is None else self._saved.local_start_offset

    def checkpoint_is_due(self, now_ms: int) -> bool:
        """Return whether a checkpoint should be written now. Without one, a start after a crash would read everything
        since the last clean stop, treat it as newly appended, and make deleted records visible again.
        """
        log, saved = self._log, self._saved
        has_side_files = all(segment.has_side_files for segment in log.segments[:-1])
        start = self.durable_start_offset
        if _damaged_sequences(log) != (() if saved is None else saved.damaged_segments):
            return True
        if _fingerprints(log) != ({} if saved is None else saved.fingerprints):
            return True
        if _saves_active_index(log) and log.active.name.key not in self._saved_indexes:
            return True
        # Only the checkpoint protects the start of an epoch: the CRC of a batch does not cover its epoch.
        noted_offset = max(0 if saved is None else saved.recovery_point - 1, log.local_start_offset)
        last_offset = log.log_end_offset - 1
        if noted_offset <= last_offset and log.epochs.epoch_at(noted_offset) != log.epochs.epoch_at(last_offset):
            return True
        return (
            not has_side_files
            or start != log.local_start_offset
            or append_times.needs_checkpoint(log.active, saved, now_ms)
        )

    def has_noted(self, segment: Segment) -> bool:
        """Return whether the checkpoint on the disk is newer than a segment. At a start, newer segments count as
        truncations.
        """
        return self._saved is not None and segment.name.sequence <= self._saved.sequence

    async def delete_expired(self, now_ms: int, high_watermark: int) -> int:
        """Delete expired segments; returns how many. The new log start is durable before the first file is removed.

        Raises DiskFullError, LogOfflineError.
        """
        segments = self.expired_segments(now_ms, high_watermark)
        if segments:
            async with self.lock:
                await self._delete(segments)
        return len(segments)

    async def _delete(self, segments: Sequence[Segment]) -> None:
        log = self._log
        oldest = [segment for segment in segments if segment in log.segments[:-1]]
        if not oldest:
            return
        assert oldest == log.segments[: len(oldest)], "only the oldest segments may be deleted"
        log.advance_local_start(max(log.local_start_offset, oldest[-1].end_offset))
        await self._checkpoint(closing=False)
        if log.segments[: len(oldest)] != oldest:
            return
        assert self._saved is not None
        assert self._saved.local_start_offset >= oldest[-1].end_offset, f"the start of {log.folder} is not durable"
        log.drop_oldest(len(oldest))
        try:
            for segment in oldest:
                segment.file.close()
                await log.files.remove(segment.name)
            await log.files.remove_other_side_files(oldest[0].name)
        except OSError as error:
            raise log.failed("maintain", error) from error

    async def raise_purged_offset(self, offset: int) -> None:
        """Note durably that tombstones and markers before `offset` will be missing, before they are."""
        self._log.raise_purged_offset(offset)
        if self._saved is None or (self._saved.purged_offset or 0) < offset:
            await self.checkpoint()

    async def raise_superseding_end(self, offset: int, leader_epoch: int) -> None:
        """Note durably that records will be missing because of later ones before `offset`, before they are."""
        self._log.raise_superseding_end(offset, leader_epoch)
        if self._saved is None or self._saved.superseding_end != self._log.superseding_end:
            await self.checkpoint()

    async def replace(
        self, old: Sequence[Segment], rewritten: Segment, is_valid: Callable[[], bool], *, is_purge: bool = False
    ) -> bool:
        """Replace old segments with a rewritten, synced segment whose name makes them void.

        Returns False, without a change, if `is_valid` says that the log has changed since it was rewritten. Raises
        LogDamagedError, OSError.
        """
        log = self._log
        async with self.lock:
            if not is_valid():
                return False
            # The side files are written before the data file gets its name: else a crash would reset the append times
            # and lose producer states.
            producers = snapshot_of(old[0])
            rewritten.snapshot = producers.encode() if producers is not None else None
            _copy_times(rewritten, old)
            await rewritten.save_indexes()
            await save_snapshot(log.disk, rewritten)
            rewritten.has_side_files = True
            if not is_valid():
                await log.files.remove(rewritten.name)
                return False
            # There is no await from here to the swap, so no read or truncation can come between.
            assert (rewritten.base_offset, rewritten.end_offset) == (old[0].base_offset, old[-1].end_offset), (
                f"{rewritten.path} ends at {rewritten.end_offset}, and does not cover the segments that it replaces"
            )
            log.files.name_rewritten(rewritten)
            _copy_times(rewritten, old)
            log.replace(old, rewritten, is_purge=is_purge)
            await log.disk.sync_folder(log.folder)
            rewritten.has_durable_name = True
            await _remove_void(log)
        return True

    def expired_segments(self, now_ms: int, high_watermark: int, config: LogConfig | None = None) -> list[Segment]:
        """Return the closed segments that may be deleted by time, size or log start, oldest first."""
        log = self._log
        count = expired(
            [SegmentFacts(s.base_offset, s.end_offset, s.size, s.last_append_ms) for s in log.segments],
            config or log.config,
            now_ms=now_ms,
            high_watermark=high_watermark,
            local_start_offset=log.local_start_offset,
        )
        return log.segments[:count]

    def roll_if_due(self, now_ms: int) -> None:
        """Close the active segment if it is too old or too large for the log's settings, or if all of it was deleted.

        Only closed segments are deleted, so a log without new records would keep it forever. Raises as `LogState.roll`.
        """
        log, active, config = self._log, self._log.active, self._log.config
        age_ms = now_ms - active.created_ms
        due = age_ms >= config.segment_ms
        due = due or log.local_start_offset >= log.log_end_offset
        if config.deletes and config.retention_ms >= 0:
            due = due or now_ms - active.last_append_ms > config.retention_ms
        if len(log.segments) == 1:
            # While an older segment waits for its upload, more segments would free nothing.
            due = due or 0 <= config.local_retention_ms < age_ms or 0 <= config.local_retention_bytes < active.size
        # Only a closed segment has an index file, against which the offsets after its gaps can be checked.
        due = due or active.name.gaps
        if config.compacts:
            # The active segment is never compacted.
            due = due or age_ms >= config.max_compaction_lag_ms
            # It is larger than a segment or a single batch can be if segment.bytes was lowered.
            due = due or active.size > max(config.segment_bytes, config.max_message_bytes)
        if due and active.size > 0:
            log.roll(now_ms)

    def correct_times(self, first_ms: int, last_ms: int, by_ms: int) -> None:
        """Add `by_ms` to times that were recorded between two moments by a clock that was behind. Otherwise they would
        count as old once the clock is right.
        """
        log = self._log
        for segment in log.segments:
            if first_ms <= segment.created_ms <= last_ms:
                segment.created_ms += by_ms
            if first_ms <= segment.last_append_ms <= last_ms:
                segment.last_append_ms += by_ms
                segment.has_side_files = False
        log.producers.correct_times(first_ms, last_ms, by_ms)
        log.snapshots.clear()


def _saves_active_index(log: LogState) -> bool:
    """Return whether a start could continue at a checkpoint. It must check a segment with gaps or damage as a whole."""
    active = log.active
    return log.config.resumes_at_checkpoint and active.size > 0 and not active.name.gaps and not active.damage


def _with_digest(content: LogCheckpoint) -> LogCheckpoint:
    """Replace the producer states, which may have 5 MB, with their CRC. That is enough to compare checkpoints."""
    return replace(content, producers=crc32c(content.producers).to_bytes(4), snapshots=())


def _checkpoint_of(log: LogState) -> LogCheckpoint:
    active = log.active
    return LogCheckpoint(
        local_start_offset=log.local_start_offset,
        recovery_point=log.log_end_offset,
        sequence=log.sequence,
        segment=active.name.key,
        position=active.size,
        first_dirty_offset=log.first_dirty_offset,
        epochs=log.epochs.entries(),
        producers=log.producers.encode(),
        last_append_ms=active.last_append_ms,
        created_ms=active.created_ms,
        metadata_level=log.metadata_level,
        purged_offset=log.purged_offset,
        damaged_segments=_damaged_sequences(log),
        incomplete_from=log.damage.incomplete_from,
        fingerprints=_fingerprints(log),
        crc_sums={segment.name.key: crc_sum for segment in log.segments if (crc_sum := segment.crc_sum) is not None},
        superseding_end=log.superseding_end,
        knows_superseding_end=log.knows_superseding_end,
        snapshots=tuple(log.snapshots) if log.config.resumes_at_checkpoint else (),
    )


def _fingerprints(log: LogState) -> dict[SegmentKey, Fingerprint]:
    return {segment.name.key: segment.fingerprint for segment in log.segments if segment.fingerprint is not None}


def _damaged_sequences(log: LogState) -> tuple[int, ...]:
    return tuple(segment.name.sequence for segment in log.damage.segments())


async def _make_durable(log: LogState, offset: int) -> None:
    """Sync until everything before `offset` is durable, or the log was truncated below it. Raises LogOfflineError."""
    flushed = log.flush_state
    while flushed.synced_offset < min(offset, log.log_end_offset) or flushed.dirty:
        ticket = log.begin_flush()
        try:
            await log.disk.sync(ticket.files)
        except OSError as error:
            raise log.fail_flush(ticket, error) from error
        except BaseException:
            log.abandon_flush(ticket)
            raise
        log.complete_flush(ticket)
        if flushed.synced_offset >= offset and log.active.has_durable_name:
            return


async def _save_side_files(log: LogState, segment: Segment) -> None:
    """Write the indexes and the snapshot of a closed segment, and release them from memory if they are unused."""
    if not segment.has_side_files:
        try:
            await segment.save_indexes()
        except SegmentDamagedError:
            # The repair needs this checkpoint.
            log.damage.suspect(segment)
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise
            # A deletion needs this checkpoint. The indexes stay in memory until a later one has room for them.
            await save_snapshot(segment.disk, segment)
            return
        await save_snapshot(segment.disk, segment)
        segment.has_side_files = True
    if not segment.was_read:
        segment.release_indexes()
    segment.was_read = False


def _copy_times(rewritten: Segment, old: Sequence[Segment]) -> None:
    """Copy the append times. `correct_times` may change them while `replace` waits for the disk; they are then written
    again.
    """
    times = old[0].created_ms, max(segment.last_append_ms for segment in old)
    if times != (rewritten.created_ms, rewritten.last_append_ms):
        rewritten.created_ms, rewritten.last_append_ms = times
        rewritten.has_side_files = False


async def _remove_void(log: LogState) -> None:
    """Remove the files that a truncation or a compaction made void, once the segment name that does so is durable."""
    if not all(segment.has_durable_name for segment in log.segments):
        return
    assert log.files.void.isdisjoint(segment.name for segment in log.segments), f"{log.folder} uses a void segment"
    await log.files.remove_void()
    await _remove_truncated_bytes(log)


async def _remove_truncated_bytes(log: LogState) -> None:
    """Shorten the files of truncated segments, unless their last bytes may be the end of a misdirected write.

    Damage in these bytes is the reason to distrust batches before them (`Segment.rescan`).
    """
    is_unchanged = log.unchanged()
    for segment, following in pairwise(list(log.segments)):
        if segment.file.size <= segment.size or not following.has_durable_name or segment in log.damage:
            continue
        needs_check = not segment.is_checked and await _has_truncated_damage(log, segment, is_unchanged)
        if not is_unchanged():
            return
        if needs_check:
            log.damage.suspect(segment)
        if segment not in log.damage:
            segment.file.truncate(segment.size)


async def _has_truncated_damage(log: LogState, segment: Segment, is_valid: Callable[[], bool]) -> bool:
    """Read a segment's truncated bytes from the device. A missing file counts as damage. Raises OSError."""
    try:
        file = log.files.open_again(segment)
    except FileNotFoundError:
        return True
    with contextlib.closing(file):
        steps = segment.find_truncated_damage(file.read_uncached, MISDIRECTED_BYTES_MAX)
        return bool(await log.disk.in_background(steps, is_valid))
