"""What keeps a retry log whose group no longer exists."""

from collections.abc import Sequence

import pytest

from ottla.cluster.messaging.consumers.retry_log_contents import DeadLetterContents, KeepReason, PartitionContents
from ottla.common.formats import UnknownFormatError
from ottla.records.record import Header, Record
from ottla.retries.core.dead_letter_records import (
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    dead_letter_headers,
    decision_headers,
)
from ottla.retries.core.retry_log_records import Resolution, RetryLogRecord, RetryRecordType

CLAIM = RetryLogRecord(RetryRecordType.CLAIM, how="a/1", source="first", group="billing")
COPY = RetryLogRecord(RetryRecordType.IN_RETRY_LOG, claim=0, offset=7)
RESOLVED = RetryLogRecord(RetryRecordType.RESOLVED, claim=0, offset=7, how=Resolution.DONE)
DEAD_LETTER = dead_letter_headers((), RecordOrigin("orders", 0, 7, 0, "billing", ""), FailureReason())
START = 100


def contents_of(*marks: RetryLogRecord) -> PartitionContents:
    contents = PartitionContents("billing.orders.retry-log")
    for offset, mark in enumerate(marks):
        contents.read(Record(offset, 0, None, None, tuple(mark.headers())))
    return contents


@pytest.mark.parametrize(
    ("marks", "reason"),
    [
        ((CLAIM, COPY, RESOLVED), None),
        ((CLAIM, CLAIM, COPY), None),
        ((CLAIM, COPY, CLAIM, RESOLVED), KeepReason.RECORDS_WAIT),
        ((CLAIM, COPY, CLAIM._replace(source="recreated")), KeepReason.RECORDS_WAIT),
        ((CLAIM._replace(group="shipping"),), KeepReason.OTHER_RECORDS),
    ],
)
def test_a_log_stays_for_waiting_records_and_for_those_of_others(
    marks: Sequence[RetryLogRecord], reason: KeepReason | None
) -> None:
    assert contents_of(*marks).keep_reason() is reason


def test_a_record_of_a_newer_release_is_an_error() -> None:
    with pytest.raises(UnknownFormatError):
        contents_of(CLAIM, COPY._replace(version=2))


@pytest.mark.parametrize(
    ("decisions", "waits"),
    [
        ([], True),
        ([(DeadLetterVerdict.REDRIVEN, START)], False),
        ([(DeadLetterVerdict.DISCARDED, START), (DeadLetterVerdict.EDITED, START)], True),
        ([(DeadLetterVerdict.DISCARDED, START), (DeadLetterVerdict.EDITED, START - 1)], False),
        ([(DeadLetterVerdict.DISCARDED, START + 50)], True),
    ],
)
def test_a_dead_letter_waits_until_a_decision_names_it(
    decisions: Sequence[tuple[DeadLetterVerdict, int]], waits: bool
) -> None:
    contents = DeadLetterContents()
    records: list[Sequence[Header]] = [DEAD_LETTER, *(decision_headers(verdict, [n]) for verdict, n in decisions)]
    for index, headers in enumerate(records):
        contents.read(Record(START + 2 * index, 0, None, None, tuple(headers)))
    assert contents.keep_reason() is (KeepReason.DEAD_LETTERS_WAIT if waits else None)
