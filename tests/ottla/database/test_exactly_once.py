"""From an outbox through a topic to an inbox, each order has exactly one effect, whatever crashes on the way."""

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest
from sqlalchemy import Column, Engine, Integer, MetaData, Table, create_engine, insert, select
from sqlalchemy.exc import OperationalError, SQLAlchemyError
from sqlalchemy.orm import Session

from ottla import App, DeadLetter, Exponential, Message, Retry, RetryTopics
from ottla.database import Database, Inbox, Outbox, relay, waiting
from ottla.test_cluster.cluster import Cluster
from ottla.testing import TestApp
from tests.ottla.database.postgres import Postgres
from tests.support.timeouts import LIMIT_S

metadata = MetaData()
orders = Table("orders", metadata, Column("number", Integer, nullable=False))
payments = Table("payments", metadata, Column("number", Integer, nullable=False))
CRASHES = 4
SOON = Exponential("50ms", "500ms")


class Shop:
    """Writes orders with an outbox, and charges them with an inbox."""

    def __init__(self, engine: Engine, outbox: Outbox, topic: str = "orders") -> None:
        metadata.create_all(engine)
        self._engine = engine
        self._outbox = outbox
        self._topic = topic
        self._inbox = Inbox("billing")

    def order(self, number: int) -> None:
        with Session(self._engine) as session, session.begin():
            session.execute(insert(orders).values(number=number))
            self._outbox.add(session, self._topic, str(number), key=f"customer-{number % 10}")

    def charge(self, message: Message) -> None:
        with Session(self._engine) as session, session.begin():
            if self._inbox.first_time(session, message):
                session.execute(insert(payments).values(number=int(message.value or b"")))

    def has_more(self, table: Table, count: int) -> bool:
        return len(self.numbers(table)) > count

    def numbers(self, table: Table) -> list[int]:
        with Session(self._engine) as session:
            return sorted(session.scalars(select(table.c.number)))


def lost_commits(monkeypatch: pytest.MonkeyPatch, count: int) -> Callable[[], int]:
    """Make the relay's transaction fail `count` times after its records were sent. Returns a function that gives the
    number of remaining failures.
    """
    settle, left = waiting.settle, [count]

    def crash(*arguments: object) -> None:
        if left[0]:
            left[0] -= 1
            raise OperationalError("COMMIT", {}, OSError("the database has crashed"))
        settle(*arguments)

    monkeypatch.setattr(relay, "settle", crash)
    return lambda: left[0]


def test_records_that_the_outbox_sends_again_have_no_second_effect(
    engine: Engine, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    outbox = Outbox(database)
    app = App("billing", lifespan=outbox.running)
    shop = Shop(engine, outbox)
    app.listen("orders")(shop.charge)
    left = lost_commits(monkeypatch, 2)
    with TestApp(app) as test:
        for number in range(20):
            shop.order(number)
        test.settle()
        assert left() == 0
        assert len(test.read("orders")) > 20, "some were sent twice"
    assert shop.numbers(payments) == list(range(20))


@pytest.mark.parametrize("retry", [Retry(attempts=3, backoff=SOON), RetryTopics(attempts=3, backoff=SOON)])
def test_retries_and_redrives_after_the_commit_have_no_second_effect(
    engine: Engine, database: Database, retry: Retry | RetryTopics
) -> None:
    outbox = Outbox(database)
    app, attempts = App("billing", lifespan=outbox.running), Counter[int]()
    shop = Shop(engine, outbox)

    @app.listen("orders", retry=retry)
    def charge(message: Message) -> None:
        shop.charge(message)
        attempts[int(message.value or b"")] += 1
        raise DeadLetter("wrong") if message.attempt == 3 else ConnectionError("the mail server is down")

    with TestApp(app) as test:
        shop.order(1)
        test.send("orders", [("ben", "2")])
        test.settle()
        expected = 3
        if isinstance(retry, Retry):
            assert test.redrive() == 2
            test.settle()
            expected = 6
    assert attempts == {1: expected, 2: expected}
    assert shop.numbers(payments) == [1, 2]


@pytest.mark.level("nightly")
@pytest.mark.needs("postgresql")
def test_each_order_is_charged_once_though_the_database_crashes(ottla_cluster: Cluster) -> None:
    server = Postgres.found()
    server.start()
    url, topic = server.database(), ottla_cluster.topic(partitions=2)
    engine = create_engine(url, pool_pre_ping=True)
    database = Database(url)
    outbox = Outbox(database, ottla_cluster.grpc)
    shop = Shop(engine, outbox, topic)
    app = App(ottla_cluster.group(), bootstrap=ottla_cluster.grpc, lifespan=outbox.running)
    app.listen(topic, retry=Retry(backoff=SOON))(shop.charge)

    async def order(stop: asyncio.Event) -> None:
        number = 0
        while not stop.is_set():
            number += 1
            try:
                await asyncio.to_thread(shop.order, number)
            except SQLAlchemyError:
                # The order may have been committed anyway; the table decides.
                await asyncio.sleep(0.02)

    async def work() -> None:
        stop = asyncio.Event()
        async with app:
            ordering = asyncio.create_task(order(stop))
            for _ in range(CRASHES):
                paid = len(await asyncio.to_thread(shop.numbers, payments))
                await ottla_cluster.until(partial(shop.has_more, payments, paid + 30), timeout=LIMIT_S)
                await asyncio.to_thread(server.stop)
                await asyncio.to_thread(server.start)
            stop.set()
            await ordering
            await ottla_cluster.until(lambda: set(shop.numbers(payments)) == set(shop.numbers(orders)), timeout=LIMIT_S)
            await outbox.drain()
            await ottla_cluster.until(lambda: ottla_cluster.lag(app.group) == 0, timeout=LIMIT_S)
        await database.close()

    try:
        asyncio.run(work())
        assert shop.numbers(payments) == shop.numbers(orders)
    finally:
        engine.dispose()
        server.remove()
