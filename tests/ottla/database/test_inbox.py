"""A redelivered message has no second effect, even with concurrent workers."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from threading import Barrier, Thread

import pytest
from sqlalchemy import Column, Engine, Integer, MetaData, Table, func, insert, select
from sqlalchemy.exc import OperationalError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from ottla.app.handlers.message import Message
from ottla.database import Inbox
from ottla.database.errors import DatabaseError
from ottla.database.inbox import MAX_ROWS_PER_PURGE, PURGE_EVERY
from ottla.database.tables import inbox as table

payments = Table("payments", MetaData(), Column("number", Integer, nullable=False))


def message(offset: int, topic: str = "orders") -> Message:
    """Return a message as a handler receives it."""
    return Message(topic, 0, offset, None, b"", (), 0, 1)


def asynchronous(url: str) -> str:
    """Return the asyncio URL of the same database; psycopg supports both modes with one URL."""
    return url.replace("sqlite:", "sqlite+aiosqlite:")


def test_first_time_is_true_once_per_message(engine: Engine) -> None:
    inbox = Inbox("billing")
    with Session(engine) as session, session.begin():
        assert inbox.first_time(session, message(1))
        assert not inbox.first_time(session, message(1))
    with engine.begin() as connection:
        assert not inbox.first_time(connection, message(1))
        assert inbox.first_time(connection, message(2))
        assert inbox.first_time(connection, message(1, "returns"))
        assert Inbox("shipping").first_time(connection, message(1))


def test_a_scoped_session_is_accepted(engine: Engine) -> None:
    session = scoped_session(sessionmaker(engine))
    assert Inbox("billing").first_time(session, message(1))
    session.commit()
    assert not Inbox("billing").first_time(session, message(1))
    session.remove()


def test_a_rolled_back_message_counts_as_new(engine: Engine) -> None:
    inbox = Inbox("billing")
    with Session(engine) as session:
        assert inbox.first_time(session, message(1))
        session.rollback()
        assert inbox.first_time(session, message(1))


def test_the_same_with_asyncio(url: str, engine: Engine) -> None:
    inbox = Inbox("billing")

    async def work() -> None:
        made = create_async_engine(asynchronous(url))
        async with AsyncSession(made) as session, session.begin():
            assert await inbox.first_time(session, message(1))
            with pytest.raises(DatabaseError, match="write `if await"):
                assert inbox.first_time(session, message(1))
        async with made.begin() as connection:
            assert not await inbox.first_time(connection, message(1))
        await made.dispose()

    asyncio.run(work())


def test_workers_with_the_same_messages_have_one_effect_for_each(engine: Engine) -> None:
    count, workers = 40, 4
    together = Barrier(workers)
    inbox = Inbox("billing")

    def handle(number: int) -> None:
        with Session(engine) as session, session.begin():
            if inbox.first_time(session, message(number)):
                session.execute(insert(payments).values(number=number))

    def work() -> None:
        for number in range(count):
            together.wait()
            while True:
                try:
                    handle(number)
                except OperationalError:
                    # SQLite does not wait forever; an app calls the handler again, too.
                    continue
                break

    payments.create(engine)
    threads = [Thread(target=work) for _ in range(workers)]
    for each in threads:
        each.start()
    for each in threads:
        each.join()
    assert _numbers(engine) == list(range(count))


def test_old_rows_are_deleted_during_use(engine: Engine) -> None:
    old = datetime.now(UTC) - timedelta(days=8)
    with engine.begin() as connection:
        numbers = range(MAX_ROWS_PER_PURGE + 1)
        rows = [{"group_id": "billing", "message_id": f"old-{n:04}", "seen_at": old} for n in numbers]
        rows.append({"group_id": "billing", "message_id": "recent", "seen_at": datetime.now(UTC) - timedelta(hours=2)})
        connection.execute(insert(table), rows)
    inbox = Inbox("billing", keep=timedelta(days=7))
    with engine.begin() as connection:
        assert inbox.first_time(connection, message(1000))
        left = connection.scalars(select(table.c.message_id).order_by("message_id")).all()
        assert set(left) == {f"old-{MAX_ROWS_PER_PURGE:04}", message(1000).id, "recent"}
        for number in range(PURGE_EVERY):
            assert inbox.first_time(connection, message(2000 + number))
        assert connection.scalar(select(func.count()).select_from(table)) == PURGE_EVERY + 2


def test_a_message_that_returns_after_a_long_pause_is_still_known(engine: Engine) -> None:
    before_the_pause = datetime.now(UTC) - timedelta(days=30)
    with engine.begin() as connection:
        connection.execute(insert(table).values(group_id="billing", message_id=message(0).id, seen_at=before_the_pause))
        inbox = Inbox("billing")
        assert all(inbox.first_time(connection, message(1 + number)) for number in range(2 * PURGE_EVERY))
        assert not inbox.first_time(connection, message(0))


def _numbers(engine: Engine) -> Sequence[int]:
    with engine.connect() as connection:
        return connection.scalars(select(payments.c.number).order_by("number")).all()
