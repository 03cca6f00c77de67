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
    for waiting in engine.in_retry_log():
        facts = waiting.offset, waiting.dead_letter, waiting.tries
        if waiting.place.among_dead_letters:
            back = Redrive((RedrivenRecord(waiting.offset, waiting.dead_letter, waiting.place.at),))
            yield [
                RewrittenRecord(waiting.key, RetryLogRecord(RetryRecordType.REDRIVE), back.value()),
                RewrittenRecord(waiting.key, attempt_mark(RetryRecordType.ATTEMPT, *facts)),
            ]
        else:
            mark = attempt_mark(RetryRecordType.IN_RETRY_LOG, *facts)
            yield [RewrittenRecord(waiting.key, mark, place=waiting.place)]
    for mark in engine.attempt_marks():
        yield [RewrittenRecord(None, mark)]
    for key, read_to in engine.closed_keys():
        step = [RewrittenRecord(key, RetryLogRecord(RetryRecordType.RESOLVED, how=Resolution.CLOSED))]
        if read_to != NOT_YET:
            step.append(RewrittenRecord(key, RetryLogRecord(RetryRecordType.REDRIVE), Redrive(read_to=read_to).value()))
        yield step
