"""The records of a retry log. Their content is in the headers, as text, so that any Kafka tool can show it.

Partition i of the log belongs to partition i of the source. Each record except a claim names the claim that it was
written under, and counts only if that is the latest claim before it: so the log itself fences a member that has lost
the partition.
"""

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from ottla.common import formats
from ottla.migrations.retry_log import with_retry_headers
from ottla.records.record import Header, Record
from ottla.retries.core.attempts import NOT_YET, Attempts
from ottla.retries.core.header_escapes import escape, unescape

PREFIX = "ottla-retry-"
TIMESTAMP = f"{PREFIX}timestamp"
"""The timestamp that a copied record has in its source. A stored copy that lacks this header has it as its own."""
_INTEGER = re.compile(rb"-?\d{1,19}")
FROM_SOURCE = -1
"""Stands for the number of a dead letter if the record came from the source and was not given up since."""


class RetryRecordType(StrEnum):
    """The types of retry log records."""

    CLAIM = "claim"
    """A member owns the source's partition from now on. `offset` is the group's committed offset. `source` is the
    topic's id: a topic that was deleted and recreated has other records at the same offsets. `how` is the member.
    `group` is the group's name, of which the log's name may have only a hash.
    """
    LEFT = "left"
    """The owner has left properly."""
    IN_RETRY_LOG = "retry"
    """A record of the source waits here, and so does its key."""
    ATTEMPT = "attempt"
    """A call of the record's handler. This is written before the call, because it may end the process, and after it."""
    RESOLVED = "resolved"
    """The record no longer waits."""
    REDRIVE = "redrive"
    """Dead letters of a key are redriven: see `ottla.retries.core.redrive`."""
    RESET = "reset"
    """The group was reset, and reads every record again from its new offset. The value lists the offsets of the waiting
    records that it will read, as JSON; they no longer wait.
    """


class Resolution(StrEnum):
    """How a record was resolved."""

    DONE = "done"
    DEAD = "dead"
    """The record went to the dead letters."""
    ORPHANED = "orphaned"
    """The record went to the dead letters because its topic was deleted."""
    CLOSED = "closed"
    """The record went to the dead letters, and later records of its key follow it."""


class RetryLogRecord(NamedTuple):
    """The content of a retry log record. The names of the fields are those of its headers.

    `attempts`, `due_ms`, `how` and the fields from `excused` to `postponed` are those of `Attempts`. `how` can also
    be a `Resolution`, or the name of the member that has written the record. The fields in
    `OPTIONAL` are only written if they differ from their defaults.
    """

    kind: RetryRecordType
    claim: int = -1
    """The offset of the claim that it was written under; -1 in a claim."""
    offset: int = -1
    """The offset of the record in the source."""
    dead_letter: int = FROM_SOURCE
    """The dead letter that was redriven."""
    attempts: int = 0
    due_ms: int = 0
    how: str = ""
    source: str = ""
    excused: int = 0
    failed_ms: int = NOT_YET
    crashes: int = 0
    proven: int = 0
    reason: str = ""
    lease: str = ""
    done: int = 0
    postponed: int = 0
    after: int = -1
    """The source offset of the key's previous record, if its copy or its resolution was not acknowledged yet. A copy
    counts only if that record is in the log, too, and a resolution only if that record no longer waits.
    """
    group: str = ""
    version: int = 1

    @property
    def tries(self) -> Attempts:
        """The attempts at the record."""
        return Attempts(
            calls=self.attempts,
            due_ms=self.due_ms,
            how=self.how,
            excused=self.excused,
            failed_ms=self.failed_ms,
            crashes=self.crashes,
            proven=bool(self.proven),
            reason=self.reason,
            lease=self.lease,
            done=bool(self.done),
            postponed=self.postponed,
        )

    def headers(self) -> list[Header]:
        """Return the headers that go before those of the source's record."""
        fields = {name: value for name, value in self._asdict().items() if value != OPTIONAL.get(name)}
        return [(PREFIX + name, str(value).encode(errors="replace")) for name, value in fields.items()]


OPTIONAL = {
    name: RetryLogRecord._field_defaults[name]
    for name in ("excused", "failed_ms", "crashes", "proven", "reason", "lease", "done", "postponed", "after", "group")
}


def attempt_mark(kind: RetryRecordType, offset: int, dead_letter: int, tries: Attempts) -> RetryLogRecord:
    """Return a record of the retry log that describes the attempts at a record of the source."""
    return RetryLogRecord(
        kind,
        offset=offset,
        dead_letter=dead_letter,
        attempts=tries.calls,
        due_ms=tries.due_ms,
        how=tries.how,
        excused=tries.excused,
        failed_ms=tries.failed_ms,
        crashes=tries.crashes,
        proven=int(tries.proven),
        reason=tries.reason,
        lease=tries.lease,
        done=int(tries.done),
        postponed=tries.postponed,
    )


def copy_headers(record: Record) -> list[Header]:
    """Return the headers that a copy needs for `original`."""
    return [(TIMESTAMP, b"%d" % record.timestamp_ms), *escape(record.headers)]


def original(copy: Record) -> Record:
    """Return a copy as it was in the source, except for its offset."""
    text = dict(copy.headers).get(TIMESTAMP) or b""
    timestamp_ms = int(text) if _INTEGER.fullmatch(text) and -(2**63) <= int(text) < 2**63 else copy.timestamp_ms
    return copy._replace(timestamp_ms=timestamp_ms, headers=unescape(with_retry_headers(copy.headers)))


def copied_record(stored: Record) -> Record | None:
    """Return `original` for a record of the retry log, or None if it is no copy."""
    is_copy = dict(with_retry_headers(stored.headers)).get(f"{PREFIX}kind") == RetryRecordType.IN_RETRY_LOG.encode()
    return original(stored) if is_copy else None


def read(headers: Sequence[Header]) -> RetryLogRecord | None:
    """Parse the headers; returns None if the record was not written by Ottla. Raises UnknownFormatError."""
    headers = with_retry_headers(headers)
    fields = {name.removeprefix(PREFIX): value for name, value in headers if name.startswith(PREFIX)}
    try:
        formats.RETRY_LOG_RECORD.check(int(fields.get("version") or 1), "a retry log")
        return _mark({name: (value or b"").decode() for name, value in fields.items()})
    except ValueError, KeyError:
        # A user may have written to the log by hand.
        return None


def _mark(fields: Mapping[str, str]) -> RetryLogRecord:
    return RetryLogRecord(
        kind=RetryRecordType(fields["kind"]),
        claim=int(fields["claim"]),
        offset=int(fields["offset"]),
        dead_letter=int(fields["dead_letter"]),
        attempts=int(fields["attempts"]),
        due_ms=int(fields["due_ms"]),
        how=fields["how"],
        source=fields["source"],
        excused=int(fields.get("excused", 0)),
        failed_ms=int(fields.get("failed_ms", NOT_YET)),
        crashes=int(fields.get("crashes", 0)),
        proven=int(fields.get("proven", 0)),
        reason=fields.get("reason", ""),
        lease=fields.get("lease", ""),
        done=int(fields.get("done", 0)),
        postponed=int(fields.get("postponed", 0)),
        after=int(fields.get("after", -1)),
        group=fields.get("group", ""),
    )
