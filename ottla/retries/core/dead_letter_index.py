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
    """Reads the dead-letter topic from its start, each record once and in order."""

    def __init__(self) -> None:
        self._entries: dict[int, DeadLetterEntry] = {}
        self.read_to = 0
        """The offset up to which the topic was read."""

    def read(self, number: int, record: DeadLetterRecord | DeadLetterDecision | None) -> None:
        """Process the next record of the topic."""
        self.read_to = number + 1
        if isinstance(record, DeadLetterRecord):
            reason = record.reason._replace(trace="")
            self._entries[number] = DeadLetterEntry(
                number=number,
                origin=record.origin,
                reason=reason,
                key=record.key,
                died_ms=record.died_ms,
                at=number,
                status=DeadLetterStatus.WAITING,
                source=record.source,
            )
        elif record is not None:
            for dead_letter in record.about:
                entry = self._entries.get(dead_letter)
                if entry is not None:
                    self._entries[dead_letter] = _decided(entry, record)

    def __len__(self) -> int:
        return len(self._entries)

    def entries(self) -> Iterator[DeadLetterEntry]:
        """Return all dead letters in the order in which they were written."""
        yield from self._entries.values()

    def entry(self, number: int) -> DeadLetterEntry | None:
        """Return one dead letter, or None."""
        return self._entries.get(number)


def _decided(entry: DeadLetterEntry, decision: DeadLetterDecision) -> DeadLetterEntry:
    if decision.verdict is DeadLetterVerdict.EDITED:
        return entry._replace(at=decision.number, key=decision.key, status=DeadLetterStatus.WAITING)
    return entry._replace(status=DeadLetterStatus(decision.verdict))
