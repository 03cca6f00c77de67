"""Frees the space of deleted records in a segment whose other records stay, without copying anything.

A *cut* replaces a log's first segment with its *rest*: the batches from an index entry on. The rest keeps the file. Its
name says how many bytes to skip (`segment_name`), and its indexes are those of the segment, shifted. So it is a segment
like any other for reads, checks and repairs, and a full disk needs no room for a cut:

1. The segment is closed, and a checkpoint makes the log's start durable.
2. The rest's side files are written, as far as there is room.
3. One rename replaces the segment with its rest.
4. Once that name is durable, the skipped bytes go back to the file system, as a hole. Nothing syncs that, so each
   process does it again.

A crash leaves the segment or its rest, and each has all records from the log's start on. Replicas cut independently.
"""

from collections.abc import Callable
from contextlib import closing

from ottla.common.formats import LEVEL_9
from ottla.storage.compaction.compactor import Compactor
from ottla.storage.disk import DISK_FULL_ERRNOS, NO_HOLES, DiskFile
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.errors import READ_ERRORS, NoHolesError
from ottla.storage.indexes.active_index import Indexes
from ottla.storage.indexes.index_files import SavedIndexes
from ottla.storage.indexes.offset_index import CRC_MASK, CrcSum
from ottla.storage.log_config import LogConfig
from ottla.storage.log_maintenance import LogMaintenance
from ottla.storage.log_replay import save_snapshot
from ottla.storage.log_state import LogState
from ottla.storage.segment import Segment
from ottla.storage.segment_check import Fingerprint
from ottla.storage.work_steps import Steps

CUT_BYTES_MIN, CUTS_PER_SEGMENT_MAX = 256 << 10, 64
"""A cut costs some syncs, and writes indexes of about 1 % of the segment. So it must free at least this many bytes, and
this part of the segment. That much of the deleted records may stay on the disk.
"""
HOLE_STEP_BYTES = 16 << 20
"""While a file system frees blocks, the syncs of other files may wait."""


class SegmentCutter:
    """Cuts the first segment of one log. Its methods raise LogDamagedError, DiskFullError and LogOfflineError."""

    def __init__(self, log: LogState, maintenance: LogMaintenance, compactor: Compactor) -> None:
        self._log = log
        self._maintenance = maintenance
        self._compactor = compactor
        self._settled: tuple[Segment, int] | None = None
        """The first segment and the log's start when there was last nothing to cut. It spares loading the index."""
        self._freed: Segment | None = None  # The last one whose skipped bytes this process has freed.

    async def start_within_size(self, end_offset: Callable[[], int], config: LogConfig | None = None) -> int:
        """Return where the log should start so that it has not much more than `retention.bytes`, if a cut would follow;
        otherwise 0. It is at most `end_offset`. `config` replaces the log's own settings.
        """
        log = self._log

        def find(*, reads: DiskReads) -> int:
            settings = config or log.config
            if not settings.deletes or settings.retention_bytes < 0:
                return 0
            surplus = sum(segment.size for segment in log.segments) - settings.retention_bytes
            for segment in log.segments:
                if surplus < segment.size or segment is log.active:
                    break
                surplus -= segment.size
            if not self._is_worthwhile(segment, surplus):
                return 0
            segment.load_indexes(reads)
            return min(segment.index.floor_of_position(surplus), end_offset())

        try:
            return await read_without_blocking(find)
        except READ_ERRORS as error:
            raise log.failed("read", error) from error

    async def freeable_bytes(self, start_offset: int) -> int:
        """Return how many bytes the log will free if it starts at this offset."""
        log = self._log

        def count(*, reads: DiskReads) -> int:
            whole = [segment for segment in log.segments if segment.end_offset <= start_offset]
            partly = log.segments[len(whole) : len(whole) + 1]
            cut_bytes = (self._cut_position(segment, start_offset, reads=reads) for segment in partly)
            return sum(segment.size for segment in whole) + sum(cut_bytes)

        try:
            return await read_without_blocking(count)
        except READ_ERRORS as error:
            raise log.failed("read", error) from error

    async def free_deleted(self) -> int:
        """Cut the first segment if that is worthwhile, and return how many bytes that has freed.

        This does not wait for a compaction or a repair, and then does nothing. Also raises NoHolesError.
        """
        log = self._log
        if self._compactor.lock.locked() or self._compactor.is_over:
            return 0
        async with self._compactor.lock:
            try:
                cut_bytes = await self._cut_if_worthwhile()
                await self._free_skipped(log.segments[0])
            except READ_ERRORS as error:
                raise log.failed("cut", error) from error
        return cut_bytes

    def _is_worthwhile(self, segment: Segment, deleted_bytes: int) -> bool:
        log = self._log
        # The indexes and the producer states must have all batches.
        is_possible = log.metadata_level >= LEVEL_9 and segment not in log.damage and log.damage.is_complete
        least_bytes = max(min(CUT_BYTES_MIN, log.config.segment_bytes // 4), segment.size // CUTS_PER_SEGMENT_MAX)
        return is_possible and min(deleted_bytes, segment.size) >= least_bytes

    def _cut_position(self, segment: Segment, start_offset: int, *, reads: DiskReads) -> int:
        """Return where to cut a segment of a log that starts at this offset; 0 for no cut."""
        is_within = segment.base_offset < start_offset < segment.end_offset
        if not is_within or not self._is_worthwhile(segment, segment.size):
            return 0
        if self._settled == (segment, start_offset):
            return 0
        segment.load_indexes(reads)
        position = segment.index.floor(start_offset)[1]
        if self._is_worthwhile(segment, position):
            return position
        self._settled = segment, start_offset
        return 0

    async def _cut_if_worthwhile(self) -> int:
        log = self._log

        def first_position(*, reads: DiskReads) -> int:
            return self._cut_position(log.segments[0], log.local_start_offset, reads=reads)

        if not await read_without_blocking(first_position):
            return 0
        segment, start_offset = log.segments[0], log.local_start_offset
        if segment is log.active:
            log.roll(log.clock_ms)
        truncations = log.truncations

        def is_valid() -> bool:
            is_same = log.segments[0] is segment and log.truncations == truncations
            return is_same and segment not in log.damage and log.damage.is_complete and not self._compactor.is_over

        def indexes_of(*, reads: DiskReads) -> Indexes | None:
            if not is_valid():
                return None
            segment.load_indexes(reads)
            transactions = segment.transactions(reads) if segment.has_transactions else None
            if segment.max_timestamp >= 0:
                segment.times.append(segment.max_timestamp, segment.max_timestamp_offset)
            return Indexes(segment.index.copy(), segment.times.copy(), transactions)

        await self._maintenance.checkpoint()
        if (indexes := await read_without_blocking(indexes_of)) is None:
            return 0
        if not log.disk.exists(segment.path):
            # The repair writes the file again.
            log.damage.suspect(segment)
            return 0
        base_offset, position = indexes.offsets.floor(start_offset)
        rest = log.files.open_rest(segment, base_offset, position, log.config.index_interval_bytes)
        try:
            filled = await log.disk.in_background(_fill(rest, segment, indexes, position), is_valid)
            return position if filled and await self._replace(segment, rest, is_valid) else 0
        finally:
            if rest not in log.segments:
                rest.file.close()

    async def _replace(self, segment: Segment, rest: Segment, is_valid: Callable[[], bool]) -> bool:
        log = self._log
        async with self._maintenance.lock:
            if not is_valid():
                return False
            assert self._maintenance.durable_start_offset >= rest.base_offset, f"{log.folder} would lose records"
            rest.snapshot = log.producers.before(rest.base_offset).encode()
            await save_snapshot(log.disk, rest)
            try:
                await rest.save_indexes()
                has_indexes = True
            except OSError as error:
                if error.errno not in DISK_FULL_ERRNOS:
                    raise
                has_indexes = False
            if not is_valid():
                await log.files.remove(rest.name)
                return False
            # There is no await from here to the swap, so no read or truncation can come between.
            log.files.name_rest(segment, rest)
            # The clock may have been corrected meanwhile.
            rest.has_side_files = has_indexes and rest.last_append_ms == segment.last_append_ms
            rest.created_ms, rest.last_append_ms = segment.created_ms, segment.last_append_ms
            log.replace([segment], rest)
            log.snapshots.follow_cut(segment.name, rest.name)
            await log.disk.sync_folder(log.folder)
            rest.has_durable_name = True
        return True

    async def _free_skipped(self, segment: Segment) -> None:
        log = self._log
        if not segment.name.skipped_bytes or segment is self._freed or segment in log.damage:
            return
        # An earlier process, or a cut that has failed, may not have synced the name.
        await log.disk.sync_folder(log.folder)
        await log.files.remove_other_side_files(segment.name)

        def is_valid() -> bool:
            return log.segments[0] is segment and not self._compactor.is_over

        if not is_valid() or not log.disk.exists(segment.path):
            return
        try:
            with closing(log.files.open_again(segment)) as file:
                steps = _free_in_steps(file, segment.name.skipped_bytes)
                await log.disk.in_background(steps, is_valid, is_urgent=lambda: True)
        except OSError as error:
            if error.errno not in NO_HOLES:
                raise
            self._freed = segment
            raise NoHolesError(
                f"the file system cannot free a part of {segment.path} ({error.strerror}): the space of its deleted "
                "records returns with the whole file, sooner with a lower segment.bytes"
            ) from error
        self._freed = segment


def _fill(rest: Segment, segment: Segment, indexes: Indexes, position: int) -> Steps[bool]:
    """Give the rest of a segment its state. The transaction index stays as it is: it has only offsets."""
    size, crc_sum = segment.size - position, None
    if segment.crc_total >= 0:
        crc_sum = CrcSum(size, (segment.crc_total - indexes.offsets.sum_until(position).value) & CRC_MASK)
        rest.fingerprint = Fingerprint(indexes.offsets.crc_at(position))
    offsets = yield from indexes.offsets.rest(rest.base_offset)
    times = yield from indexes.times.rest(rest.base_offset)
    rest.use_saved(
        SavedIndexes(size, segment.end_offset, segment.last_append_ms, offsets, times, indexes.transactions, crc_sum)
    )
    return True


def _free_in_steps(file: DiskFile, skipped_bytes: int) -> Steps[None]:
    for start in range(0, skipped_bytes, HOLE_STEP_BYTES):
        file.free_skipped(start, min(start + HOLE_STEP_BYTES, skipped_bytes))
        yield
