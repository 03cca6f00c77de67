"""Decides for one partition of a group which record runs next, which ones go to the retry log, and what to commit.

The engine is told what has happened and says what to do: `begin_call` returns calls of the handler, `take` returns what
to write. One record of each key runs at a time, and only after all earlier records of its key are finished, those in
the retry log included.
"""

from collections import deque
from collections.abc import Hashable, Iterator, Sequence

from ottla.retries.core.actions import (
    CollectDeadLetters,
    HandlerCall,
    ResolveRetry,
    RetryAction,
    SendToDeadLetters,
    StoreAttempt,
    StoreForRetry,
)
from ottla.retries.core.attempt_limit import AttemptLimit, is_proven
from ottla.retries.core.attempts import CRASHES_TOGETHER, Attempts
from ottla.retries.core.first_attempts import FirstAttempts
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.held_records import HeldRecords
from ottla.retries.core.key_queue import HERE, IN_RETRY_LOG, AfterDeadLetter, PendingRecord
from ottla.retries.core.key_scheduler import WAITING_MAX, HandlerLimits, KeyScheduler
from ottla.retries.core.pending_records import PendingRecords
from ottla.retries.core.pending_writes import PendingWrites
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.process_calls import PartitionCalls
from ottla.retries.core.record_moves import RecordMoves
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import FROM_SOURCE, Resolution, RetryLogRecord
from ottla.retries.core.retry_log_state import RecordLocation, RetryingRecord, RetryLogState
from ottla.retries.core.retry_summary import RetrySummary
from ottla.retries.core.source_progress import SourceProgress

SERIAL_RECORDS = 2000
"""How many records are handled one by one after crashes whose cause is unknown."""


class RetryEngine:
    """Decides about the records of one partition, starting from the retry log's state and the last commit."""

    def __init__(
        self,
        retry: Retry,
        retry_state: RetryLogState,
        committed: int,
        metadata: str,
        limits: HandlerLimits | None = None,
        health: HandlerHealth | None = None,
        calls: PartitionCalls | None = None,
    ) -> None:
        """All partitions of a handler share `health`. `calls` belongs to the process that runs the handlers. It is
        None if they run elsewhere, so that the end of this process makes no record suspicious.
        """
        self._retry = retry
        self._attempt_limit = AttemptLimit(retry)
        self._retry_state = retry_state
        self._limits = limits or HandlerLimits()
        self._health = health or HandlerHealth(retry)
        self._chosen: dict[int, HandlerHealth] = {}
        """The health of the handler that a filter has chosen, by the offset of the running record."""
        self._crashes_count = calls is not None
        self._records = PendingRecords()
        self._progress = SourceProgress(committed, metadata)
        self._writes = PendingWrites()
        self._attempt_logged: deque[PendingRecord] = deque()
        crashes_unseen = retry_state.claims_in_vain >= CRASHES_TOGETHER and not retry_state.has_suspects
        serial_records = min(self._limits.window, SERIAL_RECORDS) if self._crashes_count and crashes_unseen else 0
        self._calls = calls or PartitionCalls()
        self._scheduler = KeyScheduler(self._limits, self._health, self._calls, serial_records)
        self._moves = RecordMoves(
            retry.after_exhaustion, retry_state, self._records, self._progress, self._writes, self._scheduler
        )
        self._moves.restore()
        retry_state.keep_only_from(committed)
        self._first = FirstAttempts(self._records, self._moves)
        self._held = HeldRecords(self._progress, self._scheduler) if self._limits.exact_commits else None

    # Actions.

    def begin_call(self, now_ms: int) -> HandlerCall | None:
        """Return the next call of the handler, if one may begin now."""
        first, held = self._first, self._held
        if self._health.is_outage or (held and self._progress.is_full):
            first.move_all()
        while True:
            if (self._attempt_logged or self._scheduler.has_keys) and (call := self._begin_queued(now_ms)):
                return call
            if held and held.release_next():
                continue
            if not first.waiting or not self._calls.has_slot(self._limits.concurrency):
                return None
            if self._limits.together:
                self._scheduler.first(first.move_next().queue)
            elif (offset := first.begin_next(now_ms)) is None:
                first.move_next()
            else:
                self._calls.add_running()
                return tuple.__new__(HandlerCall, (offset, 1, None, False))

    @property
    def next_batch_size(self) -> int:
        """How many records `begin_batch` would return. If there are none, `begin_call` may still return some."""
        if self._records.has_queues or self._health.is_outage or not self._calls.has_slot(1):
            return 0
        return min(len(self._first.waiting), self._limits.concurrency)

    def begin_batch(self, now_ms: int) -> range:
        """Return the offsets of records that get their first attempt in one call; much faster than `begin_call` for
        each.
        """
        count = self.next_batch_size
        if not count:
            return range(0)
        self._calls.add_running(count)
        return self._first.begin_batch(count, now_ms)

    def _begin_queued(self, now_ms: int) -> HandlerCall | None:
        if self._attempt_logged:
            return self._call(self._attempt_logged.popleft())
        while (item := self._scheduler.next(now_ms)) is not None:
            if self._held and self._held.hold(item):
                continue
            if item.tries.crashes:
                self._attempt_limit.note_success(item, self._health)
                if self._attempt_limit.is_given_up(item, self._health, now_ms):
                    self._scheduler.share(item)
                    self._moves.give_up(item)
                    continue
            # Of records that are handled one by one, only the last can be the cause of a crash.
            crashes = max(item.tries.crashes, self._scheduler.is_serial) + 1 if self._crashes_count else 0
            if not self._scheduler.take_slot(item, now_ms):
                return self._call(item)
            due_ms = now_ms + self._retry.backoff.after(item.tries.calls + 1)
            self._writes.begin_attempt(item, item.tries.begun(now_ms, due_ms, alone=item.alone, crashes=crashes))
        return None

    def _call(self, item: PendingRecord) -> HandlerCall:
        item.called, item.successes_at_call = True, self._health.successes
        if self._limits.together:
            self._scheduler.first(item.queue)
        tries = item.tries
        alone = self._attempt_limit.must_be_alone(tries)
        # This is what HandlerCall(...) does, in a third of the time.
        return tuple.__new__(HandlerCall, (item.offset, tries.calls + 1, item.place, alone))

    def take(self) -> list[RetryAction]:
        """Return what to write, in this order. Each action is returned once."""
        return self._writes.take()

    @property
    def has_actions(self) -> bool:
        """Whether `take` would return actions."""
        return bool(self._writes.actions)

    def advance_to(self, now_ms: int) -> None:
        """Advance the time, so that `next_due_ms` is later than `now_ms` even if `begin_call` was not called."""
        self._scheduler.advance_to(now_ms)

    @property
    def next_due_ms(self) -> int:
        """When `begin_call` may return a call although nothing else has happened."""
        return self._scheduler.next_due_ms

    @property
    def room(self) -> int:
        """How many more records the engine accepts."""
        if self._is_full:
            return 0
        return self._limits.window - self._progress.unfinished

    @property
    def _is_full(self) -> bool:
        return self.waiting >= WAITING_MAX or self._progress.unfinished >= self._limits.window

    def position(self) -> tuple[int, str]:
        """Return what to commit: the first unfinished offset, and as metadata the finished records beyond it and what
        waits for a retry.
        """
        return self._progress.position(
            RetrySummary(self.waiting_for_retry, self._scheduler.next_retry_ms, self.is_outage)
        )

    @property
    def first_unfinished(self) -> int:
        """The first offset that is neither processed nor in the retry log."""
        return self._progress.first_unfinished

    @property
    def waiting_for_retry(self) -> int:
        """The number of records in the retry log. Other threads may read it."""
        return max(0, self.waiting - self._progress.unfinished)

    # Events.

    def fetched(self, records: Sequence[tuple[int, bytes | None, int]]) -> bool:
        """Add records of the source in their order: offset, key, and when they are due, 0 for at once.

        Returns True if all of them have to be handled. Otherwise `needs` says which.
        """
        if not records:
            return True
        offsets, keys, dues_ms = zip(*records, strict=True)
        # Retries and new records take turns only in the queues of the scheduler.
        may_wait = any(dues_ms) or self.waiting_for_retry or self._scheduler.is_serial
        if not may_wait and offsets[0] > self._retry_state.last_offset and self._progress.fetch_consecutive(offsets):
            self._first.add_waiting(offsets[0], keys)
            return True
        self._first.move_all()
        self._add_to_queues(records)
        return False

    def skip_to(self, offset: int) -> None:
        """Note that all records of the source before an offset were fetched."""
        self._progress.skip_to(offset)

    def _add_to_queues(self, records: Sequence[tuple[int, bytes | None, int]]) -> None:
        for offset, key, due_ms in records:
            if not self._progress.fetch(offset):
                continue
            if self._retry_state.is_over(offset, key):
                self._progress.finish(offset)
                continue
            item = self._records.add(offset, key)
            if due_ms:
                item.tries = Attempts(due_ms=due_ms)
            tried = self._retry_state.tried.get(offset)
            if tried is not None:
                item.tries = tried.inherited()
                if item.tries.calls >= self._retry.in_memory and not item.queue.in_retry_log:
                    item.queue.in_retry_log = True
                    self._moves.settle(item.queue)
                    continue
            self._moves.arrive(item)

    def handler_chosen(self, offset: int, number: int) -> None:
        """Note which handler a filter has chosen for a running record.

        Args:
            number: In `HandlerHealth.by_handler`.
        """
        health = self._chosen[offset] = self._health.by_handler[number]
        if (item := self._records.get(offset)) is not None:
            item.successes_at_call = health.successes

    def succeeded(self, offset: int) -> None:
        """Note that the handler returned."""
        call = self._first.end_call(offset)
        if call is None:
            self._queued_succeeded(self._records[offset])
            return
        self._calls.end()
        self._progress.finish(offset)
        self._health.succeeded(call[1])
        if offset in self._chosen:
            self._chosen.pop(offset).succeeded(call[1])

    def skipped(self, offset: int) -> None:
        """Note that a record is finished without a call of the handler, which says nothing about an outage."""
        self._finish(self._end_unsuccessful(offset))

    def batch_succeeded(self, offsets: range) -> None:
        """Note that the handler returned for all records of `begin_batch`."""
        keys, began_ms = self._first.end_batch()
        if not keys:
            for offset in offsets:
                self.succeeded(offset)
            return
        self._calls.end(len(keys))
        self._progress.finish(offsets.start, len(keys))
        self._health.succeeded(began_ms)

    def _queued_succeeded(self, item: PendingRecord) -> None:
        self._scheduler.end(item)
        self._health.succeeded(item.began_ms)
        if item.offset in self._chosen:
            self._chosen.pop(item.offset).succeeded(item.began_ms)
        self._finish(item)

    def _finish(self, item: PendingRecord) -> None:
        items = item.queue.items
        behind = items[1] if len(items) > 1 else None
        if item.stage is IN_RETRY_LOG or item.stored is not None:
            # Without this, the record would be suspected if another one crashes the process before the next commit.
            self._writes.resolve(item, Resolution.DONE)
        if item.stage is HERE or (behind is not None and behind.stage is IN_RETRY_LOG):
            # The next record need not wait until ResolveRetry is written, because its own StoreAttempt is written after
            # it.
            self._moves.over(item)

    def _end_unsuccessful(self, offset: int) -> PendingRecord:
        self._chosen.pop(offset, None)
        self._first.move_all()
        item = self._records[offset]
        self._scheduler.end(item)
        return item

    def failed(self, offset: int, failure: Failure, now_ms: int) -> bool:
        """Note that the handler raised an exception. Returns whether the record is given up."""
        health = self._chosen.get(offset, self._health)
        item = self._end_unsuccessful(offset)
        limit = self._attempt_limit
        limit.note_failure(item, failure, health, now_ms)
        # If other keys have succeeded since a record first failed, its failures are no sign of an outage.
        if failure.after_ms is None and not failure.non_retryable and not is_proven(item, health):
            health.failed(self._name(item))
            # The bad records of a rarely chosen handler accumulate. Their retries must not pause the other handlers.
            if item.tries.calls == 1:
                self._health.failed(self._name(item))
        if health.is_outage:
            limit.excuse(item)
        is_final = failure.non_retryable or item.unwanted
        if is_final or (not failure.in_batch and limit.is_given_up(item, health, now_ms, failure.undecodable)):
            self._moves.give_up(item)
            return True
        pause_ms = limit.pause_ms(item, failure)
        if failure.expires_ms is not None and item.dead_letter == FROM_SOURCE:
            pause_ms = min(pause_ms, max(0, failure.expires_ms - now_ms))
        item.tries = item.tries._replace(due_ms=now_ms + pause_ms)
        if failure.kept or item.stage is IN_RETRY_LOG or item.stored is not None:
            self._writes.note_attempts(item)
        self._wait(item)
        return False

    def _name(self, item: PendingRecord) -> Hashable:
        """Return what distinguishes the record's key from those of other partitions."""
        return (id(self), item.offset) if item.queue.key is None else item.queue.key

    def await_acknowledgment(self, offset: int, *, has_memory: bool) -> int:
        """Note that the handler has returned, and settles the record later.

        Returns how many such records there are if nothing else can be handled before one of them is settled, else 0.

        Args:
            has_memory: Whether more may be fetched.
        """
        self._first.move_all()
        scheduler = self._scheduler
        scheduler.await_acknowledgment(self._records[offset])
        return scheduler.unacknowledged if scheduler.is_idle and (self._is_full or not has_memory) else 0

    def returned(self, offset: int) -> None:
        """Note that the caller cancelled the call: it does not count as an attempt."""
        item = self._end_unsuccessful(offset)
        if item.stage is IN_RETRY_LOG or item.stored is not None:
            self._writes.note_attempts(item)
        self._wait(item)

    def abandoned(self, offset: int, now_ms: int, *, alone: bool) -> bool:
        """Note that a consumer ended without a result for the record. Returns whether the record is given up.

        `alone` says that the consumer had no other record. Otherwise it may never have looked at this one, so the call
        uses up no attempt. But such calls lead to a call alone, and the record is given up if that is abandoned, too.
        """
        item = self._end_unsuccessful(offset)
        was_suspected = self._attempt_limit.must_be_alone(item.tries)
        tries = item.tries = item.tries.abandoned(alone=alone)
        if alone and (was_suspected or tries.counted >= self._retry.attempts):
            self._moves.give_up(item)
            return True
        if self._attempt_limit.must_be_alone(tries):
            # Other records go first, since this one may end the next consumer, too.
            item.tries = tries._replace(due_ms=now_ms + self._retry.backoff.after(tries.calls))
        self._writes.note_attempts(item)
        self._wait(item)
        return False

    def _wait(self, item: PendingRecord) -> None:
        """Have the record wait until it is due: in memory if that is soon, else in the retry log."""
        tries = item.tries
        if tries.failed_ms >= 0 and (
            tries.calls >= self._retry.in_memory or tries.due_ms - tries.failed_ms > self._retry.in_memory_ms
        ):
            item.queue.in_retry_log = True
        self._moves.settle(item.queue)

    def written(self, act: RetryAction, at: int) -> None:
        """Note that an action was completed.

        Args:
            at: The offset of the record in its topic.
        """
        if isinstance(act, CollectDeadLetters):
            return
        item = self._records.get(act.offset)
        if item is None or (isinstance(act, ResolveRetry) and item.dead_letter != act.dead_letter):
            # The record was finished before the action was written.
            return
        match act:
            case StoreForRetry():
                self._moves.stored(item, RecordLocation(at))
            case StoreAttempt():
                if act.begins:
                    self._attempt_logged.append(item)
            case ResolveRetry():
                if act.how is Resolution.CLOSED:
                    item.queue.follows = AfterDeadLetter.CLOSED
                self._moves.over(item)
            case SendToDeadLetters():
                self._health.forget(self._name(item))
                self._moves.given_up(item, follows=act.follows)

    def moved(self, offset: int, place: RecordLocation) -> None:
        """Note that a record was copied within the retry log."""
        item = self._records.get(offset)
        if item is not None and item.stage is IN_RETRY_LOG:
            item.place = place

    def redriven(self, key: bytes | None, redrive: Redrive) -> None:
        """Apply a record of the retry log that redrives or discards dead letters."""
        self._first.move_all()
        self._moves.redriven(key, redrive)

    def prepare_last_commit(self) -> None:
        """Move the unfinished records to the retry log if a commit could not list the finished ones between them."""
        if self._progress.is_full and not self._limits.exact_commits:
            self._first.move_all()
            self._moves.store_all()

    def close(self) -> None:
        """Release memory; the engine is not used afterwards."""
        self._records.clear()

    # Questions about the present state.

    @property
    def redriven_dead_letters(self) -> set[int]:
        """The numbers of dead letters that were redriven; the caller may remove those whose decision is written."""
        return self._moves.redriven_dead_letters

    def in_retry_log(self) -> Iterator[RetryingRecord]:
        """Return the records that wait in the retry log, in the order of the source."""
        return self._records.in_retry_log()

    def counted(self) -> Iterator[RetryLogRecord]:
        """Return the attempts at records that are not in the retry log."""
        return self._records.counted()

    def closed(self) -> Sequence[tuple[bytes, int]]:
        """Return the keys whose new records go to the dead letters, as in `RetryLogState.closed`."""
        return self._records.closed()

    def needs(self, offset: int) -> bool:
        """Return whether a record's data in the source is still needed: to handle it, or to copy it elsewhere."""
        item = self._records.get(offset)
        return offset in self._first if item is None else item.stage is not IN_RETRY_LOG

    def is_finished(self, offset: int) -> bool:
        """Return whether a record was fetched and is finished."""
        return self._progress.was_fetched(offset) and self._records.get(offset) is None and offset not in self._first

    def hot_key(self) -> tuple[bytes, int] | None:
        """Return the key that has most of the unfinished records, with their number, if that leaves slots unused."""
        queue = max(self._records.queues(), key=lambda queue: len(queue.items), default=None)
        if queue is None or queue.key is None or not self._calls.has_slot(self._limits.concurrency):
            return None
        return (queue.key, len(queue.items)) if len(queue.items) > max(1, self.waiting // 2) else None

    def place_of(self, offset: int) -> RecordLocation | None:
        """Return where the copy of a record in the retry log is now."""
        return self._records[offset].place

    def tries(self, offset: int) -> Attempts:
        """Return the attempts at an unfinished record that has failed."""
        return self._records[offset].tries

    def key_of(self, offset: int) -> bytes | int:
        """Return the key of a record, or its offset if it has none or was finished before its action is written."""
        item = self._records.get(offset)
        return offset if item is None else item.queue.name

    @property
    def waiting(self) -> int:
        """The number of unfinished records, in memory and in the retry log."""
        return len(self._records) + len(self._first)

    @property
    def key_bytes(self) -> int:
        """The total size of the keys that have a queue."""
        return self._records.key_bytes

    @property
    def running(self) -> int:
        """The number of records that have a slot, including those whose attempt is still being written."""
        return self._calls.running

    @property
    def unacknowledged(self) -> int:
        """The number of records whose handlers have returned without settling them."""
        return self._scheduler.unacknowledged

    @property
    def is_outage(self) -> bool:
        """Whether the handler fails, and not only its records, so that records of the partition wait."""
        if self._health.is_outage:
            return self.waiting > 0
        # Records that other handlers are processing do not wait.
        return self._health.has_outage and self.waiting_for_retry > 0
