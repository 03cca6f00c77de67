"""Decides whether a retry log may be deleted, from its records and the group's dead letters. Pure."""

from enum import StrEnum

from ottla.kraft.metadata.records import RETRY_LOG_DELETION_LEVEL
from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core import dead_letter_records, retry_log_records
from ottla.retries.core.dead_letter_records import DeadLetterDecision, DeadLetterRecord, DeadLetterVerdict
from ottla.retries.core.retry_log_state import RetryLogState


class KeepReason(StrEnum):
    """Why a topic stays although its group no longer exists."""

    RECORDS_WAIT = "records wait in it for a retry"
    DEAD_LETTERS_WAIT = "the group has dead letters that wait, and a redrive needs this topic"
    OTHER_RECORDS = "it has records that are not those of this group's retry log"
    NEVER_USED = "no member has written to it, so it may belong to somebody else"
    UNREADABLE = "it or the dead letters cannot be read now; it is checked again later"
    NOT_CHECKED = "it is being checked, and is deleted if nothing waits in it"
    LOW_LEVEL = f"retry logs are deleted from the metadata level {RETRY_LOG_DELETION_LEVEL} on"
    RESTORING = "the cluster is being restored; it is checked again later"
    DEAD_LETTERS = "dead letters always stay"
    NO_RETRY_LOG = "only retry logs are deleted with their group"


def usual_reason(topic: str) -> KeepReason:
    """Return why one of a group's topics stays, as far as its name says."""
    if topic.endswith(f".{topic_names.RETRY_LOG}"):
        return KeepReason.NOT_CHECKED
    return KeepReason.DEAD_LETTERS if topic.endswith(f".{topic_names.DEAD_LETTERS}") else KeepReason.NO_RETRY_LOG


class PartitionContents:
    """Reads one partition of a retry log from its start, each record once and in order."""

    def __init__(self, topic: str) -> None:
        self._topic = topic
        self._state = RetryLogState()
        self.read_to = 0
        self.group: str | None = None
        """The group that the claims name. Those of release 0.1.0 name none."""
        self.has_other_records = False

    def read(self, record: Record) -> None:
        """Apply the next record. Raises UnknownFormatError."""
        self.read_to = record.offset + 1
        mark = retry_log_records.read(record.headers)
        # Anybody who may write to the topic can name a group, and a mirror copies claims to a topic with another name.
        if mark is None or (mark.group and not self._topic.startswith(topic_names.group_prefix(mark.group))):
            self.has_other_records = True
            return
        self.group = mark.group or self.group
        self._state.read(record.offset, record.key, mark, record.value)

    @property
    def is_claimed(self) -> bool:
        """Whether the partition has a claim."""
        return self._state.claim >= 0

    def keep_reason(self) -> KeepReason | None:
        """Return why the log must stay, or None if this partition has no reason."""
        if self.has_other_records:
            return KeepReason.OTHER_RECORDS
        if self._state.orphans or next(self._state.waiting(), None) is not None:
            return KeepReason.RECORDS_WAIT
        return None


class DeadLetterContents:
    """Reads a dead-letter topic like `DeadLetterIndex`, but needs only one byte for each record."""

    def __init__(self) -> None:
        self.read_to = 0
        self._start = -1
        self._waiting = bytearray()
        """1 for each dead letter that waits, by its distance from the start."""

    def read(self, record: Record) -> None:
        """Apply the next record. Raises UnknownFormatError."""
        self.read_to = record.offset + 1
        if self._start < 0:
            self._start = record.offset
        self._waiting.extend(bytes(self.read_to - self._start - len(self._waiting)))
        decoded = dead_letter_records.read(*record)
        if isinstance(decoded, DeadLetterRecord):
            self._waiting[-1] = 1
        elif isinstance(decoded, DeadLetterDecision):
            for number in decoded.about:
                if self._start <= number < record.offset:
                    self._waiting[number - self._start] = decoded.verdict is DeadLetterVerdict.EDITED

    def keep_reason(self) -> KeepReason | None:
        """Return why the group's retry logs must stay, or None."""
        return KeepReason.DEAD_LETTERS_WAIT if 1 in self._waiting else None
