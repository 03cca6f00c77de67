"""A queryable copy of the dead-letter topics: which dead letters wait, of which group, since when, and why."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import msgspec
from sqlalchemy import ColumnElement, Connection, Row, delete, or_, select, update

from ottla.database.database import Database
from ottla.database.errors import DatabaseError
from ottla.database.tables import add_new, copied, dead_letters
from ottla.records.record import Header
from ottla.retries.core.dead_letter_index import DeadLetterStatus
from ottla.retries.core.dead_letter_records import (
    DeadLetterDecision,
    DeadLetterRecord,
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
)

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
LATEST_MS = 253_402_300_799_999
"""The latest time that a datetime can represent."""
INTEGER_MAX = 2**31 - 1


class StoredDeadLetter(NamedTuple):
    """A dead letter with its present status. id: for the argument `after` of `find`."""

    id: int
    group: str
    status: DeadLetterStatus
    dead_letter: DeadLetterRecord


class DeadLetterTable:
    """Finds dead letters in the copy of their topics, and maintains this copy.

    Args:
        database: The database that was given to `App(dead_letters=...)`.
    """

    def __init__(self, database: Database) -> None:
        self._database = database

    async def find(
        self,
        *,
        group: str | None = None,
        status: DeadLetterStatus | None = DeadLetterStatus.WAITING,
        topic: str | None = None,
        key: bytes | str | None = None,
        exception: str = "",
        since: datetime | None = None,
        until: datetime | None = None,
        after: int | None = None,
        newest_first: bool = False,
        limit: int = 100,
    ) -> list[StoredDeadLetter]:
        """Return the dead letters that match all given filters, in the order in which they were copied.

        Args:
            group: The consumer group.
            status: By default those that wait; None for all.
            topic: The record's original topic.
            key: The record's key.
            exception: A part of the exception's name or message, case-insensitive.
            since: The earliest time at which it was given up.
            until: The end of that period, exclusive.
            after: The last id of the previous page.
            newest_first: Reverse the order.
            limit: The size of a page.

        Raises:
            SQLAlchemyError: The query has failed. Some drivers raise OSError instead.
        """
        row = dead_letters.c
        conditions: list[ColumnElement[bool]] = [
            column == value
            for column, value in (
                (row.group_id, group),
                (row.status, status),
                (row.topic, topic),
                (row.key, key.encode() if isinstance(key, str) else key),
            )
            if value is not None
        ]
        if exception:
            places = (row.exception, row.message)
            conditions.append(or_(*(place.icontains(exception, autoescape=True) for place in places)))
        if since is not None:
            conditions.append(row.died_at >= since.astimezone(UTC))
        if until is not None:
            conditions.append(row.died_at < until.astimezone(UTC))
        if after is not None:
            conditions.append(row.id < after if newest_first else row.id > after)
        order = row.id.desc() if newest_first else row.id
        return await self._database.run(_find, conditions, order, limit)

    async def position(self, group: str) -> int:
        """Return the next offset to copy from a group's dead-letter topic."""
        return await self._database.run(_position, group)

    async def take(
        self, group: str, start: int, entries: Sequence[DeadLetterRecord | DeadLetterDecision], end: int
    ) -> None:
        """Copy the records of a group's topic from one position to another, except those that were copied before.

        Raises DatabaseError when something before `start` is not copied.
        """
        await self._database.run(_copy_entries, group, start, entries, end)

    async def forget(self, group: str, position: int) -> None:
        """Delete the copy of a group's topic, unless its position has changed: another process has then deleted the
        copy.
        """
        await self._database.run(_forget, group, position)


def _find(
    connection: Connection, conditions: Sequence[ColumnElement[bool]], order: ColumnElement[int], limit: int
) -> list[StoredDeadLetter]:
    query = select(dead_letters).where(*conditions).order_by(order).limit(limit)
    return [_from_row(row) for row in connection.execute(query)]


def _position(connection: Connection, group: str) -> int:
    query = select(copied.c.position).where(copied.c.group_id == group)
    return connection.scalar(query) or 0


def _copy_entries(
    connection: Connection, group: str, start: int, entries: Sequence[DeadLetterRecord | DeadLetterDecision], end: int
) -> None:
    done = _locked_position(connection, group)
    if done < start:
        raise DatabaseError(
            f"the dead letters of {group} are copied up to {done}: the next ones must begin there, not at {start}"
        )
    for entry in entries:
        if entry.number < done:
            continue
        if isinstance(entry, DeadLetterRecord):
            add_new(connection, dead_letters, group_id=group, **_columns(entry))
        else:
            _decide(connection, group, entry)
    if end > done:
        moved = update(copied).where(copied.c.group_id == group).values(position=end)
        connection.execute(moved)


def _locked_position(connection: Connection, group: str) -> int:
    """Return the position and lock it: other processes that copy the same topic wait until the transaction ends."""
    add_new(connection, copied, group_id=group, position=0)
    query = select(copied.c.position).where(copied.c.group_id == group).with_for_update()
    position: int = connection.execute(query).scalar_one()
    return position


def _decide(connection: Connection, group: str, decision: DeadLetterDecision) -> None:
    if decision.verdict is DeadLetterVerdict.EDITED:
        changed = {"status": DeadLetterStatus.WAITING, **_payload(decision)}
    else:
        changed = {"status": DeadLetterStatus(decision.verdict)}
    for number in decision.about:
        about = (dead_letters.c.group_id == group, dead_letters.c.number == number)
        connection.execute(update(dead_letters).where(*about).values(changed))


def _forget(connection: Connection, group: str, position: int) -> None:
    if _locked_position(connection, group) != position:
        return
    for table in (copied, dead_letters):
        connection.execute(delete(table).where(table.c.group_id == group))


def _columns(dead_letter: DeadLetterRecord) -> dict[str, Any]:
    origin, reason = dead_letter.origin, dead_letter.reason
    return {
        "number": dead_letter.number,
        "status": DeadLetterStatus.WAITING,
        "died_at": EPOCH + timedelta(milliseconds=min(max(dead_letter.died_ms, 0), LATEST_MS)),
        "exception": _plain(reason.exception),
        "message": _plain(reason.message),
        "trace": _plain(reason.trace),
        "attempts": min(max(reason.attempts, 0), INTEGER_MAX),
        "topic": _plain(origin.topic),
        "partition": origin.partition,
        "record_offset": origin.offset,
        "timestamp_ms": origin.timestamp_ms,
        "origin_group": _plain(origin.group),
        **_payload(dead_letter),
    }


def _payload(entry: DeadLetterRecord | DeadLetterDecision) -> dict[str, Any]:
    return {
        "key": entry.key,
        "key_text": _text(entry.key),
        "value": entry.value,
        "value_text": _text(entry.value),
        "headers": msgspec.json.encode(entry.headers).decode(),
    }


def _from_row(row: Row[Any]) -> StoredDeadLetter:
    # SQLite does not store the time zone.
    died_at = row.died_at.replace(tzinfo=UTC) if row.died_at.tzinfo is None else row.died_at
    dead_letter = DeadLetterRecord(
        row.number,
        RecordOrigin(row.topic, row.partition, row.record_offset, row.timestamp_ms, row.origin_group),
        FailureReason(row.exception, row.message, row.trace, row.attempts),
        row.key,
        row.value,
        msgspec.json.decode(row.headers, type=tuple[Header, ...]),
        (died_at - EPOCH) // timedelta(milliseconds=1),
    )
    return StoredDeadLetter(row.id, row.group_id, DeadLetterStatus(row.status), dead_letter)


def _plain(text: str) -> str:
    """Replace zero bytes, which PostgreSQL's text cannot contain."""
    return text.replace("\0", "\ufffd")


def _text(data: bytes | None) -> str | None:
    """Return the text of a key or value for display; None if it is not text."""
    if data is None or b"\0" in data:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None
