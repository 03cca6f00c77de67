"""A record becomes a dead letter only if the handler works for others; an outage loses nothing."""

import pytest

from ottla.retries.core.actions import SendToDeadLetters
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.policy import Failure, Retry
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType
from ottla.retries.core.retry_log_state import RetryLogState
from tests.ottla.retries.partitions import Process

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS


def keys(count: int, records: int = 20) -> list[bytes]:
    """Records with this many different keys."""
    return [b"%d" % (number % count) for number in range(records)]


@pytest.mark.parametrize("count", [1, 5, 9, 10, 12, 20])
@pytest.mark.parametrize("partitions", [1, 3])
def test_an_outage_gives_up_nothing(count: int, partitions: int) -> None:
    def handle(_key: bytes, now_ms: int) -> Failure | None:
        return Failure() if now_ms < 15 * MINUTE_MS else None

    process = Process(Retry(), [keys(count) for _ in range(partitions)], handle)
    process.run(15 * MINUTE_MS)
    assert (process.health.is_outage, len(process.done)) == (True, 0)
    process.run(20 * MINUTE_MS)
    assert (process.health.is_outage, len(process.done)) == (False, 20 * partitions)
    assert not process.dead_letters


def test_attempts_in_an_outage_that_was_not_noticed_do_not_count() -> None:
    """The outage ends before any record runs out of attempts. Then one record fails again."""
    failed_again: set[bytes] = set()

    def handle(key: bytes, now_ms: int) -> Failure | None:
        if now_ms < 20_000:
            return Failure()
        if key != b"3" or key in failed_again:
            return None
        failed_again.add(key)
        return Failure()

    process = Process(Retry(attempts=6), [keys(4, 4)], handle)
    process.run(19_000)
    assert (process.health.is_outage, process.tries[b"3"]) == (False, 5)
    process.run(5 * MINUTE_MS)
    assert (process.dead_letters, len(process.done)) == ([], 4)


def test_attempts_in_an_outage_of_a_single_key_do_not_count() -> None:
    """After the outage another key succeeds, and the record fails once more."""
    failures = [Failure()]

    def handle(key: bytes, now_ms: int) -> Failure | None:
        if key == b"other":
            return None
        if now_ms < HOUR_MS or not process.done:
            return Failure()
        return failures.pop() if failures else None

    process = Process(Retry(), [[b"only"]], handle)
    process.run(HOUR_MS)
    process.arrive(0, b"other")
    process.run(2 * HOUR_MS)
    assert (failures, process.dead_letters, len(process.done)) == ([], [], 2)


def test_the_handler_pauses_during_an_outage() -> None:
    process = Process(Retry(), [keys(500, 1000)], lambda *_: Failure())
    process.run(HOUR_MS)
    assert sum(process.tries.values()) < 100, "one record at a time is tried"
    assert not process.partitions[0].engine.room, "no more records are needed"


@pytest.mark.parametrize("bad", [0, 1])
def test_a_bad_record_among_good_ones_is_given_up_on_time(bad: int) -> None:
    """The good ones may be in another partition."""
    process = Process(Retry(), [[b"bad"], []], lambda key, _: Failure() if key == b"bad" else None)
    process.run(MINUTE_MS)
    process.arrive(bad, b"good")
    process.run(5 * MINUTE_MS)
    assert process.dead_letters == [b"bad"]
    assert process.tries[b"bad"] == 10


def test_a_bad_record_waits_for_a_good_one() -> None:
    process = Process(Retry(), [[b"bad"]], lambda key, _: Failure() if key == b"bad" else None)
    process.run(5 * HOUR_MS)
    assert process.health.is_outage
    assert not process.dead_letters
    process.arrive(0, b"good")
    process.run(5 * HOUR_MS + 15 * MINUTE_MS)
    assert (process.dead_letters, len(process.done)) == ([b"bad"], 1)


def test_a_deployment_that_cannot_decode_records_loses_none() -> None:
    process = Process(Retry(), [keys(264, 264)], lambda *_: Failure(undecodable=True))
    process.run(23 * HOUR_MS)
    assert not process.dead_letters


def test_a_single_record_that_cannot_be_decoded_is_given_up_soon() -> None:
    def handle(key: bytes, _now_ms: int) -> Failure | None:
        return Failure(undecodable=True) if key == b"7" else None

    process = Process(Retry(), [keys(20)], handle)
    process.run(2000)
    assert process.dead_letters == [b"7"]


def test_the_time_limit_of_an_outage_is_for_one_record() -> None:
    process = Process(Retry(), [keys(5)], lambda *_: Failure())
    process.run(25 * HOUR_MS)
    assert len(process.dead_letters) == 1
    process.run(49 * HOUR_MS)
    assert len(process.dead_letters) == 2


def test_without_a_time_limit_the_number_of_attempts_decides() -> None:
    process = Process(Retry(attempts=3, outage_timeout="0s"), [keys(20)], lambda *_: Failure())
    process.run(MINUTE_MS)
    assert len(process.dead_letters) == 20


def test_a_user_ends_the_wait() -> None:
    process = Process(Retry(), [[b"a", b"b"]], lambda *_: Failure())
    process.run(HOUR_MS)
    engine = process.partitions[0].engine
    engine.redriven(None, Redrive(given_up=[0]))
    process.run(HOUR_MS + 1)
    assert process.dead_letters == [b"a"]
    before = process.tries[b"b"]
    engine.redriven(None, Redrive(retry_now=[1]))
    process.run(HOUR_MS + 2)
    assert process.tries[b"b"] == before + 1


def test_the_next_owner_gives_up_what_a_user_did_not_want() -> None:
    retry_state = RetryLogState()
    retry_state.read(0, b"a", RetryLogRecord(RetryRecordType.IN_RETRY_LOG, -1, 7, attempts=3))
    retry_state.read(1, b"a", RetryLogRecord(RetryRecordType.REDRIVE), Redrive(given_up=[7]).value())
    engine = RetryEngine(Retry(), retry_state, 8, "")
    assert engine.begin_call(0) is None
    (act,) = engine.take()
    assert isinstance(act, SendToDeadLetters)
    assert act.unwanted
