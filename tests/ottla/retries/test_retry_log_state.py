"""The state that a replay of a retry log yields."""

from ottla.records.record import Record
from ottla.retries.core.attempts import NOT_YET
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.core.retry_log_records import Resolution, RetryLogRecord, RetryRecordType, copy_headers, original
from ottla.retries.core.retry_log_state import RecordLocation, RetryLogState


def read(*marks: tuple[RetryLogRecord, bytes] | RetryLogRecord) -> RetryLogState:
    """Replay these retry log records, all for the same key."""
    retry_state = RetryLogState()
    for at, each in enumerate(marks):
        mark, value = each if isinstance(each, tuple) and not isinstance(each, RetryLogRecord) else (each, b"")
        retry_state.read(at, b"ann", mark, value)
    return retry_state


def test_attempts_and_times_survive_their_worker() -> None:
    retry_state = read(
        RetryLogRecord(RetryRecordType.CLAIM),
        RetryLogRecord(RetryRecordType.IN_RETRY_LOG, 0, 7, attempts=3),
        RetryLogRecord(RetryRecordType.ATTEMPT, 0, 7, attempts=4, due_ms=99),
    )
    (waiting,) = retry_state.waiting()
    assert (waiting.offset, waiting.tries.calls, waiting.tries.due_ms) == (7, 4, 99)
    assert waiting.place == RecordLocation(1)


def test_writes_of_a_previous_owner_are_ignored() -> None:
    retry_state = read(
        RetryLogRecord(RetryRecordType.CLAIM),
        RetryLogRecord(RetryRecordType.IN_RETRY_LOG, 0, 7),
        RetryLogRecord(RetryRecordType.CLAIM),
        RetryLogRecord(RetryRecordType.RESOLVED, 0, 7, how=Resolution.DONE),
        RetryLogRecord(RetryRecordType.IN_RETRY_LOG, 0, 8),
    )
    assert [each.offset for each in retry_state.waiting()] == [7]


def test_a_dead_letter_redriven_twice_returns_once() -> None:
    again = Redrive([RedrivenRecord(7, 3, 3)]).value()
    retry_state = read(
        RetryLogRecord(RetryRecordType.CLAIM),
        (RetryLogRecord(RetryRecordType.REDRIVE, 0), again),
        RetryLogRecord(RetryRecordType.RESOLVED, 0, 7, dead_letter=3, how=Resolution.DONE),
        (RetryLogRecord(RetryRecordType.REDRIVE, 0), again),
    )
    assert not list(retry_state.waiting())


def test_only_a_decision_about_dead_letters_opens_a_closed_key() -> None:
    closed = (
        RetryLogRecord(RetryRecordType.CLAIM),
        RetryLogRecord(RetryRecordType.RESOLVED, 0, 7, how=Resolution.CLOSED),
    )
    request = RetryLogRecord(RetryRecordType.REDRIVE, 0)
    for value in (b'{"given_up":[7]}', b'{"retry_now":[7]}', b"written by hand"):
        assert read(*closed, (request, value)).closed == {b"ann": NOT_YET}
    assert read(*closed, (request, Redrive(dropped=[(7, 3)], read_to=4).value())).closed == {b"ann": 4}


def test_a_graceful_leave_does_not_count_as_a_crash() -> None:
    vain = [RetryLogRecord(RetryRecordType.CLAIM, offset=5)] * 4
    assert read(*vain).claims_without_progress == 3
    assert (
        read(
            *vain, RetryLogRecord(RetryRecordType.LEFT, 3), RetryLogRecord(RetryRecordType.CLAIM, offset=5)
        ).claims_without_progress
        == 0
    )
    assert read(*vain, RetryLogRecord(RetryRecordType.CLAIM, offset=6)).claims_without_progress == 0


def test_a_retry_of_a_deleted_topic_is_an_orphan_until_it_is_a_dead_letter() -> None:
    in_retry_log = [
        RetryLogRecord(RetryRecordType.CLAIM, source="old"),
        RetryLogRecord(RetryRecordType.IN_RETRY_LOG, 0, 7),
        RetryLogRecord(RetryRecordType.CLAIM, source="new"),
    ]
    retry_state = read(*in_retry_log)
    assert list(retry_state.orphans) == [7]
    assert not list(retry_state.waiting())
    assert not retry_state.has_left_source(7, b"ann")
    assert not read(*in_retry_log, RetryLogRecord(RetryRecordType.RESOLVED, 2, 7, how=Resolution.ORPHANED)).orphans


def test_a_copy_that_lacks_the_timestamp_header_has_the_original_timestamp_itself() -> None:
    source = Record(0, 5, b"ann", b"1", ())
    assert original(source._replace(timestamp_ms=9, headers=tuple(copy_headers(source)))) == source
    assert original(source) == source


def test_a_resolution_does_not_count_if_that_of_the_record_before_it_is_missing() -> None:
    retry_state = RetryLogState()
    for offset in range(3):
        retry_state.read(offset, b"key", RetryLogRecord(RetryRecordType.IN_RETRY_LOG, offset=offset))
    for offset, waiting in ((1, [0, 1, 2]), (0, [1, 2]), (1, [2])):
        resolved = RetryLogRecord(RetryRecordType.RESOLVED, offset=offset, how="done", after=offset - 1)
        retry_state.read(9, b"key", resolved)
        assert [each.offset for each in retry_state.waiting()] == waiting
