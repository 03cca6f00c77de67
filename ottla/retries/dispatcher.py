"""Hands out the records of one partition of a group in the order by key, and retries those that fail.

`RetryEngine` makes all decisions (`core/engine.py`). The dispatcher gives it a clock, the records' data, and the
topics:

    partition's reader --feed--> Dispatcher --begin_call--> executor: an app's handler, or a node's client
                                     |      <--on_success, on_failure, on_cancel, on_abandon--
                                ActionWriter --> retry log, dead-letter topic

A dispatcher serves one claim of its partition:

1. `claim` appends a claim to the retry log, which fences the previous owner. It reads the log up to there, and builds
   the engine from it and from the group's commit.
2. `run` writes the engine's actions in order, and watches the retry log for redrives and for a newer claim. Meanwhile,
   the caller feeds records, begins calls, reports their results, and commits `position`. It never waits for the writer:
   `barrier` and `has_written` say which results a commit covers.
3. `settle` waits for the writes that the last commit needs, `leave` records an orderly end, and `close` frees memory.

If `run` fails, the state of the retry log is unknown. The caller then drops this dispatcher, and claims again.

A record's data stays in `buffered` until the record is finished or waits in the retry log; then `fetch` reads it.
Events never await, so each of them must wake the writer if the engine has new actions.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ottla.common.callbacks import Callbacks
from ottla.common.commands import command_line
from ottla.records.placeholders import placeholder_reason
from ottla.records.record import Record
from ottla.retries.action_writer import ActionWriter, ClaimedPartition, read_copy
from ottla.retries.buffered_records import BufferedRecords
from ottla.retries.core import resets
from ottla.retries.core.actions import HandlerCall
from ottla.retries.core.attempts import STORE_OUTAGE, Attempts
from ottla.retries.core.control import PartitionControl, PurgeMark
from ottla.retries.core.dead_letter_records import EXPIRED, FailureReason
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.expiry import expires_at_ms
from ottla.retries.core.finished_offsets import encode, is_reset
from ottla.retries.core.handler_health import FAILING_KEYS, HandlerHealth
from ottla.retries.core.key_scheduler import NEVER_MS, HandlerLimits
from ottla.retries.core.partition_work import PartitionWork, QueueLimit, RunningCall
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.process_calls import PartitionCalls, ProcessCalls
from ottla.retries.core.retry_log_records import Resolution, RetryLogRecord, RetryRecordType
from ottla.retries.core.retry_log_state import RetryingRecord, RetryLogState
from ottla.retries.core.retry_topics import due_ms
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.deleted_records import DeletedRecords
from ottla.retries.ports import DueClock, FencedError, Logs, OffsetCommits, RecordGoneError
from ottla.retries.record_log_lines import RecordLogLines
from ottla.retries.record_lookup import CacheBudget, RecordLookup
from ottla.retries.retry_log import RetryLog
from ottla.retries.wakeups import Wakeups

log = logging.getLogger("ottla")

ORPHANED = FailureReason(message="its topic was deleted while it waited for a retry")
REASON_MAX = 500
"""The length of the text in the retry log that says why a record failed."""
KEY_SHOWN = 40
MAX_PURGED_PER_STEP = 200
WAITING_BYTES = 1300
"""The memory for one record in the retry log, without its key and the reason of its failure."""


class DispatchSettings(NamedTuple):
    """How a partition's records are handed out."""

    retry: Retry
    limits: HandlerLimits
    delayed: bool = False
    """Whether the records' headers say when they are due."""
    by_key: bool = True
    """Whether each record waits for the previous one with its key."""
    health: HandlerHealth | None = None
    """The handler's health, which its partitions share."""
    process: ProcessCalls | None = None
    """The process in which the handlers run; None if it is not this one."""
    dead_letter_expired: bool = False
    cache_budget: CacheBudget | None = None
    """Limits the retry log's cache together with those of other partitions."""
    find_start: Callable[[str, int, int], Awaitable[int]] | None = None
    """A cheaper way than `Logs.start`. It gets the topic and the partition, and is otherwise a `FindStart`."""


class PartitionState(NamedTuple):
    """The progress of a partition, for monitoring."""

    offset: int
    """The first offset that is neither processed nor in the retry log."""
    waiting: int
    """The number of records in the retry log."""
    is_outage: bool
    """Whether records wait because their handler fails for many keys."""


class Dispatcher:
    """Owns a partition from `claim` on, as long as `run` runs.

    The caller gets the next call of a handler from `begin_call`, and reports the result of each.
    """

    def __init__(
        self,
        source: SourcePartition,
        settings: DispatchSettings,
        logs: Logs,
        dead_letters: DeadLetterTopic,
        positions: OffsetCommits,
        clock: DueClock,
    ) -> None:
        self.source = source
        self.topic_id = ""
        """The source's id, known from `claim` on."""
        self._settings = settings
        self._health = settings.health or HandlerHealth(settings.retry)
        self.limited_log = RecordLogLines(source, clock, in_app=settings.process is not None)
        """Writes log lines about single records."""
        self._logs = logs
        self._dead_letters = dead_letters
        self._positions = positions
        self._clock = clock
        self._retry_log = RetryLog(logs, source, settings.cache_budget)
        self._engine = RetryEngine(settings.retry, RetryLogState(), 0, "", settings.limits)
        """An empty one until `claim`."""
        self.buffered = BufferedRecords()
        self._awaited_ms = 0  # The time for which `_wake` has set its timer. An earlier one needs another wake-up.
        self._hot_key_check_ms = 0
        self._longest_reason = 0
        self._purge_end = 0
        self._changed = Wakeups(clock)
        self._writer: ActionWriter
        self._deleted: DeletedRecords
        self.on_deleted: Callbacks[int] = Callbacks()
        """Gets the number of unfinished records that are not handed out, because the source has deleted them."""
        self._calls: PartitionCalls | None = None  # Set by `claim` in an app; None on a node.

    async def claim(self, position: tuple[int, str], member: str, topic_id: str, retry_log_id: str) -> None:
        """Take the partition over.

        Args:
            position: What the group has committed.
            member: A unique name.
        """
        self.topic_id = topic_id
        try:
            retry_state = await self._retry_log.claim(position[0], member, topic_id, retry_log_id)
            await self._give_up_orphans(retry_state.orphans.values())
            if is_reset(*position):
                position = await self._follow_reset(retry_state, *position)
        except BaseException:
            # The next claim in this process must read the log from its start, not from where this one has stopped.
            self._retry_log.close()
            raise
        process = self._settings.process
        if process is not None:
            self._calls = process.join(self._changed)
        self._engine = RetryEngine(
            self._settings.retry, retry_state, *position, self._settings.limits, self._health, self._calls
        )
        partition = ClaimedPartition(self.source, topic_id, self._engine, self.buffered, self._settings.health)
        self._writer = ActionWriter(
            partition,
            self._retry_log,
            self._dead_letters,
            self._positions,
            self.limited_log,
            self._changed,
            self._clock,
        )
        self._deleted = self._deleted_records(partition)
        if self._engine.waiting:
            log.info("%s: %d records wait in the retry log", self.source, self._engine.waiting)

    async def _follow_reset(self, retry_state: RetryLogState, offset: int, metadata: str) -> tuple[int, str]:
        """Make the retry log forget what the group reads again, and return the new commit. Raises FencedError."""
        kept = resets.continued(offset, metadata)
        is_replay = kept is None and retry_state.last_offset >= offset
        # An early release committed no metadata if it had none, which looks like a reset. Its closed keys stay closed.
        if is_replay or (retry_state.closed and retry_state.previous_named_group):
            source, replayed = RecordLookup(self._logs, self.source.topic, self.source.partition), []
            for waiting in retry_state.waiting():
                # A record that retention or compaction has deleted keeps waiting: its copy is the only one.
                with suppress(RecordGoneError):
                    if is_replay and waiting.offset >= offset:
                        replayed.append((await source.record(waiting.offset)).offset)
            await self._retry_log.reset(retry_state, replayed)
            log.info("%s was reset to %d: %d pending retries are read again", self.source, offset, len(replayed))
        # Without this commit, the next owner would see a reset again, and forget the attempts from now on.
        position = offset, kept or encode(offset, ())
        if not await self._positions.commit(position):
            raise FencedError(f"{self.source} may belong to another member: the group has not accepted a commit")
        return position

    def _deleted_records(self, partition: ClaimedPartition) -> DeletedRecords:
        # The functions do not refer to the dispatcher: a reference cycle would keep its memory.
        logs, writer, changed, on_deleted = self._logs, self._writer, self._changed, self.on_deleted

        def on_dropped(count: int) -> None:
            on_deleted.run(count)
            writer.wake()
            changed.set()

        find_start = self._settings.find_start or (lambda topic, number, _offset: logs.start(topic, number))
        return DeletedRecords(partition, partial(find_start, *self.source[1:]), self.limited_log, on_dropped)

    async def _give_up_orphans(self, orphans: Iterable[RetryingRecord]) -> None:
        for orphan in orphans:
            record = await read_copy(orphan.place, self._retry_log, self._dead_letters)
            log.error(
                "%s was deleted and recreated: the record that was at %d goes from the retry log to the dead letters",
                self.source.topic,
                orphan.offset,
            )
            record, reason = record._replace(offset=orphan.offset), ORPHANED._replace(attempts=orphan.tries.calls)
            stored = await self._dead_letters.send_to_dead_letters(self.source, record, reason, "")
            await stored
            mark = RetryLogRecord(RetryRecordType.RESOLVED, -1, orphan.offset, how=Resolution.ORPHANED)
            await self._retry_log.append(mark)

    # Methods for the caller that handles the records.

    def feed(self, records: Sequence[Record]) -> None:
        """Add the next records of the source."""
        engine, records = self._engine, self._deleted.existing(records)
        if records and records[0].offset < self._purge_end:
            records = self._without_purged(records)
        delayed, by_key = self._settings.delayed, self._settings.by_key
        needs_all = engine.on_fetch(
            [
                (record.offset, record.key if by_key else None, due_ms(record.headers) if delayed else 0)
                for record in records
            ]
        )
        self.buffered.keep(records if needs_all else [record for record in records if engine.needs(record.offset)])
        self._signal_change()

    def _without_purged(self, records: Sequence[Record]) -> Sequence[Record]:
        end = min(self._engine.skips_to, records[-1].offset + 1)
        self._engine.skip_to(end)
        return [record for record in records if record.offset >= end]

    def control(self, control: PartitionControl) -> None:
        """Pause, resume or purge the partition, after `claim`. The mark of another topic with this name is ignored."""
        if control.purge.topic_id != self.topic_id:
            control = control._replace(purge=PurgeMark())
        self._purge_end = control.purge.end
        self._engine.on_control(control)
        self._changed.set()

    @property
    def skips_to(self) -> int:
        """The offset before which all records are purged. A reader may continue there, and report it to `skip_to`."""
        return self._engine.skips_to

    @property
    def has_purged(self) -> bool:
        """Whether all purged records are finished, except for those whose call or copy is in progress."""
        return self._engine.has_purged

    def skip_to(self, offset: int) -> None:
        """Report the reader's position, so that the group also commits markers and aborted records at the end."""
        self._engine.skip_to(offset)

    def begin_call(self) -> HandlerCall | None:
        """Return the next call of a handler; None if every record has to wait: see `run`."""
        run = self._engine.begin_call(self._clock.now_ms())
        while (
            run is not None
            and (run.attempt > 1 or run.offset < self._deleted.start or run.offset < self._purge_end)
            and self.end_if_obsolete(run.offset)
        ):
            run = self._engine.begin_call(self._clock.now_ms())
        if self._engine.has_actions:
            self._writer.wake()
        if run is None and self._engine.unblock_ms < self._awaited_ms:
            self._changed.set()
        return run

    def limit_reading(self, limit: QueueLimit | None) -> None:
        """Say why the caller may feed no more records, or with None that it has memory for them."""
        if limit is not self._engine.read_limit:
            self._engine.read_limit = limit
            self._changed.set()

    @property
    def is_unblocking(self) -> bool:
        """Whether a limit holds records back that will not do so for long."""
        return self._engine.is_unblocking

    @property
    def next_batch_size(self) -> int:
        """How many records `begin_batch` would return. If there are none, `begin_call` may still return some."""
        return self._engine.next_batch_size

    def begin_batch(self) -> range:
        """Return the offsets of buffered records that get their first attempt in one call."""
        return self._engine.begin_batch(self._clock.now_ms())

    def on_batch_success(self, offsets: range) -> None:
        """Report that all records of `begin_batch` were handled."""
        self._engine.on_batch_success(offsets)
        self.buffered.release(offsets)
        self._signal_change()

    def _wake(self, wake: Callable[[], None]) -> None:
        now_ms = self._clock.now_ms()
        if self._engine.is_purging:
            for offset in self._engine.purge_next(MAX_PURGED_PER_STEP):
                self._writer.release_if_stored(offset)
            self._changed.set()
        self._engine.advance_to(now_ms)
        wake()
        # While all handlers are busy, or after the last call, nobody calls `begin_call`. So wake once for each due
        # time.
        unblock_ms = self._engine.unblock_ms
        due_ms = self._awaited_ms = min(self._engine.next_due_ms, unblock_ms if unblock_ms > now_ms else NEVER_MS)
        self._changed.set_at(due_ms if due_ms > now_ms else NEVER_MS)

    def buffered_record(self, offset: int) -> Record | None:
        """Return a record that is to be handled, or None if it must be read with `fetch`."""
        return self.buffered.by_offset.get(offset)

    async def fetch(self, offset: int) -> Record:
        """Read a record from the retry log, as it was in the source. Raises RecordGoneError."""
        record = await self._writer.fetch(offset)
        if self._engine.needs(offset):
            self.buffered.keep((record,))
        return record

    def on_handler_chosen(self, offset: int, number: int) -> None:
        """Report which of the topic's handlers a filter has chosen for a running record."""
        self._engine.on_handler_chosen(offset, number)

    def on_success(self, offset: int) -> None:
        """Report that a record was handled."""
        self._engine.on_success(offset)
        if self._engine.has_actions:
            self._writer.release_if_stored(offset)
        else:
            self.buffered.release((offset,))
        if self._engine.next_due_ms < self._awaited_ms:
            # The key's next record is due at a time that `_wake` does not know.
            self._changed.set()

    def on_late_success(self, offset: int, attempt: int) -> bool:
        """Report that a call has succeeded after it had ended. Returns False if that does not finish the record."""
        is_finished = self._engine.on_late_success(offset, attempt)
        self._on_call_ended(offset)
        return is_finished

    def end_if_done(self, offset: int) -> bool:
        """End a call if an earlier one has had a late success, or if its record is purged. Returns whether it has."""
        if is_done := self._engine.is_done(offset) or self._engine.is_purged(offset):
            self._skip(offset)
        return is_done

    def end_if_obsolete(self, offset: int) -> bool:
        """End a call that has not reached its handler, if its record is done or deleted. Returns whether it has."""
        if self.end_if_done(offset):
            return True
        if is_deleted := offset < self._deleted.start and not self._engine.has_copy(offset):
            self._skip(offset)
            self._deleted.note_dropped(1)
        return is_deleted

    def _skip(self, offset: int) -> None:
        self._engine.on_skip(offset)
        self._on_call_ended(offset)

    def _on_call_ended(self, offset: int) -> None:
        self._writer.release_if_stored(offset)
        # The time of the next action may have changed.
        self._changed.set()

    def on_hand_over(self, offset: int, lease: str, left_ms: int) -> None:
        """Leave a running call to the next owner, which waits for its result for `left_ms`."""
        self._engine.on_hand_over(offset, lease, self._clock.now_ms() + left_ms)
        self._on_call_ended(offset)

    def take_leased(self) -> dict[int, Attempts]:
        """Return the calls that the last owner has handed over. Call it after `claim` and after each `feed`."""
        return self._engine.take_leased()

    def resume_call(self, offset: int, leased: Attempts) -> tuple[Record, int] | None:
        """Continue a call from `take_leased`, if possible. Returns its record and the milliseconds that it has left.

        The client has the record, so one that is not in memory is not read: only its offset and key are returned.
        """
        now_ms = self._clock.now_ms()
        if self._engine.resume_call(offset, leased, now_ms) is None:
            return None
        key = self._engine.key_of(offset)
        record = self.buffered_record(offset) or Record(offset, 0, key if isinstance(key, bytes) else None, None, ())
        return record, max(0, leased.due_ms - now_ms)

    @property
    def knows_earlier_calls(self) -> bool:
        """Whether all records were fed for which earlier owners have logged a call."""
        return self._engine.knows_earlier_calls

    def expire(self, record: Record, run: HandlerCall) -> bool:
        """End a call whose record has expired, and return whether it has. A redriven record never expires."""
        expiry_ms = expires_at_ms(record.headers)
        if expiry_ms is None or expiry_ms > self._clock.now_ms() or (run.place and run.place.among_dead_letters):
            return False
        if self._settings.dead_letter_expired:
            self.on_failure(run.offset, EXPIRED, Failure(non_retryable=True))
        else:
            self._skip(run.offset)
        return True

    def give_up_placeholder(self, record: Record) -> bool:
        """End a call with a dead letter if its record stands for an undecodable batch. Returns whether it does."""
        reason = placeholder_reason(str(self.source), record)
        if reason is not None:
            self.on_failure(
                record.offset, FailureReason(message=reason, non_retryable=True), Failure(non_retryable=True)
            )
        return reason is not None

    def on_failure(self, offset: int, reason: FailureReason, failure: Failure) -> int | None:
        """Report that handling a record failed. Returns when the next attempt is due, None if there is none."""
        # A purge prevents retries, but not the dead letter that a worker asks for.
        if (not failure.non_retryable or self._engine.is_done(offset)) and self.end_if_done(offset):
            return None
        was_outage = self._health.has_outage
        failure = failure._replace(reason=str(reason)[:REASON_MAX])
        self._longest_reason = max(self._longest_reason, len(failure.reason.encode(errors="replace")))
        next_ms = None
        if self._engine.on_failure(offset, failure, self._clock.now_ms()):
            self._writer.reasons[offset] = reason
        else:
            next_ms = self._engine.attempts_of(offset).due_ms
        if self._health.has_outage and not was_outage:
            group = self.source.group
            log.error(
                "%s: %d keys have failed in a row, the last one with %s. This is treated as an outage: until a record "
                "succeeds, one is tried at a time, and attempts do not count. %s",
                self.source,
                FAILING_KEYS,
                reason,
                f"`{command_line('ottla retries list {}', group)}` shows the records, "
                f"`{command_line('ottla retries give-up {}', group)}` ends the wait",
            )
        self._on_call_ended(offset)
        return next_ms

    def await_acknowledgment(self, offset: int) -> None:
        """Report that the handler has returned and will settle the record later. Others may be handled meanwhile."""
        stuck = self._engine.await_acknowledgment(offset)
        if stuck:
            self.limited_log.write(
                logging.WARNING,
                "%d records wait for ack() or nack() of their Acknowledgment. That is the limit: no other record is "
                "handled before one of them is settled. A larger App(max_buffer_bytes=...) allows more large records",
                stuck,
            )
        self._signal_change()

    def report_hot_key(self) -> bool:
        """Log the key whose records fill the read-ahead, at most once a minute. Call it while no more may be read.
        Returns whether there was a line.
        """
        now_ms = self._clock.now_ms()
        if now_ms < self._hot_key_check_ms:
            return False
        hot = self._engine.hot_key()
        self._hot_key_check_ms = now_ms + (1000 if hot is None else 60_000)
        if hot is not None:
            text = "%d records of the key %r fill the read-ahead, so later records of other keys wait"
            self.limited_log.write(logging.WARNING, text, hot[1], hot[0][:KEY_SHOWN].decode(errors="backslashreplace"))
        return hot is not None

    def on_cancel(self, offset: int) -> None:
        """Report that a record was not handled, and that this does not count as an attempt."""
        if not self.end_if_done(offset):
            self._engine.on_cancel(offset)
            self._on_call_ended(offset)

    def on_abandon(self, offset: int, reason: FailureReason, *, alone: bool, max_attempts: int = 0) -> None:
        """Report that a record's consumer ended without a result for it.

        Args:
            alone: The consumer had no other record.
            max_attempts: As in `Failure`.
        """
        if self.end_if_done(offset):
            return
        now_ms = self._clock.now_ms()
        if self._engine.on_abandon(offset, now_ms, alone=alone, max_attempts=max_attempts, reason=str(reason)):
            self._writer.reasons[offset] = reason
        self._on_call_ended(offset)

    def must_be_delivered_alone(self, offset: int, max_attempts: int) -> bool:
        """Return what `HandlerCall.alone` would be for a running record if it had `max_attempts` attempts."""
        return self._engine.must_be_delivered_alone(offset, max_attempts)

    def last_failure(self, offset: int) -> str:
        """Return why the previous call of a running record has failed; "" if that is unknown. Not for first calls."""
        return self._engine.attempts_of(offset).reason

    def postponements(self, offset: int) -> int:
        """Return how often clients have postponed a running record. Not for first calls."""
        return self._engine.attempts_of(offset).postponed

    def has_waited_only_for_store(self, offset: int) -> bool:
        """Return whether a record that has failed has used no attempt, because its large value was unreachable."""
        tries = self._engine.attempts_of(offset)
        return tries.how == STORE_OUTAGE and not tries.counted

    def is_finished(self, offset: int) -> bool:
        """Return whether a record was fed and no longer needs to be handled."""
        return self._engine.is_finished(offset)

    def count_unfinished(self, offsets: range) -> int:
        """Return how many offsets that were not fed yet are neither finished nor in the retry log."""
        return self._engine.count_unfinished(offsets)

    def work(self, in_progress: set[int]) -> PartitionWork:
        """Summarize the unfinished records, given the offsets of those that workers have."""
        return self._engine.work(in_progress, self._clock.now_ms())

    def running_call(self, offset: int) -> RunningCall:
        """Describe the call of a running record."""
        return self._engine.running_call(offset)

    @property
    def by_key(self) -> bool:
        """Whether each record waits for the previous one with its key."""
        return self._settings.by_key

    @property
    def running(self) -> int:
        """The number of records that have a slot, including those whose attempt is still being written."""
        return self._engine.running

    @property
    def unacknowledged(self) -> int:
        """The number of records whose handlers have returned without settling them."""
        return self._engine.unacknowledged

    @property
    def waiting_bytes(self) -> int:
        """The memory for tracking the records in the retry log. Their values stay on disk, but not their keys."""
        return self._engine.waiting_for_retry * (WAITING_BYTES + self._longest_reason) + self._engine.key_bytes

    @property
    def room(self) -> int:
        """How many more records the dispatcher accepts."""
        return self._engine.room

    @property
    def state(self) -> PartitionState:
        """The partition's state, for monitoring. Other threads may read it."""
        engine = self._engine
        return PartitionState(engine.first_unfinished, engine.waiting_for_retry, engine.is_outage)

    @property
    def position(self) -> tuple[int, str]:
        """The offset and metadata to commit."""
        return self._engine.position(self._clock.now_ms())

    async def run(self, wake: Callable[[], None], failed: asyncio.Future[None]) -> None:
        """Write to and watch the retry log, and call `wake` whenever `begin_call` may have a new call.

        It runs until cancelled. Raises the error of `failed`, FencedError and append errors; the partition must then be
        claimed again.
        """
        self._changed.start(partial(self._wake, wake), failed)
        self._deleted.start_checks(failed)
        try:
            await self._writer.run(failed)
        finally:
            self._changed.stop()
            self._deleted.stop_checks()
            self.limited_log.report_omitted(is_last=True)
            if self._calls is not None:
                self._calls.leave()
            self._retry_log.close()

    def barrier(self) -> int:
        """Return a number for `has_written`, which stands for the writes that the results so far need."""
        barrier = self._engine.prepare_commit()
        if self._engine.has_actions:
            self._writer.wake()
        return barrier

    def has_written(self, barrier: int) -> bool:
        """Return whether a commit of `position` now makes the results before a barrier durable."""
        return self._writer.written >= barrier

    async def settle(self) -> bool:
        """Wait until everything is written that the last commit needs. Returns False if `run` has ended, so that this
        is unknown.
        """
        self._engine.prepare_last_commit()
        self._signal_change()
        return await self._writer.settle()

    def close(self) -> None:
        """Release the memory at once; call it after `run` and `leave`. A node's garbage collector may take an hour."""
        self.buffered.clear()
        self._engine.close()

    async def leave(self) -> None:
        """Write that the owner left properly, so that no handler is suspected of ending this process. Call it after
        `settle` and the last commit.
        """
        await self._retry_log.append(RetryLogRecord(RetryRecordType.LEFT))

    def _signal_change(self) -> None:
        if self._engine.has_actions:
            self._writer.wake()
        self._changed.set()
