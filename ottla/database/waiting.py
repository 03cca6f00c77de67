"""Queries for the outbox rows that wait to be sent.

A refused row holds back the waiting rows of its topic and key, until somebody deletes it or sets its error to NULL.
Its error then begins with HOLDS_KEY. Rows that an earlier release has refused lack that: their keys have moved on, and
would stop for good after an upgrade.

No index finds refused rows, because users own the tables. So the sender keeps the highest id of a row that holds a key,
which limits the search to the front of the table, and spares it while there is none.
"""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from sqlalchemy import ColumnElement, Connection, Row, bindparam, delete, func, literal, select, true, tuple_, update

from ottla.database.tables import outbox

ROWS_MAX = 500
BYTES_MAX = 512 * 1024
"""The maximum size of the rows that are sent at once; a larger row is sent alone."""

HOLDS_KEY = "holds back its key: "

WAITS = outbox.c.error.is_(None) & (outbox.c.name == bindparam("outbox"))
SIZE = sum(
    (func.coalesce(func.length(column), 0) for column in (outbox.c.key, outbox.c.value, outbox.c.headers)), literal(0)
)
NEXT = (
    select(outbox.c.id, SIZE)
    .where(WAITS, outbox.c.topic.not_in(bindparam("skipped", expanding=True)))
    .order_by(outbox.c.id)
    .limit(ROWS_MAX)
)
"""The statement is built once, because it runs many times per second."""

_refused = outbox.alias("refused")
# Unlike LIKE, this makes PostgreSQL expect few rows, so it hashes them instead of comparing each with each.
HOLDS = (func.substr(_refused.c.error, 1, len(HOLDS_KEY)) == HOLDS_KEY) & (_refused.c.name == bindparam("outbox"))
HOLDS_IN_FRONT = HOLDS & (_refused.c.id <= bindparam("last_holder"))
HELD_KEYS = select(_refused.c.topic, _refused.c.key).where(HOLDS_IN_FRONT, _refused.c.key.is_not(None))
IS_FREE = outbox.c.key.is_(None) | tuple_(outbox.c.topic, outbox.c.key).in_(HELD_KEYS).is_not(true())
"""For NOT IN, SQLite would read all held keys for each row that is free."""
NEXT_FREE = NEXT.where(IS_FREE)

Waiting = Row[Any]
"""A row of the outbox."""


def next_rows(connection: Connection, name: str, skipped: Sequence[str], last_holder: int = 0) -> Sequence[Waiting]:
    """Return the first waiting rows of an outbox, as many as may be sent at once.

    Rows with lower ids that are committed late are found next time, because sent rows are deleted.

    Args:
        skipped: Topics to leave out.
        last_holder: No row with a higher id holds back a key; 0 if none does.
    """
    ids: list[int] = []
    total = 0
    parameters = {"outbox": name, "skipped": skipped, "last_holder": last_holder}
    for number, length in connection.execute(NEXT_FREE if last_holder else NEXT, parameters).all():
        total += length
        if ids and total > BYTES_MAX:
            break
        ids.append(number)
    if not ids:
        return ()
    # As in `settle`, an id may belong to another row by now.
    rows = select(outbox).where(outbox.c.id.in_(ids), WAITS, outbox.c.topic.not_in(skipped)).order_by(outbox.c.id)
    return connection.execute(rows, {"outbox": name}).all()


def find_last_holder(connection: Connection, name: str, at_most: int | None = None) -> int:
    """Return the highest id of a row that holds back a key, or 0. Without `at_most`, this reads the whole table."""
    highest = select(func.max(_refused.c.id)).where(HOLDS if at_most is None else HOLDS_IN_FRONT)
    return connection.scalar(highest, {"outbox": name, "last_holder": at_most}) or 0


def has_free_row(connection: Connection, name: str) -> bool:
    """Return whether a row waits that no refused one holds back."""
    first = select(outbox.c.id).where(WAITS).order_by(outbox.c.id).limit(1)
    if connection.scalar(first, {"outbox": name}) is None:
        return False
    last_holder = find_last_holder(connection, name)
    return connection.scalar(first.where(IS_FREE), {"outbox": name, "last_holder": last_holder}) is not None


def oldest_row_age_s(connection: Connection, name: str) -> float | None:
    """Return how long the first waiting row of an outbox has waited, also if it is held back; None if none waits."""
    first = select(outbox.c.added_at).where(WAITS).order_by(outbox.c.id).limit(1)
    added_at: datetime | None = connection.scalar(first, {"outbox": name})
    if added_at is None:
        return None
    # SQLite does not store the time zone.
    return max(0.0, (datetime.now(UTC) - added_at.replace(tzinfo=added_at.tzinfo or UTC)).total_seconds())


def settle(connection: Connection, sent: Sequence[Waiting], refused: Sequence[tuple[Waiting, str]]) -> None:
    """Delete the sent rows, and store the reason in the refused ones."""
    if sent:
        connection.execute(delete(outbox).where(_is_one_of(sent)))
    for row, reason in refused:
        connection.execute(
            update(outbox).where(_is_one_of([row])).values(error=reason if row.key is None else HOLDS_KEY + reason)
        )


def _is_one_of(rows: Sequence[Waiting]) -> ColumnElement[bool]:
    """An id does not identify a row: another sender may have deleted it, and SQLite then gives the id to a new one.

    The headers do, because they include the record's UUID.
    """
    return outbox.c.id.in_([row.id for row in rows]) & outbox.c.headers.in_([row.headers for row in rows])
