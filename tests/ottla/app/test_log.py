"""The log lines that an app writes."""

import asyncio
import logging

import pytest

from ottla import App, DeadLetter, Exponential, Message, Retry, RetryLater
from ottla.client.errors import BrokerError
from ottla.errors import ErrorCode
from ottla.retries.core.dead_letter_records import FailureReason
from ottla.retries.ports import NewRecord
from ottla.retries.record_log_lines import RecordLogLines
from ottla.simulator.loop import simulate
from ottla.testing import TestApp
from ottla.testing.memory_cluster import ManualClock
from ottla.v1 import common_pb2
from tests.ottla.app.harness import Harness, Process

RETRY = Retry(attempts=3, backoff=Exponential("1s", "10s"))


def failures(caplog: pytest.LogCaptureFixture) -> list[logging.LogRecord]:
    """Return the lines about exceptions."""
    return [each for each in caplog.records if each.exc_info]


def test_each_failed_attempt_is_logged_once_so_that_error_trackers_group_it(caplog: pytest.LogCaptureFixture) -> None:
    app, error = App("billing"), ConnectionError("away")

    @app.listen("orders", retry=RETRY)
    async def charge(message: Message) -> None:
        if message.key == b"ann":
            raise error

    with TestApp(app) as test:
        test.send("orders", [(key, 1) for key in ("ann", "bob", "cat")])
        test.settle()
    lines = failures(caplog)
    assert [(each.levelname, each.__dict__["attempt"]) for each in lines] == [
        *(("WARNING", 1), ("WARNING", 2), ("ERROR", 3))
    ]
    assert len({each.msg for each in lines}) == 1
    first, last = lines[0].__dict__, lines[-1].__dict__
    assert first["exc_info"][1] is error
    assert "ConnectionError: away" in logging.Formatter().format(lines[0])
    assert first["next_attempt"] == "2026-01-01T00:00:01+00:00"
    fields = ("group", "topic", "partition", "offset", "key", "next_attempt")
    assert [last[name] for name in fields] == ["billing", "orders", 0, 0, "ann", None]
    assert last["handler"].endswith("charge")
    assert "is given up" in lines[-1].getMessage()
    assert sum("given up" in each.getMessage() for each in caplog.records) == 1


def test_an_outage_is_one_line_a_minute(caplog: pytest.LogCaptureFixture) -> None:
    app, attempts = App("billing"), 0

    @app.listen("orders", retry=RETRY)
    async def charge() -> None:
        nonlocal attempts
        attempts += 1
        raise ConnectionError("away")

    with TestApp(app) as test:
        test.topic("orders", partitions=5)
        test.send("orders", [(f"customer {number}", 1) for number in range(30)])
        test.advance("1m")
        caplog.clear()
        attempts = 0
        test.advance("10m")
        assert attempts > 100
    assert 9 <= len(failures(caplog)) <= 11
    assert "other attempts have failed since the last such line" in failures(caplog)[-1].getMessage()


def test_each_dead_letter_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(message: Message) -> None:
        raise RetryLater("1s") if message.attempt == 1 else DeadLetter("no")

    with TestApp(app) as test:
        test.send("orders", [(f"customer {number}", 1) for number in range(100)])
        test.settle()
    assert sorted(each.__dict__["offset"] for each in failures(caplog) if each.levelname == "ERROR") == list(range(100))


@pytest.mark.parametrize("stops", [False, True])
def test_omitted_attempts_are_counted_without_a_later_failure(caplog: pytest.LogCaptureFixture, stops: bool) -> None:
    line = "30 other attempts have failed and were not logged"

    async def work() -> None:
        harness, app = Harness(1), App("billing")
        for number in range(50):
            harness.partition("orders", 0).append(NewRecord(b"%d" % number, b"", ()), 0)

        @app.listen("orders")
        async def charge(message: Message) -> None:
            if message.attempt == 1:
                raise RetryLater("1s")

        await app.serve(Process(harness))
        await asyncio.sleep(30 if stops else 150)
        assert (line in caplog.text) != stops
        await app.stop()

    simulate(work())
    assert (len(failures(caplog)), caplog.text.count(line)) == (20, 1)


@pytest.mark.parametrize("in_app", [False, True])
def test_only_a_node_omits_records_given_up_without_an_exception(
    caplog: pytest.LogCaptureFixture, in_app: bool
) -> None:
    limited_log = RecordLogLines("orders-0", ManualClock(), in_app=in_app)
    for offset in range(50):
        limited_log.write_given_up(offset, 1, FailureReason(message="by hand"))
    limited_log.report_omitted(is_last=True)
    assert caplog.text.count("is given up") == (50 if in_app else 20)
    assert ("30 more such lines" in caplog.text) != in_app


def test_a_handler_that_runs_for_more_than_five_minutes_is_reported_once(caplog: pytest.LogCaptureFixture) -> None:
    async def work() -> None:
        harness, app = Harness(1), App("billing")
        for duration_s in (400, 290):
            harness.partition("orders", 0).append(NewRecord(b"%d" % duration_s, b"%d" % duration_s, ()), 0)

        @app.listen("orders")
        async def charge(duration_s: int) -> None:
            await asyncio.sleep(duration_s)

        await app.serve(Process(harness))
        await asyncio.sleep(500)
        await app.stop()

    simulate(work())
    (line,) = [each.getMessage() for each in caplog.records if "after 5 minutes" in each.getMessage()]
    assert "charge has not finished with the record at 0 in orders-0" in line


class WithoutTopic(Process):
    """A cluster in which one topic is missing."""

    async def topic_id(self, topic: str, *, latest: bool = False) -> str:
        if topic == "nowhere":
            code = common_pb2.ErrorCode.ValueType(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION.value)
            raise BrokerError(common_pb2.Error(code=code, message="there is no topic nowhere"))
        return await super().topic_id(topic)


@pytest.mark.virtual_time
async def test_a_topic_that_does_not_exist_is_reported_after_a_second(caplog: pytest.LogCaptureFixture) -> None:
    harness, app = Harness(1), App("billing")
    harness.partition("orders", 0)

    @app.listen("orders", "nowhere")
    async def charge() -> None: ...

    await app.serve(WithoutTopic(harness))
    await asyncio.sleep(2)
    assert "`ottla topics create nowhere`" in caplog.text
    assert "create orders" not in caplog.text
    await app.stop()
