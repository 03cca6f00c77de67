"""Decides for one partition of a group which record runs next, which ones go to the retry log, and what to commit.

The engine does no I/O. `Dispatcher` reports events to its `on_...` methods, gets the next call of the handler from
`begin_call`, and the next writes from `take_actions`. On a node, a "call of the handler" is a delivery to a gRPC
client, an ack is a success, and a nack is a failure. The *source* is the topic that the group consumes.

The life of one record (`key_queue.py` defines the states):

1. `on_fetch` adds it. It waits until all earlier records of its key are finished, including those in the retry log.
2. `begin_call` gives it a slot and returns its call. Most records now succeed (`on_success`) and are finished, without
   any write. `position` then lets the group commit beyond them.
3. After `on_failure`, it waits until its next attempt is due. A short wait happens in memory. For a long one, or after
   several attempts, the record and all later ones of its key are copied to the retry log (`StoreForRetry`). When
   `on_write` confirms the copy, the group can commit beyond the record, so other keys are not held up.
4. Each retry of a record in the retry log is written there before the handler is called (`StoreAttempt`). A success
   resolves the record there (`ResolveRetry`). The records behind it get their first attempt without waiting for either.
5. A record is given up when it has used its attempts, and another key has succeeded since its first failure. Without
   such a success, the failures may be an outage, and the record is retried until `outage_timeout` (`AttemptLimit`).
   It is copied to the dead-letter topic (`SendToDeadLetters`). After that write, it is resolved and its key continues,
   unless `AfterExhaustion` says that the key is blocked, or that its later records become dead letters, too.

If an app's process crashes, the next owner of the partition finds a logged attempt without a result. Any running record
may be the cause, so that attempt does not count. After two such crashes the record runs alone, and then each crash
counts. A crash reports no failure, so such a record is given up when it is due again, instead of being called.

First attempts are not logged, so a crash during one leaves no suspect. If several owners in a row have neither a
suspect nor a new committed offset, the next one handles SERIAL_RECORDS records one at a time, and logs each attempt.

A node does not run the handlers, so it counts no crashes. It reports a client that disconnects with records in flight
to `on_abandon`. That, too, can make a record go alone, but only in its client's stream (`HandlerCall.alone`). A node
also copies keys that have not failed, if they hold others back (`blocking_keys.py`).

A client of Pull may still work on a record when its call has ended here. If it then succeeds (`on_late_success`), the
record is finished, but its key waits for a newer call that is running. A call can also move to the next owner of the
partition: `on_hand_over` writes it to the retry log, and `resume_call` continues it.

An operator can pause the partition, or purge it (`control.py`). No call begins until `purge_next` has visited the
records that wait. One that is busy then is finished when its write or its call ends.

These must never happen:

- A record runs before an earlier one of its key is finished, except together with it in one batch.
- The group commits beyond a record that is neither finished nor in the retry log.
- A record is copied from the source while an earlier one of its key is only in memory. The next owner would skip that.
"""

from collections import deque
from collections.abc import Container, Hashable, Iterable, Iterator, Sequence
from heapq import nsmallest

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
from ottla.retries.core.attempts import CRASHES_BEFORE_ALONE, Attempts
from ottla.retries.core.blocking_keys import BlockingKeys
from ottla.retries.core.control import NO_CONTROL, PartitionControl
from ottla.retries.core.first_attempts import FirstAttempts
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.held_records import HeldRecords
from ottla.retries.core.key_queue import (
    IN_MEMORY,
    IN_RETRY_LOG,
    RESOLVING,
    RUNNING,
    STARTING,
    WAITING,
    AfterDeadLetter,
    PendingRecord,
)
from ottla.retries.core.key_scheduler import NEVER_MS, WAITING_MAX, WATCHED_CALLS, HandlerLimits, KeyScheduler
from ottla.retries.core.partition_work import (
    CALLS_MAX,
    LISTING_BYTES,
    PartitionWork,
    QueueLimit,
    RunningCall,
    work_fields,
)
from ottla.retries.core.pending_records import PendingRecords
from ottla.retries.core.pending_writes import PendingWrites
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.process_calls import PartitionCalls
from ottla.retries.core.record_moves import RecordMoves
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import FROM_SOURCE, Resolution, RetryLogRecord
from ottla.retries.core.retry_log_state import RecordLocation, RetryLogState
from ottla.retries.core.retry_summary import RetrySummary
from ottla.retries.core.source_progress import SourceProgress

SERIAL_RECORDS = 2000
"""How many records are handled one by one after crashes whose cause is unknown."""
CLAIMS_BEFORE_SERIAL = 2
"""That begins after this many claims of the partition at the same committed offset, without an orderly end."""
BACKLOG_ACTIONS = 500
"""While so many actions wait, no retry begins. Acknowledgements would wait for the attempts of all due records."""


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
        """Continue from the group's `committed` offset and its `metadata`.

        All partitions of a handler share `health`. `calls` counts this partition's calls in an app. A node passes None:
        its clients run the handlers, so no record can have crashed the node.
        """
        self._retry = retry
        self._attempt_limit = AttemptLimit(retry)
        self._retry_state = retry_state
        self._limits = limits or HandlerLimits()
        self._health = health or HandlerHealth(retry)
        self._chosen_health: dict[int, HandlerHealth] = {}
        """The health of the handler that a filter has chosen, by the offset of the running record."""
        self._is_in_app = calls is not None
        self._records = PendingRecords()
        self._progress = SourceProgress(committed, metadata)
        self._writes = PendingWrites()
        self._attempt_logged: deque[PendingRecord] = deque()  # STARTING, and their attempts are stored: to call next.
        has_unexplained_crashes = (
            retry_state.claims_without_progress >= CLAIMS_BEFORE_SERIAL and not retry_state.has_suspects
        )
        serial_records = min(self._limits.window, SERIAL_RECORDS) if self._is_in_app and has_unexplained_crashes else 0
        self._calls = calls or PartitionCalls()
        watched_calls = WATCHED_CALLS if self._is_in_app else 0
        self._scheduler = KeyScheduler(self._limits, self._health, self._calls, serial_records, watched_calls)
        parts = retry_state, self._records, self._progress, self._writes, self._scheduler
        self._moves = RecordMoves(retry.after_exhaustion, *parts, copies_running=self._limits.moves_blocking_keys)
        self._moves.restore()
        self._leased = retry_state.leased()  # The calls that the last owner has handed over, until `take_leased`.
        self._leased_until_ms = 0
        """The last deadline of the calls that were handed over to the next owner."""
        retry_state.keep_only_from(committed)
        self._last_tried = max(retry_state.tried, default=-1)
        """The highest offset outside of the retry log with an earlier owner's attempt."""
        self._first_attempts = FirstAttempts(self._records, self._moves)
        self._held = HeldRecords(self._progress, self._scheduler) if self._limits.exact_commits else None
        self._blocking = BlockingKeys(self._progress, self._first_attempts, self._moves)
        self.read_limit: QueueLimit | None = None
        """Why the caller may fetch no more records, if it is short of memory."""
        self._control = NO_CONTROL
        self._to_purge: deque[int] = deque()  # The offsets that `purge_next` has yet to visit.

    # Actions.

    def begin_call(self, now_ms: int) -> HandlerCall | None:
        """Return the next call of the handler, if one may begin now."""
        if self._to_purge or self._control.is_paused:
            # An attempt that is logged has begun: the next owner would take it for a crash.
            return self._call(self._attempt_logged.popleft()) if self._attempt_logged else None
        first_attempts, held = self._first_attempts, self._held
        if self._health.is_outage or (held is not None and self._progress.is_full):
            first_attempts.move_all()
        while True:
            if (self._attempt_logged or self._scheduler.has_keys) and (call := self._begin_queued(now_ms)):
                return call
            if held and held.release_next():
                continue
            if not first_attempts.waiting or not self._calls.has_slot(self._limits.concurrency):
                if self._limits.moves_blocking_keys:
                    self._blocking.on_idle(self.limit, now_ms)
                return None
            if self._limits.together:
                self._scheduler.allow_next_in_batch(first_attempts.move_next().queue)
            elif (offset := first_attempts.begin_next(now_ms)) is None:
                first_attempts.move_next()
            else:
                self._calls.add_running()
                return tuple.__new__(HandlerCall, (offset, 1, None, False))

    @property
    def next_batch_size(self) -> int:
        """How many records `begin_batch` would return. If there are none, `begin_call` may still return some."""
        if self._records.has_queues or self._health.is_outage or not self._calls.has_slot(1):
            return 0
        if self._control.is_paused:
            return 0
        return min(len(self._first_attempts.waiting), self._limits.concurrency)

    def begin_batch(self, now_ms: int) -> range:
        """Return the offsets of records that get their first attempt in one call. It is faster than `begin_call`."""
        count = self.next_batch_size
        if not count:
            return range(0)
        self._calls.add_running(count)
        return self._first_attempts.begin_batch(count, now_ms)

    def _begin_queued(self, now_ms: int) -> HandlerCall | None:
        if self._attempt_logged:
            return self._call(self._attempt_logged.popleft())
        actions = self._writes.actions
        while (record := self._scheduler.next_record(now_ms, may_retry=len(actions) < BACKLOG_ACTIONS)) is not None:
            if self._held is not None and self._held.hold(record):
                continue
            if record.tries.crashes:
                # A crash reports no failure, so the limit is checked here.
                self._attempt_limit.renew_attempts_if_proven(record, self._health)
                if self._attempt_limit.is_given_up(record, self._health, now_ms):
                    self._scheduler.allow_other_calls(record)
                    self._moves.give_up(record)
                    continue
            crashes = self._crashes_after_next_crash(record)
            must_log_attempt = self._scheduler.take_slot(record, now_ms)
            if not must_log_attempt:
                return self._call(record)
            due_ms = now_ms + self._retry.backoff.after(record.tries.calls + 1)
            self._writes.begin_attempt(
                record, record.tries.before_call(now_ms, due_ms, alone=record.blocks_other_calls, crashes=crashes)
            )
        return None

    def _crashes_after_next_crash(self, record: PendingRecord) -> int:
        """Return the `Attempts.crashes` that the next owner must see if the process crashes during the next call."""
        if not self._is_in_app:
            return 0
        if self._scheduler.is_serial:
            # No other record of the partition is running, so one crash is enough to make this one run alone.
            return max(record.tries.crashes + 1, CRASHES_BEFORE_ALONE)
        return record.tries.crashes + 1

    def _call(self, record: PendingRecord) -> HandlerCall:
        assert record.state is STARTING, (record.offset, record.state)
        record.state, record.successes_at_call = RUNNING, self._health.successes
        self._records.running.add(record.offset)
        if self._limits.together:
            self._scheduler.allow_next_in_batch(record.queue)
        tries = record.tries
        alone = self._attempt_limit.must_be_delivered_alone(tries)
        # This is what HandlerCall(...) does, in a third of the time.
        return tuple.__new__(HandlerCall, (record.offset, tries.calls + 1, record.place, alone))

    def take_actions(self) -> list[RetryAction]:
        """Return what to write, in this order. Each action is returned once."""
        return self._writes.take_actions()

    @property
    def has_actions(self) -> bool:
        """Whether `take_actions` would return actions."""
        return bool(self._writes.actions)

    @property
    def action_count(self) -> int:
        """The number of all actions so far, taken or not."""
        return self._writes.count

    def advance_to(self, now_ms: int) -> None:
        """Advance the time, so that `next_due_ms` is later than `now_ms` even if `begin_call` was not called."""
        self._scheduler.advance_to(now_ms)

    @property
    def next_due_ms(self) -> int:
        """When `begin_call` may return a call although nothing else has happened."""
        return self._scheduler.next_due_ms

    @property
    def unblock_ms(self) -> int:
        """When `begin_call` may move keys that hold others back, if it is called then."""
        return self._blocking.check_ms

    @property
    def is_unblocking(self) -> bool:
        """Whether a limit holds records back that will not do so for long."""
        return self._blocking.is_watching

    @property
    def limit(self) -> QueueLimit | None:
        """The limit that keeps records from a free slot."""
        if self._scheduler.has_ready_keys or self._first_attempts.waiting:
            return None
        if not self._calls.has_slot(self._limits.concurrency):
            return None
        if self._held and self._progress.is_full:
            return QueueLimit.RANGES
        return QueueLimit.UNFINISHED if self._is_full else self.read_limit

    @property
    def room(self) -> int:
        """How many more records the engine accepts."""
        if self._is_full or self.read_limit is not None:
            return 0
        return self._limits.window - self._progress.needed

    @property
    def _is_full(self) -> bool:
        return self.waiting >= WAITING_MAX or self._progress.needed >= self._limits.window

    def position(self, now_ms: int) -> tuple[int, str]:
        """Return the offset to commit, which is the first that is neither finished nor in the retry log, and the
        commit's metadata.

        The metadata lists the finished records beyond that offset, and summarizes the others (`partition_work.py`).
        """
        offset, metadata = self._progress.position()
        in_retry_log = self.waiting_for_retry
        if self._is_in_app:
            running = self._first_attempts.running | self._records.running
            listed = CALLS_MAX if len(metadata) <= LISTING_BYTES else 0
            metadata += work_fields(self.work(running, now_ms), nsmallest(listed, map(self.running_call, running)))
        elif in_retry_log or self._leased_until_ms:
            oldest = self._records.oldest_retry(offset)
            metadata += work_fields(PartitionWork(offset, 0, in_retry_log, oldest, None, None, self._leased_until_ms))
        return offset, metadata + RetrySummary(in_retry_log, self._scheduler.next_retry_ms, self.is_outage).text()

    def work(self, in_progress: set[int], now_ms: int) -> PartitionWork:
        """Summarize the unfinished records, given the offsets of those that workers have."""
        offset = self._progress.first_unfinished
        return PartitionWork(
            offset=offset,
            passed=self._progress.passed,
            in_retry_log=self.waiting_for_retry,
            oldest=self._records.oldest_retry(offset),
            in_progress=len(in_progress),
            retrying=self._records.count_retries(in_progress, now_ms),
            limit=self.limit or "",
        )

    def running_call(self, offset: int) -> RunningCall:
        """Describe the call of a running record."""
        record = self._records.get(offset)
        if record is None:
            return RunningCall(self._first_attempts.began_ms(offset), offset, 1)
        return RunningCall(record.began_ms, offset, record.tries.calls + 1)

    @property
    def first_unfinished(self) -> int:
        """The first offset that is neither processed nor in the retry log."""
        return self._progress.first_unfinished

    @property
    def waiting_for_retry(self) -> int:
        """The number of records in the retry log. Other threads may read it."""
        return max(0, self.waiting - self._progress.needed)

    # Events.

    def on_fetch(self, records: Sequence[tuple[int, bytes | None, int]]) -> bool:
        """Add records of the source in their order: offset, key, and when they are due, 0 for at once.

        Returns True if the caller must keep all of them in memory. Otherwise, ask `needs` for each: an earlier owner
        may have finished some, or copied them to the retry log.
        """
        if not records:
            return True
        offsets, keys, dues_ms = zip(*records, strict=True)
        # `FirstAttempts` is the fast path. It knows no due times, and would let new records starve the retries.
        may_wait = any(dues_ms) or self.waiting_for_retry or self._scheduler.is_serial
        if offsets[0] < self._control.purge.end:
            self._to_purge.extend(offsets)
            may_wait = True
        if not may_wait and offsets[0] > self._retry_state.last_offset and self._progress.fetch_consecutive(offsets):
            self._first_attempts.add_waiting(offsets[0], keys)
            return True
        self._first_attempts.move_all()
        self._add_to_queues(records)
        return False

    def skip_to(self, offset: int) -> None:
        """Record that all records of the source before an offset were fetched."""
        self._progress.skip_to(offset)

    def _add_to_queues(self, records: Sequence[tuple[int, bytes | None, int]]) -> None:
        for offset, key, due_ms in records:
            if not self._progress.fetch(offset):
                continue
            if self._retry_state.has_left_source(offset, key):
                self._progress.release(offset)
                continue
            record = self._records.add(offset, key)
            if due_ms:
                record.tries = Attempts(due_ms=due_ms)
            tried = self._retry_state.tried.get(offset)
            if due_ms or tried is not None:
                self._records.note_retry(offset)
            if tried is not None:
                record.tries = tried.for_next_owner()
                if record.tries.calls >= self._retry.in_memory and not (record.queue.uses_retry_log or tried.lease):
                    record.queue.uses_retry_log = True
                    self._moves.store_and_schedule(record.queue)
                    continue
            self._moves.on_fetch(record)

    def on_handler_chosen(self, offset: int, number: int) -> None:
        """Note which handler a filter has chosen for a running record. `number` indexes `HandlerHealth.by_handler`."""
        health = self._chosen_health[offset] = self._health.by_handler[number]
        if (record := self._records.get(offset)) is not None:
            record.successes_at_call = health.successes

    def on_success(self, offset: int) -> None:
        """Record that the handler has returned, or the client has acked."""
        call = self._first_attempts.end_call(offset)
        if call is None:
            self._on_queued_success(self._records[offset])
            return
        self._calls.end_call()
        self._progress.release(offset)
        self._health.on_success(call[1])
        if offset in self._chosen_health:
            self._chosen_health.pop(offset).on_success(call[1])

    def on_late_success(self, offset: int, attempt: int) -> bool:
        """Record that a call has succeeded after it had ended. Returns False if that does not finish the record.

        An attempt that is unknown here was made before a crash, or before the record was redriven.
        """
        if offset in self._retry_state.given_up:
            return False
        record = self._records.get(offset)
        if record is None:
            return self.is_finished(offset)
        if record.state is RESOLVING or record.tries.done:
            return True
        if not 0 < attempt <= record.tries.calls:
            return False
        if record.is_busy:
            self._writes.note_done(record)
        else:
            self._finish(record)
        return True

    def on_hand_over(self, offset: int, lease: str, deadline_ms: int) -> None:
        """Leave a running call to the next owner. It is the last event for its record."""
        record = self._end_unsuccessful(offset)
        record.tries = record.tries._replace(calls=record.tries.calls + 1, due_ms=deadline_ms, lease=lease)
        self._leased_until_ms = max(self._leased_until_ms, deadline_ms)
        self._writes.note_attempts(record)

    def take_leased(self) -> dict[int, Attempts]:
        """Return the calls that the last owner has handed over, by offset. Each is returned once, when it is known.

        Unless the caller resumes one at once, its record waits until the deadline.
        """
        known = [offset for offset in self._leased if self._progress.was_fetched(offset) or self._records.get(offset)]
        return {offset: self._leased.pop(offset) for offset in known}

    def resume_call(self, offset: int, leased: Attempts, now_ms: int) -> HandlerCall | None:
        """Continue a call from `take_leased`. Returns None if its record is finished or may not run now."""
        record = self._records.get(offset)
        if record is None or record.is_busy or record.queue.records[0] is not record or record.queue.after_dead_letter:
            return None
        record.tries, record.logged_tries = record.tries._replace(calls=leased.calls - 1, due_ms=0), leased
        self._scheduler.take_slot(record, now_ms)
        return self._call(record)

    def on_skip(self, offset: int) -> None:
        """Record that a record is finished without a call of the handler, which says nothing about an outage."""
        self._finish(self._end_unsuccessful(offset))

    def drop_deleted(self, offsets: Iterable[int]) -> list[int]:
        """Finish the records that wait and have no copy, because the source has deleted them. Returns their offsets."""
        self._first_attempts.move_all()
        dropped = []
        for record in filter(None, map(self._records.get, offsets)):
            if record.state is WAITING and record.stage is IN_MEMORY:
                self._finish(record)
                dropped.append(record.offset)
        return dropped

    def on_control(self, control: PartitionControl) -> None:
        """Apply a pause or a purge. Call `purge_next` while `is_purging`."""
        before, self._control = self._control, control
        if control.purge != before.purge:
            self._first_attempts.move_all()
            self._to_purge = deque(self._records.offsets_before(control.purge.end))

    @property
    def is_purging(self) -> bool:
        """Whether `purge_next` has work."""
        return bool(self._to_purge)

    def purge_next(self, count: int) -> list[int]:
        """Visit some records, and finish those that are purged and wait. Returns the offsets of all of them."""
        offsets = [self._to_purge.popleft() for _ in range(min(count, len(self._to_purge)))]
        for record in filter(None, map(self._records.get, offsets)):
            self._finish_if_purged(record)
        if not self._to_purge:
            self._scheduler.drop_finished_keys()
            logged, self._attempt_logged = self._attempt_logged, deque()
            for record in logged:
                self._on_attempt_logged(record)
            offsets += (record.offset for record in logged)
        return offsets

    def _finish_if_purged(self, record: PendingRecord) -> None:
        # One that is never due is a dead letter that blocks its key.
        is_waiting = record.state is WAITING and not record.is_busy and record.tries.due_ms != NEVER_MS
        if is_waiting and self.is_purged(record.offset):
            self._finish(record)

    def _on_attempt_logged(self, record: PendingRecord) -> None:
        if self.is_purged(record.offset):
            self.on_skip(record.offset)
        else:
            self._attempt_logged.append(record)

    def is_purged(self, offset: int) -> bool:
        """Return whether an unfinished record must get no further call."""
        return self._control.purge.covers(offset, self._moves.redriven_at.get(offset))

    @property
    def skips_to(self) -> int:
        """The offset before which the caller need not fetch records, because they are purged.

        It is 0 while a client may still have one of them from an earlier owner, because its key must wait for that.
        """
        end = self._control.purge.end
        return end if end and self.knows_earlier_calls else 0

    @property
    def has_purged(self) -> bool:
        """Whether all purged records are finished, except for those that are busy."""
        return not self._to_purge and self._progress.was_fetched(self._control.purge.end - 1)

    def has_copy(self, offset: int) -> bool:
        """Return whether an unfinished record is in the retry log, or on its way there."""
        return (record := self._records.get(offset)) is not None and record.stage is not IN_MEMORY

    def on_batch_success(self, offsets: range) -> None:
        """Record that the handler returned for all records of `begin_batch`."""
        keys, began_ms = self._first_attempts.end_batch()
        if not keys:
            for offset in offsets:
                self.on_success(offset)
            return
        self._calls.end_call(len(keys))
        self._progress.release(offsets.start, len(keys))
        self._health.on_success(began_ms)

    def _on_queued_success(self, record: PendingRecord) -> None:
        self._scheduler.end_call(record)
        self._records.running.discard(record.offset)
        self._health.on_success(record.began_ms)
        if record.offset in self._chosen_health:
            self._chosen_health.pop(record.offset).on_success(record.began_ms)
        self._finish(record)

    def _finish(self, record: PendingRecord) -> None:
        records = record.queue.records
        successor = records[1] if len(records) > 1 else None
        if record.stage is not IN_MEMORY or record.logged_tries is not None:
            # The next owner would run the copy, or blame the record for an attempt without a result.
            self._writes.resolve(record, Resolution.DONE)
        if record.stage is IN_MEMORY or (successor is not None and record.stage is successor.stage is IN_RETRY_LOG):
            # Usually a record in the retry log stays until `on_write` confirms its ResolveRetry, or a commit could
            # finish the key's next record first. If that one is there, too, it is only finished by a later write.
            self._moves.remove_finished(record)

    def _end_unsuccessful(self, offset: int) -> PendingRecord:
        self._chosen_health.pop(offset, None)
        self._first_attempts.move_all()
        record = self._records[offset]
        self._scheduler.end_call(record)
        self._records.running.discard(offset)
        return record

    def on_failure(self, offset: int, failure: Failure, now_ms: int) -> bool:
        """Record an exception of the handler, or a nack. Returns whether the record is given up."""
        health = self._chosen_health.get(offset, self._health)
        record = self._end_unsuccessful(offset)
        self._records.note_retry(offset)
        limit = self._limit_of_call(failure.max_attempts)
        limit.note_failure(record, failure, health, now_ms)
        # If other keys have succeeded since a record first failed, its failures are no sign of an outage.
        if failure.after_ms is None and not failure.non_retryable and not is_proven(record, health):
            health.on_failure(self._key_identity(record))
            # With filters, only first attempts count for the whole topic. Otherwise, the retries of one handler's bad
            # records would look like an outage, and pause the other handlers.
            if record.tries.calls == 1:
                self._health.on_failure(self._key_identity(record))
        if health.is_outage:
            limit.excuse(record)
        is_final = failure.non_retryable or record.unwanted
        may_give_up = not (failure.in_batch or failure.is_postponed)
        if is_final or (may_give_up and limit.is_given_up(record, health, now_ms, failure.undecodable)):
            self._moves.give_up(record)
            return True
        pause_ms = limit.pause_ms(record, failure)
        if failure.expires_ms is not None and record.dead_letter == FROM_SOURCE:
            pause_ms = min(pause_ms, max(0, failure.expires_ms - now_ms))
        record.tries = record.tries._replace(due_ms=now_ms + pause_ms)
        if failure.must_log or record.stage is not IN_MEMORY or record.logged_tries is not None:
            self._writes.note_attempts(record)
        self._wait_until_due(record)
        return False

    def _key_identity(self, record: PendingRecord) -> Hashable:
        """Return what distinguishes the record's key from those of other partitions."""
        return (id(self), record.offset) if record.queue.key is None else record.queue.key

    def await_acknowledgment(self, offset: int) -> int:
        """Record that the handler has returned, and settles the record later.

        Returns 0, unless such records fill the engine and nothing else can run. Then it returns their number.
        """
        self._first_attempts.move_all()
        scheduler = self._scheduler
        scheduler.await_acknowledgment(self._records[offset])
        return scheduler.unacknowledged if scheduler.is_idle and not self.room else 0

    def on_cancel(self, offset: int) -> None:
        """Record that a call has ended without an attempt, for example because the client never got the record."""
        record = self._end_unsuccessful(offset)
        if record.stage is not IN_MEMORY or record.logged_tries is not None:
            self._writes.note_attempts(record)
        self._wait_until_due(record)

    def on_abandon(self, offset: int, now_ms: int, *, alone: bool, max_attempts: int = 0, reason: str = "") -> bool:
        """Record that a consumer ended without a result for the record. Returns whether the record is given up.

        `alone` says that the consumer had no other record. Only then does the call use up an attempt, because a
        consumer with several records may never have looked at this one. When a record has had nearly as many calls as
        it has attempts, it is delivered alone. If that consumer ends, too, the record is given up.
        `max_attempts` and `reason` are as in `Failure`.
        """
        record = self._end_unsuccessful(offset)
        self._records.note_retry(offset)
        if self._limit_of_call(max_attempts).note_abandon(record, now_ms, reason, alone=alone):
            self._moves.give_up(record)
            return True
        self._writes.note_attempts(record)
        self._wait_until_due(record)
        return False

    def _limit_of_call(self, max_attempts: int) -> AttemptLimit:
        return AttemptLimit(self._retry, max_attempts) if max_attempts else self._attempt_limit

    def _wait_until_due(self, record: PendingRecord) -> None:
        """Have the record wait until it is due: in memory if that is soon, else in the retry log."""
        tries = record.tries
        is_long = tries.calls >= self._retry.in_memory or tries.due_ms - tries.failed_ms > self._retry.in_memory_ms
        if tries.failed_ms >= 0 and is_long:
            record.queue.uses_retry_log = True
        self._moves.store_and_schedule(record.queue)

    def on_write(self, action: RetryAction, at: int) -> None:
        """Record that an action was completed. `at` is its offset in the retry log or the dead-letter topic."""
        if isinstance(action, CollectDeadLetters):
            return
        record = self._records.get(action.offset)
        if record is None or (isinstance(action, ResolveRetry) and record.dead_letter != action.dead_letter):
            # The record was finished before the action was written.
            return
        match action:
            case StoreForRetry():
                self._moves.on_stored(record, RecordLocation(at))
                self._finish_if_purged(record)
            case StoreAttempt():
                if action.begins:
                    self._on_attempt_logged(record)
            case ResolveRetry():
                if action.how is Resolution.CLOSED:
                    record.queue.after_dead_letter = AfterDeadLetter.CLOSED
                self._moves.remove_finished(record)
            case SendToDeadLetters():
                self._health.forget(self._key_identity(record))
                self._moves.on_dead_letter_written(record, follows=action.follows)

    def cancel_copies(self, key: bytes | int, refused: Container[int], now_ms: int) -> bool:
        """Keep the records of a key in memory, because their copies were refused. Returns whether that is possible."""
        self._blocking.pause(now_ms)
        queue = self._records.known_queue(key)
        return queue is None or self._moves.cancel_copies(queue, refused)

    def on_copy_moved(self, offset: int, before: RecordLocation, place: RecordLocation) -> None:
        """Record that a record was copied within the retry log."""
        record = self._records.get(offset)
        if record is not None and record.place == before:
            record.place = place

    def on_redrive(self, key: bytes | None, redrive: Redrive, at: int) -> None:
        """Apply a record of the retry log that redrives or discards dead letters. `at` is its offset."""
        self._first_attempts.move_all()
        self._moves.on_redrive(key, redrive, at)
        if at < self._control.purge.retry_log_end:
            self._to_purge.extend(redriven.offset for redriven in redrive.back)

    def prepare_last_commit(self) -> None:
        """Move the unfinished records to the retry log if a commit could not list the finished ones between them."""
        if self._progress.is_full and not self._limits.exact_commits:
            self._first_attempts.move_all()
            self._moves.store_keys(lambda _: True)

    def prepare_commit(self) -> int:
        """Return how many actions must be written before a commit makes the results of all calls so far durable."""
        if self._limits.moves_blocking_keys and self._progress.may_overflow:
            self._blocking.move(QueueLimit.RANGES)
            return self._writes.count
        return self._writes.results_count

    def close(self) -> None:
        """Release memory; the engine is not used afterwards."""
        self._records.clear()

    # Questions about the present state.

    @property
    def redriven_dead_letters(self) -> set[int]:
        """The numbers of dead letters that were redriven; the caller may remove those whose decision is written."""
        return self._moves.redriven_dead_letters

    def in_retry_log(self) -> Iterator[PendingRecord]:
        """Return the records that have a copy or a redrive in the retry log, in its order, unless they finish first."""
        return self._records.in_retry_log()

    def attempt_marks(self) -> Iterator[RetryLogRecord]:
        """Return the attempts at records that are not in the retry log."""
        return self._records.attempt_marks()

    def closed_keys(self) -> Iterator[tuple[bytes, int]]:
        """Return the keys whose new records go to the dead letters, as in `RetryLogState.closed`."""
        return self._records.closed_keys()

    def needs(self, offset: int) -> bool:
        """Return whether a record's data is still needed in memory: to handle it, or to copy it elsewhere."""
        record = self._records.get(offset)
        return (
            offset in self._first_attempts if record is None else record.stage is not IN_RETRY_LOG or record.is_running
        )

    def is_finished(self, offset: int) -> bool:
        """Return whether a record is known to be finished."""
        return (
            (self._progress.was_fetched(offset) or self._progress.was_finished_before(offset))
            and self._records.get(offset) is None
            and offset not in self._first_attempts
        )

    def is_done(self, offset: int) -> bool:
        """Return whether a record has had a late success, and only waits for the end of its call."""
        return (record := self._records.get(offset)) is not None and record.tries.done

    @property
    def knows_earlier_calls(self) -> bool:
        """Whether all records are fetched for which earlier owners have logged a call."""
        return self._progress.was_fetched(self._last_tried)

    def count_unfinished(self, offsets: range) -> int:
        """Return how many offsets that were not fetched yet are neither finished nor in the retry log."""
        return self._progress.count_unfinished(offsets)

    def hot_key(self) -> tuple[bytes, int] | None:
        """Return the key that has most of the unfinished records, with their number, if that leaves slots unused."""
        if self._limits.moves_blocking_keys and self.read_limit is QueueLimit.READ_AHEAD:
            return None
        queue = max(self._records.queues(), key=lambda queue: len(queue.records), default=None)
        if queue is None or queue.key is None or not self._calls.has_slot(self._limits.concurrency):
            return None
        return (queue.key, len(queue.records)) if len(queue.records) > max(1, self.waiting // 2) else None

    def place_of(self, offset: int) -> RecordLocation | None:
        """Return where the copy of a record in the retry log is now."""
        return self._records[offset].place

    def attempts_of(self, offset: int) -> Attempts:
        """Return the attempts at an unfinished record that has failed."""
        return self._records[offset].tries

    def must_be_delivered_alone(self, offset: int, max_attempts: int) -> bool:
        """Return what `HandlerCall.alone` would be for a running record if it had `max_attempts` attempts."""
        record = self._records.get(offset)
        return record is not None and self._limit_of_call(max_attempts).must_be_delivered_alone(record.tries)

    def key_of(self, offset: int) -> bytes | int:
        """Return the key of a record, or its offset if it has none or was finished before its action is written."""
        record = self._records.get(offset)
        return offset if record is None else record.queue.name

    @property
    def waiting(self) -> int:
        """The number of unfinished records in any state, in memory and in the retry log."""
        return len(self._records) + len(self._first_attempts)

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
