"""Runs one state machine on the leader of its partition.

It loads the stored records, appends new decisions, and answers once they are committed.

While the broker's lease has lapsed, another node may be the coordinator. The shard then keeps its state and completes
what it has appended, but starts nothing: it refuses requests, and its timers and events wait for the lease. If the
lease does not return, the runtime closes the shard.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, partial
from itertools import count
from typing import Any

from ottla.cluster.coordination.batches import batches, stored_records
from ottla.cluster.coordination.deadlines import Deadlines
from ottla.cluster.coordination.errors import (
    CoordinatorLoadInProgressError,
    CoordinatorNotAvailableError,
    NotCoordinatorError,
    StateTooLargeError,
)
from ottla.cluster.coordination.replicas import Replicas, ServablePartitions
from ottla.cluster.coordination.state_machine import (
    CoordinatorEvent,
    CoordinatorRequest,
    CoordinatorStateMachine,
    JoinsTransactions,
    TracksOffsets,
)
from ottla.cluster.coordination.step import CoordinatorReply, CoordinatorStep, PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.common.rounds import yield_to_loop
from ottla.errors import OttlaError
from ottla.kraft.waiting import fail
from ottla.records.record import Record
from ottla.records.stream import decode_batches
from ottla.records.transactions import Marker
from ottla.storage.disk_reads import read_in_steps, read_without_blocking
from ottla.storage.errors import BatchTooLargeError, NotCachedError
from ottla.storage.log_append import AppendInfo, LeaderAppend, MarkerAppend, TransactionalAppend

log = get_logger("coordination")

LOAD_BYTES = 1 << 20
WRITE_RETRY_S = 1.0
LEASE_CHECK_S = 0.05
RECORDS_PER_STEP = 1000
"""One step of loading reads this many records, which takes two or three milliseconds."""


class CoordinatorShard[MachineT: CoordinatorStateMachine[Any]]:
    """Stores a state machine in the log of a partition, for one leader epoch."""

    def __init__(
        self, partition: Partition, machine: MachineT, replicas: Replicas, served: ServablePartitions, clock: Clock
    ) -> None:
        self.partition = partition
        self.leader_epoch = partition.leader_epoch
        self.machine = machine
        self._offset_tracker: TracksOffsets | None = machine if isinstance(machine, TracksOffsets) else None
        self._replicas = replicas
        self._served = served
        self._clock = clock
        self._pending_replies: dict[PendingReply[Any], asyncio.Future[Any]] = {}
        self._reply_numbers = count(1)
        self._deadlines = Deadlines()
        self._timer: asyncio.TimerHandle | None = None
        self._deferred_events: list[CoordinatorEvent[MachineT]] = []
        """Events that came without a lease. Only a loaded shard keeps them, so they cover at most one lapse."""
        self._loaded = False
        self.closed = asyncio.Event()
        self.on_committed: Callbacks[MachineT, str, Sequence[Any]] = Callbacks()
        """Runs when records of one key are committed and the machine has applied them."""

    def _now(self) -> Timestamps:
        return Timestamps(self._clock.now_ms(), self._clock.wall_ms())

    async def load(self) -> None:
        """Read all stored records in steps. Requests are answered only after everything read is committed."""
        began_ms = self._clock.now_ms()
        steps, records = self._read(self.partition.log.log_end_offset), 0
        step: int | NotCachedError | CoordinatorStep[Any] | None = 0
        while step is not None:
            if isinstance(step, NotCachedError):
                await step.load()
            elif isinstance(step, CoordinatorStep):
                await self._perform_when_writable(step)
            else:
                records += step
            await yield_to_loop()
            if self.closed.is_set():
                return
            step = next(steps, None)
        end = self.partition.log.log_end_offset
        await self.wait_until(lambda: self.partition.high_watermark >= end)
        await self._wait_for_lease()
        if self.closed.is_set():
            return
        self._loaded = True
        self._perform(self.machine.loaded(self._now()), None)
        for key, at_ms in self.machine.deadlines():
            self._deadlines.add(key, at_ms)
        self._set_timer()
        took_ms = self._clock.now_ms() - began_ms
        write_log = log.info if records else log.debug
        write_log("coordinator loaded", partition=self.partition.name, records=records, took_ms=took_ms)

    async def _perform_when_writable(self, step: CoordinatorStep[Any]) -> None:
        for attempt in count():
            if step.records:
                await self._wait_for_lease()
            if self.closed.is_set() or not step.records:
                return
            try:
                appended = self._append_records(step)
            except OttlaError as error:
                if not attempt:
                    log.warning("coordinator loads when it can write", partition=self.partition.name, error=str(error))
                await asyncio.sleep(WRITE_RETRY_S)
            else:
                self._apply_when_committed(appended, step, None)
                return

    async def _wait_for_lease(self) -> None:
        while not (self._served.has_lease or self.closed.is_set()):  # noqa: ASYNC110 - closing ends the wait, too
            await asyncio.sleep(LEASE_CHECK_S)

    def _read(self, end: int) -> Iterator[int | NotCachedError | CoordinatorStep[Any]]:
        """Read everything before `end`. After each step, yield the number of records read, or the records to write."""
        offset, records, now = self.partition.log.local_start_offset, 0, self._now()
        while offset < end:
            read = yield from read_in_steps(partial(self.partition.read, offset, LOAD_BYTES, end_offset=end))
            for producer_id, record in stored_records(read.batches):
                self._load_record(producer_id, record, now)
                records += 1
                if records == RECORDS_PER_STEP:
                    yield records
                    records, now = 0, self._now()
            if not read.batches:
                # Compaction has removed the rest.
                break
            offset = read.next_offset
        yield records
        for step in self.machine.read_all():
            yield 0 if step is None else step

    def _load_record(self, producer_id: int, record: Record | Marker, now: Timestamps) -> None:
        if isinstance(record, Marker):
            self._transactional.end_transaction(record)
        elif record.key is not None:
            if self._offset_tracker is not None:
                self._offset_tracker.next_at(record.offset)
            if producer_id >= 0 and record.value is not None:
                self._transactional.read_pending(producer_id, record.key, record.value)
            else:
                self.machine.read(record.key, record.value, now)

    @cached_property
    def _transactional(self) -> JoinsTransactions:
        machine: object = self.machine
        assert isinstance(machine, JoinsTransactions), f"{self.partition.name} has a transaction"
        return machine

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait until the shard is closed, or a condition holds after the partition has woken its readers."""
        changed = asyncio.Event()
        self.partition.on_commit.add(changed.set)
        try:
            while not condition() and not self.closed.is_set():
                await changed.wait()
                changed.clear()
        finally:
            self.partition.on_commit.discard(changed.set)

    def close(self) -> None:
        """Stop because the leader epoch is over. Waiting requests fail, and clients look for the new coordinator."""
        self.closed.set()
        if self._timer is not None:
            self._timer.cancel()
        pending_replies, self._pending_replies = self._pending_replies, {}
        for future in pending_replies.values():
            fail(future, self._not_coordinator())
        # Wake up the tasks that wait for the load.
        self.partition.wake_readers()

    @property
    def is_loaded(self) -> bool:
        """Whether the shard has read its log."""
        return self._loaded

    @property
    def has_lease(self) -> bool:
        """Whether this broker may act as the coordinator now."""
        return self._served.has_lease

    def require_loaded(self) -> MachineT:
        """Return the state machine if this node may act on it.

        Raises NotCoordinatorError, also without a lease, and CoordinatorLoadInProgressError.
        """
        # A failed log ends the leadership within its epoch. The followers may have appends that this machine lacks.
        role = self.partition.role
        if self.closed.is_set() or not isinstance(role, LeaderState) or role.leader_epoch != self.leader_epoch:
            raise self._not_coordinator()
        if not self._served.has_lease:
            raise NotCoordinatorError(f"this node has an expired lease, so it cannot coordinate {self.partition.name}")
        if not self._loaded:
            advice = "it is damaged, see `ottla cluster check`" if self.partition.log.is_damaged else "try again"
            raise CoordinatorLoadInProgressError(f"this node is still reading {self.partition.name}: {advice}")
        return self.machine

    async def read_value_at(self, offset: int) -> bytes | None:
        """Return the value of a committed record, or None when compaction has removed it. Raises the log's errors."""
        read = await read_without_blocking(
            partial(self.partition.read, offset, 1, end_offset=self.partition.high_watermark)
        )
        for record in decode_batches(read.batches):
            if record.offset == offset:
                return record.value
        return None

    async def call_within[AnswerT](self, request: CoordinatorRequest[MachineT, AnswerT], timeout_s: float) -> AnswerT:
        """Like `call`, but raise CoordinatorNotAvailableError after `timeout_s`. The change may still commit."""
        try:
            async with asyncio.timeout(timeout_s):
                return await self.call(request)
        except TimeoutError:
            raise CoordinatorNotAvailableError(
                f"{self.partition.name} has not committed the change within {timeout_s:g} s: send it again"
            ) from None

    async def call[AnswerT](self, request: CoordinatorRequest[MachineT, AnswerT]) -> AnswerT:
        """Process a request, store its records, and wait for the answer. Raises CoordinatorError."""
        machine = self.require_loaded()
        pending_reply: PendingReply[AnswerT] = PendingReply(next(self._reply_numbers))
        future: asyncio.Future[AnswerT] = asyncio.get_running_loop().create_future()
        self._pending_replies[pending_reply] = future
        try:
            step = request.decide(machine, pending_reply, self._now())
        except OttlaError:
            self._pending_replies.pop(pending_reply, None)
            raise
        key = request.key
        self._perform(step, key)
        self._schedule(key)
        try:
            return await future
        finally:
            self._pending_replies.pop(pending_reply, None)

    def submit_event(self, event: CoordinatorEvent[MachineT]) -> None:
        """Pass an event to the machine, if it is loaded. Without a lease, the event waits for it."""
        if not self._loaded or self.closed.is_set():
            return
        if self._deferred_events or not self._served.has_lease:
            self._deferred_events.append(event)
            if len(self._deferred_events) == 1:
                self._set_timer()
        else:
            self._process_event(event)

    def _process_event(self, event: CoordinatorEvent[MachineT]) -> None:
        key = event.key
        for step in event.steps(self.machine, self._now()):
            self._perform(step, key)
        self._schedule(key)

    def append_marker(self, append: MarkerAppend) -> AppendInfo:
        """Append a transaction marker. The machine applies it when it is committed, before anybody who waits for that
        continues (KAFKA-17507). Raises CoordinatorError and the errors of an append.
        """
        self.require_loaded()

        def apply_marker() -> CoordinatorStep[Any]:
            self._transactional.end_transaction(append.marker)
            return CoordinatorStep()

        appended = self._append(append, self._now())
        if not appended.duplicate:
            self._apply_when_committed(appended, CoordinatorStep(on_commit=apply_marker), None)
        return appended

    def _perform(self, step: CoordinatorStep[Any], key: str | None) -> None:
        if self.closed.is_set():
            return
        if not step.records:
            self._apply_committed(step, key, -1)
            return
        try:
            appended = self._append_records(step)
        except OttlaError as error:
            self._fail_step(step, error, key)
            return
        self._apply_when_committed(appended, step, key)

    def _append_records(self, step: CoordinatorStep[Any]) -> AppendInfo:
        now = self._now()
        data = batches(step.records, now.wall_ms, self.partition.log.config.max_message_bytes, step.producer)
        append = data if step.producer is None else TransactionalAppend(data, step.producer, from_coordinator=True)
        return self._append(append, now)

    def _append(self, append: LeaderAppend, now: Timestamps) -> AppendInfo:
        appended = self.partition.append_as_leader(append, acks_all=True, now_wall_ms=now.wall_ms, now_ms=now.now_ms)
        self._replicas.request_flush(self.partition)
        return appended

    def _apply_when_committed(self, appended: AppendInfo, step: CoordinatorStep[Any], key: str | None) -> None:
        committed = self.partition.committed(appended)
        if committed is None:
            self._apply_committed(step, key, appended.base_offset)
            return

        def settled(future: asyncio.Future[None]) -> None:
            error = future.exception()
            if error is None:
                self._apply_committed(step, key, appended.base_offset)
            else:
                assert isinstance(error, OttlaError), error
                self._fail_step(step, error, key)

        committed.add_done_callback(settled)

    def _apply_committed(self, step: CoordinatorStep[Any], key: str | None, offset: int) -> None:
        """Apply a committed step whose first record is at `offset`, which is -1 for a step without records."""
        if self.closed.is_set():
            return
        if self._offset_tracker is not None:
            self._offset_tracker.next_at(offset)
        if step.producer is None:
            self.machine.replay(step.records)
        else:
            self._transactional.replay_pending(step.producer.producer_id, step.records)
        self._send(step.answers)
        if step.on_commit is not None:
            self._perform(step.on_commit(), key)
            self._schedule(key)
        if key is not None:
            self.on_committed.run(self.machine, key, step.records)

    def _fail_step(self, step: CoordinatorStep[Any], error: OttlaError, key: str | None) -> None:
        if self.closed.is_set():
            return
        cause = self._cause(error)
        self._send([CoordinatorReply(pending_reply, cause) for pending_reply, _ in step.answers])
        if step.on_failure is not None:
            self._perform(step.on_failure(cause), key)
            self._schedule(key)

    def _cause(self, error: OttlaError) -> OttlaError:
        if isinstance(error, NotLeaderOrFollowerError):
            return self._not_coordinator()
        if isinstance(error, BatchTooLargeError):
            # A retry would not help.
            return StateTooLargeError(f"{self.partition.name}: {error}")
        return CoordinatorNotAvailableError(f"{self.partition.name}: {error}")

    def _send(self, answers: list[CoordinatorReply]) -> None:
        for pending_reply, response in answers:
            future = self._pending_replies.pop(pending_reply, None)
            if future is None or future.done():
                continue
            if isinstance(response, OttlaError):
                fail(future, response)
            else:
                future.set_result(response)

    def _schedule(self, key: str | None) -> None:
        if self.closed.is_set() or key is None:
            return
        at_ms = self.machine.next_deadline_ms(key)
        if at_ms is not None and self._deadlines.add(key, at_ms):
            self._set_timer()

    def _set_timer(self) -> None:
        """Restart the one timer for the earliest of all deadlines, or for the deferred events."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        now_ms = self._clock.now_ms()
        first_ms = now_ms if self._deferred_events else self._deadlines.first_ms
        if first_ms is not None:
            wait_s = max(first_ms - now_ms, 0) / 1000
            self._timer = asyncio.get_running_loop().call_later(wait_s + 0.001, self._expire_due)

    def _expire_due(self) -> None:
        if not self._served.has_lease:
            self._timer = asyncio.get_running_loop().call_later(LEASE_CHECK_S, self._expire_due)
            return
        self._timer = None
        events, self._deferred_events = self._deferred_events, []
        for event in events:
            self._process_event(event)
        now = self._now()
        for key in self._deadlines.due(now.now_ms):
            # If the deadline was postponed, this does nothing.
            self._perform(self.machine.expire(key, now), key)
            at_ms = self.machine.next_deadline_ms(key)
            if at_ms is not None:
                self._deadlines.add(key, max(at_ms, now.now_ms + 1))
        self._set_timer()

    def _not_coordinator(self) -> NotCoordinatorError:
        return NotCoordinatorError(f"this node no longer coordinates {self.partition.name}")
