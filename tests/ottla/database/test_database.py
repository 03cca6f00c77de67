"""Where Ottla's tables live, and how they are created."""

import asyncio
import subprocess
import sys

import pytest
from sqlalchemy import Connection, Engine, create_engine, event, inspect
from sqlalchemy.ext.asyncio import create_async_engine

from ottla.database import Database
from ottla.database.errors import DatabaseError


def test_tables_can_be_created_concurrently(url: str) -> None:
    many = [Database(url) for _ in range(8)]

    async def work() -> None:
        await asyncio.gather(*(each.create_tables() for each in many))
        for each in many:
            await each.close()

    asyncio.run(work())
    engine = create_engine(url)
    assert set(inspect(engine).get_table_names()) == set(Database.metadata.tables)
    engine.dispose()


def test_an_asynchronous_url_or_an_engine_do_as_well(url: str) -> None:
    asynchronous = url.replace("sqlite:", "sqlite+aiosqlite:")

    async def work() -> None:
        engine = create_async_engine(asynchronous)
        for database in (Database(asynchronous), Database(engine)):
            await database.create_tables()
            assert await database.run(lambda connection: inspect(connection).has_table("ottla_inbox"))
            await database.close()
        await engine.dispose()

    asyncio.run(work())


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("sqlite://", "name a file"),
        ("sqlite+aiosqlite:///:memory:", "name a file"),
        ("orders.db", "must look like sqlite:///orders.db"),
        ("postgres://host/orders", "must look like sqlite:///orders.db"),
        ("postgresql+asyncpg://host/orders", "driver that is not installed"),
        ("mysql+pymysql://host/orders", "driver that is not installed|not in mysql"),
    ],
)
def test_an_unusable_database_is_reported_with_a_remedy(url: str, reason: str) -> None:
    with pytest.raises(DatabaseError, match=reason):
        Database(url)


def test_a_password_is_not_shown() -> None:
    assert "secret" not in str(Database("postgresql+psycopg://anna:secret@host/orders"))


def test_without_sqlalchemy_the_extra_is_named() -> None:
    program = "import sys; sys.modules['sqlalchemy'] = None; import ottla.database"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "pip install 'ottla[database]'" in done.stderr


def test_a_transaction_that_outlasts_its_engine_closes_its_connection(engine: Engine) -> None:
    """The thread of a cancelled call goes on while the program stops."""
    closed = []
    event.listen(engine, "close", lambda connection, _: closed.append(connection))

    def dispose(connection: Connection) -> object:
        engine.dispose()
        return connection.connection.dbapi_connection

    assert [asyncio.run(Database(engine).run(dispose))] == closed
