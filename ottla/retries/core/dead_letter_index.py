"""An index of a group's dead letters and their status, built from the dead-letter topic."""

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from ottla.retries.core.dead_letter_records import (
    DeadLetterDecision,
    DeadLetterRecord,
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    SourcePosition,
)
from ottla.retries.core.open_numbers import OpenNumbers


class DeadLetterStatus(StrEnum):
    """The present status of a dead letter."""

    WAITING = "waiting"
    REDRIVEN = "redriven"
    DISCARDED = "discarded"


class DeadLetterEntry(NamedTuple):
    """A dead letter without its value."""

    number: int
    """Its offset in the dead-letter topic."""
    origin: RecordOrigin
    reason: FailureReason
    key: bytes | None
    died_ms: int
    at: int
    """The offset of the record that has its value: the dead letter itself, or its last edited version."""
    status: DeadLetterStatus
    source: SourcePosition
    """Where the group has read the record."""


class DeadLetterIndex:
    """Has all dead letters from the offset `first` on, and the open ones before it as far as they are known."""

    def __init__(self, log_start: int = 0, first: int = 0) -> None:
        self._entries: dict[int, DeadLetterEntry] = {}
        self.open = OpenNumbers(log_start, first)

    @property
    def read_to(self) -> int:
        """The offset up to which the topic was read."""
        return self.open.read_to

    def read(self, number: int, record: DeadLetterRecord | DeadLetterDecision | None) -> None:
        """Process the next record of the topic."""
        self.open.read(number, record)
        if isinstance(record, DeadLetterRecord):
            self._entries[number] = _entry(record)
        elif record is not None:
            for dead_letter in record.about:
                entry = self._entries.get(dead_letter)
                if entry is not None:
                    self._entries[dead_letter] = _decided(entry, record)

    def missing(self) -> Iterator[int]:
        """Yield the open dead letters that wait for `add_older`, in their order."""
        for numbers in list(self.open.numbers):
            older = range(numbers.start, min(numbers.stop, self.open.first))
            yield from (number for number in older if number not in self._entries)

    def add_older(self, number: int, record: DeadLetterRecord | None, edit: DeadLetterDecision | None) -> None:
        """Add one of `missing` with its latest edit. record: None if the topic has no dead letter with this number."""
        if record is None:
            self.open.numbers.set(range(number, number + 1), is_member=False)
        elif number in self.open.numbers:
            self._entries[number] = _entry(record) if edit is None else _decided(_entry(record), edit)

    def __len__(self) -> int:
        return len(self._entries)

    def entries(self) -> Iterator[DeadLetterEntry]:
        """Return all dead letters in the order in which they were written."""
        yield from map(self._entries.__getitem__, sorted(self._entries))

    def entry(self, number: int) -> DeadLetterEntry | None:
        """Return one dead letter, or None."""
        return self._entries.get(number)


def _entry(record: DeadLetterRecord) -> DeadLetterEntry:
    return DeadLetterEntry(
        number=record.number,
        origin=record.origin,
        reason=record.reason._replace(trace=""),
        key=record.key,
        died_ms=record.died_ms,
        at=record.number,
        status=DeadLetterStatus.WAITING,
        source=record.source,
    )


def _decided(entry: DeadLetterEntry, decision: DeadLetterDecision) -> DeadLetterEntry:
    if decision.verdict is DeadLetterVerdict.EDITED:
        return entry._replace(at=decision.number, key=decision.key, status=DeadLetterStatus.WAITING)
    return entry._replace(status=DeadLetterStatus(decision.verdict))
