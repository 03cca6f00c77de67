"""Follows the new records of a topic. If they come faster than a person can read, it skips the older ones."""

import asyncio
import heapq
import itertools
from collections.abc import Mapping

from msgspec.structs import replace

from ottla.client.cluster_view import ClusterView
from ottla.client.consumer import Consumer
from ottla.client.errors import NoBrokerError, UnreadableRecordsError
from ottla.client.offsets import OffsetSpec
from ottla.client.open_transactions import OpenTransactions
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.console_worker.messages.partition_scan import memory_of
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.console_worker.messages.record_viewer import PREVIEW, RecordViewer
from ottla.console_worker.messages.requests import (
    AT_THE_END,
    HeldPartition,
    MessageSelection,
    MessageTailEvent,
    decode_positions,
    encode_positions,
)
from ottla.console_worker.messages.topic_scan import count_partitions, offsets_of, select_partitions, with_leaders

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

    def __init__(
        self, consumer: Consumer, view: ClusterView, selection: MessageSelection, viewer: RecordViewer
    ) -> None:
        """Prepare the tail. Raises CelFilterError for an invalid filter."""
        self._consumer = consumer
        self._view = view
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
        self._unassigned: dict[int, int] = {}
        """Where the partitions begin whose leaders have not answered yet."""
        self._open_at: Mapping[TopicPartition, int] = {}
        self._held: list[HeldPartition] = []

    async def start_tail(self) -> None:
        """Begin at the request's positions, or else at the end. Raises OttlaError."""
        self._unassigned = decode_positions(self._selection.positions) or dict.fromkeys(
            await self._selected_partitions(), AT_THE_END
        )

    async def _selected_partitions(self) -> list[int]:
        count = await count_partitions(self._view, self._selection.topic)
        return select_partitions(replace(self._selection, positions=""), count)

    async def _look_up(self) -> None:
        """Find added partitions, and what holds the tail back: to a consumer, such a partition only looks idle."""
        topic = self._selection.topic
        try:
            async with asyncio.timeout(LOOKUP_S):
                selected = await self._selected_partitions()
                led = with_leaders(self._view, topic, selected)
                # The high watermarks, where a search ends. From the last stable offsets, its pending records would
                # repeat.
                ends = await offsets_of(self._view, topic, led, OffsetSpec.LATEST)
                transactions = await OpenTransactions.before(
                    self._view, {TopicPartition(topic, partition): end for partition, end in ends.items()}
                )
        except TimeoutError, NoBrokerError:
            self._is_stalled = True
            return
        self._is_stalled = len(led) < len(selected)
        self._assign(ends)
        # A busy topic always has an open transaction, but not the same one.
        before, self._open_at = self._open_at, transactions.first_offsets
        self._held = [
            HeldPartition(each.partition, offset)
            for each, offset in sorted(self._open_at.items())
            if before.get(each) == offset
        ]

    def _assign(self, ends: Mapping[int, int]) -> None:
        """Begin to read those of these partitions that the consumer does not have yet."""
        assigned = set(self._consumer.assignment)
        new = {TopicPartition(self._selection.topic, partition) for partition in ends} - assigned
        self._consumer.assign(sorted(assigned | new))
        for each in new:
            # A partition without a position was added after the positions, and is read from its start.
            if (position := self._unassigned.pop(each.partition, None)) is not None:
                self._consumer.seek(each, min(position, ends[each.partition]))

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
        positions = self._unassigned | {
            partition.partition: self._consumer.position(partition) or 0 for partition in self._consumer.assignment
        }
        event = MessageTailEvent(
            views, self._skipped, encode_positions(positions), self._matcher.problems, self._is_stalled, self._held
        )
        self._matches.clear()
        self._buffered_bytes = self._skipped = 0
        return event

    async def _poll_once(self, timeout_s: float) -> None:
        if not self._consumer.assignment:
            await asyncio.sleep(timeout_s)
            return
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
