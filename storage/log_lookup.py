"""Lookup of records by offset and by time.

If timestamps do not increase, a lookup may have to read every batch of a segment, so it runs in steps.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from ottla.records.batch import HEADER_BYTES, BatchHeader, validate_batch
from ottla.records.buffer import Buffer
from ottla.records.errors import CorruptBatchError, InvalidRecordError
from ottla.records.record import UNREADABLE, keyed_records, unpacked
from ottla.records.transactions import AbortedTransaction
from ottla.storage.batch_scan import DamageError, scan_batches
from ottla.storage.disk import ReadAt
from ottla.storage.disk_reads import BLOCKING, DiskReads, read_in_steps
from ottla.storage.errors import LogDamagedError, OffsetOutOfRangeError
from ottla.storage.log_state import LogState
from ottla.storage.segment import Segment
from ottla.storage.work_steps import BATCHES_PER_STEP, RECORDS_PER_STEP, WithJobs, run_steps_in_turn

_EMPTY = memoryview(b"")
STEP_BYTES = 256 << 10
"""One step of a search reads this much."""
MAX_BYTES_PER_STEP = 8 << 10
"""Compressed batches up to this size are decompressed on the event loop. They decompress to at most 8 MB, which takes
less time than starting a thread.
"""


class TimestampedOffset(NamedTuple):
    """A record's offset and timestamp, and the epoch of the leader that wrote it."""

    offset: int
    timestamp_ms: int
    leader_epoch: int


class _Found(NamedTuple):
    """The result of a completed search."""

    place: TimestampedOffset | None


Search = Callable[[], WithJobs[TimestampedOffset | None]]


def read(
    log: LogState, offset: int, max_bytes: int, end_offset: int, min_one_batch: bool, reads: DiskReads
) -> memoryview:
    """Read whole batches, as PartitionLog.read describes."""
    if not log.local_start_offset <= offset <= log.log_end_offset:
        raise OffsetOutOfRangeError(
            f"{log.folder}: offset {offset} is outside {log.local_start_offset} to {log.log_end_offset}"
        )
    end = min(end_offset, log.log_end_offset)
    if offset >= end or not (max_bytes or min_one_batch):
        return _EMPTY
    segments, epochs = log.segments, (log.epochs.epoch_at(offset), log.epochs.epoch_at(end - 1))
    try:
        for index in range(log.segment_index(offset), len(segments)):
            segment = segments[index]
            if segment.base_offset >= end:
                break
            data = segment.read(
                max(offset, segment.base_offset),
                max_bytes,
                end_offset=end,
                min_one=min_one_batch,
                epochs=epochs,
                reads=reads,
            )
            if len(data) or segment.end_offset > offset:
                return data
    except OSError as error:
        raise log.failed("read", error) from error
    return _EMPTY


def aborted_transactions(log: LogState, start: int, end: int, reads: DiskReads = BLOCKING) -> list[AbortedTransaction]:
    """Return the aborted transactions of one read, as PartitionLog.aborted_transactions describes."""
    number = log.segment_index(end - 1)
    if start >= end or not log.segments[number].has_transactions:
        return []
    try:
        index, still_open = log.segments[number].transactions(reads), log.producers.transactions.first_offsets
        aborted = list(index.aborted_between(start, end))
        ended_later = {
            producer_id: first_offset
            for producer_id, first_offset in index.open_transactions.items()
            if first_offset < min(end, still_open.get(producer_id, end))
        }
        while ended_later and (number := number + 1) < len(log.segments):
            markers = log.segments[number].transactions(reads).first_markers
            for producer_id in ended_later.keys() & markers.keys():
                first_offset, (marker_offset, commit) = ended_later.pop(producer_id), markers[producer_id]
                if not commit:
                    aborted.append(AbortedTransaction(producer_id, first_offset, marker_offset))
    except OSError as error:
        raise log.failed("read", error) from error
    return sorted(aborted, key=attrgetter("first_offset"))


def appended_since(log: LogState, when_ms: int) -> int:
    """Return the first offset of the first segment with an append at or after this time."""
    for segment in log.segments:
        if segment.last_append_ms >= when_ms:
            return max(segment.base_offset, log.local_start_offset)
    return log.log_end_offset


async def offset_for_timestamp(log: LogState, timestamp_ms: int, end_offset: int) -> TimestampedOffset | None:
    """Return the first record at or after a time."""
    return await _search(log, lambda: _first_at_or_after(log, timestamp_ms, end_offset))


async def max_timestamp(log: LogState, end_offset: int) -> TimestampedOffset | None:
    """Return the record with the largest timestamp."""
    return await _search(log, lambda: _largest(log, end_offset))


async def _search(log: LogState, begin: Search) -> TimestampedOffset | None:
    """Run a search in steps; start over if segments were truncated, compacted or deleted in the meantime."""
    while True:
        try:
            found = await run_steps_in_turn(_to_the_end(begin()), log.unchanged())
        except OSError as error:
            raise log.failed("read", error) from error
        if found is not None:
            return found.place


def _to_the_end(steps: WithJobs[TimestampedOffset | None]) -> WithJobs[_Found]:
    place = yield from steps
    return _Found(place)


def _first_at_or_after(log: LogState, timestamp_ms: int, end_offset: int) -> WithJobs[TimestampedOffset | None]:
    """Return the first record in [log start, end_offset) with a timestamp of at least `timestamp_ms`. Raises
    LogDamagedError, OSError.
    """
    for segment in list(log.segments):
        if segment.max_timestamp < timestamp_ms or segment.end_offset <= log.local_start_offset:
            continue
        if segment.base_offset >= end_offset:
            break
        yield from read_in_steps(segment.load_indexes)
        start = max(log.local_start_offset, segment.times.offset_before(timestamp_ms))
        headers = _Headers(segment, start)
        while place := (yield from headers.next()):
            position, header = place
            if header.base_offset >= end_offset:
                break
            if header.max_timestamp < timestamp_ms:
                continue
            batch = yield from read_in_steps(partial(_read_batch, segment, position, header))
            if record := (yield from batch.first_at_or_after(timestamp_ms, range(log.local_start_offset, end_offset))):
                return record
    return None


def _largest(log: LogState, end_offset: int) -> WithJobs[TimestampedOffset | None]:
    """Return the first record with the largest timestamp in [log start, end_offset). Raises LogDamagedError,
    OSError.
    """
    passed: set[int] = set()
    while True:
        place = yield from _largest_batch(log, end_offset, passed)
        if place is None:
            return None
        header = place[2]
        batch = yield from read_in_steps(partial(_read_batch, *place))
        if record := (yield from batch.first_at_or_after(header.max_timestamp, range(end_offset))):
            return record
        passed.add(header.base_offset)


def _largest_batch(
    log: LogState, end_offset: int, passed: set[int]
) -> WithJobs[tuple[Segment, int, BatchHeader] | None]:
    """Return the first batch with the largest timestamp in its header, except those in `passed`, whose records did not
    have it.
    """
    best, place = -1, None
    for segment in list(log.segments):
        if segment.base_offset >= end_offset or segment.end_offset <= log.local_start_offset:
            continue
        if segment.max_timestamp <= best:
            continue
        headers = _Headers(segment, (yield from _first_candidate(log, segment, end_offset, passed)))
        while candidate := (yield from headers.next()):
            position, header = candidate
            if header.next_offset > end_offset:
                break
            if header.max_timestamp > best and header.base_offset not in passed:
                best, place = header.max_timestamp, (segment, position, header)
    return place


def _first_candidate(log: LogState, segment: Segment, end_offset: int, passed: set[int]) -> WithJobs[int]:
    """Return the offset from which to search for the batch with the largest timestamp in [log start, end_offset)."""
    yield from read_in_steps(segment.load_indexes)
    hint = segment.times.largest_before(end_offset)
    start = max(log.local_start_offset, segment.base_offset)
    if hint is None or hint[1] < start or hint[1] in passed:
        return start
    place = yield from _Headers(segment, hint[1]).next()
    return start if place is None or place[1].next_offset > end_offset else hint[1]


class _Headers:
    """Reads the batch headers of a segment from an offset on."""

    def __init__(self, segment: Segment, offset: int) -> None:
        self._segment = segment
        self._offset = offset
        self._position: int | None = None
        self._headers: deque[tuple[int, BatchHeader]] = deque()

    def next(self) -> WithJobs[tuple[int, BatchHeader] | None]:
        """Return the next position and header, or None at the end. Raises LogDamagedError, OSError."""
        segment = self._segment
        if not self._headers:
            if self._position is None:
                _, self._position = yield from read_in_steps(partial(segment.locate, self._offset))
            elif self._position < segment.size:
                yield None
            scan = partial(self._scan, self._position, segment.size)
            self._headers = yield from read_in_steps(lambda reads: reads.from_cache(segment, "headers", scan))
            if not self._headers:
                return None
        position, header = self._headers.popleft()
        self._position = position + header.size
        return position, header

    def _scan(self, start: int, stop: int, read: ReadAt) -> deque[tuple[int, BatchHeader]]:
        headers: deque[tuple[int, BatchHeader]] = deque()
        try:
            for position, header in scan_batches(read, start, stop, verify=False, chunk_bytes=STEP_BYTES):
                headers.append((position, header))
                if len(headers) == BATCHES_PER_STEP or position + header.size + HEADER_BYTES > start + STEP_BYTES:
                    break
        except DamageError as error:
            # The search may end before the damage. Otherwise the next scan begins there.
            if not headers:
                raise LogDamagedError(f"{self._segment.path} is damaged: {error}") from error
        return headers


def _read_batch(segment: Segment, position: int, header: BatchHeader, reads: DiskReads) -> "TimedBatch":
    packed = reads.from_cache(segment, position, lambda read: read(position, header.size))
    try:
        validate_batch(packed)
    except (CorruptBatchError, InvalidRecordError) as error:
        raise LogDamagedError(f"{segment.path} is damaged at byte {position}: {error}") from error
    return TimedBatch(header, packed)


class TimedBatch:
    """The timestamps of one batch's records; a thread decompresses large batches."""

    def __init__(self, header: BatchHeader, packed: Buffer) -> None:
        self._header = header
        self._packed = packed
        self._data: bytes | None = None

    def first_at_or_after(self, timestamp_ms: int, offsets: range) -> WithJobs[TimestampedOffset | None]:
        """Return the first record within `offsets` whose timestamp is at least this one."""
        if self.is_long:
            yield self
        for number, (offset, when) in enumerate(self.times(), 1):
            if not number % RECORDS_PER_STEP:
                yield None
            if when >= timestamp_ms and offset in offsets:
                return TimestampedOffset(offset, when, self._header.partition_leader_epoch)
        return None

    @property
    def is_long(self) -> bool:
        """Whether decompressing it would block the event loop noticeably."""
        return bool(self._header.compression) and self._header.size > MAX_BYTES_PER_STEP

    def run_job(self) -> None:
        """Decompress the records."""
        with suppress(*UNREADABLE):
            self._data = unpacked(self._header, self._packed)

    def times(self) -> Iterator[tuple[int, int]]:
        """Return offset and timestamp of the readable records: a lookup skips those that a producer has damaged."""
        if self._data is None:
            self.run_job()
        if self._data is not None:
            with suppress(*UNREADABLE):
                for offset, _, _, when, _ in keyed_records(self._header, self._data):
                    yield offset, when
