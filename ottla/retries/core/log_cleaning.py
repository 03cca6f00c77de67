"""Rewrites what still counts in the retry log after a new claim, so that everything before the claim can be deleted.

The retry log cannot be compacted by key, and one record that waits for months would retain everything after it.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ottla.retries.core.attempts import NOT_YET
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.core.retry_log_records import Resolution, RetryLogRecord, RetryRecordType, attempt_mark
from ottla.retries.core.retry_log_state import RecordLocation


class RewrittenRecord(NamedTuple):
    """A record to write to the retry log again. place: where the copy with the record's payload is, if it has one."""

    key: bytes | None
    mark: RetryLogRecord
    value: bytes = b""
    place: RecordLocation | None = None


def rewritten_records(engine: RetryEngine) -> Iterator[RewrittenRecord]:
    """Return the records to write, in order; the caller sets the new claim in them. Nothing else may be written
    meanwhile. If dead letters were redriven meanwhile, the old records must stay.
    """
    for waiting in engine.in_retry_log():
        facts = waiting.offset, waiting.dead_letter, waiting.tries
        if not waiting.place.among_dead_letters:
            yield RewrittenRecord(waiting.key, attempt_mark(RetryRecordType.IN_RETRY_LOG, *facts), place=waiting.place)
            continue
        back = Redrive((RedrivenRecord(waiting.offset, waiting.dead_letter, waiting.place.at),))
        yield RewrittenRecord(waiting.key, RetryLogRecord(RetryRecordType.REDRIVE), back.value())
        yield RewrittenRecord(waiting.key, attempt_mark(RetryRecordType.ATTEMPT, *facts))
    for mark in engine.attempt_marks():
        yield RewrittenRecord(None, mark)
    for key, read_to in engine.closed_keys():
        yield RewrittenRecord(key, RetryLogRecord(RetryRecordType.RESOLVED, how=Resolution.CLOSED))
        if read_to != NOT_YET:
            yield RewrittenRecord(key, RetryLogRecord(RetryRecordType.REDRIVE), Redrive(read_to=read_to).value())
