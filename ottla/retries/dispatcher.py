"""Hands out the records of one partition of a group in the order by key, and retries those that fail."""

import asyncio
import logging
from collections.abc import Awaitable, Iterable, Sequence
from typing import NamedTuple

from ottla.concurrency import run_until_first_ends
from ottla.errors import OttlaError
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.buffered_records import BufferedRecords
from ottla.retries.core.actions import (
    CollectDeadLetters,
    HandlerCall,
    ResolveRetry,
    RetryAction,
    SendToDeadLetters,
    StoreAttempt,
    StoreForRetry,
)
from ottla.retries.core.dead_letter_records import DeadLetterVerdict, FailureReason
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.key_scheduler import NEVER_MS, HandlerLimits
from ottla.retries.core.log_cleaning import rewritten_records
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.process_calls import PartitionCalls, ProcessCalls
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import FROM_SOURCE, Resolution, RetryLogRecord, RetryRecordType, attempt_mark
from ottla.retries.core.retry_log_state import RecordLocation, RetryingRecord, RetryLogState
from ottla.retries.core.retry_topics import due_ms
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.ports import DueClock, Logs, OffsetCommits, RecordGoneError
from ottla.retries.record_log_lines import RecordLogLines
from ottla.retries.refused_writes import RefusedWrites, is_refusal
from ottla.retries.retry_log import RetryLog

log = logging.getLogger("ottla")

CLEAN_MIN = 10_000
"""The number of obsolete records in a retry log that makes cleaning it worthwhile."""
CONFIRMED_AT_ONCE = 500
REFUSED_PAUSE_S = 60.0
"""How often writes that the cluster has refused are tried again."""

FOLLOWED = FailureReason(message="an earlier record of its key is a dead letter")
ORPHANED = FailureReason(message="its topic was deleted while it waited for a retry")
REASON_MAX = 500
"""The length of the text in the retry log that says why a record failed."""
BROKEN_OFF = FailureReason(message="its consumer's stream ended each time before it was acknowledged")
NEVER_RETURNED = FailureReason(message="its process ended each time it was handled")


class DispatchSettings(NamedTuple):
    """How a partition's records are handed out.

    delayed: the records' headers say when they are due. by_key: each record waits for the previous one with its key.
    health: of the handler, shared by its partitions. process: in which the handlers run, None if not in this one.
    """

    retry: Retry
    limits: HandlerLimits
    delayed: bool = False
    by_key: bool = True
    health: HandlerHealth | None = None
    process: ProcessCalls | None = None


class PartitionState(NamedTuple):
    """The state of a partition. offset: the first one that is neither processed nor in the retry log.

    waiting: the number of records in the retry log. is_outage: the handler fails for most keys.
    """

    offset: int
    waiting: int
    is_outage: bool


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
        self.lines = RecordLogLines(source, clock)
        """Writes log lines about single records."""
        self._dead_letters = dead_letters
        self._positions = positions
        self._clock = clock
        self._retry_log = RetryLog(logs, topic_names.retry_log(source.group, source.topic), source.partition)
        self._engine = RetryEngine(settings.retry, RetryLogState(), 0, "", settings.limits)
        self.buffered = BufferedRecords()
        self.has_memory = True
        """Whether the caller has memory for more records."""
        self._reasons: dict[int, FailureReason] = {}
        self._woken_ms = 0
        self._changed, self._to_write = asyncio.Event(), asyncio.Event()
        self._written_to = -1
        self._refused = RefusedWrites()
        self._writes, self._settled = False, asyncio.Event()
        self._redrives = 0
        self._ended = False
        self._calls: PartitionCalls | None = None

    async def claim(self, position: tuple[int, str], member: str, topic_id: str) -> None:
        """Take the partition over. position: what the group has committed. member: a unique name."""
        self.topic_id = topic_id
        try:
            retry_state = await self._retry_log.claim(position[0], member, topic_id)
            await self._give_up_orphans(retry_state.orphans.values())
        except BaseException:
            # The next claim in this process must read the log from its start, not from where this one has stopped.
            self._retry_log.close()
            raise
        process = self._settings.process
        if process is not None:
            self._calls = process.join(self._changed)
        self._engine = RetryEngine(
            *(self._settings.retry, retry_state, *position, self._settings.limits),
            *(self._settings.health, self._calls),
        )
        if self._engine.waiting:
            log.info("%s: %d records wait in the retry log", self.source, self._engine.waiting)

    async def _give_up_orphans(self, orphans: Iterable[RetryingRecord]) -> None:
        for each in orphans:
            record = await self._copy(each.place)
            log.error(
                "%s was deleted and recreated: the record that was at %d goes from the retry log to the dead letters",
                *(self.source.topic, each.offset),
            )
            await (await self._dead_letters.send_to_dead_letters(self.source, record, ORPHANED, ""))
            mark = RetryLogRecord(RetryRecordType.RESOLVED, -1, each.offset, how=Resolution.ORPHANED)
            await (await self._retry_log.send(mark))

    # Methods for the caller that handles the records.

    def feed(self, records: Sequence[Record]) -> None:
        """Add the next records of the source."""
        engine = self._engine
        delayed, by_key = self._settings.delayed, self._settings.by_key
        needs_all = engine.fetched(
            [(each.offset, each.key if by_key else None, due_ms(each.headers) if delayed else 0) for each in records]
        )
        self.buffered.keep(records if needs_all else [each for each in records if engine.needs(each.offset)])
        self._notice()

    def begin_call(self) -> HandlerCall | None:
        """Return the next call of a handler; None if every record has to wait: see `wait`."""
        run = self._engine.begin_call(self._clock.now_ms())
        if self._engine.has_actions:
            self._to_write.set()
        return run

    @property
    def next_batch_size(self) -> int:
        """How many records `begin_batch` would return. If there are none, `begin_call` may still return some."""
        return self._engine.next_batch_size

    def begin_batch(self) -> range:
        """Return the offsets of buffered records that get their first attempt in one call."""
        return self._engine.begin_batch(self._clock.now_ms())

    def batch_succeeded(self, offsets: range) -> None:
        """Report that all records of `begin_batch` were handled."""
        self._engine.batch_succeeded(offsets)
        self.buffered.release(offsets)
        self._notice()

    async def wait(self) -> None:
        """Wait until `begin_call` may have a new call."""
        due_ms = self._engine.next_due_ms
        # While all handlers are busy, or after the last call, nobody calls `begin_call`. So return once for each due
        # time.
        woken_ms = min(self._woken_ms, self._clock.now_ms())
        await self._clock.wait(self._changed, due_ms if due_ms > woken_ms else NEVER_MS)
        self._changed.clear()
        self._woken_ms = self._clock.now_ms()
        self._engine.advance_to(self._woken_ms)

    def here(self, offset: int) -> Record | None:
        """Return a record that is to be handled, or None if it must be read with `fetch`."""
        return self.buffered.by_offset.get(offset)

    async def fetch(self, offset: int) -> Record:
        """Read a record from the retry log, as it was in the source. Raises RecordGoneError."""
        while True:
            place = self._engine.place_of(offset)
            assert place is not None, f"record {offset} is not in the retry log"
            try:
                found = await self._copy(place)
            except RecordGoneError:
                if self._engine.place_of(offset) == place:
                    raise
                # The record was moved in the meantime.
            else:
                return found._replace(offset=offset)

    async def _copy(self, place: RecordLocation) -> Record:
        if place.among_dead_letters:
            return await self._dead_letters.record(place.at)
        return await self._retry_log.record(place.at)

    def succeeded(self, offset: int) -> None:
        """Report that a record was handled."""
        self._engine.succeeded(offset)
        self.buffered.release((offset,))
        if self._engine.has_actions:
            self._to_write.set()

    def failed(self, offset: int, reason: FailureReason, failure: Failure) -> int | None:
        """Report that handling a record failed. Returns when the next attempt is due, None if the record is given
        up.
        """
        was_outage = self._engine.is_outage
        failure = failure._replace(reason=str(reason)[:REASON_MAX])
        next_ms = None
        if self._engine.failed(offset, failure, self._clock.now_ms()):
            self._reasons[offset] = reason
        else:
            next_ms = self._engine.due_ms(offset)
        if self._engine.is_outage and not was_outage:
            group = self.source.group
            log.error(
                "%s: no key succeeds, the last one failed with %s. This is treated as an outage: one record at a time "
                "is tried until one succeeds, and none is given up. %s",
                *(self.source, reason),
                f"`ottla retries list {group}` shows the records, `ottla retries give-up {group}` ends the wait",
            )
        self._forget(offset)
        # The time of the next action may have changed.
        self._changed.set()
        return next_ms

    def await_acknowledgment(self, offset: int) -> None:
        """Report that the handler has returned and will settle the record later. Others may be handled meanwhile."""
        stuck = self._engine.await_acknowledgment(offset, has_memory=self.has_memory)
        if stuck:
            self.lines.write(
                logging.WARNING,
                "%d records wait for ack() or nack() of their Acknowledgment. That is the limit: no other record is "
                "handled before one of them is settled. A larger App(max_buffer_bytes=...) allows more large records",
                stuck,
            )
        self._notice()

    def returned(self, offset: int) -> None:
        """Report that a record was not handled, and that this does not count as an attempt."""
        self._engine.returned(offset)
        self._notice()

    def abandoned(self, offset: int, *, alone: bool) -> None:
        """Report that a record's consumer ended without a result for it. alone: the consumer had no other record."""
        if self._engine.abandoned(offset, self._clock.now_ms(), alone=alone):
            self._reasons[offset] = BROKEN_OFF
        self._notice()

    def is_finished(self, offset: int) -> bool:
        """Return whether a record was fed and no longer needs to be handled."""
        return self._engine.is_finished(offset)

    @property
    def unacknowledged(self) -> int:
        """The number of records whose handlers have returned without settling them."""
        return self._engine.unacknowledged

    @property
    def room(self) -> int:
        """How many more records the dispatcher accepts."""
        return self._engine.room if self.has_memory else 0

    @property
    def state(self) -> PartitionState:
        """The partition's state, for monitoring. Other threads may read it."""
        engine = self._engine
        return PartitionState(engine.first_unfinished, engine.waiting_for_retry, engine.is_outage)

    @property
    def position(self) -> tuple[int, str]:
        """The offset and metadata to commit."""
        return self._engine.position()

    async def run(self) -> None:
        """Write to and watch the retry log until cancelled. Raises FencedError and append errors; the partition must
        then be claimed again.
        """
        try:
            await run_until_first_ends(self._write(), self._watch())
        finally:
            self._ended = True
            self._settled.set()
            if self._calls is not None:
                self._calls.leave()
            self._retry_log.close()

    async def settle(self) -> bool:
        """Wait until everything decided so far is written. Returns False if `run` has ended, so that this
        is unknown.
        """
        while not self._ended and (self._engine.has_actions or self._writes):
            self._settled.clear()
            await self._settled.wait()
        return not self._ended

    def close(self) -> None:
        """Release the memory at once; call it after `run` and `leave`. A node's garbage collector may take an hour."""
        self.buffered = BufferedRecords()
        self._engine.close()

    async def leave(self) -> None:
        """Write that the owner left properly, so that no handler is suspected of ending this process. Call it after
        `run`.
        """
        await (await self._retry_log.send(RetryLogRecord(RetryRecordType.LEFT)))

    def _notice(self) -> None:
        if self._engine.has_actions:
            self._to_write.set()
        self._changed.set()

    def _forget(self, offset: int) -> None:
        """Release a record's memory once it is finished or in the retry log."""
        if self._engine.has_actions:
            self._to_write.set()
        if not self._engine.needs(offset):
            self.buffered.release((offset,))

    async def _watch(self) -> None:
        while True:
            key, wanted = await self._retry_log.redriven()
            self._engine.redriven(key, wanted)
            self._redrives += 1
            self._notice()

    async def _write(self) -> None:
        """Write the engine's actions in order, many at a time."""
        while True:
            refused: Sequence[RetryAction] = ()
            try:
                async with asyncio.timeout(REFUSED_PAUSE_S if self._refused else None):
                    await self._to_write.wait()
            except TimeoutError:
                refused = self._refused.take()
            self._to_write.clear()
            self._writes = True
            await self._write_some(refused)
            while acts := self._engine.take():
                for start in range(0, len(acts), CONFIRMED_AT_ONCE):
                    await self._write_some(acts[start : start + CONFIRMED_AT_ONCE])
            if self._retry_log.length - 2 * self._engine.waiting > CLEAN_MIN:
                await self._clean()
            # Records that were written after another member's claim do not count.
            await self._retry_log.until_seen(self._written_to)
            self._writes = False
            self._settled.set()

    async def _write_some(self, acts: Sequence[RetryAction]) -> None:
        sent: list[tuple[RetryAction, Awaitable[int]]] = []
        for act in acts:
            if isinstance(act, CollectDeadLetters):
                # This includes dead letters that are still being written.
                await self._confirm(sent)
                await self._gather(act)
            elif self._refused and self._engine.key_of(act.offset) in self._refused:
                self._refused.add(self._engine.key_of(act.offset), act)
            else:
                try:
                    sent.append((act, await self._send(act)))
                except OttlaError as error:
                    self._refuse(act, error)
        await self._confirm(sent)

    def _refuse(self, act: StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters, error: OttlaError) -> None:
        """Have the record's key wait if the cluster refuses this record. Raises other errors."""
        if not is_refusal(error):
            raise error
        self._refused.add(self._engine.key_of(act.offset), act)
        self.lines.write(
            logging.ERROR,
            "the record at %d cannot be copied to the %s, so its key waits, and others continue. The copy is tried "
            "again every minute: %s",
            *(act.offset, "dead letters" if isinstance(act, SendToDeadLetters) else "retry log", error),
        )

    async def _confirm(self, sent: list[tuple[RetryAction, Awaitable[int]]]) -> None:
        for act, offset in sent:
            assert not isinstance(act, CollectDeadLetters)
            try:
                at = await offset
            except OttlaError as error:
                self._refuse(act, error)
                continue
            if isinstance(act, ResolveRetry):
                self._written_to = at
            elif isinstance(act, SendToDeadLetters):
                self._reasons.pop(act.offset, None)
                if self._settings.health is not None:
                    self._settings.health.given_up += 1
            if isinstance(act, StoreAttempt) and act.begins:
                # A member that has lost the partition is fenced here, and handles no more records of the retry log.
                await self._retry_log.until_seen(at)
            self._engine.written(act, at)
            self._forget(act.offset)
            self._changed.set()
        sent.clear()

    async def _send(self, act: StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters) -> Awaitable[int]:
        match act:
            case StoreForRetry(offset, tries):
                mark = attempt_mark(RetryRecordType.IN_RETRY_LOG, offset, FROM_SOURCE, tries)
                return await self._retry_log.send(mark, self.buffered.by_offset[offset])
            case StoreAttempt(offset, dead_letter, tries, _):
                return await self._retry_log.send(attempt_mark(RetryRecordType.ATTEMPT, offset, dead_letter, tries))
            case ResolveRetry(offset, dead_letter, how, key):
                mark = RetryLogRecord(RetryRecordType.RESOLVED, -1, offset, dead_letter, how=how)
                return await self._retry_log.send(mark, key=key)
            case SendToDeadLetters(offset, tries, _, follows, unwanted):
                reason = self._reasons.get(offset) or _reason(tries.reason, follows=follows, unwanted=unwanted)
                record = self.here(offset) or await self.fetch(offset)
                if not follows and not reason.exception:
                    # The caller has logged an exception.
                    self.lines.write(
                        logging.ERROR, "the record at %d is given up after %d attempts: %s", offset, tries.calls, reason
                    )
                reason = reason._replace(attempts=tries.calls)
                return await self._dead_letters.send_to_dead_letters(self.source, record, reason, self.topic_id)

    async def _gather(self, act: CollectDeadLetters) -> None:
        """Redrive the dead letters of a key that were written after a user had read them."""
        back, read_to = await self._dead_letters.of_key(self.source, act.key, act.read_to)
        wanted = Redrive(back, (), read_to, opened=True)
        sent = await self._retry_log.send(RetryLogRecord(RetryRecordType.REDRIVE), key=act.key, value=wanted.value())
        await self._retry_log.until_seen(await sent)
        self._engine.redriven(act.key, wanted)
        self._changed.set()
        if back:
            await self._dead_letters.decide(DeadLetterVerdict.REDRIVEN, [each.dead_letter for each in back])

    async def _clean(self) -> None:
        """Write what still counts after a new claim, and delete everything before it."""
        engine, retry_log = self._engine, self._retry_log
        if not await self._positions.commit(engine.position()):
            return
        length = retry_log.length
        # The user who redrove them may not have written this decision yet.
        back = set(engine.redriven_dead_letters)
        await self._dead_letters.decide(DeadLetterVerdict.REDRIVEN, sorted(back))
        await retry_log.renew_claim(engine.position()[0])
        if engine.redriven_dead_letters != back:
            # More dead letters were redriven since. If their records were deleted now, they might be redriven twice.
            return
        last, redrives = -1, self._redrives
        for copy in rewritten_records(engine):
            if copy.place is not None:
                record = (await self._copy(copy.place))._replace(offset=copy.mark.offset)
                last = await (await retry_log.send(copy.mark, record))
                engine.moved(copy.mark.offset, RecordLocation(last))
            else:
                last = await (await retry_log.send(copy.mark, key=copy.key, value=copy.value))
        await retry_log.until_seen(last)
        if self._redrives != redrives:
            # The copies may be older than the last redrive.
            return
        await retry_log.clean()
        retry_log.length -= length
        engine.redriven_dead_letters.difference_update(back)


def _reason(last: str, *, follows: bool, unwanted: bool) -> FailureReason:
    """Return why a record is given up that has not just failed. last: its last failure."""
    if unwanted:
        return FailureReason(message=f"given up by a user; its last failure: {last or 'none'}")
    return FOLLOWED if follows else NEVER_RETURNED
