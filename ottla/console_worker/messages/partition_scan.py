"""Reads a range of one partition in steps of one fetch, forwards or backwards, and keeps its matches."""

import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterator

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError
from ottla.client.fetching.single_fetch import fetch_batches
from ottla.client.offsets import OffsetSpec, find_offsets
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.console_worker.messages.labeled_records import labeled_records
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.errors import ErrorCode
from ottla.records.stream import UnreadableBatchError
from ottla.v1.log_pb2 import PartitionFetched

FETCH_BYTES_MIN, FETCH_BYTES_MAX = 32 << 10, 1 << 20
WINDOW_RECORDS = 20_000
"""Backwards, a partition is read in windows that grow to about this many records."""
RECORD_OVERHEAD_BYTES, HEADER_OVERHEAD_BYTES = 300, 200


class ScanContext:
    """Has what the scans of one request share. kept_bytes_max: for the matches of each partition."""

    def __init__(self, view: ClusterView, matcher: RecordMatcher, times_ms: range, kept_bytes_max: int) -> None:
        self.view = view
        self.kept_bytes_max = kept_bytes_max
        self.matcher = matcher
        self._times_ms = times_ms
        self._yield_budget = YieldBudget()

    async def is_match(self, record: ConsumerRecord) -> bool:
        """Judge a record, and let other requests run from time to time."""
        await self._yield_budget.pause()
        return record.timestamp_ms in self._times_ms and await self.matcher.is_match(record)


class PartitionScan(ABC):
    """Owns the unread offsets of a partition, from `start` up to `end`, and the matches that were not taken yet."""

    def __init__(self, context: ScanContext, topic_partition: TopicPartition, start: int, end: int) -> None:
        self.topic_partition = topic_partition
        self.matches: deque[ConsumerRecord] = deque()
        self._context = context
        self._topic_id = context.view.topic_id(topic_partition.topic)
        self._start = start
        self._end = end
        self._reached_ms: int | None = None
        self._fetched_end = start
        self._fetch_bytes = FETCH_BYTES_MIN

    @property
    def end(self) -> int:
        """The offset behind the unread ones."""
        return self._end

    @property
    def unread(self) -> int:
        """The number of offsets that are left."""
        return max(self._end - self._start, 0)

    @property
    def rank(self) -> float:
        """Orders the scans of a topic: the one with the lowest rank has the next match, or must be read to know."""
        reached_ms = self.matches[0].timestamp_ms if self.matches else self._reached_ms
        return -math.inf if reached_ms is None else self._rank_of(reached_ms)

    @property
    @abstractmethod
    def position(self) -> int:
        """The offset at which a later request continues, without the matches that were taken."""

    @abstractmethod
    async def read_step(self) -> None:
        """Fetch once. Call it only while there are no matches. Raises OttlaError."""

    @abstractmethod
    def _rank_of(self, timestamp_ms: int) -> int: ...

    async def _fetch(self, offset: int) -> Iterator[ConsumerRecord]:
        """Return records from an offset on. After the last one, `_fetched_end` says where to continue."""
        view = self._context.view
        try:
            fetched = await fetch_batches(
                view, self.topic_partition, offset, self._fetch_bytes, "read_uncommitted", self._topic_id
            )
        except BrokerError as error:
            if error.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                raise
            earliest = (await find_offsets(view, {self.topic_partition: OffsetSpec.EARLIEST}))[
                self.topic_partition
            ].offset
            if earliest <= offset:
                raise
            # Retention has deleted these records in the meantime.
            self._start = self._fetched_end = earliest
            return iter(())
        self._fetch_bytes = min(self._fetch_bytes * 2, FETCH_BYTES_MAX)
        self._fetched_end = fetched.next_offset if fetched.batches else self._end
        return self._decode(fetched, offset)

    def _decode(self, fetched: PartitionFetched, offset: int) -> Iterator[ConsumerRecord]:
        partition = self.topic_partition.partition
        try:
            for record in labeled_records(fetched):
                if record.offset >= self._end:
                    return
                if record.offset >= offset:
                    yield record
                    offset = record.offset + 1
        except UnreadableBatchError as error:
            self._fetched_end = error.next_offset
            count = max(min(error.next_offset, self._end) - max(error.first_offset, offset), 0)
            self._context.matcher.note_unreadable(count, f"partition {partition}, offset {error.first_offset}: {error}")


class ForwardScan(PartitionScan):
    """Reads the oldest records first."""

    @property
    def position(self) -> int:
        """The first offset to read."""
        return self.matches[0].offset if self.matches else self._start

    async def read_step(self) -> None:
        """Read until the response ends, or until the matches fill their memory."""
        kept_bytes = 0
        for record in await self._fetch(self._start):
            self._reached_ms = record.timestamp_ms
            if await self._context.is_match(record):
                self.matches.append(record)
                kept_bytes += memory_of(record)
                if kept_bytes > self._context.kept_bytes_max:
                    self._start = record.offset + 1
                    return
        self._start = self._fetched_end

    def _rank_of(self, timestamp_ms: int) -> int:
        return timestamp_ms


class _Window:
    """The offsets before the end of a backward scan, which are read forwards. It keeps the newest matches."""

    def __init__(self, start: int) -> None:
        self.start = self.position = start
        self.records = 0
        self.oldest_ms: int | None = None
        self.matches: deque[ConsumerRecord] = deque()
        self._kept_bytes = 0

    def keep_match(self, record: ConsumerRecord, bytes_max: int) -> None:
        self.matches.appendleft(record)
        self._kept_bytes += memory_of(record)
        while self._kept_bytes > bytes_max and len(self.matches) > 1:
            dropped = self.matches.pop()
            self._kept_bytes -= memory_of(dropped)
            # The next window reads it again.
            self.start, self.oldest_ms = dropped.offset + 1, dropped.timestamp_ms


class BackwardScan(PartitionScan):
    """Reads the newest records first."""

    def __init__(self, context: ScanContext, topic_partition: TopicPartition, start: int, end: int) -> None:
        super().__init__(context, topic_partition, start, end)
        self._window_offsets = 32
        self._window: _Window | None = None

    @property
    def position(self) -> int:
        """The offset after the next one to read."""
        return self.matches[0].offset + 1 if self.matches else self._end

    async def read_step(self) -> None:
        """Continue the current window. Its matches are available when it is complete."""
        first = max(self._start, self._end - self._window_offsets)
        window = self._window = self._window or _Window(first)
        for record in await self._fetch(window.position):
            window.records += 1
            if window.oldest_ms is None:
                window.oldest_ms = record.timestamp_ms
            if await self._context.is_match(record):
                window.keep_match(record, self._context.kept_bytes_max)
        window.position = self._fetched_end
        if window.position < self._end:
            return
        # Count records, not offsets: compaction leaves gaps.
        growth = min(4.0, WINDOW_RECORDS / max(window.records, 1)) if window.start == first else 1.0
        self._window_offsets = max(int((self._end - window.start) * growth), 1)
        self._end, self.matches, self._window = window.start, window.matches, None
        if window.oldest_ms is not None:
            self._reached_ms = window.oldest_ms

    def _rank_of(self, timestamp_ms: int) -> int:
        return -timestamp_ms


def memory_of(record: ConsumerRecord) -> int:
    """Estimate the bytes that a record keeps in memory."""
    headers = sum(HEADER_OVERHEAD_BYTES + len(name) + len(data or b"") for name, data in record.headers)
    return RECORD_OVERHEAD_BYTES + len(record.key or b"") + len(record.value or b"") + headers
