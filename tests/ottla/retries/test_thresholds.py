"""Crosses the thresholds of the retry engine at their real values. A node's are in tests/simulation/messages."""

import asyncio
from collections.abc import Awaitable
from typing import Any
from unittest.mock import Mock

import pytest

from ottla import App, DeadLetter, Message
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Record
from ottla.retries.action_writer import REFUSED_PAUSE_S
from ottla.retries.core.engine import CLAIMS_BEFORE_SERIAL, SERIAL_RECORDS, RetryEngine
from ottla.retries.core.handler_health import FAILING_KEYS_MAX, HandlerHealth
from ottla.retries.core.key_scheduler import WAITING_MAX
from ottla.retries.core.partition_work import QueueLimit, work_in
from ottla.retries.core.pending_records import NEAR_OFFSETS, PendingRecords
from ottla.retries.core.policy import Retry
from ottla.retries.core.process_calls import HOLD_MAX_MS, ProcessCalls
from ottla.retries.core.retry_log_state import GIVEN_UP_MAX, RetryLogState
from ottla.retries.log_cleaner import CLEAN_MIN, PORTION_BYTES
from ottla.retries.ports import NewRecord
from ottla.retries.record_lookup import CACHE_BYTES, RecordLookup
from ottla.testing.memory_cluster import MemoryCluster
from tests.ottla.app.harness import LoopClock

RETRY_LOG = "billing.orders.retry-log"


def test_after_unexplained_crashes_only_so_many_records_run_one_by_one() -> None:
    retry_state = RetryLogState()
    retry_state.claims_without_progress = CLAIMS_BEFORE_SERIAL
    engine = RetryEngine(Retry(), retry_state, 0, "", calls=ProcessCalls().join())
    engine.on_fetch([(offset, None, 0) for offset in range(SERIAL_RECORDS + 100)])
    for _ in range(SERIAL_RECORDS - 1):
        assert engine.begin_call(0) is None
        for action in engine.take_actions():
            engine.on_write(action, 0)
        call = engine.begin_call(0)
        assert engine.running == 1
        engine.on_success(call.offset)
    assert len(list(iter(lambda: engine.begin_call(0), None))) == 15


def test_a_suspect_waits_a_minute_at_most_for_the_other_calls() -> None:
    process = ProcessCalls()
    suspect, other = process.join(), process.join()
    other.add_running()
    assert [suspect.block_other_calls(now_ms) for now_ms in (0, HOLD_MAX_MS - 1, HOLD_MAX_MS)] == [False, False, True]


def test_an_outage_of_more_keys_than_are_remembered_ends_with_a_success() -> None:
    health = HandlerHealth(Retry())
    for key in range(2 * FAILING_KEYS_MAX):
        health.on_failure(key)
    assert health.is_outage
    health.on_success(0)
    assert not health.is_outage


def test_only_the_latest_dead_letters_are_remembered() -> None:
    retry_state = RetryLogState()
    for offset in range(GIVEN_UP_MAX + 1):
        retry_state.note_given_up(offset)
    assert list(retry_state.given_up) == list(range(1, GIVEN_UP_MAX + 1))


def test_the_oldest_retry_is_found_however_far_it_is_from_the_one_before() -> None:
    records, far = PendingRecords(), range(5 * NEAR_OFFSETS, 7 * NEAR_OFFSETS)
    for offset in (0, *far):
        records.add(offset, None)
        records.note_retry(offset)
    records.remove(records[0])
    assert records.oldest_retry(far.stop) == far.start


def test_an_app_with_the_most_unfinished_records_says_so_in_its_commits() -> None:
    engine = RetryEngine(Retry(), RetryLogState(), 0, "", calls=ProcessCalls().join())
    engine.on_fetch([(offset, b"busy", 0) for offset in range(WAITING_MAX - 1)])
    assert len(list(iter(lambda: engine.begin_call(0), None))) == 1
    assert (engine.room, work_in(*engine.position(0)).limit) == (1, "")
    engine.on_fetch([(WAITING_MAX - 1, b"busy", 0)])
    assert engine.begin_call(0) is None
    assert (engine.room, work_in(*engine.position(0)).limit) == (0, QueueLimit.UNFINISHED)


@pytest.mark.virtual_time
async def test_the_cache_of_a_retry_log_stays_within_its_size() -> None:
    log = [Record(offset, 0, None, bytes(100_000), ()) for offset in range(100)]

    async def read(_topic: str, _partition: int, offset: int, _max_bytes: int) -> list[Record]:
        return log[offset : offset + 2]

    lookup = RecordLookup(Mock(read=read), "retries", 0)
    for record in (*log, log[0]):
        assert await lookup.record(record.offset) == record
    assert CACHE_BYTES // 2 < lookup.size <= CACHE_BYTES


def memory_cluster(records: list[tuple[bytes, bytes]]) -> Any:
    cluster: Any = MemoryCluster()
    cluster.clock = LoopClock()
    for key, value in records:
        cluster.append("orders", 0, NewRecord(key, value, ()))
    return cluster


@pytest.mark.level("ci")
@pytest.mark.virtual_time
async def test_large_records_that_wait_survive_a_cleaning_and_a_restart() -> None:
    large = [(b"large %d" % number, bytes([number]) * (PORTION_BYTES // 8)) for number in range(20)]
    cluster, handled = memory_cluster([*large, *[(b"busy", b"")] * CLEAN_MIN]), []
    app = App("billing")

    @app.listen("orders", retry=Retry(backoff="1m", outage_timeout="0s", attempts=100))
    async def handle(message: Message) -> None:
        if asyncio.get_running_loop().time() < (recovers_s if message.value else began_s + 30):
            raise ConnectionError
        handled.append((message.key, message.value))

    began_s = asyncio.get_running_loop().time()
    recovers_s = began_s + 200
    await app.serve(cluster)
    await asyncio.sleep(150)
    assert (len(handled), await cluster.start(RETRY_LOG, 0) > CLEAN_MIN) == (CLEAN_MIN, True)
    await app.stop()
    await app.serve(cluster)
    await asyncio.sleep(150)
    await app.stop()
    assert sorted(handled[CLEAN_MIN:]) == sorted(large)


@pytest.mark.virtual_time
async def test_a_refused_dead_letter_is_written_a_minute_later_also_in_a_busy_partition() -> None:
    class TooLargeError(OttlaError):
        code = ErrorCode.MESSAGE_TOO_LARGE

    cluster, app, copies_s = memory_cluster([(b"key", b"large")]), App("billing"), []
    send = cluster.send

    async def refuse_first_copy(topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        if record.value == b"large":
            copies_s.append(asyncio.get_running_loop().time())
            if len(copies_s) == 1:
                raise TooLargeError("the record is too large")
        return await send(topic, partition, record)

    @app.listen("orders", retry=Retry(backoff="1h"))
    async def handle(message: Message) -> None:
        raise DeadLetter("no") if message.value == b"large" else ConnectionError

    cluster.send = refuse_first_copy
    await app.serve(cluster)
    for number in range(6):
        await asyncio.sleep(REFUSED_PAUSE_S / 2.5)
        cluster.append("orders", 0, NewRecord(b"%d" % number, b"other", ()))
    await app.stop()
    assert [each_s - copies_s[0] for each_s in copies_s] == pytest.approx([0, REFUSED_PAUSE_S])
