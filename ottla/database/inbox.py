"""Makes effects happen once: the message that caused an effect is recorded in the same transaction."""

from collections.abc import Generator
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any, Protocol, overload

from sqlalchemy import Connection, delete, select, tuple_
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession

from ottla.common.durations import Duration, milliseconds
from ottla.database.errors import DatabaseError
from ottla.database.sessions import Asynchronous, Blocking, present
from ottla.database.tables import add_new, inbox

PURGE_EVERY = 100
"""Old rows are deleted once per this many messages."""
MAX_ROWS_PER_PURGE = 200
"""The maximum number of rows that one purge deletes. It exceeds the rows added between two purges, so that purging
keeps up.
"""


class Received(Protocol):
    """A message: an `ottla.Message`, an `ottla.ConsumerRecord`, or any object with an id."""

    @property
    def id(self) -> str:
        """The message's permanent id, up to 400 characters."""


class Inbox:
    """Tells whether a message is received for the first time, so that its effect happens once.

    ```python
    async with Session.begin() as session:
        if await inbox.first_time(session, message):
            session.add(Payment(...))
    ```

    Args:
        group: The consumer group of the handlers.
        keep: How long a message is remembered. This must exceed the time after which it may be delivered again: through
            retries, an outage, or a redriven dead letter.
    """

    def __init__(self, group: str, *, keep: Duration = "7d") -> None:
        self._group = group
        self._keep = timedelta(milliseconds=milliseconds(keep, "Inbox(keep)"))
        self._calls = count()

    @overload
    def first_time(self, session: Blocking, message: Received) -> bool: ...

    @overload
    def first_time(self, session: Asynchronous, message: Received) -> "PendingCheck": ...

    def first_time(self, session: Blocking | Asynchronous, message: Received) -> "bool | PendingCheck":
        """Return whether the message has had no effect yet, and record it in the session's transaction.

        If another transaction processes the same message, this waits for its end.

        Args:
            session: The session or connection of the transaction. With an asynchronous one, await the result.
            message: The message, or any object with its `id`.
        """
        current = present(session)
        if isinstance(current, AsyncSession | AsyncConnection):
            return PendingCheck(self, current, message)
        connection = current if isinstance(current, Connection) else current.connection()
        now = datetime.now(UTC)
        if next(self._calls) % PURGE_EVERY == 0:
            self._purge(connection, now - self._keep)
        return add_new(connection, inbox, group_id=self._group, message_id=message.id, seen_at=now)

    def _purge(self, connection: Connection, before: datetime) -> None:
        """Delete some old rows, except those that another transaction is deleting."""
        key = inbox.primary_key.columns
        old = (
            select(*key)
            .where(inbox.c.group_id == self._group, inbox.c.seen_at < before)
            .order_by(inbox.c.seen_at)
            .limit(MAX_ROWS_PER_PURGE)
            .with_for_update(skip_locked=True)
        )
        connection.execute(delete(inbox).where(tuple_(*key).in_(old)))


class PendingCheck:
    """The awaitable result of `first_time`. Using it without `await` raises an error, so that no effect
    happens twice.
    """

    def __init__(self, inbox: Inbox, session: AsyncSession | AsyncConnection, message: Received) -> None:
        self._inbox = inbox
        self._session = session
        self._message = message

    def __await__(self) -> Generator[Any, None, bool]:
        """Return whether the message is received for the first time."""
        return self._session.run_sync(self._inbox.first_time, self._message).__await__()

    def __bool__(self) -> bool:
        raise DatabaseError("the session is asynchronous: write `if await inbox.first_time(...)`")
