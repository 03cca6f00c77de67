"""The waiting batches in one partition of `__delayed_records`, and which of them are due. Pure.

The batches stay in the log; this machine keeps only their offsets. It does not prevent duplicates in the target
topic: each batch carries its request id, which the topic's own log recognizes
(docs/design/messaging.md#delayed-records).
"""

import heapq
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Protocol

import msgspec

from ottla.cluster.coordination.step import CoordinatorStep
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.messaging.delays.records import DelayRecord, count_records, due_ms_of, records_in
from ottla.errors import OttlaError
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS
from ottla.storage.producers.request_ids import KEPT_MS

READ_PER_STEP = 2000
MARK_RETRY_MS = 1000
MARKS_PER_STEP = 1000
"""Deliveries go on while their marks fail. All marks of a node would block the event loop, and not fit into a batch."""
KNOWN_MS = KEPT_MS - SKEW_MAX_MS
"""How long after a send the topic's log still recognizes its requests, by any node's clock."""


class DeliveryTimer(Protocol):
    """Wakes the task that delivers due records."""

    def set(self) -> None:
        """Wake it, because a record may be due earlier than previously known."""
        ...


class PendingDelivery(msgspec.Struct, gc=False):
    """A batch that is not delivered yet."""

    name: str
    due_ms: int
    offset: int
    """Its offset in `__delayed_records`."""
    records: int = 0
    known_until_ms: int = 0
    """0 if it was not sent yet. Otherwise it may already be in its partition and must not go to another one; until this
    time the partition's log recognizes its request id.
    """


class DelayStateMachine:
    """The state machine of one partition."""

    def __init__(self, alarm: DeliveryTimer) -> None:
        self.waiting: dict[str, PendingDelivery] = {}
        self.uncommitted: dict[str, list[bytes]] = {}
        """By name: the batches of requests in progress. A later one replaces an earlier one, so they must be equal."""
        self._alarm = alarm
        self._by_time: list[tuple[int, int, PendingDelivery]] = []
        self._next_offset = -1
        # An earlier coordinator may have sent batches up to this offset that are due by this time. The time allows for
        # a difference between their clocks.
        self._inherited_until_offset = -1
        self._inherited_until_ms = 0
        # Delivered batches that could not be marked in the log. By partition: when to retry, and their names.
        self._unmarked: dict[str, tuple[int, list[str]]] = {}

    # For the task that delivers due records.

    @property
    def first_due_ms(self) -> int | None:
        """Return when the next batch is due, since the Unix epoch, or None if nothing waits."""
        return self._by_time[0][0] if self._by_time else None

    def due(self, wall_ms: int, max_batches: int) -> list[PendingDelivery]:
        """Return the due batches that were not returned before, ordered by time, then by arrival."""
        due: list[PendingDelivery] = []
        looked_at = 0
        while self._by_time and self._by_time[0][0] <= wall_ms and looked_at < max_batches:
            looked_at += 1
            _, _, delivery = heapq.heappop(self._by_time)
            # A batch that was stored twice is in the heap twice.
            if self.waiting.get(delivery.name) is delivery:
                if delivery.offset <= self._inherited_until_offset and delivery.due_ms <= self._inherited_until_ms:
                    delivery.known_until_ms = delivery.due_ms + KNOWN_MS
                due.append(delivery)
        return due

    def delivered(self, partition_name: str, names: Sequence[str], now: Timestamps) -> CoordinatorStep[DelayRecord]:
        """Mark batches as finished in the log, and retry until that succeeds."""
        return CoordinatorStep(
            records=[DelayRecord(name, None) for name in names],
            on_failure=partial(self._marking_failed, partition_name, names, now.now_ms + MARK_RETRY_MS),
        )

    def _marking_failed(
        self, partition_name: str, names: Sequence[str], retry_ms: int, _cause: OttlaError
    ) -> CoordinatorStep[DelayRecord]:
        _, others = self._unmarked.get(partition_name, (0, []))
        others += names
        self._unmarked[partition_name] = retry_ms, others
        return CoordinatorStep()

    # CoordinatorStateMachine and TracksOffsets.

    def next_at(self, offset: int) -> None:
        """Set the offset of the next record."""
        self._next_offset = offset

    def read(self, key: bytes, value: bytes | None, _now: Timestamps) -> None:
        """Load one record of the log."""
        name = key.decode()
        if value is None:
            self.waiting.pop(name, None)
        else:
            self.waiting[name] = PendingDelivery(name, due_ms_of(value), self._next_offset, records_in(value))

    def read_all(self) -> Iterator[None]:
        """Sort the loaded batches by time."""
        for number, delivery in enumerate(self.waiting.values(), 1):
            heapq.heappush(self._by_time, (delivery.due_ms, delivery.offset, delivery))
            if number % READ_PER_STEP == 0:
                yield

    def loaded(self, now: Timestamps) -> CoordinatorStep[DelayRecord]:
        """Start delivering. Earlier batches may have been sent by the previous coordinator."""
        self._inherited_until_offset = self._next_offset
        self._inherited_until_ms = now.wall_ms + SKEW_MAX_MS
        self._alarm.set()
        return CoordinatorStep()

    def replay(self, records: Sequence[DelayRecord]) -> None:
        """Apply committed records."""
        for offset, record in enumerate(records, self._next_offset):
            if record.value is None:
                self.waiting.pop(record.name, None)
                continue
            delivery = PendingDelivery(record.name, record.value.due_ms, offset, count_records(record.value.batch))
            self.waiting[delivery.name] = delivery
            heapq.heappush(self._by_time, (delivery.due_ms, offset, delivery))
            if self._by_time[0][2] is delivery:
                self._alarm.set()

    def expire(self, key: str, now: Timestamps) -> CoordinatorStep[DelayRecord]:
        """Retry to mark delivered batches."""
        retry_ms, names = self._unmarked.get(key, (0, []))
        if not names or retry_ms > now.now_ms:
            return CoordinatorStep()
        portion = names[:MARKS_PER_STEP]
        del names[:MARKS_PER_STEP]
        if not names:
            del self._unmarked[key]
        return self.delivered(key, portion, now)

    def next_deadline_ms(self, key: str) -> int | None:
        """Return when marking must be retried."""
        unmarked = self._unmarked.get(key)
        return None if unmarked is None else unmarked[0]

    def deadlines(self) -> Iterable[tuple[str, int]]:
        """Return nothing: no deadlines exist after loading."""
        return ()
