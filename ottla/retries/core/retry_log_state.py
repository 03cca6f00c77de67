"""The state of one partition's retry log: which records wait, in which order, and which claim is valid."""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from ottla.retries.core import redrive
from ottla.retries.core.attempts import ALONE, NOT_YET, RUNNING, Attempts
from ottla.retries.core.retry_log_records import FROM_SOURCE, Resolution, RetryLogRecord, RetryRecordType

GIVEN_UP_MAX = 1000
"""How many of a partition's latest dead letters are remembered."""


class RecordLocation(NamedTuple):
    """Where a copy of a record is: in the retry log, or in the dead-letter topic."""

    at: int
    among_dead_letters: bool = False


class RetryingRecord:
    """A record of the source that waits in the retry log."""

    __slots__ = ("dead_letter", "key", "offset", "place", "tries", "unwanted", "written_at")

    def __init__(self, key: bytes | None, mark: RetryLogRecord, place: RecordLocation, written_at: int) -> None:
        self.offset = mark.offset
        self.key = key
        self.dead_letter = mark.dead_letter
        self.place = place
        self.written_at = written_at
        """The offset of its copy or its redrive in the retry log."""
        self.tries = mark.tries
        self.unwanted = False
        """Whether a user has given it up."""


class RetryLogState:
    """Reads the log from its start, each record once and in order."""

    def __init__(self) -> None:
        self.claim = -1
        """The offset of the latest claim: its writer owns the partition."""
        self.owner = ""
        """The writer of that claim."""
        self.names_group = self.previous_named_group = True
        """Whether that claim, and the one before it, name their group. Those of early releases do not."""
        self.claims_without_progress = 0
        """How many owners in a row have claimed the partition without making progress or leaving properly."""
        self.tried: dict[int, Attempts] = {}
        """The attempts at records that are not in the retry log, by offset: their handlers may have ended a process."""
        self.closed: dict[bytes, int] = {}
        """Keys whose new records go to the dead letters (`AfterExhaustion.FOLLOW`). The value is the offset up to which
        redriven dead letters were read, else NOT_YET.
        """
        self.redriven_dead_letters: set[int] = set()
        """The numbers of dead letters that were redriven."""
        self.given_up: dict[int, None] = {}
        """The offsets of the latest dead letters that were not redriven, oldest first."""
        self.orphans: dict[int, RetryingRecord] = {}
        """Records that waited in the retry log when their topic was deleted, by offset."""
        self.last_offset = -1
        """The highest offset of the source about which the log says anything."""
        self.source = ""
        """The id of the source topic in the latest claim."""
        self._claimed_offset = -1  # The group's offset in the latest claim; -1 once its owner has left properly.
        self._waiting: dict[int, RetryingRecord] = {}  # By offset in the source; a subset of `_stored_for_retry`.
        # All records of the source that were ever copied here, resolved ones included.
        self._stored_for_retry: set[int] = set()
        self._last_of: dict[bytes, int] = {}
        """Each key's highest offset that has left the source: see `has_left_source`."""

    def read(self, at: int, key: bytes | None, mark: RetryLogRecord, value: bytes | None = None) -> None:
        """Apply the next record. It is ignored if its writer had lost the partition. `at` is its offset."""
        if mark.kind is RetryRecordType.CLAIM:
            has_no_progress = mark.offset == self._claimed_offset
            self.claims_without_progress = self.claims_without_progress + 1 if has_no_progress else 0
            self.claim, self._claimed_offset = at, mark.offset
            self.owner = mark.how
            self.previous_named_group, self.names_group = self.names_group, bool(mark.group)
            if mark.source != self.source:
                self._reset_for_new_topic(mark.source)
            return
        if mark.claim != self.claim:
            return
        match mark.kind:
            case RetryRecordType.LEFT:
                self._claimed_offset = -1
            case RetryRecordType.IN_RETRY_LOG:
                self._store_for_retry(at, key, mark)
            case RetryRecordType.ATTEMPT:
                self._attempt(mark)
            case RetryRecordType.RESOLVED:
                self._resolve(key, mark)
            case RetryRecordType.REDRIVE:
                self._redrive(at, key, redrive.read(value))
            case RetryRecordType.RESET:
                self._reset(value)

    def _reset(self, value: bytes | None) -> None:
        try:
            replayed = msgspec.json.decode(value or b"", type=list[int])
        except msgspec.DecodeError:
            # A user may have written to the log by hand.
            return
        for offset in replayed:
            self._waiting.pop(offset, None)
        self._forget_source()
        for waiting in self._waiting.values():
            self.on_left_source(waiting.offset, waiting.key, waiting.dead_letter)

    def _reset_for_new_topic(self, source: str) -> None:
        self.source = source
        self.orphans |= self._waiting
        self._waiting.clear()
        self._forget_source()

    def _forget_source(self) -> None:
        self.last_offset = -1
        for table in (self._stored_for_retry, self._last_of, self.tried, self.closed, self.given_up):
            table.clear()

    def _store_for_retry(self, at: int, key: bytes | None, mark: RetryLogRecord) -> None:
        if mark.after >= 0 and mark.after not in self._stored_for_retry:
            # The append before it has failed. If this copy counted, `has_left_source` would skip the missing record.
            return
        waiting = self._waiting.get(mark.offset)
        if waiting is None and mark.offset in self._stored_for_retry:
            return
        if waiting is None or waiting.dead_letter == mark.dead_letter:
            # The second copy was made so that the first can be deleted.
            self._waiting[mark.offset] = RetryingRecord(key, mark, RecordLocation(at), at)
        self.on_left_source(mark.offset, key, mark.dead_letter)

    def on_left_source(self, offset: int, key: bytes | None, dead_letter: int) -> None:
        """Record that the group need not read a record of the source again. `dead_letter`: see `RetryLogRecord`."""
        self._stored_for_retry.add(offset)
        self.last_offset = max(self.last_offset, offset)
        # A redriven record says nothing about earlier ones of its key: a replay may not have reached them yet.
        if key is not None and dead_letter == FROM_SOURCE:
            self._last_of[key] = max(offset, self._last_of.get(key, -1))

    def note_given_up(self, offset: int) -> None:
        """Remember that a record of the source has become a dead letter."""
        self.given_up[offset] = None
        if len(self.given_up) > GIVEN_UP_MAX:
            del self.given_up[next(iter(self.given_up))]

    def _attempt(self, mark: RetryLogRecord) -> None:
        waiting = self._waiting.get(mark.offset)
        if waiting is None:
            if mark.offset not in self._stored_for_retry:
                self.tried[mark.offset] = mark.tries
                self.last_offset = max(self.last_offset, mark.offset)
        elif waiting.dead_letter == mark.dead_letter:
            waiting.tries = mark.tries

    def _resolve(self, key: bytes | None, mark: RetryLogRecord) -> None:
        if mark.how == Resolution.ORPHANED:
            self.orphans.pop(mark.offset, None)
            return
        if (before := self._waiting.get(mark.after)) is not None and before.dead_letter == FROM_SOURCE:
            # The append before it has failed. If this one counted, that record would run again after a later one.
            return
        waiting = self._waiting.get(mark.offset)
        if waiting is not None and waiting.dead_letter == mark.dead_letter:
            del self._waiting[mark.offset]
        self.tried.pop(mark.offset, None)
        if mark.how != Resolution.DONE:
            self.note_given_up(mark.offset)
            self.on_left_source(mark.offset, key, mark.dead_letter)
        if mark.how == Resolution.CLOSED and key is not None:
            self.closed[key] = NOT_YET

    def _redrive(self, written_at: int, key: bytes | None, request: redrive.Redrive) -> None:
        for offset, dead_letter, at in request.back:
            if dead_letter not in self.redriven_dead_letters:
                self.redriven_dead_letters.add(dead_letter)
                self.given_up.pop(offset, None)
                mark = RetryLogRecord(RetryRecordType.IN_RETRY_LOG, offset=offset, dead_letter=dead_letter)
                self._waiting[offset] = RetryingRecord(
                    key, mark, RecordLocation(at, among_dead_letters=True), written_at
                )
                self.on_left_source(offset, key, dead_letter)
        for offset, dead_letter in request.dropped:
            waiting = self._waiting.get(offset)
            if waiting is not None and waiting.dead_letter < dead_letter:
                del self._waiting[offset]
        for waiting in filter(None, map(self._waiting.get, request.retry_now)):
            waiting.tries = waiting.tries._replace(due_ms=0)
        for waiting in filter(None, map(self._waiting.get, request.given_up)):
            waiting.unwanted = True
        if key in self.closed:
            if request.opened:
                del self.closed[key]
            elif self.closed[key] == NOT_YET:
                self.closed[key] = request.read_to

    @property
    def has_suspects(self) -> bool:
        """Whether the last owner ended while it handled records that are known here."""
        tries = (*self.tried.values(), *(waiting.tries for waiting in self._waiting.values()))
        return any(attempts.how in (RUNNING, ALONE) for attempts in tries)

    def leased(self) -> dict[int, Attempts]:
        """Return the attempts that the last owner has handed over while they were running, by offset."""
        tries = self.tried | {offset: waiting.tries for offset, waiting in self._waiting.items()}
        return {offset: attempts for offset, attempts in tries.items() if attempts.lease}

    def waiting(self) -> Iterator[RetryingRecord]:
        """Return the waiting records in the order of the source, which is the order within each key."""
        for offset in sorted(self._waiting):
            yield self._waiting[offset]

    def keep_only_from(self, committed: int) -> None:
        """Release what an engine that has taken the waiting records no longer needs. It fetches from `committed` on."""
        self._waiting = {}
        self._stored_for_retry = {offset for offset in self._stored_for_retry if offset >= committed}
        self._last_of = {key: offset for key, offset in self._last_of.items() if offset >= committed}
        self.tried = {offset: tries for offset, tries in self.tried.items() if offset >= committed}

    def has_left_source(self, offset: int, key: bytes | None) -> bool:
        """Return whether a record that is fetched again is finished or already waits here.

        A key moves to the retry log as a whole: all records before its last one in the log are in the log, too, or were
        finished before.
        """
        return offset in self._stored_for_retry or (key is not None and offset < self._last_of.get(key, -1))
