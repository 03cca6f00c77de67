"""Carries out the decisions of a retry engine: writes to the retry log and the dead-letter topic."""

import asyncio
import logging
from collections.abc import Awaitable, Hashable, Sequence
from contextlib import aclosing
from itertools import batched
from typing import NamedTuple

from ottla.common.concurrency import run_until_first_ends, wait_for_event
from ottla.errors import OttlaError
from ottla.records.record import Record
from ottla.retries.buffered_records import BufferedRecords
from ottla.retries.core.actions import (
    CollectDeadLetters,
    ResolveRetry,
    RetryAction,
    SendToDeadLetters,
    StoreAttempt,
    StoreForRetry,
)
from ottla.retries.core.dead_letter_records import DeadLetterVerdict, FailureReason, parse_reason
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import FROM_SOURCE, Resolution, RetryLogRecord, RetryRecordType, attempt_mark
from ottla.retries.core.retry_log_state import RecordLocation
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.log_cleaner import CopyRefusedError, LogCleaner
from ottla.retries.ports import DueClock, OffsetCommits, RecordGoneError, refuses_record
from ottla.retries.record_log_lines import RecordLogLines
from ottla.retries.retry_log import RetryLog
from ottla.retries.wakeups import Wakeups

MAX_UNCONFIRMED_WRITES = 1000
REFUSED_PAUSE_S = 60.0
"""How often writes that the cluster has refused are tried again."""

FOLLOWED = FailureReason(message="an earlier record of its key is a dead letter")
NEVER_RETURNED = FailureReason(message="its process ended each time it was handled")

type _Append = StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters


class ClaimedPartition(NamedTuple):
    """The state of a partition during one claim. health: of its handler, which counts dead letters."""

    source: SourcePartition
    topic_id: str
    engine: RetryEngine
    buffered: BufferedRecords
    health: HandlerHealth | None


class ActionWriter:
    """Writes the engine's actions in order, and tells the engine when they are stored and when records are redriven."""

    def __init__(
        self,
        partition: ClaimedPartition,
        retry_log: RetryLog,
        dead_letters: DeadLetterTopic,
        positions: OffsetCommits,
        limited_log: RecordLogLines,
        changed: Wakeups,
        clock: DueClock,
    ) -> None:
        """The writer sets `changed` when the engine may have a new call for a handler, and when `written` grows."""
        self._source, self._topic_id, self._engine, self._buffered, self._health = partition
        self._retry_log = retry_log
        self._dead_letters = dead_letters
        self._cleaner = LogCleaner(self._engine, retry_log, dead_letters, positions, clock)
        self._limited_log = limited_log
        self._changed = changed
        self._clock = clock
        self.reasons: dict[int, FailureReason] = {}
        """Why each record was given up, by offset, until its dead letter is written."""
        self._to_write = asyncio.Event()
        self._written_to = -1  # The offset of our last confirmed resolution in the retry log.
        self._unconfirmed: dict[Hashable, int] = {}
        """The source offset of each key's last record whose copy was sent to the retry log and is not confirmed."""
        self._unresolved: dict[bytes, int] = {}
        """Likewise for the records that have succeeded."""
        self._refused: dict[bytes | int, list[StoreForRetry | SendToDeadLetters]] = {}
        """Refused copies and all later ones of their keys, in their order, so that other keys continue."""
        self.written = 0
        """How many of the engine's actions are stored under our claim, or were refused."""
        self._settled = asyncio.Event()  # Set whenever `written` grows, and when `run` ends.
        self._ended = False  # Whether `run` has ended. It never runs again.

    async def run(self, failed: asyncio.Future[None]) -> None:
        """Write to and watch the retry log until cancelled. Raises FencedError, append errors and that of `failed`."""
        try:
            await run_until_first_ends(self._write(), self._watch(), failed)
        finally:
            self._ended = True
            self._settled.set()

    def wake(self) -> None:
        """Write the engine's new actions."""
        self._to_write.set()

    async def settle(self) -> bool:
        """Wait until no action is left. Returns False if `run` has ended."""
        while not self._ended and self.written < self._engine.action_count:
            self._settled.clear()
            await self._settled.wait()
        return not self._ended

    async def fetch(self, offset: int) -> Record:
        """Read a record from the retry log, as it was in the source. Raises RecordGoneError."""
        while True:
            place = self._engine.place_of(offset)
            assert place is not None, f"record {offset} is not in the retry log"
            try:
                record = await read_copy(place, self._retry_log, self._dead_letters)
            except RecordGoneError:
                if self._engine.place_of(offset) == place:
                    raise
                # The record was moved in the meantime.
            else:
                return record._replace(offset=offset)

    def release_if_stored(self, offset: int) -> None:
        """Release a record's memory once it is finished or in the retry log."""
        if self._engine.has_actions:
            self._to_write.set()
        if not self._engine.needs(offset):
            self._buffered.release((offset,))

    async def _watch(self) -> None:
        while True:
            key, redrive, at = await self._retry_log.next_redrive()
            self._engine.on_redrive(key, redrive, at)
            self._cleaner.note_redrive()
            if self._engine.has_actions:
                self._to_write.set()
            self._changed.set()

    async def _write(self) -> None:
        """Write the engine's actions, and between them the portions of a cleaning."""
        now_s = asyncio.get_running_loop().time
        retry_s = clean_s = 0.0  # When refused writes are tried again, and when the next cleaning may begin.
        while True:
            if not self._refused:
                await self._to_write.wait()
                retry_s = now_s() + REFUSED_PAUSE_S
            elif now_s() >= retry_s or not await wait_for_event(self._to_write, retry_s - now_s()):
                retry_s, refused, self._refused = now_s() + REFUSED_PAUSE_S, self._refused, {}
                await self._write_actions([action for actions in refused.values() for action in actions])
            await self._write_new_actions()
            if self._cleaner.is_due and now_s() >= clean_s and not await self._clean():
                clean_s = now_s() + REFUSED_PAUSE_S

    async def _clean(self) -> bool:
        """Returns False if the cluster refuses a copy."""
        try:
            async with aclosing(self._cleaner.clean()) as portions:
                async for _ in portions:
                    await self._write_new_actions()
        except CopyRefusedError as error:
            self._limited_log.write(logging.WARNING, "the retry log cannot be cleaned now: %s", error)
            return False
        return True

    async def _write_new_actions(self) -> None:
        """Write in order, many at a time."""
        self._to_write.clear()
        for actions in batched(self._engine.take_actions(), MAX_UNCONFIRMED_WRITES, strict=False):
            await self._write_actions(actions)
            # Records that were written after another member's claim do not count.
            await self._retry_log.until_seen(self._written_to)
            self.written += len(actions)
            self._settled.set()
            self._changed.set()
        if self._refused:
            await self._write_actions(self._cancel_refused_copies())
        if self._engine.has_actions:
            self._to_write.set()

    def _cancel_refused_copies(self) -> list[RetryAction]:
        """Let keys continue in memory where the engine can do without their copies. Returns their other writes."""
        others: list[RetryAction] = []
        for key, actions in tuple(self._refused.items()):
            copies = {action.offset for action in actions if isinstance(action, StoreForRetry)}
            if copies and self._engine.cancel_copies(key, copies, self._clock.now_ms()):
                others += (action for action in self._refused.pop(key) if not isinstance(action, StoreForRetry))
                self._changed.set()
        return others

    async def _write_actions(self, actions: Sequence[RetryAction]) -> None:
        sent: list[tuple[_Append, Awaitable[int]]] = []
        for action in actions:
            if isinstance(action, CollectDeadLetters):
                # This includes dead letters that are still being written.
                await self._confirm(sent)
                await self._collect_dead_letters(action)
            elif isinstance(action, StoreAttempt | ResolveRetry):
                sent.append((action, await self._send(action)))
            elif isinstance(action, StoreForRetry) and not self._engine.needs(action.offset):
                continue  # Its copy was refused, and then its call has succeeded.
            elif self._refused and (key := self._engine.key_of(action.offset)) in self._refused:
                self._refused[key].append(action)
            else:
                try:
                    sent.append((action, await self._send(action)))
                except OttlaError as error:
                    self._refuse(action, error)
        await self._confirm(sent)

    def _refuse(self, action: StoreForRetry | SendToDeadLetters, error: OttlaError) -> None:
        """Keep a copy that the cluster refuses. Raises other errors."""
        if not refuses_record(error):
            raise error
        self._refused.setdefault(self._engine.key_of(action.offset), []).append(action)
        outcome = "retry log, so it stays in memory, and holds back the committed offset"
        if isinstance(action, SendToDeadLetters):
            outcome = "dead letters, so its key waits, and others continue. The copy is tried again every minute"
        text = "the record at %d cannot be copied to the %s: %s"
        self._limited_log.write(logging.ERROR, text, action.offset, outcome, error)

    async def _confirm(self, sent: list[tuple[_Append, Awaitable[int]]]) -> None:
        # The keys with a refused copy. Their later copies name that one in `after`, so they do not count.
        incomplete: set[bytes | int] = set()
        # A refusal fails the whole batch and those behind it, so records without a payload are sent again alone.
        again: list[StoreAttempt | ResolveRetry] = []
        for action, offset in sent:
            try:
                at = await offset
            except OttlaError as error:
                if isinstance(action, StoreAttempt | ResolveRetry):
                    if not refuses_record(error):
                        raise
                    again.append(action)
                    continue
                self._refuse(action, error)
                if isinstance(action, StoreForRetry):
                    incomplete.add(self._engine.key_of(action.offset))
                continue
            if incomplete and isinstance(action, StoreForRetry) and self._engine.key_of(action.offset) in incomplete:
                self._refused[self._engine.key_of(action.offset)].append(action)
            elif again and isinstance(action, StoreAttempt | ResolveRetry):
                again.append(action)  # It must be the last word about its record and its key.
            else:
                await self._on_stored(action, at)
        sent.clear()
        self._unconfirmed.clear()
        self._unresolved.clear()
        for action, offset in [(action, await self._send(action)) for action in again]:
            await self._on_stored(action, await offset)

    async def _on_stored(self, action: _Append, at: int) -> None:
        if isinstance(action, ResolveRetry):
            self._written_to = at
        elif isinstance(action, SendToDeadLetters):
            self.reasons.pop(action.offset, None)
            if self._health is not None:
                self._health.given_up += 1
        elif isinstance(action, StoreAttempt) and action.begins:
            # A member that has lost the partition is fenced here, and handles no more records of the retry log.
            await self._retry_log.until_seen(at)
        self._engine.on_write(action, at)
        self.release_if_stored(action.offset)
        self._changed.set()

    async def _send(self, action: _Append) -> Awaitable[int]:
        match action:
            case StoreForRetry(offset, tries):
                mark = attempt_mark(RetryRecordType.IN_RETRY_LOG, offset, FROM_SOURCE, tries)
                key = self._engine.key_of(offset)
                mark = mark._replace(after=self._unconfirmed.get(key, -1))
                self._unconfirmed[key] = offset
                return await self._retry_log.begin_append(mark, self._buffered.by_offset[offset])
            case StoreAttempt(offset, dead_letter, tries, _):
                return await self._retry_log.begin_append(
                    attempt_mark(RetryRecordType.ATTEMPT, offset, dead_letter, tries)
                )
            case ResolveRetry(offset, dead_letter, how, key):
                mark = RetryLogRecord(RetryRecordType.RESOLVED, -1, offset, dead_letter, how=how)
                if key is not None and how is Resolution.DONE:
                    mark = mark._replace(after=self._unresolved.get(key, -1))
                    self._unresolved[key] = offset
                return await self._retry_log.begin_append(mark, key=key)
            case SendToDeadLetters(offset, tries, _, follows, unwanted):
                reason = self.reasons.get(offset) or _reason(tries.reason, follows=follows, unwanted=unwanted)
                record = self._buffered.by_offset.get(offset) or await self.fetch(offset)
                reason = reason._replace(attempts=tries.shown)
                if not follows:
                    self._limited_log.write_given_up(offset, reason.attempts, reason)
                return await self._dead_letters.send_to_dead_letters(self._source, record, reason, self._topic_id)

    async def _collect_dead_letters(self, action: CollectDeadLetters) -> None:
        """Redrive the dead letters of a key that were written after a user had read them."""
        back, read_to = await self._dead_letters.of_key(self._source, action.key, action.read_to)
        redrive = Redrive(back, (), read_to, opened=True)
        at = await self._retry_log.append(
            RetryLogRecord(RetryRecordType.REDRIVE), key=action.key, value=redrive.value()
        )
        await self._retry_log.until_seen(at)
        self._engine.on_redrive(action.key, redrive, at)
        self._changed.set()
        if back:
            await self._dead_letters.decide(DeadLetterVerdict.REDRIVEN, [redriven.dead_letter for redriven in back])


def _reason(last: str, *, follows: bool, unwanted: bool) -> FailureReason:
    """Return why a record is given up that has not just failed. `last` is its last failure."""
    if unwanted:
        reason = parse_reason(last)
        return reason._replace(message=f"{reason.message} (given up by a user)".lstrip())
    return FOLLOWED if follows else NEVER_RETURNED


async def read_copy(place: RecordLocation, retry_log: RetryLog, dead_letters: DeadLetterTopic) -> Record:
    """Read the stored copy of a record. Raises RecordGoneError."""
    return await (dead_letters if place.among_dead_letters else retry_log).record(place.at)
