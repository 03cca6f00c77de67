"""Connects the retry engine of one partition to a client of Consume or Pull.

A background task reads the partition and feeds the engine, as far as the memory budget allows. `deliver` asks the
engine for calls, and each becomes a record in flight with an ack id. A record that waits in the retry log is not in
memory, so a second task reads it first. A delivery ends with an ack, a nack, the end of its client, or `drain`, and
each of these is reported to the engine, which decides what follows (`ottla/retries/core/engine.py`).
For Pull, `drain` hands the leases over to the next owner instead, which resumes them (`leases.py`).
"""

import asyncio
import logging
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple, Protocol

from ottla.cluster.counters import ConsumerCounters
from ottla.cluster.messaging.consumers.ack_ids import format_ack_id, parse_ack_id, tag_of
from ottla.cluster.messaging.consumers.leases import Leases, parse_lease
from ottla.cluster.messaging.consumers.nacks import DEADLINE_MISSED, TOO_LARGE
from ottla.cluster.messaging.consumers.node_log_reader import NodeLogReader
from ottla.cluster.messaging.consumers.record_memory import PARTITION_BYTES, GroupConsumer, RecordMemory
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.records.record import Record
from ottla.retries.core.actions import HandlerCall
from ottla.retries.core.dead_letter_records import FailureReason
from ottla.retries.core.expiry import expires_at_ms
from ottla.retries.core.partition_work import QueueLimit
from ottla.retries.core.policy import Failure
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.dispatcher import Dispatcher
from ottla.retries.ports import RecordGoneError
from ottla.retries.record_lookup import size_of

log = get_logger("consumers")

READ_AHEAD_RECORDS = 100
"""With this many undelivered records in memory, the partition reads on only if all of them wait for their keys."""
FETCH_AHEAD_BYTES = 64 << 10
"""How many bytes a partition reads from its retry log before they are delivered. Hundreds of records may be due."""
UNFETCHED_MAX = 500
"""How many calls may wait for that."""
MAX_WITHHELD_PER_STEP = 100
"""How many expired or undecodable records one `deliver` handles, so that it does not block the event loop."""


class DeliveredRecord(NamedTuple):
    """A record on its way to a client."""

    source: SourcePartition
    record: Record
    attempt: int
    """The number of the delivery, without postponed ones."""
    ack_id: str
    size: int
    """Its memory in bytes. Header values count twice, because a response may have them as bytes and as text."""
    alone: bool = False
    """Whether no other record may be in flight with it (`HandlerCall`)."""


class InFlightLimit:
    """Limits the number and size of the records in flight to one client."""

    def __init__(self, records: int, size: int) -> None:
        self.records = self.free_records = records
        self.free_bytes = size
        self._few_bytes = size // 10

    def resize(self, records: int) -> None:
        """Change the limit for the number of records. More than that may already be in flight."""
        self.free_records += records - self.records
        self.records = records

    @property
    def is_nearly_spent(self) -> bool:
        """Return whether less than a tenth of the limit is free."""
        return self.free_records < self.records // 10 or self.free_bytes < self._few_bytes

    @property
    def is_spent(self) -> bool:
        """Return whether the limit is reached. The last record may exceed it."""
        return self.free_records <= 0 or self.free_bytes <= 0

    def spend(self, records: int, size: int) -> None:
        """Count records that are now in flight."""
        self.free_records -= records
        self.free_bytes -= size

    def refund(self, size: int) -> None:
        """Subtract a record that has been acknowledged or returned."""
        self.free_records += 1
        self.free_bytes += size


class ReadyPartitions(Protocol):
    """Collects partitions that have records to deliver."""

    counters: ConsumerCounters

    def mark_ready(self, in_flight: InFlightRecords, /) -> None:
        """Add a partition that may have records."""
        ...

    def note_progress(self) -> None:
        """Note that a partition may have something to commit."""
        ...


class InFlightRecords:
    """Delivers the records of a partition until the partition is claimed again or released; implements `Executor`."""

    def __init__(
        self,
        name: str,
        dispatcher: Dispatcher,
        reader: NodeLogReader,
        limit: InFlightLimit,
        memory: RecordMemory,
        queue: ReadyPartitions,
        leases: Leases | None = None,
    ) -> None:
        """`name` begins each ack id, so it must be unique in the cluster. Only Pull has `leases`."""
        self._leases = leases
        self.name = name
        self.dispatcher = dispatcher
        self._reader = reader
        self._limit = limit
        self._memory = memory
        self._consumer = GroupConsumer(dispatcher.source.group, queue)
        self._counted_bytes = 0
        """What the memory budget has counted for this partition."""
        self._is_released = False
        """Whether `release` has taken the partition out of the memory budget, for good."""
        memory.add_partition(dispatcher.source)
        self._queue = queue
        self.deliveries: dict[str, DeliveredRecord] = {}
        """The records in flight by ack id, oldest first. Only this class changes them."""
        self._unfetched: deque[HandlerCall] = deque()
        """Calls whose records must be read from the retry log. `_fetching` moves them to `_fetched`."""
        self._fetching: asyncio.Task[None] | None = None
        """At most one runs at a time."""
        self._fetched: deque[tuple[HandlerCall, Record]] = deque()
        """Calls that have their records and wait for the next `deliver`. They are not in flight yet."""
        self._fetched_bytes = 0
        """The size of the records in `_fetched`."""
        self._changed = asyncio.Event()
        """Wakes the feeding task when it may be able to read on."""
        self._empty = asyncio.Event()
        """Wakes `drain` when the last record in flight is settled."""
        self._closed = False
        """Whether `drain` has begun. Nothing is read or delivered from then on."""
        self._is_drained = False
        """Whether `drain` has ended, so that the last commit may already be on its way."""
        self._found_nothing = False
        """Whether `deliver` has run out of records since the last read of the partition."""
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        # This task is not in the consumer's TaskGroup, because an error there would end all of its partitions. `drain`
        # cancels the task, and `failed` passes its error to the partition's worker.
        self._feeding: asyncio.Task[None] | None = asyncio.create_task(self._feed())  # noqa: TID251
        self._feeding.add_done_callback(self._on_task_done)
        self._resume_leases()

    @property
    def busy(self) -> int:
        """Return the number of records in flight."""
        return len(self.deliveries)

    @property
    def knows_its_jobs(self) -> bool:
        """Return whether the records in flight are all that clients have, including the last owner's leases."""
        return not self._is_drained and (self._leases is None or self._knows_earlier_calls)

    @property
    def is_exhausted(self) -> bool:
        """Return whether there is certainly nothing to deliver now, so that Pull may send an empty response."""
        dispatcher = self.dispatcher
        has_read_all = self._reader.is_at_end or not dispatcher.room
        is_idle = self._found_nothing and dispatcher.running == self.busy and not dispatcher.is_unblocking
        return self._closed or (has_read_all and is_idle)

    def wake(self) -> None:
        """Tell the client's queue, the feeding task and `drain` that something has changed."""
        if not self.deliveries:
            self._empty.set()
        self._update_memory()
        self._changed.set()
        if not self._closed:
            self._queue.mark_ready(self)
        elif not self._is_drained:
            self._queue.note_progress()

    def deliver(self, max_records: int, max_bytes: int) -> list[DeliveredRecord]:
        """Return the next records, which are now in flight.

        The list ends with the record that reaches `max_bytes`, or with one that must be delivered alone.
        """
        deliveries: list[DeliveredRecord] = []
        total_bytes = 0
        max_records, max_bytes = min(max_records, self._limit.free_records), min(max_bytes, self._limit.free_bytes)
        for (offset, attempt, _, alone), record in islice(self._begin_calls(), max_records):
            ack_id, size = format_ack_id(self.name, offset, attempt), size_of(record)
            if attempt > 1:
                attempt -= self.dispatcher.postponements(offset)
            for _, value in record.headers:
                size += len(value or b"")
            # This is what DeliveredRecord(...) does, in a third of the time.
            delivery = tuple.__new__(DeliveredRecord, (self.dispatcher.source, record, attempt, ack_id, size, alone))
            self.deliveries[ack_id] = delivery
            deliveries.append(delivery)
            total_bytes += size
            if alone or total_bytes >= max_bytes:
                break
        self._limit.spend(len(deliveries), total_bytes)
        if (
            self._unfetched
            and not self._closed
            and self._fetching is None
            and self._fetched_bytes < FETCH_AHEAD_BYTES / 2
        ):
            # Supervised like `_feeding`, and for the same reason.
            self._fetching = asyncio.create_task(self._fetch_due_records())  # noqa: TID251
            self._fetching.add_done_callback(self._on_task_done)
        return deliveries

    def _begin_calls(self) -> Iterator[tuple[HandlerCall, Record]]:
        withheld = 0
        # Stopping early loses nothing: each withheld record makes the dispatcher wake this partition again.
        while not self._closed and withheld < MAX_WITHHELD_PER_STEP:
            if self._fetched:
                call, record = self._fetched.popleft()
                self._fetched_bytes -= size_of(record)
                if self.dispatcher.end_if_done(call.offset):
                    withheld += 1
                    continue
            elif len(self._unfetched) >= UNFETCHED_MAX:
                break
            elif (new_call := self.dispatcher.begin_call()) is None:
                if not self._found_nothing:
                    self._found_nothing = True
                    self._changed.set()
                break
            elif (buffered := self.dispatcher.buffered_record(new_call.offset)) is None:
                self._unfetched.append(new_call)
                continue
            else:
                call, record = new_call, buffered
            if record.headers and self.dispatcher.expire(record, call):
                self.dispatcher.limited_log.write(logging.INFO, "the record at %d has expired", call.offset)
                self._queue.counters.expired += 1
                withheld += 1
            elif record.headers and self.dispatcher.give_up_placeholder(record):
                withheld += 1
            else:
                yield call, record

    async def _fetch_due_records(self) -> None:
        """Read the records of `_unfetched` from the retry log. Most are adjacent, so one read serves many."""
        while self._unfetched and self._fetched_bytes < FETCH_AHEAD_BYTES:
            call = self._unfetched[0]
            try:
                record = await self.dispatcher.fetch(call.offset)
            except RecordGoneError as error:
                log.error(
                    "a record waiting for a retry was lost",
                    partition=str(self.dispatcher.source),
                    offset=call.offset,
                    reason=str(error),
                )
                # There is nothing left to deliver, so the record counts as finished, and its key continues.
                self.dispatcher.on_success(call.offset)
            else:
                self._fetched.append((call, record))
                self._fetched_bytes += size_of(record)
            self._unfetched.popleft()
            self._queue.mark_ready(self)

    def is_in_flight(self, delivery: DeliveredRecord) -> bool:
        """Return whether the record is still in flight to this client."""
        return self.deliveries.get(delivery.ack_id) is delivery

    def can_settle(self, ack_ids: Iterable[str]) -> bool:
        """Return whether it is known here what has become of deliveries, also of those by an earlier owner."""
        return (not self._is_drained and self._knows_earlier_calls) or self.deliveries.keys() >= set(ack_ids)

    @property
    def _knows_earlier_calls(self) -> bool:
        return self.dispatcher.knows_earlier_calls or self._reader.is_at_end

    def acknowledge(self, ack_id: str) -> bool:
        """Acknowledge a record. Call `wake` after the last one of a request. Raises InvalidRequestError.

        Returns False if that does not finish the record. Only for Pull may its delivery already have ended.
        """
        delivery = self.deliveries.pop(ack_id, None)
        if delivery is None:
            _, offset, attempt = parse_ack_id(ack_id)
            if self._leases is None or self._is_drained:
                return self.dispatcher.is_finished(offset)
            return self.dispatcher.on_late_success(offset, attempt)
        self.dispatcher.on_success(delivery.record.offset)
        self._limit.refund(delivery.size)
        return True

    def end_if_obsolete(self, delivery: DeliveredRecord) -> bool:
        """End an unsent delivery if its record is deleted, or finished by a late ack. Returns whether it has."""
        if is_obsolete := self.dispatcher.end_if_obsolete(delivery.record.offset):
            self._end_delivery(delivery)
        return is_obsolete

    def ack_ids_before(self, offset: int) -> list[str]:
        """Return the ids of the records in flight before an offset."""
        return [ack_id for ack_id, delivery in self.deliveries.items() if delivery.record.offset < offset]

    def nack(
        self,
        ack_id: str,
        after_ms: int,
        reason: FailureReason,
        *,
        reject: bool,
        postpone: bool = False,
        max_deliveries: int = 0,
    ) -> bool:
        """Redeliver a record after `after_ms`. With `reject`, or after `max_deliveries`, it becomes a dead letter.

        With 0, the consumer's own limit applies. With `postpone`, the delivery does not count. Returns False if the
        record is no longer in flight.
        """
        delivery = self.deliveries.get(ack_id)
        if delivery is None:
            return False
        expires_ms = expires_at_ms(delivery.record.headers)
        # In key order, the nack is logged, because another engine may make the next delivery. Pull closes its engine
        # whenever the group is idle.
        failure = Failure(
            reject,
            after_ms,
            must_log=self.dispatcher.by_key,
            expires_ms=expires_ms,
            max_attempts=max_deliveries,
            is_postponed=postpone,
        )
        self.dispatcher.on_failure(delivery.record.offset, reason, failure)
        self._end_delivery(delivery)
        return True

    def return_unprocessed(self, ack_id: str) -> None:
        """Return a record that the client never received. This does not count as a delivery."""
        if (delivery := self.deliveries.get(ack_id)) is not None:
            self.dispatcher.on_cancel(delivery.record.offset)
            self._end_delivery(delivery)

    def nack_too_large(self, delivery: DeliveredRecord, reason: str) -> None:
        """Count a record that its client cannot receive as a failed delivery."""
        failure = Failure(must_log=True)
        self.dispatcher.on_failure(delivery.record.offset, TOO_LARGE._replace(message=reason), failure)
        self._end_delivery(delivery)

    def abandon(self, unsent: DeliveredRecord | None, reason: FailureReason, *, alone: bool) -> None:
        """End deliveries to a client that has disconnected.

        `unsent` never reached the client, so it stays in flight, and `drain` returns it without counting a delivery.
        `alone` says that the client had only one record, which is then to blame.
        """
        for delivery in tuple(self.deliveries.values()):
            if delivery is not unsent:
                self.dispatcher.on_abandon(delivery.record.offset, reason, alone=alone)
                self._end_delivery(delivery)

    def miss_deadline(self, ack_id: str, max_deliveries: int, *, alone: bool) -> None:
        """End one delivery as `abandon` does, because its lease has expired."""
        if (delivery := self.deliveries.get(ack_id)) is not None:
            self.dispatcher.on_abandon(
                delivery.record.offset, DEADLINE_MISSED, alone=alone, max_attempts=max_deliveries
            )
            self._end_delivery(delivery)

    def _end_delivery(self, delivery: DeliveredRecord) -> None:
        del self.deliveries[delivery.ack_id]
        self._limit.refund(delivery.size)
        self.wake()

    async def drain(self, max_wait_s: float) -> None:
        """Deliver nothing more and wait for acknowledgements. The remaining records go to the next owner."""
        self._closed = True
        for task in (self._feeding, self._fetching):
            if task is not None:
                task.cancel()
        if self.deliveries and max_wait_s > 0:
            self._empty.clear()
            if not await wait_for_event(self._empty, max_wait_s):
                log.info(
                    "unacknowledged records go to other consumers",
                    partition=str(self.dispatcher.source),
                    records=len(self.deliveries),
                )
        in_flight, self.deliveries = self.deliveries, {}
        self._is_drained = True
        self.return_unsent()
        for delivery in in_flight.values():
            self._limit.refund(delivery.size)
            is_handed_over = self._hand_over_lease(delivery)
            if not is_handed_over:
                self.dispatcher.on_cancel(delivery.record.offset)

    def return_unsent(self) -> None:
        """End the calls that wait for their record or for a client. They do not count as deliveries."""
        if self._fetching is not None:
            self._fetching.cancel()
        calls = (*self._unfetched, *(call for call, _ in self._fetched))
        self._unfetched.clear()
        self._fetched.clear()
        self._fetched_bytes = 0
        for call in calls:
            self.dispatcher.on_cancel(call.offset)

    def _hand_over_lease(self, delivery: DeliveredRecord) -> bool:
        """End a record's lease here. Returns whether the next owner gets it."""
        if self._leases is None:
            return False
        left_s, lease = self._leases.left_s(delivery.ack_id), self._leases.end(delivery.ack_id)
        if lease is None:
            return False
        self.dispatcher.on_hand_over(delivery.record.offset, lease.text(), round(1000 * left_s))
        return True

    def _resume_leases(self) -> None:
        """Take over the last owner's leases, as far as their records are known."""
        if self._leases is None:
            return
        for offset, leased in self.dispatcher.take_leased().items():
            lease = parse_lease(leased.lease)
            # With another tag, the offsets were reset, and the ack id no longer leads here.
            if lease is None or tag_of(lease.ack_id) != tag_of(self.name):
                continue
            if (resumed := self.dispatcher.resume_call(offset, leased)) is None:
                continue
            record, left_ms = resumed
            delivery = DeliveredRecord(self.dispatcher.source, record, leased.shown, lease.ack_id, size_of(record))
            self.deliveries[lease.ack_id] = delivery
            self._limit.spend(1, delivery.size)
            # The clock of the last owner may have been ahead.
            self._leases.grant([lease], min(left_ms / 1000, lease.duration_s))

    def release(self) -> None:
        """Release the memory of the records after `drain`, when nothing more is written for the partition."""
        self.dispatcher.close()
        if not self._is_released:
            self._memory.remove_partition(self.dispatcher.source)
            self._memory.forget(self._consumer, self._changed)
            self._memory.change(self._consumer, -self._counted_bytes)
            self._is_released = True

    def _update_memory(self) -> None:
        """Update the node's memory budget."""
        held = self._held_bytes
        if held != self._counted_bytes and not self._is_released:
            change, self._counted_bytes = held - self._counted_bytes, held
            self._memory.change(self._consumer, change)

    @property
    def _held_bytes(self) -> int:
        return self.dispatcher.buffered.size + self.dispatcher.waiting_bytes

    @property
    def _has_read_ahead(self) -> bool:
        """Return whether enough records are in memory. The rest of a backlog stays in the log."""
        if self._leases is not None and not self._knows_earlier_calls:
            return False
        return self._undelivered >= READ_AHEAD_RECORDS and not self._found_nothing

    @property
    def _undelivered(self) -> int:
        return len(self.dispatcher.buffered.by_offset) - len(self.deliveries)

    def _update_read_limit(self) -> None:
        # Records in flight alone do not stop the reading: the client's limits and the node's budget bound those.
        if self.dispatcher.buffered.size >= PARTITION_BYTES and self._undelivered > 0:
            self.dispatcher.limit_reading(QueueLimit.READ_AHEAD)
        else:
            self.dispatcher.limit_reading(None if self._is_within_budget else QueueLimit.MEMORY)

    @property
    def _is_within_budget(self) -> bool:
        return self._memory.admits(self._consumer, self._held_bytes)

    async def _feed(self) -> None:
        self._update_memory()
        while True:
            while self._has_read_ahead:
                self._changed.clear()
                await self._changed.wait()
            self._update_read_limit()
            while not self.dispatcher.room:
                if self.dispatcher.report_hot_key():
                    self._queue.counters.hot_keys += 1
                self._changed.clear()
                if not self._is_within_budget:
                    self._check_stall()
                    self._memory.wake_later(self._consumer, self._changed)
                await self._changed.wait()
                self._update_read_limit()
            self._memory.forget(self._consumer, self._changed)
            if (purged_end := self.dispatcher.skips_to) > self._reader.position:
                self._reader.rewind(purged_end)
                self.dispatcher.skip_to(purged_end)
                self.wake()
            self.dispatcher.feed(self._admitted(await self._reader.advance()))
            self.dispatcher.skip_to(self._reader.position)
            self._resume_leases()
            self._found_nothing = False
            self._update_memory()
            # A cached log never suspends the reader. A budget would make hundreds of readers queue for each record.
            await asyncio.sleep(0)

    def _check_stall(self) -> None:
        """Report a partition that may not read, if it has nothing else to deliver."""
        if self._found_nothing and not self.deliveries:
            # The stall may last for hours, so free the reader's buffer, which the budget does not count.
            self._reader.drop_unread()
            self._memory.report_stall(self._consumer)

    def _admitted(self, records: Sequence[Record]) -> Sequence[Record]:
        """Return the records of a read. If the memory was used up during the read, return none, and read them later."""
        if records and self._memory.is_excessive(self._consumer):
            self._reader.rewind(records[0].offset)
            return ()
        return records

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        if task is self._fetching:
            self._fetching = None
            if not self._closed:
                self._queue.mark_ready(self)
        if task is self._feeding:
            # A cancelled task refers to this object. Breaking the reference cycle frees the memory at once.
            self._feeding = None
        if not task.cancelled() and (error := task.exception()) and not self.failed.done():
            self.failed.set_exception(error)
