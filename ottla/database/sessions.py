"""The types of transactions that can be passed in: SQLAlchemy's sessions, scoped sessions, and connections."""

from typing import Any

from sqlalchemy import Connection
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, scoped_session

Blocking = Session | scoped_session[Any] | Connection
Asynchronous = AsyncSession | async_scoped_session[Any] | AsyncConnection


def present(session: Blocking | Asynchronous) -> Session | Connection | AsyncSession | AsyncConnection:
    """Return the current session of a scoped session, such as Flask-SQLAlchemy's `db.session`; other objects are
    returned unchanged.
    """
    if isinstance(session, scoped_session | async_scoped_session):
        current: Session | AsyncSession = session()
        return current
    return session
