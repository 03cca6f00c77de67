"""Rewrites closed segments in a background thread, and merges adjacent ones that fit into one, even if they do so only
after the rewriting. Each result replaces its originals with one rename.

A rewritten segment has the name of the last segment that it was made from, with the next revision, and the base offset
of the first one. By these names, the next start recognises the replaced segments as void (storage.segment_name), so a
crash between the rename and the removal of the old files needs no repair. The last batch of a segment is always kept,
if only as an empty batch, so that every segment ends where the next one begins.

The log is not locked: if it is truncated, closed, or segments are deleted, the run ends and leaves the log unchanged.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from ottla.common.rounds import SMALL_SHARE, yield_to_loop
from ottla.errors import OttlaError
from ottla.records.transactions import AbortedBatches
from ottla.storage.compaction.choice import DirtyFacts, grouped, worth_compacting
from ottla.storage.compaction.latest_offsets import KEYS_MAX, LatestOffsets
from ottla.storage.compaction.rewriting import Removable, Rules
from ottla.storage.compaction.segment_work import Copying, SegmentSource, note_keys, unchanged_bytes
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import READ_ERRORS, SegmentDamagedError
from ottla.storage.log_lookup import aborted_transactions
from ottla.storage.log_maintenance import LogMaintenance
from ottla.storage.log_state import LogState
from ottla.storage.segment import Segment
from ottla.storage.work_steps import Steps


class CompactionResult(NamedTuple):
    """The result of one run: the number of rewritten segments, and their size before and after."""

    segments: int
    bytes_before: int
    bytes_after: int
    unreadable: Mapping[int, str]
    """The reason for each batch that cannot be decoded and was not reported before, by base offset. It is kept."""


NOTHING = CompactionResult(0, 0, 0, {})


class CompactionLimits(NamedTuple):
    """The memory and the processor time that a run may use."""

    keys_max: int = KEYS_MAX
    """A log with more new keys is compacted in several runs."""
    is_urgent: Callable[[], bool] = lambda: False
    """See `Disk.in_background`."""


DEFAULT_LIMITS = CompactionLimits()


class Compactor:
    """Compacts one log, one run at a time."""

    def __init__(self, log: LogState, maintenance: LogMaintenance) -> None:
        self.log = log
        self.maintenance = maintenance
        self.lock = asyncio.Lock()
        """Held while segments are rewritten, also by a repair."""
        self._stopped = False  # Set once, when the log is closed.
        self.interruptions = 0
        """A run ends if this changes."""
        self._unreadable: set[int] = set()  # The base offsets of the undecodable batches that were reported.

    async def compact_log(
        self, end_offset: int, now_ms: int, removes: Removable, limits: CompactionLimits
    ) -> CompactionResult:
        """Compact the log below `end_offset` if it is worthwhile. `now_ms` is wall-clock time.

        Raises LogDamagedError, DiskFullError, LogOfflineError.
        """
        async with self.lock:
            segments = _candidates(self.log, end_offset, now_ms)
            if not segments or self.is_over or self.log.damage.blocks_compaction:
                return NOTHING
            run = _Run(self, segments, now_ms, removes, limits)
            if not self.maintenance.has_noted(segments[-1]):
                # At a start, a segment that is newer than the checkpoint counts as a truncation to its base offset.
                await self.maintenance.checkpoint()
            try:
                result = await run.compact()
            except READ_ERRORS as error:
                raise self.log.failed("compact", error) from error
            return self._without_reported_batches(result)

    def _without_reported_batches(self, result: CompactionResult) -> CompactionResult:
        """Report each unreadable batch only once."""
        unreadable = result.unreadable.items()
        unreported = {base: reason for base, reason in unreadable if base not in self._unreadable}
        self._unreadable.update(unreported)
        return result._replace(unreadable=unreported)

    async def stop(self) -> None:
        """Stop permanently; on return this object uses no file of the log. It waits for a running removal."""
        self._stopped = True
        async with self.lock:
            pass

    @property
    def is_over(self) -> bool:
        """Whether compaction was stopped or the log is offline."""
        return self._stopped or self.log.offline is not None


def _candidates(log: LogState, end_offset: int, now_ms: int) -> list[Segment]:
    closed = log.segments[:-1]
    count = worth_compacting(
        [_facts(segment) for segment in closed],
        log.config,
        first_dirty_offset=log.first_dirty_offset,
        high_watermark=min(end_offset, log.flush_state.synced_offset),
        now_ms=now_ms,
    )
    candidates = [s for s in closed[:count] if s.end_offset > log.local_start_offset]
    return candidates if all(segment.has_durable_name for segment in candidates) else []


def _facts(segment: Segment) -> DirtyFacts:
    first_ms = min(segment.created_ms, segment.last_append_ms)
    return DirtyFacts(segment.base_offset, segment.end_offset, segment.size, first_ms, segment.last_append_ms)


class _Interrupted(Exception):  # noqa: N818 - no error
    """The run must end: somebody waits for that, or the log was truncated or closed, so what was read is invalid."""


class _Run:
    """One run over some of a log's segments."""

    def __init__(
        self,
        compactor: Compactor,
        segments: Sequence[Segment],
        now_ms: int,
        removes: Removable,
        limits: CompactionLimits,
    ) -> None:
        self._compactor = compactor
        self._log = compactor.log
        self._remaining = segments
        """The segments that this pass has yet to rewrite. The run ends if one leaves the log."""
        self._originals = frozenset(segments)
        """Only these count in the result, not what the first pass has made of them."""
        self._now_ms = now_ms
        self._removes = removes
        self._limits = limits
        self._begun_before: dict[int, frozenset[int]] = {}
        """`SegmentSource.begun_before` by base offset, as of the start of the run."""
        self._truncations = self._log.truncations  # That of the log when the run began. The run ends if it changes.
        self._interruptions = compactor.interruptions
        self._segments_done = self._bytes_before = self._bytes_after = 0

    async def compact(self) -> CompactionResult:
        """Compact the segments. Raises LogDamagedError, OSError."""
        log, unreadable = self._log, dict[int, str]()
        try:
            begin = self._remaining[0].base_offset
            await self._find_begun_transactions()
            latest = await self._latest_offsets(unreadable)
            await self._rewrite_groups(latest)
            if not self._is_valid():
                # After a truncation during the last swap, other records have the offsets that this run has read.
                raise _Interrupted
            log.compacted_to(latest.end_offset)
            # Segments that were full may be small now.
            self._remaining = [s for s in log.segments[:-1] if s.base_offset >= begin]
            await self._rewrite_groups(latest, only_merge=True)
        except _Interrupted:
            # The segments swapped in so far are valid; the next run starts over.
            pass
        except OttlaError:
            # Damage is irrelevant in data that was truncated or deleted.
            if self._is_valid():
                raise
        return CompactionResult(self._segments_done, self._bytes_before, self._bytes_after, unreadable)

    async def _find_begun_transactions(self) -> None:
        begun = frozenset[int]()
        for segment in self._log.segments[: self._log.segment_index(self._remaining[-1].base_offset) + 1]:
            self._begun_before[segment.base_offset] = begun
            if segment.has_transactions:
                await yield_to_loop(SMALL_SHARE)
                if segment not in self._log.segments or not self._is_valid():
                    raise _Interrupted
                index = segment.transactions(reads=BLOCKING)
                begun = begun.difference(index.first_markers).union(index.open_transactions)

    async def _rewrite_groups(self, latest: LatestOffsets, *, only_merge: bool = False) -> None:
        """Rewrite the segments, merging adjacent ones that fit into one. `only_merge` skips those that stay alone."""
        log = self._log
        covered = [s for s in self._remaining if s.base_offset < latest.end_offset]
        last_of_producers = log.producers.last_offsets()
        epoch_starts = frozenset(start for _, start in log.epochs.entries())
        for count in grouped([_facts(segment) for segment in covered], log.config):
            group = self._remaining[:count]
            if count > 1 or not only_merge:
                rules = Rules(
                    latest=latest,
                    now_ms=self._now_ms,
                    delete_retention_ms=log.config.delete_retention_ms,
                    last_offset=group[-1].end_offset - 1,
                    last_of_producers=last_of_producers,
                    removes=self._removes,
                    epoch_starts=epoch_starts,
                )
                await self._rewrite(group, rules)
            self._remaining = self._remaining[count:]

    def _is_valid(self) -> bool:
        log = self._log
        if log.damage.blocks_compaction:
            return False
        return (
            not self._compactor.is_over
            and self._compactor.interruptions == self._interruptions
            and log.truncations == self._truncations
            and set(self._remaining).issubset(log.segments)
        )

    async def _run_in_background[T](self, steps: Steps[T]) -> T:
        """Run steps in the background. Returns the result if the log has not changed in the meantime."""
        result = await self._log.disk.in_background(steps, self._is_valid, self._limits.is_urgent)
        if result is None or not self._is_valid():
            raise _Interrupted
        return result

    async def _latest_offsets(self, unreadable: dict[int, str]) -> LatestOffsets:
        segments = self._remaining
        start = max(self._log.first_dirty_offset, segments[0].base_offset)
        latest = LatestOffsets(start, min(segments[-1].end_offset - start, self._limits.keys_max))
        for segment in segments:
            if segment.end_offset > start:
                with self._opened(segment) as source:
                    if not await self._run_in_background(note_keys(source, latest, unreadable)):
                        break
        return latest

    @contextmanager
    def _opened(self, segment: Segment) -> Iterator[SegmentSource]:
        if not self._is_valid():
            raise _Interrupted
        aborted = AbortedBatches(
            aborted_transactions(self._log, segment.base_offset, segment.end_offset, reads=BLOCKING)
        )
        try:
            file = self._log.files.open_again(segment)
        except FileNotFoundError as error:
            raise SegmentDamagedError(f"{segment.path} was removed", segment.base_offset) from error
        try:
            span = segment.span(self._log.epochs.copy().epoch_at)
            yield SegmentSource(segment, file, span, aborted, self._begun_before[segment.base_offset])
        finally:
            file.close()

    async def _rewrite(self, group: Sequence[Segment], rules: Rules) -> None:
        """Replace a group with one rewritten segment, unless nothing would change."""
        log, unchanged, purged_offset = self._log, 0, 0
        if len(group) == 1:
            with self._opened(group[0]) as source:
                unchanged = await self._run_in_background(unchanged_bytes(source, rules))
            if unchanged == group[0].size:
                return
        first, last = group[0].name, group[-1].name
        name = last.rewritten()._replace(base_offset=first.base_offset, resets=first.resets, gaps=True)
        rewritten = await log.files.begin_rewritten(name, log.config.index_interval_bytes)
        try:
            for segment in group:
                with self._opened(segment) as source:
                    copying = Copying(source, unchanged, rules, rewritten)
                    while not await self._run_in_background(copying.part()):
                        await log.disk.write_out(rewritten.file)
                    purged_offset = max(purged_offset, copying.purged_offset)
            await log.disk.sync([rewritten.file])
            maintenance = self._compactor.maintenance
            if not self._is_valid():
                raise _Interrupted
            await maintenance.raise_superseding_end(rules.latest.end_offset, log.epochs.latest_epoch)
            if purged_offset:
                await maintenance.raise_purged_offset(purged_offset)
            if not await maintenance.replace(group, rewritten, self._is_valid, is_purge=purged_offset > 0):
                raise _Interrupted
        finally:
            if rewritten not in log.segments:
                await log.files.abandon_rewritten(rewritten)
        original_sizes = [segment.size for segment in group if segment in self._originals]
        intermediate_bytes = sum(segment.size for segment in group) - sum(original_sizes)
        self._segments_done += len(original_sizes)
        self._bytes_before += sum(original_sizes)
        self._bytes_after += rewritten.size - intermediate_bytes
