"""Lookup of records by offset and by time.

If timestamps do not increase, a lookup may have to read every batch of a segment, so it runs in steps.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from ottla.records.batch import BatchHeader, iter_headers
from ottla.records.buffer import Buffer
from ottla.records.record import UNREADABLE, keyed_records, unpacked
from ottla.records.transactions import AbortedTransaction
from ottla.storage.disk_reads import DiskReads, read_in_steps
from ottla.storage.errors import READ_ERRORS, OffsetOutOfRangeError
from ottla.storage.log_replay import open_transactions_before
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


class _SearchResult(NamedTuple):
    """The result of a completed search."""

    record: TimestampedOffset | None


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
    segments, epochs = log.segments, log.epochs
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
    except READ_ERRORS as error:
        raise log.failed("read", error) from error
    return _EMPTY


def aborted_transactions(log: LogState, start: int, end: int, reads: DiskReads) -> list[AbortedTransaction]:
    """Return the aborted transactions of one read, as PartitionLog.aborted_transactions describes."""
    number = log.segment_index(end - 1)
    segment = log.segments[number]
    if start >= end or not segment.has_transactions:
        return []
    try:
        # A damaged range may have the marker of any transaction.
        segment.require_intact(start)
        index, still_open = segment.transactions(reads), log.producers.transactions.first_offsets
        aborted = list(index.aborted_between(start, end))
        ended_later = {
            producer_id: first_offset
            for producer_id, first_offset in index.open_transactions.items()
            if first_offset < min(end, still_open.get(producer_id, end))
        }
        while ended_later and (number := number + 1) < len(log.segments):
            log.segments[number].require_intact(start)
            markers = log.segments[number].transactions(reads).first_markers
            for producer_id in ended_later.keys() & markers.keys():
                first_offset, (marker_offset, commit) = ended_later.pop(producer_id), markers[producer_id]
                if not commit:
                    aborted.append(AbortedTransaction(producer_id, first_offset, marker_offset))
        aborted = index.with_earlier_records(
            aborted, range(start, end), partial(open_transactions_before, segment, reads)
        )
    except READ_ERRORS as error:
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
            result = await run_steps_in_turn(_with_result(begin()), log.unchanged())
        except READ_ERRORS as error:
            raise log.failed("read", error) from error
        if result is not None:
            return result.record


def _with_result(steps: WithJobs[TimestampedOffset | None]) -> WithJobs[_SearchResult]:
    record = yield from steps
    return _SearchResult(record)


def _first_at_or_after(log: LogState, timestamp_ms: int, end_offset: int) -> WithJobs[TimestampedOffset | None]:
    """Return the first record in [log start, end_offset) with a timestamp of at least `timestamp_ms`. Raises
    LogDamagedError, OSError.
    """
    for segment in list(log.segments):
        if segment.base_offset >= end_offset:
            break
        segment.require_intact(log.local_start_offset)
        if segment.max_timestamp < timestamp_ms or segment.end_offset <= log.local_start_offset:
            continue
        yield from read_in_steps(segment.load_indexes)
        start = max(log.local_start_offset, segment.times.offset_before(timestamp_ms))
        batches = _Batches(log, segment, start)
        while (batch := (yield from batches.next())) and batch.header.base_offset < end_offset:
            if batch.header.max_timestamp < timestamp_ms:
                continue
            if record := (yield from batch.first_at_or_after(timestamp_ms, range(log.local_start_offset, end_offset))):
                return record
    return None


def _largest(log: LogState, end_offset: int) -> WithJobs[TimestampedOffset | None]:
    """Return the first record with the largest timestamp in [log start, end_offset). Raises LogDamagedError,
    OSError.
    """
    passed: set[int] = set()
    while True:
        batch = yield from _largest_batch(log, end_offset, passed)
        if batch is None:
            return None
        if record := (yield from batch.first_at_or_after(batch.header.max_timestamp, range(end_offset))):
            return record
        passed.add(batch.header.base_offset)


def _largest_batch(log: LogState, end_offset: int, passed: set[int]) -> WithJobs[TimedBatch | None]:
    """Return the first batch with the largest timestamp in its header, except those in `passed`, whose records did not
    have it.
    """
    best, largest = -1, None
    for segment in list(log.segments):
        if segment.base_offset >= end_offset or segment.end_offset <= log.local_start_offset:
            continue
        segment.require_intact(log.local_start_offset)
        if segment.max_timestamp <= best:
            continue
        batches = _Batches(log, segment, (yield from _first_candidate(log, segment, end_offset, passed)))
        while (batch := (yield from batches.next())) and batch.header.next_offset <= end_offset:
            if batch.header.max_timestamp > best and batch.header.base_offset not in passed:
                best, largest = batch.header.max_timestamp, batch
    return largest


def _first_candidate(log: LogState, segment: Segment, end_offset: int, passed: set[int]) -> WithJobs[int]:
    """Return the offset from which to search for the batch with the largest timestamp in [log start, end_offset)."""
    yield from read_in_steps(segment.load_indexes)
    hint = segment.times.largest_before(end_offset)
    start = max(log.local_start_offset, segment.base_offset)
    if hint is None or hint[1] < start or hint[1] in passed:
        return start
    batch = yield from _Batches(log, segment, hint[1]).next()
    return start if batch is None or batch.header.next_offset > end_offset else hint[1]


class _Batches:
    """Reads the batches of a segment from an offset on."""

    def __init__(self, log: LogState, segment: Segment, offset: int) -> None:
        self._log = log
        self._segment = segment
        self._offset = offset  # Where the last returned batch ends.
        self._batches: deque[TimedBatch] | None = None  # Read, but not returned yet. None before the first read.

    def next(self) -> WithJobs[TimedBatch | None]:
        """Return the next batch, or None at the end. Raises LogDamagedError, OSError."""
        if not self._batches:
            if self._batches is not None:
                yield None
            if not (data := (yield from read_in_steps(self._read))):
                return None
            self._batches = deque(TimedBatch(header, data[at : at + header.size]) for at, header in iter_headers(data))
        batch = self._batches.popleft()
        self._offset = batch.header.next_offset
        return batch

    def _read(self, reads: DiskReads) -> memoryview:
        # The log no longer knows the leader epochs before its start, which may have moved.
        offset = max(self._offset, self._log.local_start_offset)
        if offset >= self._segment.end_offset:
            return _EMPTY
        return self._segment.read(
            offset,
            STEP_BYTES,
            end_offset=self._segment.end_offset,
            min_one=True,
            epochs=self._log.epochs,
            reads=reads,
            max_batches=BATCHES_PER_STEP,
        )


class TimedBatch:
    """The timestamps of one batch's records; a thread decompresses large batches."""

    def __init__(self, header: BatchHeader, packed: Buffer) -> None:
        self.header = header
        self._packed = packed
        self._data: bytes | None = None  # The records, once they were decompressed without an error.

    def first_at_or_after(self, timestamp_ms: int, offsets: range) -> WithJobs[TimestampedOffset | None]:
        """Return the first record within `offsets` whose timestamp is at least this one."""
        if self.is_long:
            yield self
        for number, (offset, when) in enumerate(self.times(), 1):
            if not number % RECORDS_PER_STEP:
                yield None
            if when >= timestamp_ms and offset in offsets:
                return TimestampedOffset(offset, when, self.header.partition_leader_epoch)
        return None

    @property
    def is_long(self) -> bool:
        """Whether decompressing it would block the event loop noticeably."""
        return bool(self.header.compression) and self.header.size > MAX_BYTES_PER_STEP

    def run_job(self) -> None:
        """Decompress the records."""
        with suppress(*UNREADABLE):
            self._data = unpacked(self.header, self._packed)

    def times(self) -> Iterator[tuple[int, int]]:
        """Return offset and timestamp of the readable records: a lookup skips those that a producer has damaged."""
        if self._data is None:
            self.run_job()
        if self._data is not None:
            with suppress(*UNREADABLE):
                for offset, _, _, when, _ in keyed_records(self.header, self._data):
                    yield offset, when
