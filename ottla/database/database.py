"""Access to the database with Ottla's tables."""

import asyncio
import weakref
from collections.abc import Callable
from contextvars import copy_context
from typing import Concatenate

from sqlalchemy import URL, Connection, Engine, create_engine, func, make_url, select
from sqlalchemy.exc import ArgumentError
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine

from ottla.common.threads import ThreadPool, run_in_thread
from ottla.database import tables
from ottla.database.errors import DatabaseError
from ottla.migrations.sql_tables import convert_tables, require_todays_tables

SUPPORTED_BACKENDS = ("postgresql", "sqlite")
CREATION_LOCK = 0x6F74746C61
"""The advisory lock that is held while PostgreSQL's tables are created."""
THREADS_MAX = 4


class Database:
    """Accesses Ottla's tables in an SQLite or PostgreSQL database without blocking the event loop.

    Args:
        where: An SQLAlchemy URL, or your own engine. The connection is opened on first use.
        create_tables: Whether tables are created or converted on first use. False leaves that to migrations.

    Raises:
        DatabaseError: The URL is invalid, its driver is missing, or the database is not supported.
    """

    metadata = tables.metadata
    """The tables, for migrations: in Alembic's env.py, target_metadata = [Base.metadata, Database.metadata]."""

    def __init__(self, where: str | URL | Engine | AsyncEngine, *, create_tables: bool = True) -> None:
        self._owns_engine = isinstance(where, str | URL)
        self._engine = _engine(where) if isinstance(where, str | URL) else where
        self._may_create, self._has_tables = create_tables, False
        # Handlers may fill asyncio's default threads for minutes.
        self._threads = ThreadPool(THREADS_MAX, "ottla-database")
        _check(self._engine.url)
        if self._owns_engine and isinstance(self._engine, Engine):
            # Few programs call `close`, and Python warns about SQLite connections that are garbage collected.
            weakref.finalize(self, self._engine.dispose).atexit = False

    def __str__(self) -> str:
        """Return the URL without the password."""
        return self._engine.url.render_as_string(hide_password=True)

    async def create_tables(self) -> None:
        """Create the missing tables; several processes may do so at once.

        Ottla's own operations create the tables on first use, so they do not depend on this call.
        """
        await self._run(_create_tables)
        self._has_tables = True

    async def prepare(self) -> None:
        """Create the missing tables, unless that has been done. If it is left to migrations, refuse old tables."""
        if not self._has_tables:
            await self._run(_create_tables if self._may_create else require_todays_tables)
            self._has_tables = True

    async def run[**P, T](self, work: Callable[Concatenate[Connection, P], T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function in its own transaction. Raises the errors of the function, and SQLAlchemyError or OSError."""
        await self.prepare()
        return await self._run(work, *args, **kwargs)

    async def _run[**P, T](self, work: Callable[Concatenate[Connection, P], T], *args: P.args, **kwargs: P.kwargs) -> T:
        engine = self._engine
        if isinstance(engine, AsyncEngine):
            async with engine.begin() as connection:
                return await connection.run_sync(work, *args, **kwargs)

        def transaction() -> T:
            pool = engine.pool
            try:
                with engine.begin() as connection:
                    return work(connection, *args, **kwargs)
            finally:
                # This thread outlasts a cancelled call. `Engine.dispose` closes no connection that is in use.
                if engine.pool is not pool:
                    pool.dispose()

        return await asyncio.get_running_loop().run_in_executor(self._threads, copy_context().run, transaction)

    async def close(self) -> None:
        """Close the connections; an engine that was passed in is left open."""
        if not self._owns_engine:
            return
        if isinstance(self._engine, AsyncEngine):
            await self._engine.dispose()
        else:
            await run_in_thread(self._engine.dispose)


def _engine(where: str | URL) -> Engine | AsyncEngine:
    try:
        url = make_url(where)
        return create_async_engine(url) if url.get_dialect().is_async else create_engine(url)
    except ArgumentError as error:
        raise DatabaseError(
            f"the database's URL must look like sqlite:///orders.db or postgresql://user@host/name: {error}"
        ) from None
    except ImportError as error:
        raise DatabaseError(
            f"{url.drivername} needs a driver that is not installed ({error}); for PostgreSQL: pip install "
            f"'psycopg[binary]', and postgresql+psycopg://..."
        ) from None


def _check(url: URL) -> None:
    backend = url.get_backend_name()
    if backend not in SUPPORTED_BACKENDS:
        raise DatabaseError(f"Ottla's tables can be in {' or '.join(SUPPORTED_BACKENDS)}, not in {backend}")
    if backend == "sqlite" and (url.database in (None, "", ":memory:") or "memory" in str(url.query.get("mode"))):
        raise DatabaseError(
            f"{url} is in the memory of one connection, but Ottla uses several; name a file: sqlite:///orders.db"
        )


def _create_tables(connection: Connection) -> None:
    # Otherwise two processes could find the same table missing, and the second one would fail.
    if connection.dialect.name == "postgresql":
        connection.execute(select(func.pg_advisory_xact_lock(CREATION_LOCK)))
    elif not getattr(connection.connection.driver_connection, "in_transaction", False):
        connection.exec_driver_sql("BEGIN IMMEDIATE")
    convert_tables(connection)
    tables.metadata.create_all(connection)
