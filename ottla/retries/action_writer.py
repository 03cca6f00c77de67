"""Carries out the decisions of a retry engine: writes to the retry log and the dead-letter topic."""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Hashable, Sequence
from contextlib import aclosing
from itertools import batched
from typing import NamedTuple

from ottla.common.concurrency import run_until_first_ends, wait_for_event
from ottla.errors import ErrorCode, OttlaError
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
from ottla.retries.core.dead_letter_records import DeadLetterVerdict, FailureReason
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import FROM_SOURCE, Resolution, RetryLogRecord, RetryRecordType, attempt_mark
from ottla.retries.core.retry_log_state import RecordLocation
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.log_cleaner import LogCleaner
from ottla.retries.ports import DueClock, OffsetCommits, RecordGoneError
from ottla.retries.record_log_lines import RecordLogLines
from ottla.retries.retry_log import RetryLog
from ottla.retries.wakeups import Wakeups

MAX_UNCONFIRMED_WRITES = 1000
REFUSED_PAUSE_S = 60.0
"""How often writes that the cluster has refused are tried again."""

FOLLOWED = FailureReason(message="an earlier record of its key is a dead letter")
NEVER_RETURNED = FailureReason(message="its process ended each time it was handled")
_RECORD_ERRORS = {
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.RECORD_LIST_TOO_LARGE,
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.POLICY_VIOLATION,
}


def refuses_record(error: OttlaError) -> bool:
    """Return whether the cluster refuses this record, while it may accept others."""
    return error.code in _RECORD_ERRORS


class RefusedWrites:
    """Keeps refused writes and all later ones of their keys, in their order, so that other keys continue."""

    def __init__(self) -> None:
        self._actions: defaultdict[Hashable, list[RetryAction]] = defaultdict(list)

    def __contains__(self, key: Hashable) -> bool:
        return key in self._actions

    def __bool__(self) -> bool:
        return bool(self._actions)

    def add(self, key: Hashable, action: RetryAction) -> None:
        """Keep a write. `key` is that of its record, or a unique value for a record without one."""
        self._actions[key].append(action)

    def take(self) -> list[RetryAction]:
        """Return all writes, to try them again."""
        writes = [action for actions in self._actions.values() for action in actions]
        self._actions.clear()
        return writes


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
        self.reasons: dict[int, FailureReason] = {}
        """Why each record was given up, by offset, until its dead letter is written."""
        self._to_write = asyncio.Event()
        self._written_to = -1  # The offset of our last confirmed resolution in the retry log.
        self._unconfirmed: dict[Hashable, int] = {}
        """The source offset of each key's last record whose copy was sent to the retry log and is not confirmed."""
        self._unresolved: dict[bytes, int] = {}
        """Likewise for the records that have succeeded."""
        self._refused = RefusedWrites()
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

    @property
    def has_refused(self) -> bool:
        """Whether writes wait because the cluster has refused them."""
        return bool(self._refused)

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
            key, redrive = await self._retry_log.next_redrive()
            self._engine.on_redrive(key, redrive)
            self._cleaner.note_redrive()
            if self._engine.has_actions:
                self._to_write.set()
            self._changed.set()

    async def _write(self) -> None:
        """Write the engine's actions, and between them the portions of a cleaning."""
        while True:
            if not await wait_for_event(self._to_write, REFUSED_PAUSE_S if self._refused else None):
                await self._write_actions(self._refused.take())
            await self._write_new_actions()
            if self._cleaner.is_due:
                async with aclosing(self._cleaner.clean()) as portions:
                    async for _ in portions:
                        await self._write_new_actions()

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
        if self._engine.has_actions:
            self._to_write.set()

    async def _write_actions(self, actions: Sequence[RetryAction]) -> None:
        sent: list[tuple[RetryAction, Awaitable[int]]] = []
        for action in actions:
            if isinstance(action, CollectDeadLetters):
                # This includes dead letters that are still being written.
                await self._confirm(sent)
                await self._collect_dead_letters(action)
            elif isinstance(action, StoreForRetry) and not self._engine.needs(action.offset):
                continue  # Its copy was refused, and then its call has succeeded.
            elif self._is_behind_refused(action):
                self._refused.add(self._engine.key_of(action.offset), action)
            else:
                try:
                    sent.append((action, await self._send(action)))
                except OttlaError as error:
                    self._refuse(action, error)
        await self._confirm(sent)

    def _is_behind_refused(self, action: StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters) -> bool:
        # A resolution depends on no refused write, and an acknowledgement may be confirmed right after it.
        is_free = not self._refused or isinstance(action, ResolveRetry)
        return not is_free and self._engine.key_of(action.offset) in self._refused

    def _refuse(
        self, action: StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters, error: OttlaError
    ) -> None:
        """Have the record's key wait if the cluster refuses this record. Raises other errors."""
        if not refuses_record(error):
            raise error
        self._refused.add(self._engine.key_of(action.offset), action)
        self._limited_log.write(
            logging.ERROR,
            "the record at %d cannot be copied to the %s, so its key waits, and others continue. The copy is tried "
            "again every minute: %s",
            action.offset,
            "dead letters" if isinstance(action, SendToDeadLetters) else "retry log",
            error,
        )

    async def _confirm(self, sent: list[tuple[RetryAction, Awaitable[int]]]) -> None:
        # The keys with a refused copy. Their later copies name that one in `after`, so they do not count.
        incomplete: set[Hashable] = set()
        for action, offset in sent:
            assert not isinstance(action, CollectDeadLetters)
            try:
                at = await offset
            except OttlaError as error:
                self._refuse(action, error)
                if isinstance(action, StoreForRetry):
                    incomplete.add(self._engine.key_of(action.offset))
                continue
            if (
                incomplete
                and isinstance(action, StoreForRetry)
                and (key := self._engine.key_of(action.offset)) in incomplete
            ):
                self._refused.add(key, action)
                continue
            if isinstance(action, ResolveRetry):
                self._written_to = at
            elif isinstance(action, SendToDeadLetters):
                self.reasons.pop(action.offset, None)
                if self._health is not None:
                    self._health.given_up += 1
            if isinstance(action, StoreAttempt) and action.begins:
                # A member that has lost the partition is fenced here, and handles no more records of the retry log.
                await self._retry_log.until_seen(at)
            self._engine.on_write(action, at)
            self.release_if_stored(action.offset)
            self._changed.set()
        sent.clear()
        self._unconfirmed.clear()
        self._unresolved.clear()

    async def _send(self, action: StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters) -> Awaitable[int]:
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
                if not follows:
                    self._limited_log.write_given_up(offset, tries.calls, reason)
                reason = reason._replace(attempts=tries.calls)
                return await self._dead_letters.send_to_dead_letters(self._source, record, reason, self._topic_id)

    async def _collect_dead_letters(self, action: CollectDeadLetters) -> None:
        """Redrive the dead letters of a key that were written after a user had read them."""
        back, read_to = await self._dead_letters.of_key(self._source, action.key, action.read_to)
        redrive = Redrive(back, (), read_to, opened=True)
        at = await self._retry_log.append(
            RetryLogRecord(RetryRecordType.REDRIVE), key=action.key, value=redrive.value()
        )
        await self._retry_log.until_seen(at)
        self._engine.on_redrive(action.key, redrive)
        self._changed.set()
        if back:
            await self._dead_letters.decide(DeadLetterVerdict.REDRIVEN, [redriven.dead_letter for redriven in back])


def _reason(last: str, *, follows: bool, unwanted: bool) -> FailureReason:
    """Return why a record is given up that has not just failed. `last` is its last failure."""
    if unwanted:
        return FailureReason(message=f"given up by a user; its last failure: {last or 'none'}")
    return FOLLOWED if follows else NEVER_RETURNED


async def read_copy(place: RecordLocation, retry_log: RetryLog, dead_letters: DeadLetterTopic) -> Record:
    """Read the stored copy of a record. Raises RecordGoneError."""
    return await (dead_letters if place.among_dead_letters else retry_log).record(place.at)
