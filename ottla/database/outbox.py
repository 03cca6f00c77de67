"""Transactional outbox: records are written in a database transaction, and sent once it is committed."""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
from sqlalchemy import Connection, insert
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session
from sqlalchemy.orm import registry

from ottla.client.records import checked_headers_size
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.tracing.context import tracing
from ottla.common.concurrency import wait_for_futures
from ottla.common.durations import Duration
from ottla.database import tables
from ottla.database.database import Database
from ottla.database.errors import DatabaseError
from ottla.database.sessions import Blocking
from ottla.payloads.encoding import encode, encode_key
from ottla.records.record import Header
from ottla.retries.core.expiry import expiry_header
from ottla.retries.core.forwarded_headers import without_forwarded
from ottla.retries.core.message_id import OUTBOX_ID

if TYPE_CHECKING:
    from ottla.database.relay import Relay

log = logging.getLogger("ottla")


class Outbox:
    """Sends records if, and only if, a transaction is committed: at least once, and in order for each key.

    ```python
    outbox = Outbox(Database("sqlite:///orders.db"))

    with Session.begin() as session:
        session.add(order)
        outbox.add(session, "orders", {"article": "apple"}, key="anna")
    ```

    `outbox.run` sends them, in this process or another one.

    Args:
        database: The database that the sessions write to.
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        name: Services that share a database need different names, because each name has one sender.

    Raises:
        DatabaseError: The name is invalid.
    """

    def __init__(self, database: Database, bootstrap: BootstrapOrConfig = None, *, name: str = "default") -> None:
        check_name(name)
        self._name = name
        self._database = database
        self._bootstrap = bootstrap

    def add(
        self,
        session: Blocking | AsyncSession | async_scoped_session[Any],
        topic: str,
        value: Any,
        *,
        key: bytes | str | None = None,
        headers: Sequence[Header] = (),
        delay: Duration | None = None,
        deliver_at: datetime | None = None,
        ttl: Duration | None = None,
    ) -> None:
        """Add a record that is sent when the session's transaction is committed.

        Args:
            session: The session or connection of the transaction. With an AsyncConnection, call `await
                connection.run_sync(outbox.add, topic, value)`.
            topic: The name of the topic.
            value: Bytes, text, None, or an object that is written as JSON.
            key: Records with the same key keep their order.
            headers: Pairs of a name and a value, which is bytes or None.
            delay: The same as a duration, such as "5m". It begins with this call.
            deliver_at: A time with a time zone, before which no consumer gets the record.
            ttl: As for `App.send`. It includes the time in the outbox.

        Raises:
            PayloadError: The value or key cannot be encoded.
            DatabaseError: The topic has no name, or the session is an AsyncConnection.
            DurationError: A duration is invalid.
            TypeError: A header's value is not bytes or None, or the key would get JSON's quotes, as a UUID would.
        """
        columns = record_columns(topic, value, key, headers, delay, deliver_at, ttl)
        row = {"name": self._name, "added_at": datetime.now(UTC), **columns}
        if isinstance(session, AsyncConnection):
            raise DatabaseError("with an AsyncConnection, write `await connection.run_sync(outbox.add, topic, value)`")
        if isinstance(session, Connection):
            session.execute(insert(tables.outbox).values(row))
        else:
            session.add(_Row(**row))

    async def run(self) -> None:
        """Send committed records until cancelled. If several processes run this, one sends and the others stand by.

        No error ends it: it logs the error and tries again.
        """
        await self._relay().run()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run `run` during a block: `async with outbox.running():`, or `ottla.App("billing",
        lifespan=outbox.running)`.
        """
        try:
            # Handlers that start in the block need the tables.
            await self._database.prepare()
        except Exception as error:  # noqa: BLE001 - a driver may raise anything in an outage, and `run` tries again
            log.warning("the tables in %s cannot be created yet: %r", self._database, error)
        # No task group: it would wrap the errors of the caller's block. The task is awaited below.
        task = asyncio.create_task(self.run())  # noqa: TID251
        try:
            yield
        finally:
            task.cancel()
            await wait_for_futures([task])
        if not task.cancelled():
            task.result()

    async def drain(self) -> None:
        """Send the committed records; returns when only refused ones are left, and those that they hold back."""
        await self._relay().drain()

    def _relay(self) -> Relay:
        # Programs that only add records do not need a client of the cluster.
        from ottla.database.relay import Relay

        return Relay(self._database, self._bootstrap, self._name)


def check_name(name: object) -> None:
    """Raise DatabaseError unless an outbox may have this name."""
    if not isinstance(name, str) or not 0 < len(name) <= tables.OUTBOX_NAME_MAX:
        raise DatabaseError(
            f"Outbox(name={name!r}) is invalid: use 1 to {tables.OUTBOX_NAME_MAX} characters, such as 'billing'"
        )


def record_columns(
    topic: str,
    value: Any,
    key: bytes | str | None,
    headers: Sequence[Header],
    delay: Duration | None,
    deliver_at: datetime | None,
    ttl: Duration | None,
) -> dict[str, Any]:
    """Return the columns of an outbox row that hold the record. Parameters and errors are those of `Outbox.add`."""
    if not isinstance(topic, str) or not topic:
        raise DatabaseError(f"the topic {topic!r} has no name: pass one such as 'orders' to outbox.add")
    checked_headers_size(headers)
    headers = without_forwarded(headers)
    if tracing.is_active:
        headers = tracing.headers(topic, headers)
    deliver_at_ms = _deliver_at_ms(deliver_at, delay)
    if ttl is not None:
        headers = [*headers, expiry_header(max(time.time_ns() // 1_000_000, deliver_at_ms or 0), ttl, "add(ttl)")]
    return {
        "topic": topic,
        "key": encode_key(key),
        "value": encode(value),
        "headers": msgspec.json.encode([*headers, (OUTBOX_ID, uuid4().hex.encode())]).decode(),
        "deliver_at_ms": deliver_at_ms,
    }


def _deliver_at_ms(deliver_at: datetime | None, delay: Duration | None) -> int | None:
    if deliver_at is None and delay is None:
        return None
    # As above.
    from ottla.client.delayed.due import DeliveryTime

    due = DeliveryTime.of(deliver_at, delay)
    assert due is not None
    return due.wall_ms(time.time_ns() // 1_000_000)


class _Row:
    """An outbox row that is written with the session's other objects."""

    def __init__(self, **columns: Any) -> None:
        for name, value in columns.items():
            setattr(self, name, value)


registry(metadata=tables.metadata).map_imperatively(_Row, tables.outbox)
