"""The waiting batches in one partition of `__delayed_records`, and which of them are due. Pure.

The batches stay in the log; this machine keeps only their offsets. It does not prevent duplicates in the target
topic: each batch carries its request id, which the topic's own log recognizes
(docs/design/messaging.md#delayed-records).
"""

import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum, auto
from functools import partial
from typing import Protocol
from uuid import UUID

import msgspec

from ottla.cluster.coordination.step import CoordinatorStep
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.messaging.delays.due_order import DueOrder
from ottla.cluster.messaging.delays.entry_locks import EntryLocks
from ottla.cluster.messaging.delays.receipts import RECEIPTS_KEY, Receipts
from ottla.cluster.messaging.delays.records import (
    PLACE_BITS,
    RECEIPT_PREFIX,
    DelayKey,
    DelayRecord,
    DelayValue,
    Origin,
    Receipt,
    decode,
    decode_receipt,
    label_of,
)
from ottla.errors import OttlaError
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS
from ottla.records.batch import HEADER_BYTES
from ottla.records.transactions import Marker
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


class TopicDelays(msgspec.Struct, gc=False):
    """The records that wait for one topic."""

    topic_id: UUID
    batches: int = 0
    by_partition: Counter[int] = msgspec.field(default_factory=Counter)
    held: int = 0
    held_because: str = ""


class Stage(Enum):
    """Where a batch is. It moves only downwards."""

    INHERITED = auto()
    """An earlier coordinator has stored it, and it waits for its time."""
    STORED = auto()
    QUEUED = auto()
    """It is due, and the delivery of its partition has it."""
    GONE = auto()


class PendingDelivery(msgspec.Struct, gc=False, eq=False):
    """A batch that is not delivered yet. See `DelayValue` for the fields that it has, too."""

    name: str
    due_ms: int
    offset: int
    """Its offset in `__delayed_records`."""
    place: int
    topic: TopicDelays
    stage: Stage
    records: int = 0
    key_bits: int = 0
    label: str = ""
    """See `label_of`. It is empty without a name."""
    repeats: bool = False
    origin: Origin | None = None
    fingerprint: bytes = b""
    known_until_ms: int = 0
    """0 if it was not sent yet. Otherwise it may already be in its partition and must not go to another one; until this
    time the partition's log recognizes its request id.
    """
    held_because: str = ""

    @property
    def lock_key(self) -> str:
        """Whoever changes it must have the lock of this key. A name's versions share it, as do a batch's parts."""
        return self.label or (self.name if self.origin is None else self.origin.name)


class DelayStateMachine:
    """The state machine of one partition."""

    def __init__(self, alarm: DeliveryTimer, uncertain_ms: Callable[[], int] = lambda: 0) -> None:
        """`uncertain_ms` returns how much later than `Timestamps.wall_ms` it may be, while the nodes' clocks differ."""
        self._uncertain_ms = uncertain_ms
        self.waiting: dict[str, PendingDelivery] = {}
        self.topics: dict[UUID, TopicDelays] = {}
        self.receipts = Receipts()
        self.locks = EntryLocks()
        self.uncommitted: dict[str, list[bytes]] = {}
        """By name: the batches of requests in progress. A later one replaces an earlier one, so they must be equal."""
        self.in_transactions: dict[int, dict[str, tuple[DelayValue, int]]] = {}
        """By producer id and name: the batches that wait for a marker, each with its offset."""
        self._alarm = alarm
        self._by_time = DueOrder[PendingDelivery](lambda delivery: delivery.stage is not Stage.GONE)
        self._by_lock_key: dict[str, list[PendingDelivery]] = {}
        """The batches whose lock key is not their name."""
        self._next_offset = -1
        # An earlier coordinator may have sent its batches that are due by this time, which allows for a difference
        # between their clocks.
        self._inherited_until_ms = 0
        self._stage_of_new = Stage.INHERITED
        # Delivered batches that could not be marked in the log. By partition: when to retry, and their names.
        self._unmarked: dict[str, tuple[int, list[str]]] = {}

    @property
    def batches(self) -> int:
        """The number of batches that wait, for their time or for a marker."""
        return len(self.waiting) + sum(map(len, self.in_transactions.values()))

    def versions_of(self, label: str) -> list[PendingDelivery]:
        """Return what waits under a name, the latest last. Earlier ones were replaced too late."""
        return sorted(self._by_lock_key.get(label, ()), key=lambda delivery: delivery.place)

    def find_record(self, name: str, index: int) -> PendingDelivery | None:
        """Return the batch that may have a record which was first stored in the batch `name`."""
        parts = (part for part in self._by_lock_key.get(name, ()) if part.origin and index in part.origin.indexes)
        whole = self.waiting.get(name)
        return next(parts, whole if whole is not None and whole.lock_key == name else None)

    def may_be_sent(self, delivery: PendingDelivery) -> bool:
        """Return whether a batch may be in its topic, or on its way there."""
        is_inherited_and_due = delivery.stage is Stage.INHERITED and delivery.due_ms <= self._inherited_until_ms
        return is_inherited_and_due or delivery.known_until_ms > 0

    # For the task that delivers due records.

    @property
    def first_due_ms(self) -> int | None:
        """Return when the next batch is due, since the Unix epoch, or None if nothing waits."""
        return self._by_time.first_due_ms

    def due(self, wall_ms: int, max_batches: int) -> list[PendingDelivery]:
        """Return the due batches that were not returned before, ordered by time, then by arrival."""
        due: list[PendingDelivery] = []
        looked_at = 0
        while (first_ms := self.first_due_ms) is not None and first_ms <= wall_ms and looked_at < max_batches:
            looked_at += 1
            delivery = self._by_time.pop_first()
            if delivery.stage in (Stage.INHERITED, Stage.STORED):
                if self.may_be_sent(delivery):
                    delivery.known_until_ms = delivery.due_ms + KNOWN_MS
                delivery.stage = Stage.QUEUED
                due.append(delivery)
        return due

    def set_held(self, delivery: PendingDelivery, reason: str) -> None:
        """Note why a due batch is not delivered. The reason is empty once it may go."""
        if delivery.stage is not Stage.GONE:
            delivery.topic.held += delivery.records * (bool(reason) - bool(delivery.held_because))
            delivery.held_because = sys.intern(reason)
            delivery.topic.held_because = reason or delivery.topic.held_because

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

    def read(self, key: bytes, value: bytes | None, now: Timestamps) -> None:
        """Load one record of the log."""
        name = key.decode()
        if name.startswith(RECEIPT_PREFIX):
            self.receipts.prepare((), now.now_ms)
            self.receipts.apply(name, None if value is None else decode_receipt(value))
        else:
            self._apply(name, None if value is None else decode(value), self._next_offset)

    def read_all(self) -> Iterator[None]:
        """Sort the loaded batches by time."""
        for number, delivery in enumerate(self.waiting.values(), 1):
            self._await_time(delivery)
            if number % READ_PER_STEP == 0:
                yield

    def loaded(self, now: Timestamps) -> CoordinatorStep[DelayRecord]:
        """Start delivering. Earlier batches may have been sent by the previous coordinator."""
        self._inherited_until_ms = now.wall_ms + self._uncertain_ms() + SKEW_MAX_MS
        self._stage_of_new = Stage.STORED
        self._alarm.set()
        return CoordinatorStep()

    def replay(self, records: Sequence[DelayRecord]) -> None:
        """Apply committed records."""
        for offset, (name, value, _) in enumerate(records, self._next_offset):
            if isinstance(value, Receipt) or name.startswith(RECEIPT_PREFIX):
                self.receipts.apply(name, value if isinstance(value, Receipt) else None)
            else:
                self._apply(name, value, offset)

    # JoinsTransactions. Only its own transaction ever writes the name of such a batch before the marker.

    def read_pending(self, producer_id: int, key: bytes, value: bytes) -> None:
        """Load one batch of a transaction."""
        self.replay_pending(producer_id, [DelayRecord(key.decode(), decode(value))])

    def replay_pending(self, producer_id: int, records: Sequence[DelayRecord]) -> None:
        """Keep the batches of a transaction until its marker."""
        for offset, (name, value, _) in enumerate(records, self._next_offset):
            assert isinstance(value, DelayValue), value
            # The header has the number of records, and the rest stays in the log.
            head = msgspec.structs.replace(value, batch=value.batch[:HEADER_BYTES])
            self.in_transactions.setdefault(producer_id, {})[name] = head, offset

    def end_transaction(self, marker: Marker) -> None:
        """Let the batches of a transaction wait for their time, or forget them."""
        batches = self.in_transactions.pop(marker.producer.producer_id, {})
        if marker.commit:
            for name, (value, offset) in batches.items():
                self._apply(name, value, offset)

    def _await_time(self, delivery: PendingDelivery) -> None:
        self._by_time.push_entry((delivery.due_ms, delivery.place, delivery.offset, delivery), len(self.waiting))

    def _apply(self, name: str, value: DelayValue | None, offset: int) -> None:
        """Apply a batch's record."""
        known = self.waiting.get(name)
        if known is not None and value is not None and (known.stage is Stage.QUEUED or known.due_ms == value.due_ms):
            # It was rewritten or stored twice, and remembers whether it was sent.
            self._count(known, value.records - known.records)
            known.offset, known.due_ms, known.repeats = offset, value.due_ms, value.repeats
            return
        if known is not None:
            self._forget(known)
        if value is None:
            return
        topic = self.topics.get(value.topic_id) or self.topics.setdefault(value.topic_id, TopicDelays(value.topic_id))
        place = offset << PLACE_BITS if value.place is None else value.place
        delivery = self.waiting[name] = PendingDelivery(name, value.due_ms, offset, place, topic, self._stage_of_new)
        delivery.key_bits, delivery.repeats, delivery.origin = value.key_bits, value.repeats, value.origin
        delivery.fingerprint = value.fingerprint
        topic.batches += 1
        self._count(delivery, value.records)
        if value.named is not None:
            delivery.label = label_of(value.topic_id, value.named.name)
        if delivery.lock_key != name:
            self._by_lock_key.setdefault(delivery.lock_key, []).append(delivery)
        # `read_all` sorts the loaded batches, most of which a later tombstone removes.
        if delivery.stage is Stage.STORED:
            first_ms = self.first_due_ms
            self._await_time(delivery)
            if first_ms is None or delivery.due_ms < first_ms:
                self._alarm.set()

    def _forget(self, delivery: PendingDelivery) -> None:
        del self.waiting[delivery.name]
        delivery.stage = Stage.GONE
        self._count(delivery, -delivery.records)
        delivery.topic.batches -= 1
        if not delivery.topic.batches:
            del self.topics[delivery.topic.topic_id]
        if (key := delivery.lock_key) != delivery.name:
            self._by_lock_key[key].remove(delivery)
            if not self._by_lock_key[key]:
                del self._by_lock_key[key]

    @staticmethod
    def _count(delivery: PendingDelivery, more: int) -> None:
        delivery.records += more
        delivery.topic.by_partition[DelayKey.partition_in(delivery.name)] += more
        delivery.topic.held += more if delivery.held_because else 0

    def expire(self, key: str, now: Timestamps) -> CoordinatorStep[DelayRecord]:
        """Retry to mark delivered batches, or delete old receipts."""
        if key == RECEIPTS_KEY:
            return self.receipts.expire(now.now_ms)
        retry_ms, names = self._unmarked.get(key, (0, []))
        if not names or retry_ms > now.now_ms:
            return CoordinatorStep()
        portion = names[:MARKS_PER_STEP]
        del names[:MARKS_PER_STEP]
        if not names:
            del self._unmarked[key]
        return self.delivered(key, portion, now)

    def next_deadline_ms(self, key: str) -> int | None:
        """Return when `expire` has work."""
        if key == RECEIPTS_KEY:
            return self.receipts.first_expiry_ms
        unmarked = self._unmarked.get(key)
        return None if unmarked is None else unmarked[0]

    def deadlines(self) -> Iterable[tuple[str, int]]:
        """Return when the loaded receipts expire."""
        first_ms = self.receipts.first_expiry_ms
        return () if first_ms is None else [(RECEIPTS_KEY, first_ms)]
