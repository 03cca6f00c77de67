"""The order and the limits of share sessions."""

from uuid import UUID

import pytest

from ottla.cluster.shares.core.errors import (
    InvalidShareSessionEpochError,
    ShareSessionLimitReachedError,
    ShareSessionNotFoundError,
)
from ottla.cluster.shares.core.sessions import PARTITIONS_MAX, SESSIONS_PER_CONNECTION, ShareSession, ShareSessions

FIRST, SECOND = (UUID(int=1), 0), (UUID(int=1), 1)


def opened(sessions: ShareSessions, member_id: str, principal: str = "User:a", max_sessions: int = 10) -> ShareSession:
    session = ShareSession("g", member_id, principal, object())
    sessions.open(session, [FIRST], max_sessions)
    return session


def test_q6_a_refused_request_does_not_raise_the_epoch() -> None:
    sessions = ShareSessions()
    session = opened(sessions, "a")
    for epoch in (0, 2, -2):
        with pytest.raises(InvalidShareSessionEpochError):
            sessions.find("g", "a", epoch)
    with pytest.raises(ShareSessionLimitReachedError):
        sessions.advance(session, [(UUID(int=2), number) for number in range(PARTITIONS_MAX)], ())
    assert sessions.find("g", "a", 1) is sessions.find("g", "a", -1) is session
    sessions.advance(session, [SECOND], [FIRST])
    assert list(sessions.find("g", "a", 2).partitions) == [SECOND]


def test_the_end_of_an_old_connection_does_not_end_the_session_that_replaced_its_own() -> None:
    sessions, lost = ShareSessions(), list[ShareSession]()
    sessions.on_lost.add(lost.append)
    opened(sessions, "a").connection = old_connection = object()
    new = opened(sessions, "a")
    new.connection = object()
    sessions.connection_lost(old_connection)
    assert (lost, len(sessions)) == ([], 1)
    sessions.connection_lost(new.connection)
    assert lost == [new]
    with pytest.raises(ShareSessionNotFoundError):
        sessions.find("g", "a", 1)


def test_one_principal_cannot_keep_the_others_out() -> None:
    sessions = ShareSessions()
    hostile = [opened(sessions, str(number), "User:hostile") for number in range(10)]
    with pytest.raises(ShareSessionLimitReachedError, match=r"group\.share\.max\.share\.sessions=10"):
        opened(sessions, "another", "User:hostile")
    opened(sessions, "a")
    assert [session.is_open for session in hostile] == [False] + [True] * 9


def test_one_connection_cannot_take_all_sessions() -> None:
    sessions, connection = ShareSessions(), object()
    other = opened(sessions, "other")
    for number in range(2 * SESSIONS_PER_CONNECTION):
        sessions.open(ShareSession("g", str(number), "User:a", connection), [], 2_000)
    assert (len(sessions), other.is_open) == (SESSIONS_PER_CONNECTION + 1, True)
