"""Handlers on a real cluster: only the failing key waits, order is kept, failed records become dead letters."""

import asyncio
from collections import defaultdict
from datetime import datetime, timedelta
from itertools import pairwise

import msgspec
import pytest

from ottla.app.app import App
from ottla.app.handlers.errors import AppError
from ottla.app.handlers.message import Message
from ottla.client.admin import Admin
from ottla.client.consumer import Consumer
from ottla.client.producer import Producer
from ottla.client.records import ConsumerRecord
from ottla.retries.core.dead_letter_records import read
from ottla.retries.core.policy import Exponential, Retry
from ottla.test_cluster.cluster import Cluster
from tests.support.timeouts import LIMIT_S

QUICK = Retry(attempts=5, backoff=Exponential("20ms", "200ms"), in_memory=2, in_memory_for="1s")


class Order(msgspec.Struct):
    """A handler's input."""

    customer: str
    number: int


def orders(count: int, customers: int) -> list[tuple[str, dict[str, object]]]:
    """Return orders spread evenly over the customers, numbered in sequence per customer."""
    found = []
    for place in range(count):
        customer = f"customer-{place % customers}"
        found.append((customer, {"customer": customer, "number": place // customers}))
    return found


def test_a_failing_key_waits_and_the_others_do_not(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=2)
    app = App(ottla_cluster.group(), bootstrap=ottla_cluster.grpc)
    done: defaultdict[str, list[int]] = defaultdict(list)
    calls: defaultdict[tuple[str, int], int] = defaultdict(int)
    attempts: list[tuple[int, int]] = []
    other_is_done, all_are_done = asyncio.Event(), asyncio.Event()

    @app.listen(topic, retry=QUICK)
    async def charge(order: Order, message: Message) -> None:
        calls[order.customer, order.number] += 1
        attempts.append((message.attempt, calls[order.customer, order.number]))
        if order.customer == "customer-1" and order.number == 2 and message.attempt < 4:
            raise ConnectionError("the bank does not answer")
        if message.attempt == 4:
            # If the other keys waited for this one, the test would time out here.
            await other_is_done.wait()
        done[order.customer].append(order.number)
        if len(done["customer-0"]) == 10:
            other_is_done.set()
        if sum(map(len, done.values())) == 60:
            all_are_done.set()

    async def work() -> None:
        ottla_cluster.send(topic, orders(60, 6))
        async with app, asyncio.timeout(LIMIT_S):
            await all_are_done.wait()

    asyncio.run(work())
    assert all(numbers == list(range(10)) for numbers in done.values())
    assert calls["customer-1", 2] == 4
    assert [reported for reported, _ in attempts] == [counted for _, counted in attempts]


def test_a_given_up_record_becomes_a_dead_letter(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    group = ottla_cluster.group()
    app = App(group, bootstrap=ottla_cluster.grpc)
    done = []

    @app.listen(topic, retry=Retry(5, QUICK.backoff, outage_timeout="0s"))
    def charge(order: Order) -> None:
        if order.number == 1:
            raise ValueError("no such article")
        done.append(order.number)

    async def work() -> list[ConsumerRecord]:
        ottla_cluster.send(topic, [*orders(4, 1), ("customer-0", "no JSON")])
        async with app:
            await ottla_cluster.until(lambda: len(done) == 3, timeout=LIMIT_S)
            return await asyncio.to_thread(ottla_cluster.read, f"{group}.dead-letters", 2)

    first, second = asyncio.run(work())
    assert done == [0, 2, 3]
    assert msgspec.json.decode(first.value or b"")["number"] == 1
    headers = dict(first.headers)
    assert headers["kafka_dlt-original-topic"] == topic.encode()
    assert headers["kafka_dlt-exception-message"] == b"no such article"
    assert headers["kafka_dlt-attempts"] == b"5"
    assert second.value == b"no JSON"


def test_a_restarted_app_resumes_where_it_stopped(ottla_cluster: Cluster) -> None:
    topic, group = ottla_cluster.topic(), ottla_cluster.group()
    done: list[int] = []
    well = False

    def made() -> App:
        app = App(group, bootstrap=ottla_cluster.grpc)

        @app.listen(topic, retry=Retry(attempts=1000, backoff=QUICK.backoff, in_memory=2))
        async def charge(order: Order) -> None:
            if order.number == 3 and not well:
                raise ConnectionError("the bank does not answer")
            done.append(order.number)

        return app

    async def work() -> None:
        nonlocal well
        ottla_cluster.send(topic, orders(10, 1))
        async with made():
            # It waits in the retry log with its key, so the group has no lag.
            await ottla_cluster.until(lambda: ottla_cluster.lag(group) == 0, timeout=LIMIT_S)
        assert done == [0, 1, 2]
        well = True
        async with made():
            await ottla_cluster.until(lambda: len(done) == 10, timeout=LIMIT_S)

    asyncio.run(work())
    assert done == list(range(10))


def test_a_topic_that_is_recreated_has_nothing_of_the_old_one(ottla_cluster: Cluster) -> None:
    group, topic = ottla_cluster.group(), ottla_cluster.topic()
    done: list[tuple[str, int]] = []

    def made(run: str) -> App:
        app = App(group, bootstrap=ottla_cluster.grpc)

        @app.listen(topic, retry=Retry(in_memory=1, backoff=Exponential("1h", "1h")))
        async def charge(order: Order) -> None:
            if run == "first":
                raise ConnectionError("the bank does not answer")
            done.append((run, order.number))

        return app

    async def work() -> None:
        ottla_cluster.send(topic, orders(3, 1))
        async with made("first"):
            await ottla_cluster.until(lambda: ottla_cluster.lag(group) == 0, timeout=LIMIT_S)
        async with Admin(ottla_cluster.grpc) as admin:
            await admin.delete_topic(topic)
        await asyncio.to_thread(ottla_cluster.topic, topic)
        await asyncio.to_thread(ottla_cluster.send, topic, orders(2, 1))
        async with made("second"):
            await ottla_cluster.until(lambda: len(done) == 2, timeout=LIMIT_S)

    asyncio.run(work())
    assert done == [("second", 0), ("second", 1)]
    stored = ottla_cluster.read(f"{group}.dead-letters", 3)
    letters = [read(each.offset, each.timestamp_ms, each.key, each.value, each.headers) for each in stored]
    assert [(letter.source.offset, letter.reason.attempts) for letter in letters] == [(0, 1), (1, 0), (2, 0)]


def test_a_group_of_another_program_is_left_alone(ottla_cluster: Cluster) -> None:
    group, theirs, ours = ottla_cluster.group(), ottla_cluster.topic(), ottla_cluster.topic()
    app = App(group, bootstrap=ottla_cluster.grpc)

    @app.listen(ours)
    async def charge(order: Order) -> None: ...

    async def work() -> None:
        async with Consumer(ottla_cluster.grpc, group_id=group, client_id="the-others") as other:
            await other.subscribe([theirs])
            while not other.assignment:
                await other.poll(0.1)
            async with app:
                raise AssertionError("it must not begin")

    with pytest.raises(AppError, match=f"already used for {theirs} \\(the-others\\)"):
        asyncio.run(work())


def test_a_retry_log_gets_the_partitions_of_its_topic(ottla_cluster: Cluster) -> None:
    topic, group = ottla_cluster.topic(), ottla_cluster.group()
    done: set[int] = set()

    def made() -> App:
        app = App(group, bootstrap=ottla_cluster.grpc)

        @app.listen(topic, retry=QUICK)
        async def charge(order: Order, message: Message) -> None:
            if message.attempt < 4:
                raise ConnectionError("the bank does not answer")
            done.add(message.partition)

        return app

    async def work() -> None:
        ottla_cluster.send(topic, orders(3, 1))
        async with made():
            await ottla_cluster.until(lambda: 0 in done, timeout=LIMIT_S)
        async with Admin(ottla_cluster.grpc) as admin:
            await admin.create_partitions(topic, 3, move_keys=True)
        # The fixture's own producer still knows only one partition.
        async with Producer(ottla_cluster.grpc) as producer:
            for key, order in orders(30, 10):
                await producer.send(topic, msgspec.json.encode(order), key=key.encode())
        async with made():
            await ottla_cluster.until(lambda: len(done) == 3, timeout=LIMIT_S)

    asyncio.run(work())


@pytest.mark.level("nightly")
def test_a_scheduled_function_runs_once_for_all_workers(ottla_cluster: Cluster) -> None:
    group, topic = ottla_cluster.group(), ottla_cluster.topic()
    runs: list[datetime] = []

    def worker() -> App:
        app = App(group, bootstrap=ottla_cluster.grpc)

        @app.every("1s")
        async def remind(due: datetime) -> None:
            runs.append(due)
            await app.send(topic, "pay!", delay="100ms")

        return app

    async def work() -> None:
        async with worker():
            async with worker():
                await ottla_cluster.until(lambda: len(runs) >= 3, timeout=LIMIT_S)
            seen = len(runs)
            # One worker has left, and the schedule continues.
            await ottla_cluster.until(lambda: len(runs) >= seen + 2, timeout=LIMIT_S)

    asyncio.run(work())
    assert len(set(runs)) == len(runs)
    assert all((later - earlier) % timedelta(seconds=1) == timedelta(0) for earlier, later in pairwise(runs))
    assert len(ottla_cluster.read(topic, len(runs))) == len(runs)
