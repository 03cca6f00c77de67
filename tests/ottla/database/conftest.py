"""Each test has a database of its own, once in SQLite and once in PostgreSQL."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from sqlalchemy import Engine, create_engine

from ottla.database import Database
from tests.ottla.database.postgres import Postgres


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """A server that the tests of a process share."""
    server = Postgres.found()
    server.start()
    yield server
    server.remove()


@pytest.fixture(
    params=["sqlite", pytest.param("postgresql", marks=[pytest.mark.level("nightly"), pytest.mark.needs("postgresql")])]
)
def url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """The URL of an empty database."""
    if request.param == "sqlite":
        return f"sqlite:///{tmp_path}/test.db"
    server: Postgres = request.getfixturevalue("postgres")
    return server.database()


@pytest.fixture
def database(url: str) -> Iterator[Database]:
    """Ottla's `Database` for that URL, with its tables created."""
    made = Database(url)
    asyncio.run(made.create_tables())
    yield made
    asyncio.run(made.close())


@pytest.fixture
def engine(url: str, database: Database) -> Iterator[Engine]:
    """The program's own engine for the database that has Ottla's tables."""
    made = create_engine(url)
    yield made
    made.dispose()
