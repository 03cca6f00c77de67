"""A record becomes a dead letter only if the handler works for others; an outage loses nothing."""

import pytest

from ottla.retries.core.actions import SendToDeadLetters
from ottla.retries.core.engine import RetryEngine
from ottla.retries.core.handler_health import FAILING_KEYS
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
    assert (process.health.is_outage, len(process.done)) == (count >= FAILING_KEYS, 0)
    process.run(20 * MINUTE_MS)
    assert (process.health.is_outage, len(process.done)) == (False, 20 * partitions)
    assert not process.dead_letters


def test_attempts_in_an_outage_do_not_count_when_it_returns() -> None:
    """Between two outages, one key succeeds. The old keys fail once more before new ones arrive."""
    process = Process(Retry(), [keys(20)], lambda key, _: None if key == b"good" else Failure())
    process.run(HOUR_MS)
    process.arrive(0, b"good")
    process.run(HOUR_MS + MINUTE_MS)
    for number in range(FAILING_KEYS):
        process.arrive(0, b"new %d" % number)
    process.run(2 * HOUR_MS)
    assert (len(process.done), process.dead_letters) == (1, [])


def test_attempts_in_a_short_outage_do_not_count() -> None:
    """Each record fails six times, and only its first failure may precede the detection of the outage."""
    process = Process(Retry(attempts=10), [keys(20)], lambda key, _: None if key == b"good" else Failure())
    process.run(MINUTE_MS)
    assert set(process.tries.values()) == {6}
    process.arrive(0, b"good")
    process.run(HOUR_MS)
    assert {process.tries[key] for key in process.dead_letters} == {15, 16}


def test_a_paused_handler_tries_one_record_at_a_time() -> None:
    process = Process(Retry(), [keys(20)], lambda *_: Failure())
    process.run(1)
    engine = process.partitions[0].engine
    for key in (b"ann", b"bob"):
        process.arrive(0, key)
    assert engine.begin_call(1) is not None
    assert engine.begin_call(1) is None


def test_a_thousand_bad_keys_do_not_delay_a_good_one() -> None:
    process = Process(Retry(attempts=3), [keys(1000, 1000)], lambda key, _: None if key == b"good" else Failure())
    process.run(10_000)
    assert process.health.is_outage
    process.arrive(0, b"good")
    process.run(10_001)
    assert (len(process.done), process.health.is_outage) == (1, False)
    process.run(5 * MINUTE_MS)
    assert len(process.dead_letters) == 1000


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
    assert (process.health.is_outage, process.dead_letters) == (False, [])
    process.arrive(0, b"good")
    process.run(5 * HOUR_MS + 1)
    assert len(process.done) == 1
    before = process.tries[b"bad"]
    process.run(6 * HOUR_MS)
    assert (process.dead_letters, len(process.done), process.tries[b"bad"] - before) == ([b"bad"], 1, 10)


@pytest.mark.parametrize("count", [2, 5, 9, 10, 30])
def test_failures_after_the_first_success_are_not_the_last_attempts(count: int) -> None:
    """After an outage, a pool may still have broken connections."""
    results = [None, Failure(), Failure()]

    def handle(_key: bytes, now_ms: int) -> Failure | None:
        if now_ms < 30 * MINUTE_MS:
            return Failure()
        return results.pop(0) if results else None

    process = Process(Retry(), [keys(count, count)], handle)
    process.run(HOUR_MS)
    assert (len(process.done), process.dead_letters) == (count, [])


@pytest.mark.parametrize("restarts", [False, True])
def test_a_record_gets_its_attempts_again_only_once(restarts: bool) -> None:
    process = Process(Retry(3, "1m"), [[b"bad"]], lambda key, _: Failure() if key == b"bad" else None)
    process.run(HOUR_MS - 1)
    before = process.tries[b"bad"]
    for minute in range(10):
        process.arrive(0, b"good")
        process.run(HOUR_MS + minute * MINUTE_MS + 1)
        if restarts:
            process.restart()
    assert (process.dead_letters, process.tries[b"bad"] - before) == ([b"bad"], 3)


def test_a_call_that_began_before_the_first_success_is_not_one_of_the_new_attempts() -> None:
    process = Process(Retry(1, "1m"), [[b"bad"]], lambda *_: Failure())
    process.run(MINUTE_MS)
    (partition,) = process.partitions
    engine = partition.engine
    assert engine.begin_call(MINUTE_MS) is None, "the attempt is logged first"
    partition.write()
    assert engine.begin_call(MINUTE_MS)
    process.arrive(0, b"good")
    assert engine.begin_call(MINUTE_MS)
    engine.on_success(1)
    assert not engine.on_failure(0, Failure(), MINUTE_MS)
    process.run(HOUR_MS)
    assert (process.dead_letters, process.tries[b"bad"]) == ([b"bad"], 2)


def test_the_outage_timeout_ends_the_new_attempts() -> None:
    retry = Retry(backoff="1m", outage_timeout="1h")
    process = Process(retry, [[b"bad"]], lambda key, _: Failure() if key == b"bad" else None)
    process.run(57 * MINUTE_MS)
    process.arrive(0, b"good")
    process.run(HOUR_MS)
    assert not process.dead_letters
    process.run(HOUR_MS + 1)
    assert process.dead_letters == [b"bad"]


@pytest.mark.level("ci")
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


@pytest.mark.parametrize("count", [1, 20])
def test_the_first_record_of_each_key_is_given_up_after_the_outage_timeout(count: int) -> None:
    process = Process(Retry(outage_timeout="1h"), [keys(count, 40)], lambda *_: Failure())
    process.run(HOUR_MS - 1)
    assert not process.dead_letters
    process.run(HOUR_MS + 2 * MINUTE_MS)
    assert len(process.dead_letters) == count


def test_without_a_time_limit_the_number_of_attempts_decides() -> None:
    process = Process(Retry(attempts=3, outage_timeout="0s"), [keys(20)], lambda *_: Failure())
    process.run(MINUTE_MS)
    assert len(process.dead_letters) == 20


def test_a_user_ends_the_wait() -> None:
    process = Process(Retry(), [[b"a", b"b"]], lambda *_: Failure())
    process.run(HOUR_MS)
    engine = process.partitions[0].engine
    engine.on_redrive(None, Redrive(given_up=[0]), at=0)
    process.run(HOUR_MS + 1)
    assert process.dead_letters == [b"a"]
    before = process.tries[b"b"]
    engine.on_redrive(None, Redrive(retry_now=[1]), at=0)
    process.run(HOUR_MS + 2)
    assert process.tries[b"b"] == before + 1


def test_the_next_owner_gives_up_what_a_user_did_not_want() -> None:
    retry_state = RetryLogState()
    retry_state.read(0, b"a", RetryLogRecord(RetryRecordType.IN_RETRY_LOG, -1, 7, attempts=3))
    retry_state.read(1, b"a", RetryLogRecord(RetryRecordType.REDRIVE), Redrive(given_up=[7]).value())
    engine = RetryEngine(Retry(), retry_state, 8, "")
    assert engine.begin_call(0) is None
    (act,) = engine.take_actions()
    assert isinstance(act, SendToDeadLetters)
    assert act.unwanted
