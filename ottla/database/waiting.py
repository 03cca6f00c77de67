"""Queries for the outbox rows that wait to be sent."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from sqlalchemy import Connection, Row, bindparam, delete, func, literal, select, update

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
    return connection.execute(select(outbox).where(outbox.c.id.in_(ids)).order_by(outbox.c.id)).all()


def oldest_row_age_s(connection: Connection, name: str) -> float | None:
    """Return how long the first waiting row of an outbox has waited; None if no row waits."""
    first = select(outbox.c.added_at).where(WAITS).order_by(outbox.c.id).limit(1)
    added_at: datetime | None = connection.scalar(first, {"outbox": name})
    if added_at is None:
        return None
    # SQLite does not store the time zone.
    return max(0.0, (datetime.now(UTC) - added_at.replace(tzinfo=added_at.tzinfo or UTC)).total_seconds())


def settle(connection: Connection, sent: Sequence[int], refused: Mapping[int, str]) -> None:
    """Delete the sent rows, and store the reason in the refused ones. Both are given by id."""
    if sent:
        connection.execute(delete(outbox).where(outbox.c.id.in_(sent)))
    for number, reason in refused.items():
        connection.execute(update(outbox).where(outbox.c.id == number).values(error=reason))
