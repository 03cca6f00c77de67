"""While a `TestApp` is open, everything that Ottla sends reaches its in-memory cluster and nothing else."""

import asyncio
import socket
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from threading import Thread
from types import SimpleNamespace

import pytest
from sqlalchemy import create_engine

import ottla
from ottla import App, Message
from ottla.client.errors import NoBrokerError, OtherClusterError
from ottla.common.clock import real_time
from ottla.database import Database, Outbox
from ottla.errors import ErrorCode
from ottla.test_cluster.cluster import Cluster
from ottla.testing import TestApp, running_apps
from ottla.testing.memory_channels import NotSimulatedError
from tests.support.refusals import raises_code


@pytest.fixture(autouse=True)
def real_cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Listen at the default bootstrap address, and check that no client has connected."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        monkeypatch.setenv("OTTLA_BOOTSTRAP", f"127.0.0.1:{server.getsockname()[1]}")
        server.setblocking(False)
        yield server
        with pytest.raises(BlockingIOError):
            server.accept()


def values(test: TestApp, topic: str) -> list[bytes | None]:
    return [each.value for each in test.read(topic)]


def test_an_outbox_sends_to_the_in_memory_cluster(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path}/shop.db"
    engine, outbox = create_engine(url), Outbox(Database(url))
    app = App("billing", lifespan=outbox.running)

    @app.listen("orders")
    def charge(order: str) -> None:
        with engine.begin() as connection:
            outbox.add(connection, "payments", f"paid {order}", key="ann")

    with TestApp(app) as test:
        test.send("orders", [("ann", "apples"), ("ann", "pears")])
        test.settle()
        assert values(test, "payments") == [b"paid apples", b"paid pears"]
    engine.dispose()


def test_an_outbox_sends_delayed_records(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path}/shop.db"
    engine, outbox = create_engine(url), Outbox(Database(url))
    app = App("billing", lifespan=outbox.running)

    @app.listen("orders")
    def charge(order: str) -> None:
        with engine.begin() as connection:
            outbox.add(connection, "reminders", "late", delay="1h")
            outbox.add(connection, "reminders", "soon", deliver_at=datetime.now(UTC) + timedelta(minutes=5))

    with TestApp(app) as test:
        test.send("orders", ["apples"])
        test.advance("4m")
        assert not values(test, "reminders")
        test.advance("1m")
        assert values(test, "reminders") == [b"soon"]
        test.advance("1h")
        assert values(test, "reminders") == [b"soon", b"late"]
    engine.dispose()


def test_producers_of_handlers_send_to_the_in_memory_cluster() -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(order: str) -> None:
        async with ottla.Producer() as producer:
            await producer.send("payments", b"awaited", key=order.encode())

    @app.listen("returns")
    def refund(_: str) -> None:
        with ottla.sync.Producer() as producer:
            producer.send("payments", b"blocking")

    with TestApp(app) as test:
        test.send("orders", ["apples"])
        test.send("returns", ["pears"])
        test.settle()
        assert sorted(each or b"" for each in values(test, "payments")) == [b"awaited", b"blocking"]


def test_a_producer_that_a_module_keeps_works_in_several_tests() -> None:
    app = App("billing")

    @cache
    def producer() -> ottla.sync.Producer:
        return ottla.sync.Producer()

    @app.listen("orders")
    def charge(order: str) -> None:
        producer().send("payments", order.encode())

    for order in ("apples", "pears", "plums"):
        with TestApp(app) as test:
            test.send("orders", [order])
            test.settle()
            assert values(test, "payments") == [order.encode()]
    with TestApp(app):
        producer().close()


def test_the_time_of_a_slow_handler_does_not_count_against_its_producer(monkeypatch: pytest.MonkeyPatch) -> None:
    """The handler moves the real time forward, by more than a producer may take to deliver."""
    app, skipped_s = App("billing"), [0.0]
    clock = SimpleNamespace(monotonic=lambda: real_time.monotonic() + skipped_s[0])
    monkeypatch.setattr(running_apps, "real_time", clock)
    producer = cache(lambda: ottla.sync.Producer(linger_ms=50))

    @app.listen("orders")
    async def charge(order: str) -> None:
        for step_s in (0, 2 * running_apps.SENDER_S):
            skipped_s[0] += step_s
            for _ in range(3):
                await asyncio.sleep(0.002)
        await asyncio.to_thread(lambda: producer().send("payments", order.encode()))

    with TestApp(app) as test:
        test.send("orders", ["apples"])
        test.settle()
        found = values(test, "payments")
        producer().close()
    assert found == [b"apples"]


def test_a_delayed_record_arrives_at_its_simulated_time() -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(order: str) -> None:
        async with ottla.Producer() as producer:
            await producer.send("reminders", order.encode(), delay=timedelta(hours=1))
            await producer.send("reminders", b"later", deliver_at=datetime.now(UTC) + timedelta(hours=2))

    with TestApp(app) as test:
        test.send("orders", ["apples"])
        test.advance("59m")
        assert values(test, "reminders") == []
        test.advance("2m")
        assert values(test, "reminders") == [b"apples"]
        test.settle()
        assert values(test, "reminders") == [b"apples", b"later"]


def test_topics_are_created_in_the_in_memory_cluster() -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(_: str) -> None: ...

    with TestApp(app) as test, ottla.sync.Admin() as admin:
        admin.create_topic("payments", partitions=3)
        assert len(admin.topics(["payments"])[0].partitions) == 3
        with raises_code(ErrorCode.TOPIC_ALREADY_EXISTS, ottla.BrokerError):
            admin.create_topic("payments")
        with pytest.raises(NotSimulatedError, match="ottla_cluster"):
            admin.delete_topic("payments")
        test.settle()


@pytest.mark.parametrize("group", [None, "other"])
def test_a_consumer_says_what_to_use_instead(group: str | None) -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(_: str) -> None: ...

    def consume() -> None:
        with ottla.sync.Consumer(group_id=group) as consumer:
            if group is None:
                consumer.assign([("orders", 0)])
            else:
                consumer.subscribe(["orders"])
            consumer.poll(60)

    with TestApp(app), pytest.raises(NotSimulatedError, match="ottla_cluster"):
        consume()


def test_a_table_says_what_to_use_instead() -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(_: str) -> None: ...

    with TestApp(app), pytest.raises(NotSimulatedError, match="ottla_cluster"):
        ottla.sync.Table("orders").start()


def test_a_client_that_was_connected_before_is_refused() -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(_: str) -> None: ...

    async def work() -> None:
        async with ottla.Admin("127.0.0.1:1") as admin:
            with pytest.raises(NoBrokerError):
                await admin.topics()
            async with TestApp(app):
                with pytest.raises(OtherClusterError, match="before a TestApp was opened"):
                    await admin.topics()
            with pytest.raises(NoBrokerError):
                await admin.topics()

    asyncio.run(work())


def test_apps_that_are_open_at_the_same_time_share_a_cluster() -> None:
    shop, billing, paid = App("shop"), App("billing"), list[str]()

    @shop.listen("orders", to="payments")
    async def order(value: str) -> str:
        return f"pay for {value}"

    @billing.listen("payments")
    async def pay(value: str, message: Message) -> None:
        if message.attempt == 1:
            raise ConnectionError("closed")
        paid.append(value)

    with TestApp(shop) as test, TestApp(billing):
        test.send("orders", ["apples"])
        test.settle()
    assert paid == ["pay for apples"]
    with TestApp(billing) as alone:
        assert alone.read("payments") == []


def test_requests_are_answered_by_the_handlers_of_the_test() -> None:
    app = App("billing")

    @app.listen("questions", reply=True)
    async def answer(value: str) -> str:
        return value.upper()

    with TestApp(app) as test:
        assert test.run(app.request("questions", "price", str)) == "PRICE"
        test.run(app.send("questions", "again"))
        test.settle()
        assert values(test, "questions") == [b"price", b"again"]


def test_threads_of_the_program_are_covered_too() -> None:
    app = App("billing")

    @app.listen("orders")
    async def charge(_: str) -> None: ...

    def send() -> None:
        with ottla.sync.Producer() as producer:
            producer.send_and_wait("payments", b"of a thread")

    with TestApp(app) as test:
        thread = Thread(target=send)
        thread.start()
        thread.join()
        assert values(test, "payments") == [b"of a thread"]


def test_the_cluster_of_the_fixture_can_be_used_at_the_same_time(ottla_cluster: Cluster) -> None:
    app, topic = App("billing"), ottla_cluster.topic()

    @app.listen(topic)
    async def charge(_: str) -> None: ...

    with TestApp(app) as test:
        test.send(topic, ["in memory"])
        ottla_cluster.send(topic, ["on nodes"])
        test.settle()
        assert [each.value for each in ottla_cluster.read(topic, 1)] == [b"on nodes"]
        assert values(test, topic) == [b"in memory"]
