"""The outbox and the copy of the dead letters continue after errors that SQLAlchemy does not wrap."""

import asyncio

import pytest
from sqlalchemy import Engine, event

from ottla import App, DeadLetter
from ottla.database import Database, DeadLetterTable, Outbox
from ottla.database.outage import repeat_until_cancelled
from ottla.simulator.loop import simulate
from ottla.test_cluster.cluster import Cluster
from tests.support.timeouts import LIMIT_S


class CannotConnectNowError(Exception):
    """Like asyncpg's error, which SQLAlchemy 2.0 does not wrap."""


def starting_up(engine: Engine) -> Database:
    """Return a database that refuses its first three connections."""
    errors = [CannotConnectNowError("the database system is starting up") for _ in range(3)]

    def connect(*_: object) -> None:
        if errors:
            raise errors.pop()

    engine.dispose()
    event.listen(engine, "do_connect", connect)
    return Database(engine)


def test_the_outbox_sends_after_an_error_of_the_driver(
    engine: Engine, database: Database, ottla_cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    topic = ottla_cluster.topic()
    with engine.begin() as connection:
        Outbox(database).add(connection, topic, "paid")
    outbox = Outbox(starting_up(engine), ottla_cluster.grpc)

    async def work() -> None:
        async with outbox.running():
            await ottla_cluster.until(lambda: ottla_cluster.read(topic), timeout=LIMIT_S / 2)

    asyncio.run(work())
    assert "cannot be sent because of an unexpected error" in caplog.text
    assert "CannotConnectNowError: the database system is starting up" in caplog.text


def test_dead_letters_are_copied_after_an_error_of_the_driver(
    engine: Engine, database: Database, ottla_cluster: Cluster
) -> None:
    topic = ottla_cluster.topic()
    app = App(ottla_cluster.group(), bootstrap=ottla_cluster.grpc, dead_letters=starting_up(engine))

    @app.listen(topic)
    async def handle() -> None:
        raise DeadLetter("wrong")

    async def work() -> None:
        async with app:
            await ottla_cluster.until(DeadLetterTable(database).find, timeout=LIMIT_S)

    ottla_cluster.send(topic, ["one"])
    asyncio.run(work())


@pytest.mark.parametrize("kind", [OSError, RuntimeError, asyncio.CancelledError])
def test_only_its_cancellation_ends_background_work(
    kind: type[BaseException], caplog: pytest.LogCaptureFixture
) -> None:
    errors = [kind() for _ in range(5)]

    async def fail() -> None:
        if errors:
            raise errors.pop()
        try:
            await asyncio.sleep(1000)
        finally:
            raise OSError("the cleanup fails, too")

    async def work() -> None:
        task = asyncio.create_task(repeat_until_cancelled("nothing is sent", fail))
        await asyncio.sleep(60)
        assert (errors, task.done()) == ([], False)
        task.cancel()
        await asyncio.wait([task], timeout=60)
        assert task.cancelled()

    simulate(work())
    assert caplog.text.count("because of an unexpected error") == (kind is not OSError)
