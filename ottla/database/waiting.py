"""Queries for the outbox rows that wait to be sent."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from sqlalchemy import ColumnElement, Connection, Row, bindparam, delete, func, literal, select, update

from ottla.database.tables import outbox

ROWS_MAX = 500
BYTES_MAX = 512 * 1024
"""The maximum size of the rows that are sent at once; a larger row is sent alone."""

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

Waiting = Row[Any]
"""A row of the outbox."""


def next_rows(connection: Connection, name: str, skipped: Sequence[str]) -> Sequence[Waiting]:
    """Return the first waiting rows of an outbox, as many as may be sent at once.

    Rows with lower ids that are committed late are found next time, because sent rows are deleted.

    Args:
        skipped: Topics to leave out.
    """
    ids: list[int] = []
    total = 0
    for number, length in connection.execute(NEXT, {"outbox": name, "skipped": skipped}).all():
        total += length
        if ids and total > BYTES_MAX:
            break
        ids.append(number)
    if not ids:
        return ()
    # As in `settle`, an id may belong to another row by now.
    rows = select(outbox).where(outbox.c.id.in_(ids), WAITS, outbox.c.topic.not_in(skipped)).order_by(outbox.c.id)
    return connection.execute(rows, {"outbox": name}).all()


def oldest_row_age_s(connection: Connection, name: str) -> float | None:
    """Return how long the first waiting row of an outbox has waited; None if no row waits."""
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
        connection.execute(update(outbox).where(_is_one_of([row])).values(error=reason))


def _is_one_of(rows: Sequence[Waiting]) -> ColumnElement[bool]:
    """An id does not identify a row: another sender may have deleted it, and SQLite then gives the id to a new one.

    The headers do, because they include the record's UUID.
    """
    return outbox.c.id.in_([row.id for row in rows]) & outbox.c.headers.in_([row.headers for row in rows])
