"""Makes effects happen once: the message that caused an effect is recorded in the same transaction."""

from collections.abc import Generator
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any, Protocol, overload

from sqlalchemy import Connection, delete, func, select, tuple_
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession

from ottla.common.durations import Duration, milliseconds
from ottla.database.errors import DatabaseError
from ottla.database.sessions import Asynchronous, Blocking, present
from ottla.database.tables import add_new, inbox
from ottla.migrations.sql_tables import OldInboxRows, explaining_old_inbox

PURGE_EVERY = 100
"""Old rows are deleted once per this many messages."""
MAX_ROWS_PER_PURGE = 200
"""The maximum number of rows that one purge deletes. It exceeds the rows added between two purges, so that purging
keeps up.
"""
CATCH_UP = timedelta(hours=1)
"""Rows age against the newest row that is this old, not against the clock. After a pause of any length, the messages
whose offsets were not committed therefore still find their rows.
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
        keep: How long a message is remembered. A pause of the group forgets nothing before it has caught up. Choose
            a longer time if you reset offsets or redrive messages that may have had their effect this long ago.
    """

    def __init__(self, group: str, *, keep: Duration = "7d") -> None:
        self._group = group
        self._keep = timedelta(milliseconds=milliseconds(keep, "Inbox(keep)"))
        self._calls = count()
        self._old_rows = OldInboxRows(inbox, group)

    @overload
    def first_time(self, session: Blocking, message: Received) -> bool: ...

    @overload
    def first_time(self, session: Asynchronous, message: Received) -> PendingCheck: ...

    def first_time(self, session: Blocking | Asynchronous, message: Received) -> bool | PendingCheck:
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
        # The insert comes first: SQLite does not wait for its write lock in a transaction that has already read.
        with explaining_old_inbox(connection):
            is_new = add_new(connection, inbox, group_id=self._group, message_id=message.id, seen_at=now)
        if next(self._calls) % PURGE_EVERY == 0:
            self._purge(connection, now)
        return is_new and not self._old_rows.has_message(connection, message)

    def _purge(self, connection: Connection, now: datetime) -> None:
        """Delete some old rows, except those that another transaction is deleting."""
        own = inbox.c.group_id == self._group
        newest = connection.scalar(select(func.max(inbox.c.seen_at)).where(own, inbox.c.seen_at < now - CATCH_UP))
        if newest is None:
            return
        key = inbox.primary_key.columns
        old = (
            select(*key)
            .where(own, inbox.c.seen_at < newest - self._keep)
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
