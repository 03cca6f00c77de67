"""Rewrites what still counts in the retry log after a new claim, so that everything before the claim can be deleted.

The retry log cannot be compacted by key, and one record that waits for months would retain everything after it.

Rewriting 100,000 records takes seconds, so the engine continues, and its actions are written between the steps. That is
safe because the old records count until the last step is stored, and each step has the state of its own moment: a
record that has finished is left out, and the actions that follow a step are written after it.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ottla.retries.core.attempts import NOT_YET
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.key_queue import PendingRecord
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.core.retry_log_records import Resolution, RetryLogRecord, RetryRecordType, attempt_mark
from ottla.retries.core.retry_log_state import RecordLocation


class RewrittenRecord(NamedTuple):
    """A record to write to the retry log again. place: where the copy with the record's payload is, if it has one."""

    key: bytes | None
    mark: RetryLogRecord
    value: bytes = b""
    place: RecordLocation | None = None


def rewriting_steps(engine: RetryEngine) -> Iterator[list[RewrittenRecord]]:
    """Return the records to write, in order; the caller sets the new claim in them.

    No action may be written within a step. If a user redrives dead letters before the end, the old records must stay.
    """
    for record in engine.in_retry_log():
        yield list(_rewritten(record))
    for mark in engine.attempt_marks():
        yield [RewrittenRecord(None, mark)]
    for key, read_to in engine.closed_keys():
        step = [RewrittenRecord(key, RetryLogRecord(RetryRecordType.RESOLVED, how=Resolution.CLOSED))]
        if read_to != NOT_YET:
            step.append(_request(key, Redrive(read_to=read_to)))
        yield step


def _rewritten(record: PendingRecord) -> Iterator[RewrittenRecord]:
    """Return what the log says about a record. That includes the requests of users that wait while it is busy."""
    key, place = record.queue.key, record.place
    facts = record.offset, record.dead_letter, record.logged_tries or record.tries
    if place is not None and not place.among_dead_letters:
        yield RewrittenRecord(key, attempt_mark(RetryRecordType.IN_RETRY_LOG, *facts), place=place)
    if record.pending_redrive is not None:
        # An earlier redrive is left out, because it would replace this one if the new claim has it already.
        yield _request(key, Redrive((record.pending_redrive,)))
        return
    assert place is not None, record.offset
    if place.among_dead_letters:
        yield _request(key, Redrive((RedrivenRecord(record.offset, record.dead_letter, place.at),)))
        yield RewrittenRecord(key, attempt_mark(RetryRecordType.ATTEMPT, *facts))
    if record.unwanted:
        yield _request(key, Redrive(given_up=(record.offset,)))


def _request(key: bytes | None, redrive: Redrive) -> RewrittenRecord:
    return RewrittenRecord(key, RetryLogRecord(RetryRecordType.REDRIVE), redrive.value())
