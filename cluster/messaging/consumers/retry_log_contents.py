"""Decides whether a retry log may be deleted, from its records. Pure."""

from enum import StrEnum

from ottla.records.record import Record
from ottla.retries import topic_names
from ottla.retries.core import retry_log_records
from ottla.retries.core.retry_log_state import RetryLogState


class KeepReason(StrEnum):
    """Why a topic stays although its group no longer exists."""

    RECORDS_WAIT = "records wait in it for a retry"
    HAS_DEAD_LETTERS = "the group has dead letters, and a redrive needs this topic"
    OTHER_RECORDS = "it has records that are not those of this group's retry log"
    NEVER_USED = "no member has written to it, so it may belong to somebody else"
    UNREADABLE = "it or the dead letters cannot be read now; it is checked again later"
    NOT_CHECKED = "it is being checked, and is deleted if nothing waits in it"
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
        """The group that the claims name. A stored claim may lack the name."""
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
