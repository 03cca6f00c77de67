"""Rate limits, limits of concurrent calls, priorities, time to live and routers."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from ottla import App, AppError, Message, Retry, RetryTopics, Router
from ottla.common.durations import DurationError
from ottla.retries.core.priority_queue import PriorityQueue
from ottla.retries.ports import NewRecord
from ottla.simulator.loop import simulate
from ottla.testing import TestApp
from ottla.testing.memory_cluster import MemoryCluster
from tests.ottla.app.harness import LoopClock


def run_in_virtual_time(app: App, backlog: dict[str, int], story: Callable[[], Awaitable[object]]) -> None:
    """Serve an app during a story. backlog: the records of each topic, spread over three partitions."""

    async def run() -> None:
        cluster: Any = MemoryCluster()
        cluster.clock = LoopClock()
        for topic, records in backlog.items():
            cluster.widen(topic, 3)
            for number in range(records):
                cluster.append(topic, number % 3, NewRecord(None, b"", ()))
        await app.serve(cluster)
        await story()
        async with asyncio.timeout(5):
            await app.stop()

    simulate(run())


def test_a_rate_limit_spaces_the_calls_of_all_partitions_and_does_not_delay_the_stop() -> None:
    app, calls = App("mailer"), list[int]()

    @app.listen("mails", rate_limit="2/m")
    async def send(message: Message) -> None:
        calls.append(message.offset)

    with TestApp(app) as test:
        test.topic("mails", partitions=3)
        test.send("mails", [(str(number), "") for number in range(20)])
        test.advance("119s")
        assert len(calls) == 4
        test.advance("1s")
    assert len(calls) == 5


@pytest.mark.parametrize(("of_app", "of_handler"), [(4, None), (None, 4), (4, 9), (9, 4)])
def test_no_more_calls_run_than_the_lower_limit(of_app: int | None, of_handler: int | None) -> None:
    app, running, peaks = App("mailer", max_concurrency=of_app), set[object](), list[int]()

    @app.listen("mails", max_concurrency=of_handler)
    async def send(message: Message) -> None:
        running.add(message)
        peaks.append(len(running))
        await asyncio.sleep(1)
        running.remove(message)

    run_in_virtual_time(app, {"mails": 40}, lambda: asyncio.sleep(11))
    assert (max(peaks), len(peaks)) == (4, 40)


def test_an_urgent_record_overtakes_a_backlog_which_does_not_starve() -> None:
    app, calls = App("mailer", max_concurrency=4), list[str]()

    async def send(message: Message) -> None:
        calls.append(message.topic)
        await asyncio.sleep(1)

    app.listen("bulk")(send)
    app.listen("urgent", priority=1)(send)

    async def story() -> None:
        await asyncio.sleep(5.5)
        calls.clear()
        for _ in range(500):
            await app.send("urgent", "")
        await asyncio.sleep(0.6)
        assert "urgent" in calls
        await asyncio.sleep(49)

    run_in_virtual_time(app, {"bulk": 10_000, "urgent": 0}, story)
    assert 0.05 < calls.count("bulk") / len(calls) < 0.2


@pytest.mark.parametrize("batch", [0, 10])
@pytest.mark.parametrize("dead_letter_expired", [False, True])
def test_an_expired_record_is_not_handled(batch: int, dead_letter_expired: bool) -> None:
    app, sender, handled = App("billing"), App("web"), list[str]()

    async def one(value: str) -> None:
        handled.append(value)

    async def many(values: list[str]) -> None:
        handled.extend(values)

    app.listen("orders", batch=batch, dead_letter_expired=dead_letter_expired)(many if batch else one)
    with TestApp(sender) as test:
        test.run(sender.send("orders", "old", key="ann", ttl="1m"))
        test.run(sender.send("orders", "fresh", key="ann", ttl="1h"))
        test.run(sender.send("orders", "delayed", key="ann", ttl="1m", delay="90s"))
        test.advance("2m")
        with TestApp(app) as billing:
            test.settle()
            assert (handled, app.report().handlers[0].expired) == (["fresh", "delayed"], 1)
            assert billing.redrive() == dead_letter_expired
            test.settle()
    assert ("old" in handled) == dead_letter_expired


def test_routers_add_their_handlers_before_and_after_they_are_included() -> None:
    app, outer, inner, handled = App("billing"), Router(), Router(), list[str]()

    async def handle(value: str) -> None:
        handled.append(value)

    inner.listen("orders")(handle)
    outer.include(inner)
    app.include(outer)
    inner.listen("refunds")(handle)
    with pytest.raises(AppError, match="not included"):
        app.include(inner)
    with TestApp(app) as test:
        test.send("orders", ["order"])
        test.send("refunds", ["refund"])
        test.settle()
    assert sorted(handled) == ["order", "refund"]


@pytest.mark.parametrize(
    "options",
    [{"rate_limit": "10"}, {"rate_limit": "0/s"}, {"max_concurrency": 0}, {"priority": "high"}, {"priority": 1}],
)
def test_an_invalid_option_raises_where_it_is_written(options: dict[str, Any]) -> None:
    with pytest.raises(AppError, match=next(iter(options))):
        App("billing").listen("orders", **options)(lambda: None)


def test_a_time_to_live_of_zero_is_refused() -> None:
    app = App("web")
    with TestApp(app) as test, pytest.raises(DurationError, match="ttl"):
        test.run(app.send("orders", "", ttl=0))


@pytest.mark.parametrize(("retry", "topic"), [(None, "billing.dead-letters"), (RetryTopics(), "orders-dlt")])
def test_a_handler_of_dead_letters_gets_those_that_have_expired(retry: RetryTopics | None, topic: str) -> None:
    app, audit, handled = App("billing"), App("audit"), list[str]()
    app.listen("orders", retry=retry, dead_letter_expired=True)(lambda: None)

    @audit.listen(topic)
    async def note(value: str) -> None:
        handled.append(value)

    with TestApp(audit) as test:
        test.run(audit.send("orders", "old", ttl="1m"))
        test.advance("2m")
        with TestApp(app):
            test.settle()
    assert handled == ["old"]


def test_an_item_with_a_higher_priority_always_gets_the_next_turn() -> None:
    queue = PriorityQueue[int]()
    for number in range(100):
        queue.add(number, 0)
    for number in range(30):
        queue.add(-1, 1)
        assert (queue.pop(), queue.pop(), queue.pop())[:2] == (-1, 2 * number)


def test_expired_records_do_not_count_towards_the_rate_limit() -> None:
    app, calls = App("mailer"), list[str]()

    @app.listen("mails", rate_limit="1/m")
    async def send(value: str) -> None:
        calls.append(value)

    with TestApp(app) as test:
        for number in range(20):
            test.run(app.send("mails", "first" if number == 0 else "old", key=str(number), ttl="10s"))
        test.send("mails", ["fresh"])
        test.advance("61s")
    assert calls == ["first", "fresh"]


def test_a_key_continues_when_its_failed_record_expires() -> None:
    app, calls = App("mailer"), list[str]()

    @app.listen("mails", retry=Retry(backoff="1h"))
    async def send(value: str) -> None:
        calls.append(value)
        if value == "old":
            raise ConnectionError

    with TestApp(app) as test:
        test.run(app.send("mails", "old", key="ann", ttl="10s"))
        test.send("mails", [("ann", "fresh")])
        test.advance("11s")
    assert calls == ["old", "fresh"]


@pytest.mark.parametrize("other", ["filtered", "skipped by middleware", "undecodable"])
def test_only_calls_of_the_handler_count_towards_the_rate_limit(other: str) -> None:
    async def skip(message: Message, call: Callable[[Message], Awaitable[object]]) -> None:
        if message.value != b"skipped by middleware":
            await call(message)

    app, calls = App("sms", middleware=[skip]), list[int]()

    @app.listen("events", rate_limit="1/m", filter=lambda message: message.value != b"filtered")
    async def send(number: int) -> None:
        calls.append(number)

    with TestApp(app) as test:
        test.send("events", [*[other] * 50, 1, *[other] * 50, 2, 3])
        test.advance("59s")
        assert calls == [1]
        test.advance("1s")
        assert calls == [1, 2]
