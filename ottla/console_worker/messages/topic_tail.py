"""Follows the new records of a topic. If they come faster than a person can read, it skips the older ones."""

import asyncio
import heapq
import itertools

from msgspec.structs import replace

from ottla.client.admin import Admin
from ottla.client.consumer import Consumer
from ottla.client.errors import NoBrokerError, UnreadableRecordsError
from ottla.client.offsets import OffsetSpec
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.console_worker.messages.partition_scan import memory_of
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.console_worker.messages.record_viewer import PREVIEW, RecordViewer
from ottla.console_worker.messages.requests import (
    MessageSelection,
    MessageTailEvent,
    decode_positions,
    encode_positions,
)
from ottla.console_worker.messages.topic_scan import select_partitions

EVENT_S = 0.25
LOOKUP_S = 2.0
"""How often the tail looks for added partitions and asks the leaders, and how long it waits for those."""
SHOWN_MAX = 1000
"""The number of records in one event."""
KEPT_BYTES_MAX = 16 << 20
LAG_MAX = 20_000
"""A tail that is further behind, in all partitions together, continues at the end."""
POLLED_MAX = 50


class TopicTail:
    """Collects the new matches of one request, and reports them as events."""

    def __init__(self, consumer: Consumer, admin: Admin, selection: MessageSelection, viewer: RecordViewer) -> None:
        """Prepare the tail. Raises CelFilterError for an invalid filter."""
        self._consumer = consumer
        self._admin = admin
        self._selection = selection
        self._viewer = viewer
        self._matcher = RecordMatcher(selection, viewer)
        self._yield_budget = YieldBudget()
        self._matches: list[tuple[int, int, ConsumerRecord]] = []
        """A heap by timestamp and arrival. After a pause, one partition's old records may follow another's newest."""
        self._arrivals = itertools.count()
        self._buffered_bytes = 0
        self._skipped = 0
        self._next_lookup_s = 0.0
        self._is_stalled = False

    async def start_tail(self) -> None:
        """Begin at the request's positions, or else at the end. Raises OttlaError."""
        topic, partitions = self._selection.topic, await self._selected_partitions()
        # The high watermarks, where a search ends. From the last stable offsets, its pending records would repeat.
        ends = await self._admin.offsets(dict.fromkeys(partitions, OffsetSpec.LATEST))
        given = decode_positions(self._selection.positions)
        self._consumer.assign(partitions)
        for (_, index), end in ends.items():
            # A partition that the positions lack was added after them.
            if index in given or not given:
                self._consumer.seek((topic, index), min(given.get(index, end.offset), end.offset))

    async def _selected_partitions(self) -> list[TopicPartition]:
        known = await self._consumer.partitions_of(self._selection.topic)
        return [known[index] for index in select_partitions(replace(self._selection, positions=""), len(known))]

    async def _look_up(self) -> None:
        # A node with older metadata may know fewer. New partitions are read from their start.
        self._consumer.assign(sorted({*self._consumer.assignment, *await self._selected_partitions()}))
        # To a consumer, an idle partition and one without a leader look the same.
        try:
            async with asyncio.timeout(LOOKUP_S):
                await self._admin.offsets(dict.fromkeys(self._consumer.assignment, OffsetSpec.LATEST))
        except TimeoutError, NoBrokerError:
            self._is_stalled = True
        else:
            self._is_stalled = False

    async def next_event(self) -> MessageTailEvent:
        """Collect records for EVENT_S. Raises OttlaError."""
        loop = asyncio.get_running_loop()
        if loop.time() >= self._next_lookup_s:
            await self._look_up()
            self._next_lookup_s = loop.time() + LOOKUP_S
        end_s = loop.time() + EVENT_S
        while (left_s := end_s - loop.time()) > 0:
            await self._poll_once(left_s)
        self._skip_lag()
        views = []
        for _, _, record in sorted(self._matches):
            views.append(await self._viewer.view_record(record, PREVIEW, self._selection.format))
            await self._yield_budget.pause()
        positions = {
            partition.partition: self._consumer.position(partition) or 0 for partition in self._consumer.assignment
        }
        event = MessageTailEvent(
            views, self._skipped, encode_positions(positions), self._matcher.problems, self._is_stalled
        )
        self._matches.clear()
        self._buffered_bytes = self._skipped = 0
        return event

    async def _poll_once(self, timeout_s: float) -> None:
        try:
            records = await self._consumer.poll(timeout_s, POLLED_MAX)
        except UnreadableRecordsError as error:
            self._matcher.note_unreadable(error.next_offset - error.offset, str(error))
            self._consumer.seek((error.topic, error.partition), error.next_offset)
            return
        for record in records:
            await self._yield_budget.pause()
            if await self._matcher.is_match(record):
                self._add_match(record)

    def _add_match(self, record: ConsumerRecord) -> None:
        heapq.heappush(self._matches, (record.timestamp_ms, next(self._arrivals), record))
        self._buffered_bytes += memory_of(record)
        while len(self._matches) > SHOWN_MAX or (self._buffered_bytes > KEPT_BYTES_MAX and len(self._matches) > 1):
            self._buffered_bytes -= memory_of(heapq.heappop(self._matches)[2])
            self._skipped += 1

    def _skip_lag(self) -> None:
        lags = {partition: self._consumer.lag(partition) or 0 for partition in self._consumer.assignment}
        if sum(lags.values()) <= LAG_MAX:
            return
        lag_to_keep = SHOWN_MAX // len(lags)
        for partition, lag in lags.items():
            if lag > lag_to_keep:
                self._consumer.seek(partition, (self._consumer.position(partition) or 0) + lag - lag_to_keep)
                self._skipped += lag - lag_to_keep
