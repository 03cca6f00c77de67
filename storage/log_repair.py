"""Finds the damage in a log's segments, and replaces it with batches from other replicas.

A repair writes a new file beside the damaged one, syncs it, reads it back, and then replaces the old one with a rename,
as compaction does. So a crash leaves either of them. Damaged bytes for which there is no copy go to a file
`<segment>.<first offset>.damaged`.
"""

from bisect import bisect_right
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple

from ottla.records.batch import BatchHeader
from ottla.records.buffer import Buffer
from ottla.storage.compaction.compactor import Compactor
from ottla.storage.disk import DiskFile, ReadAt
from ottla.storage.errors import READ_ERRORS, DiskFullError, LogChangedError, LogDamagedError
from ottla.storage.leader_epochs import NO_BATCH_HAS_THIS_EPOCH
from ottla.storage.log_maintenance import LogMaintenance
from ottla.storage.log_replay import producers_at, replay
from ottla.storage.log_state import LogState
from ottla.storage.lost_end import DAMAGED_SUFFIX, copy_pages
from ottla.storage.segment import Segment
from ottla.storage.segment_check import UNREADABLE, CheckResults, DamagedRange, EpochAt, IntactBatch, SegmentCheck
from ottla.storage.segment_repair import PART_BYTES, RepairedFile
from ottla.storage.work_steps import Steps, run_steps_in_turn


class CopiedBatches(NamedTuple):
    """Another log's batches for some offsets; none if compaction has removed them."""

    batches: Buffer
    purged_offset: int = 0
    """The purged offset of that log, if tombstones or markers may be missing at these offsets."""
    compacted_offset: int = 0
    superseding_offset: int = 0
    """The superseding end of that log."""


class DamagedPart(NamedTuple):
    """What a log has in a damaged range, from a given offset up to `next_offset`."""

    next_offset: int
    distrusted_batches: bytes = b""
    distrusted_offsets: range = range(0)
    """The offsets from the damage before these batches to the damage after them."""


Copies = Callable[[range], AsyncIterator[CopiedBatches | range]]
"""Yields in order the batches that other replicas have for some offsets, and the offsets for which there are none."""
OnPart = Callable[[int, list[BatchHeader]], Awaitable[None]]
"""Gets the number of bytes and the batches that a scrub has just read. The scrub waits for it."""


class LogRepair:
    """Checks and repairs one log.

    Its async methods raise LogChangedError, LogDamagedError, DiskFullError and LogOfflineError; the log is then as
    damaged as before, and they may be called again.
    """

    def __init__(self, log: LogState, maintenance: LogMaintenance, compactor: Compactor) -> None:
        self._log = log
        self._maintenance = maintenance
        self._compactor = compactor

    def damaged_segments(self) -> list[range]:
        """Return the offsets of each segment that needs a repair."""
        segments = self._log.damage.segments()
        return [range(segment.base_offset, segment.end_offset) for segment in segments]

    async def read_damaged(self, offset: int) -> DamagedPart:
        """Return the first part of a checked, damaged range from `offset` on."""
        segment = self._log.segments[self._log.segment_index(offset)]
        if (distrusted := segment.distrusted_span(offset)) is None:
            return DamagedPart(next(damaged.end_offset for damaged in segment.damage if offset in damaged.offsets))
        job, (offsets, span) = _Job(self._log, self._compactor, segment), distrusted
        with job.reading() as read:
            part = await job.in_background(_read_part(segment.only_intact(SegmentCheck(read, span).results()), offset))
        assert part is not None, "a valid job has a result"
        return part._replace(distrusted_offsets=offsets)

    async def scrub_segment(self, offset: int, on_part: OnPart) -> int:
        """Read the segment that contains `offset` from the device, and return its end. Damage makes it suspect."""
        log = self._log
        segment = log.segments[log.segment_index(offset)]
        job, span = _Job(log, self._compactor, segment), segment.span(log.epochs.copy().epoch_at)
        with job.reading() as read:
            results, position = segment.check(read, span), 0
            while position < span.stop:
                headers = list[BatchHeader]()
                reached = await job.in_background(_check_part(results, position + PART_BYTES, span.stop, headers))
                if reached is None or job.is_removed:
                    log.damage.suspect(segment)
                    break
                await on_part(reached - position, headers)
                position = reached
        return span.end_offset or 0

    async def check_segments(self, reserve_bytes: int) -> None:
        """Find the damaged ranges of suspect segments, and read again what the disk could not read."""
        log = self._log
        async with self._compactor.lock:
            if log.active in log.damage.segments():
                log.roll(log.clock_ms)
            for segment in log.damage.segments():
                if log.damage.is_suspect(segment) or any(damaged.reason == UNREADABLE for damaged in segment.damage):
                    await self._check(_Job(log, self._compactor, segment), reserve_bytes)

    async def add_checksums(self, reserve_bytes: int) -> AsyncIterator[int]:
        """Rebuild the indexes of the segments that were stored without checksums, and yield their sizes."""
        log = self._log
        for segment in [segment for segment in log.segments[:-1] if segment.crc_sum is None]:
            async with self._compactor.lock:
                job = _Job(log, self._compactor, segment)
                if not job.is_valid() or segment in log.damage:
                    continue
                try:
                    await self._check(job, reserve_bytes)
                finally:
                    if segment.damage:
                        log.damage.on_change.run()
            yield segment.size

    async def _check(self, job: _Job, reserve_bytes: int) -> None:
        log, segment = self._log, job.segment
        if not segment.has_side_files:
            # It saves the offset index, which the check needs, and the suspicion for the next start.
            await self._maintenance.checkpoint()
        twin = segment.twin()
        with job.reading() as read:
            await job.in_background(twin.rescan(read, segment.span(_expected_epochs(log, segment))))
        async with self._maintenance.lock:
            job.require_valid()
            segment.take_over(twin)
            if not job.is_removed:
                log.damage.note_check(segment)
        if job.is_removed:
            await _Rewrite(job, self._maintenance, _no_copies, range(0), reserve_bytes).replace_segment()
        await self._maintenance.checkpoint()

    async def repair_segment(self, offset: int, copies: Copies, reserve_bytes: int, accepted: range = range(0)) -> None:
        """Replace the checked segment that contains `offset`. Also raises UnusableCopyError and the errors of `copies`.

        `reserve_bytes` of the disk must stay free. The `accepted` offsets are given up if there is no copy.
        """
        log = self._log
        async with self._compactor.lock:
            segment = log.segments[log.segment_index(offset)]
            if not segment.damage or log.damage.is_suspect(segment) or segment is log.active:
                raise LogChangedError(f"{segment.path} has changed since it was checked")
            job = _Job(log, self._compactor, segment)
            await _Rewrite(job, self._maintenance, copies, accepted, reserve_bytes).replace_segment()
        await self._maintenance.checkpoint()

    async def complete_producers(self) -> None:
        """Rebuild the producer states if they lack batches that are repaired or deleted now."""
        log, offset = self._log, self._log.damage.incomplete_from
        if offset is None or any(offsets.stop > offset for offsets in log.damage.ranges()):
            return
        async with self._compactor.lock, self._maintenance.lock:
            unchanged = log.unchanged()
            try:
                await run_steps_in_turn(_replay_from(log, offset), lambda: unchanged() and not self._compactor.is_over)
            except READ_ERRORS as error:
                raise log.failed("read", error) from error
        await self._maintenance.checkpoint()


class _Job:
    """Work on one segment. It ends when the log is closed or truncated, or the segment is no longer part of it."""

    def __init__(self, log: LogState, compactor: Compactor, segment: Segment) -> None:
        self.log = log
        self.segment = segment
        self._compactor = compactor
        self._truncations = log.truncations  # That of the log when the job began.

    def is_valid(self) -> bool:
        """Return whether the work may continue."""
        log = self.log
        is_present = log.segments[log.segment_index(self.segment.base_offset)] is self.segment
        return is_present and log.truncations == self._truncations and not self._compactor.is_over

    def require_valid(self) -> None:
        """Raise LogChangedError unless the work may continue."""
        if not self.is_valid():
            raise LogChangedError(f"{self.segment.path} was closed or changed while it was read")

    @property
    def is_removed(self) -> bool:
        """Whether another program has removed the file. The log's own handle can still read it."""
        return not self.log.disk.exists(self.segment.path)

    @contextmanager
    def reading(self) -> Iterator[ReadAt]:
        """Open the segment for a thread, and turn the errors within into the log's."""
        self.require_valid()
        try:
            if self.is_removed:
                yield self.segment.file.read
            else:
                with closing(self.log.files.open_again(self.segment)) as file:
                    yield file.read_uncached
        except READ_ERRORS as error:
            self.require_valid()
            raise self.log.failed("repair", error) from error

    async def in_background[T](self, steps: Steps[T]) -> T | None:
        """Run steps in the background. Raises LogChangedError and their errors."""
        result = await self.log.disk.in_background(steps, self.is_valid)
        self.require_valid()
        return result


class _Rewrite:
    """Replaces one segment, as `LogRepair.repair_segment` describes."""

    def __init__(self, job: _Job, maintenance: LogMaintenance, copies: Copies, accepted: range, reserve: int) -> None:
        self._job = job
        self._log, self._old = job.log, job.segment
        self._maintenance = maintenance
        self._copies = copies
        self._accepted = accepted
        self._reserve_bytes = reserve
        # Lost records may be tombstones, which other replicas have applied already.
        self._purged_offset = accepted.stop if job.log.config.compacts else 0
        """Tombstones and markers before it may be missing in what replaces the damage."""
        self._compacted_offset = job.log.first_dirty_offset
        """Compaction has processed both the log and the copies up to here."""
        self._superseding_offset = 0  # The highest superseding end of the logs that the copies come from.

    async def replace_segment(self) -> None:
        """Write the new segment, check it, and replace the old one."""
        log, old = self._log, self._old
        # At a start, a segment that is newer than the checkpoint counts as a truncation to its base offset.
        await self._maintenance.checkpoint()
        with self._job.reading() as read:
            self._require_room(old.size)
            name = old.name.rewritten()
            rewritten = await log.files.begin_rewritten(name, log.config.index_interval_bytes)
            try:
                repaired = await self._write(rewritten.file, read)
                # If the checkpoint is lost, the segments with gaps give the purged offset.
                is_compacted = old.name.gaps or self._purged_offset > self._accepted.stop
                rewritten.name = name._replace(gaps=repaired.has_gaps or is_compacted)
                # A crash may have left side files of this name.
                await log.files.remove(rewritten.name)
                await self._read_back(rewritten, repaired)
                await self._swap(rewritten, repaired)
            finally:
                if rewritten not in log.segments:
                    await log.files.abandon_rewritten(rewritten)

    def _require_room(self, size_bytes: int) -> None:
        if (missing := size_bytes + self._reserve_bytes - self._log.disk.free_bytes()) > 0:
            raise DiskFullError(f"{self._old.path} cannot be repaired: free at least {missing} more bytes on this disk")

    async def _write(self, file: DiskFile, read: ReadAt) -> RepairedFile:
        log, old = self._log, self._old
        repaired, results = RepairedFile(file, old.base_offset), old.batches(old.base_offset, read)
        while result := await self._job.in_background(repaired.add_intact(results)):
            if isinstance(result, DamagedRange):
                await self._fill(repaired, file, result, read)
            await log.disk.write_out(file)
        repaired.finish(old.end_offset, log.epochs)
        await log.disk.sync([file])
        return repaired

    async def _fill(self, repaired: RepairedFile, file: DiskFile, damaged: DamagedRange, read: ReadAt) -> None:
        log, is_complete = self._log, True
        offsets = range(min(max(damaged.start_offset, log.local_start_offset), damaged.end_offset), damaged.end_offset)
        async for copy in self._copies(offsets):
            self._job.require_valid()
            if isinstance(copy, range):
                is_complete = False
                repaired.skip_deleted(offsets.start)
                if copy.start in self._accepted and copy.stop <= self._accepted.stop:
                    repaired.give_up(copy.stop, log.epochs)
                else:
                    repaired.keep_damaged(copy.stop)
            else:
                self._require_room(len(copy.batches))
                repaired.add_copies(copy.batches, offsets)
                self._purged_offset = max(self._purged_offset, copy.purged_offset)
                self._compacted_offset = min(self._compacted_offset, max(offsets.start, copy.compacted_offset))
                self._superseding_offset = max(self._superseding_offset, copy.superseding_offset)
                await log.disk.write_out(file)
        repaired.skip_deleted(offsets.start)
        if not is_complete:
            path = f"{self._old.stem}.{damaged.start_offset}{DAMAGED_SUFFIX}"
            with closing(log.disk.open(path, create=True)) as target:
                await self._job.in_background(copy_pages(read, damaged.position, damaged.stop, target))
                await log.disk.sync([target])

    async def _read_back(self, rewritten: Segment, repaired: RepairedFile) -> None:
        """Build the new segment's indexes from what the device returns."""
        log = self._log
        span = rewritten.span(repaired.corrected(log.epochs).epoch_at)
        span = span._replace(end_offset=self._old.end_offset, stop=rewritten.file.size, crc_sum=repaired.crc_sum)
        with closing(log.disk.open(rewritten.file.path)) as file:
            await self._job.in_background(rewritten.rescan(file.read_uncached, span))
        damaged_bytes = sum(damaged.stop - damaged.position for damaged in rewritten.damage)
        if damaged_bytes != repaired.invalid_bytes:
            log.damage.suspect(self._old)
            raise LogDamagedError(f"the repaired copy of {self._old.path} is damaged, too: check this node's disk")

    async def _swap(self, rewritten: Segment, repaired: RepairedFile) -> None:
        log, old = self._log, self._old
        if old.damage:
            log.prepare_for_copies(self._compacted_offset, repaired.corrected(log.epochs))
        if self._superseding_offset > 0:
            log.raise_superseding_end(self._superseding_offset, log.epochs.latest_epoch)
        if is_purge := self._purged_offset > 0:
            await self._maintenance.raise_purged_offset(self._purged_offset)
        await self._maintenance.checkpoint()
        if not await self._maintenance.replace([old], rewritten, self._job.is_valid, is_purge=is_purge):
            self._job.require_valid()


def _expected_epochs(log: LogState, segment: Segment) -> EpochAt:
    """Return the leader epochs for a check of the segment. A thread may use them.

    An incomplete log has rebuilt its epochs without the damaged batches, so it cannot confirm these: they stay damaged
    until a repair has copied them. A range that was only unreadable is read again like any other.
    """
    epochs = log.epochs.copy()
    if log.damage.is_complete:
        return epochs.epoch_at
    skipped = [damaged.offsets for damaged in segment.damage if damaged.reason != UNREADABLE]

    def epoch_at(offset: int) -> int:
        index = bisect_right(skipped, offset, key=lambda offsets: offsets.start)
        return NO_BATCH_HAS_THIS_EPOCH if index and offset in skipped[index - 1] else epochs.epoch_at(offset)

    return epoch_at


async def _no_copies(offsets: range) -> AsyncIterator[range]:
    if offsets:
        yield offsets


def _check_part(results: CheckResults, part_end: int, size: int, headers: list[BatchHeader]) -> Steps[int | None]:
    """Check the batches up to the position `part_end`, and add their `headers`.

    Returns the position reached, or None for damage.
    """
    for result in results:
        if isinstance(result, DamagedRange):
            return None
        if result is not None:
            headers.append(result.header)
            if result.position >= part_end:
                return result.position
        yield
    return size


def _read_part(batches: Iterator[IntactBatch], offset: int) -> Steps[DamagedPart]:
    """Join about PART_BYTES of the batches that end after `offset`."""
    data, next_offset = bytearray(), offset
    for batch in batches:
        if batch.header.next_offset > offset:
            data += batch.data
            next_offset = batch.header.next_offset
        if len(data) >= PART_BYTES:
            break
        yield
    return DamagedPart(next_offset, bytes(data))


def _replay_from(log: LogState, offset: int) -> Steps[None]:
    """Rebuild the producer states from the segment that contains `offset` on, while the log grows."""
    number, snapshots = log.segment_index(offset), dict[Segment, bytes]()
    producers = yield from producers_at(list(log.segments), log.segments[number].base_offset, log.clock_ms)
    while number < len(log.segments):
        segment = log.segments[number]
        snapshots[segment], reached = producers.encode(), segment.base_offset
        while reached < segment.end_offset:
            start, reached = reached, segment.end_offset
            yield from replay([segment], start, reached, producers, None, log.clock_ms)
        number += 1
    # There is no step between the last batch and this, so no append can come between.
    log.complete_producers(producers, snapshots)
