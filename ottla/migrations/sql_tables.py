"""Old forms of Ottla's tables in a user's database.

Up to level 2, `ottla_outbox` had no `name`, and at first no `deliver_at_ms`. Before formats had versions, the key of
`ottla_inbox` was a message's position. Its id cannot be computed from that, so such a row gets the position as its id,
and is found by it. A row with an empty id says when its group's rows were converted, and is purged after them.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC
from weakref import WeakSet

from sqlalchemy import Connection, Engine, Table, inspect, select
from sqlalchemy.exc import DBAPIError

from ottla.errors import ErrorCode, OttlaError

_POSITION = "topic || '/' || partition || '/' || record_offset"
_INBOX = {
    "postgresql": (
        "ALTER TABLE ottla_inbox ADD COLUMN message_id VARCHAR(400)",
        f"UPDATE ottla_inbox SET message_id = {_POSITION}",
        "ALTER TABLE ottla_inbox DROP topic, DROP partition, DROP record_offset",
        "ALTER TABLE ottla_inbox ADD PRIMARY KEY (group_id, message_id)",
    ),
    "sqlite": (
        (
            "CREATE TABLE ottla_inbox_new (group_id VARCHAR(255) NOT NULL, message_id VARCHAR(400) NOT NULL, "
            "seen_at DATETIME NOT NULL, PRIMARY KEY (group_id, message_id))"
        ),
        f"INSERT INTO ottla_inbox_new SELECT group_id, {_POSITION}, seen_at FROM ottla_inbox",
        "DROP TABLE ottla_inbox",
        "ALTER TABLE ottla_inbox_new RENAME TO ottla_inbox",
        "CREATE INDEX ottla_inbox_by_age ON ottla_inbox (group_id, seen_at)",
    ),
}
_MARK_GROUPS = (
    "INSERT INTO ottla_inbox (group_id, message_id, seen_at) "
    "SELECT group_id, '', CURRENT_TIMESTAMP FROM ottla_inbox GROUP BY group_id"
)
_OUTBOX_NAME = (
    "ALTER TABLE ottla_outbox ADD COLUMN name VARCHAR(200) NOT NULL DEFAULT 'default'",
    "DROP INDEX IF EXISTS ottla_outbox_waiting",
    "CREATE INDEX ottla_outbox_waiting ON ottla_outbox (name, id) WHERE error IS NULL",
)


class OldTablesError(OttlaError):
    """The tables must be converted by somebody else."""

    code = ErrorCode.INVALID_REQUEST


def convert_tables(connection: Connection) -> None:
    """Convert the old tables in the caller's transaction. Raises OldTablesError if the database refuses that."""
    statements = list(_conversion(connection))
    try:
        for statement in statements:
            connection.exec_driver_sql(statement)
    except DBAPIError as error:
        raise OldTablesError(f"{error.orig}. {_advice(statements)}") from error


def require_todays_tables(connection: Connection) -> None:
    """Raise OldTablesError if a table has an old form."""
    if statements := list(_conversion(connection)):
        raise OldTablesError(_advice(statements))


def _advice(statements: list[str]) -> str:
    lines = "".join(f"\n{statement};" for statement in statements)
    return f"Ottla's tables are those of an earlier release. Have their owner run this in one transaction:{lines}"


def _conversion(connection: Connection) -> Iterator[str]:
    found = inspect(connection)

    def lacks(table: str, name: str) -> bool:
        return found.has_table(table) and all(column["name"] != name for column in found.get_columns(table))

    if lacks("ottla_inbox", "message_id"):
        yield from (*_INBOX[connection.dialect.name], _MARK_GROUPS)
    if lacks("ottla_outbox", "name"):
        yield from _OUTBOX_NAME
    if lacks("ottla_outbox", "deliver_at_ms"):
        yield "ALTER TABLE ottla_outbox ADD COLUMN deliver_at_ms BIGINT"


@contextmanager
def explaining_old_inbox(connection: Connection) -> Iterator[None]:
    """Raise OldTablesError if the block fails because the inbox has not been converted."""
    try:
        yield
    except DBAPIError as error:
        if "message_id" in str(error.orig):
            # The error has ended the caller's transaction.
            with connection.engine.connect() as other:
                require_todays_tables(other)
        raise


class OldInboxRows:
    """Finds the converted rows of a group. A database without any is asked only once."""

    def __init__(self, inbox: Table, group: str) -> None:
        self._ids = inbox.c.message_id
        self._seen_at = select(inbox.c.seen_at).where(inbox.c.group_id == group)
        self._without_rows: WeakSet[Engine] = WeakSet()

    def has_message(self, connection: Connection, message: object) -> bool:
        """Return whether a message has had its effect before the conversion."""
        topic, partition, offset, timestamp_ms = (
            getattr(message, name, None) for name in ("topic", "partition", "offset", "timestamp_ms")
        )
        if offset is None or connection.engine in self._without_rows:
            return False
        converted = connection.scalar(self._seen_at.where(self._ids == ""))
        if converted is None:
            self._without_rows.add(connection.engine)
            return False
        # A later message at the same position belongs to a topic that was created again. SQLite stores whole seconds.
        if (timestamp_ms or 0) > 1000 * (converted.replace(tzinfo=converted.tzinfo or UTC).timestamp() + 1):
            return False
        return connection.scalar(self._seen_at.where(self._ids == f"{topic}/{partition}/{offset}")) is not None
