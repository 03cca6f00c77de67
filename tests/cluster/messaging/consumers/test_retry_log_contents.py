"""What keeps a retry log whose group no longer exists."""

from collections.abc import Sequence

import pytest

from ottla.cluster.messaging.consumers.retry_log_contents import KeepReason, PartitionContents
from ottla.common.formats import UnknownFormatError
from ottla.records.record import Record
from ottla.retries.core.retry_log_records import Resolution, RetryLogRecord, RetryRecordType

CLAIM = RetryLogRecord(RetryRecordType.CLAIM, how="a/1", source="first", group="billing")
COPY = RetryLogRecord(RetryRecordType.IN_RETRY_LOG, claim=0, offset=7)
RESOLVED = RetryLogRecord(RetryRecordType.RESOLVED, claim=0, offset=7, how=Resolution.DONE)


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
        ((CLAIM._replace(group=""), COPY, RESOLVED), None),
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
