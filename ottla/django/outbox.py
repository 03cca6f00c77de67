"""The outbox in a transaction of Django. Its rows are sent by the relay of `ottla.database`."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from typing import Any

from django.db import DEFAULT_DB_ALIAS, connections
from django.db.models.functions import Now
from sqlalchemy import URL, Engine, create_engine, event, inspect
from sqlalchemy.exc import OperationalError

from ottla import database
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.common.durations import Duration
from ottla.common.threads import run_in_thread
from ottla.database import tables
from ottla.database.errors import DatabaseError
from ottla.database.outbox import check_name, record_columns
from ottla.django.transactions import SETUP, rows_in_transaction
from ottla.records.record import Header


class Outbox:
    """Sends records if, and only if, a transaction is committed: at least once, and in order for each key.

    ```python
    with transaction.atomic():
        order.save()
        outbox.add("orders", {"article": "apple"}, key="anna")
    ```

    `ottla.App("shop", lifespan=outbox.running)` sends them, in this process or another one.

    Args:
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        name: Services that share a database need different names, because each name has one sender.
        using: The alias of the database in `DATABASES`.

    Raises:
        DatabaseError: The name is invalid.
    """

    def __init__(
        self, bootstrap: BootstrapOrConfig = None, *, name: str = "default", using: str = DEFAULT_DB_ALIAS
    ) -> None:
        check_name(name)
        self._bootstrap = bootstrap
        self._name = name
        self._using = using

    def add(
        self,
        topic: str,
        value: Any,
        *,
        key: bytes | str | None = None,
        headers: Sequence[Header] = (),
        delay: Duration | None = None,
        deliver_at: datetime | None = None,
        ttl: Duration | None = None,
    ) -> None:
        """Add a record that is sent when the current transaction is committed. It also raises the errors of
        `ottla.database.Outbox.add`.

        Args:
            topic: The name of the topic.
            value: Bytes, text, None, or an object that is written as JSON.
            key: Records with the same key keep their order.
            headers: Pairs of a name and a value, which is bytes or None.
            delay: The same as a duration, such as "5m". It begins with this call.
            deliver_at: A time with a time zone, before which no consumer gets the record.
            ttl: As for `App.send`. It includes the time in the outbox.

        Raises:
            DatabaseError: It is called outside of `transaction.atomic`.
        """
        columns = record_columns(topic, value, key, headers, delay, deliver_at, ttl)
        rows = rows_in_transaction("OutboxRecord", self._using, "outbox.add")
        rows.create(name=self._name, added_at=Now(), **columns)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Send committed records during a block. If several processes do so, one sends and the others stand by."""
        async with self._sender() as sender, sender.running():
            yield

    async def drain(self) -> None:
        """Send the committed records; returns when only refused ones are left, and those that they hold back."""
        async with self._sender() as sender:
            await sender.drain()

    @asynccontextmanager
    async def _sender(self) -> AsyncIterator[database.Outbox]:
        # The settings are read only now, because Django's test runner replaces the name of the database.
        engine = _engine(self._using)
        try:
            await run_in_thread(lambda: _check_tables(engine))
            yield database.Outbox(database.Database(engine, create_tables=False), self._bootstrap, name=self._name)
        finally:
            await run_in_thread(engine.dispose)


def _check_tables(engine: Engine) -> None:
    """Raise DatabaseError if the migration has not run. The relay reports an outage of the database, and waits."""
    with suppress(OperationalError):
        if not inspect(engine).has_table(tables.outbox.name):
            raise DatabaseError(f"the database {engine.url.database} has no table {tables.outbox.name}: {SETUP}")


def _engine(using: str) -> Engine:
    """Return an engine for one of Django's databases. Raises DatabaseError if the relay cannot use it."""
    connection: Any = connections[using]
    name = str(connection.settings_dict["NAME"])
    if connection.vendor == "sqlite":
        if connection.is_in_memory_db():
            raise DatabaseError(
                f"the outbox needs its own connection, but DATABASES[{using!r}] is in memory: name a file, for tests "
                "with 'TEST': {'NAME': 'test.sqlite3'}"
            )
        return create_engine(URL.create("sqlite", database=name))
    if connection.vendor != "postgresql":
        raise DatabaseError(f"DATABASES[{using!r}] is {connection.display_name}: the outbox needs PostgreSQL or SQLite")
    engine = create_engine(URL.create(f"postgresql+{connection.Database.__name__}", database=name))

    @event.listens_for(engine, "do_connect")
    def add_parameters(_dialect: object, _record: object, _arguments: object, parameters: dict[str, Any]) -> None:
        # Like Django, ask for each connection: a backend may return a password that expires.
        parameters.update(_connection_parameters(connection))

    return engine


def _connection_parameters(connection: Any) -> dict[str, Any]:
    parameters: dict[str, Any] = connection.get_connection_params()
    for adapter in ("context", "cursor_factory"):
        parameters.pop(adapter, None)
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        parameters["options"] = f"{parameters.get('options', '')} -c role={role}"
    return parameters
