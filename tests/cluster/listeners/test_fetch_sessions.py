"""Incremental fetch sessions (KIP-227): omitted partitions and limits."""

import random

import pytest

from ottla.cluster.listeners.kafka import fetch_sessions
from ottla.cluster.listeners.kafka.fetch_sessions import (
    IDLE_MS,
    FetchSession,
    FetchSessionIdNotFoundError,
    FetchSessions,
    InvalidFetchSessionEpochError,
    PartitionKey,
    RequestedPartition,
    SentPartition,
)
from tests.support.clocks import SetClock

HERE = RequestedPartition(0, -1, 1000)


def key(number: int) -> PartitionKey:
    return PartitionKey("t", None, number)


def sessions(clock: SetClock | None = None) -> FetchSessions:
    return FetchSessions(random.Random(1), clock or SetClock())


def begun(found: FetchSessions, *numbers: int) -> FetchSession:
    session = found.create_session([(key(number), HERE) for number in numbers])
    assert session is not None
    return session


def test_a_request_names_only_what_has_changed() -> None:
    found = sessions()
    session = begun(found, 0, 1, 2)
    moved = HERE._replace(offset=7)
    assert found.continue_session(session.session_id, 1, [(key(1), moved)], [key(2)]) is session
    assert dict(session.partitions) == {key(0): HERE, key(1): moved}


def test_an_epoch_is_taken_once_and_in_order() -> None:
    found = sessions()
    session = begun(found, 0)
    found.continue_session(session.session_id, 1, (), ())
    for epoch in (1, 3):
        with pytest.raises(InvalidFetchSessionEpochError):
            found.continue_session(session.session_id, epoch, (), ())
    found.continue_session(session.session_id, 2, (), ())


def test_the_session_epoch_wraps_around() -> None:
    found = sessions()
    session = begun(found, 0)
    session.epoch = 2**31 - 1
    found.continue_session(session.session_id, 2**31 - 1, (), ())
    found.continue_session(session.session_id, 1, (), ())


def test_a_session_that_ended_is_not_found() -> None:
    found = sessions()
    session = begun(found, 0)
    found.end(session.session_id)
    with pytest.raises(FetchSessionIdNotFoundError):
        found.continue_session(session.session_id, 1, (), ())


def test_a_partition_is_resent_only_after_a_change_or_an_error() -> None:
    session = begun(sessions(), 0)
    assert session.must_send(key(0), SentPartition(5, 0, 0), 0)
    assert not session.must_send(key(0), SentPartition(5, 0, 0), 0)
    assert session.must_send(key(0), SentPartition(6, 0, 0), 0)
    assert session.must_send(key(0), SentPartition(6, 0, 0), 100)
    for _ in range(2):
        assert session.must_send(key(0), SentPartition(-1, -1, 6), 0)


def test_a_partition_that_returned_records_goes_last() -> None:
    session = begun(sessions(), 0, 1)
    session.must_send(key(0), SentPartition(5, 0, 0), 100)
    assert list(session.partitions) == [key(1), key(0)]


def test_a_new_session_does_not_evict_an_active_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """With more consumers than sessions, each evicted consumer evicted another one at its next poll."""
    monkeypatch.setattr(fetch_sessions, "SESSIONS_MAX", 2)
    clock = SetClock()
    found = sessions(clock)
    quiet, busy = begun(found, 0), begun(found, 0)
    assert found.create_session([(key(0), HERE)]) is None
    clock.seconds = IDLE_MS / 1000
    found.continue_session(busy.session_id, 1, (), ())
    begun(found, 0)
    assert not found.has(quiet)
    found.continue_session(busy.session_id, 2, (), ())
    assert found.create_session([(key(0), HERE)]) is None


def test_partitions_are_bounded_over_all_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_sessions, "PARTITIONS_MAX", 4)
    clock = SetClock()
    found = sessions(clock)
    first, second = begun(found, 0, 1), begun(found, 0, 1)
    assert found.create_session([(key(0), HERE)]) is None
    found.continue_session(second.session_id, 1, (), [key(1)])
    begun(found, 0)
    assert found.create_session([(key(0), HERE)]) is None
    clock.seconds = IDLE_MS / 1000
    found.continue_session(second.session_id, 2, (), ())
    begun(found, 0, 1)
    assert (found.has(first), found.has(second)) == (False, True)


def test_a_session_that_grows_too_large_is_answered_once_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_sessions, "PARTITIONS_MAX", 2)
    found = sessions()
    session = begun(found, 0)
    more = [(key(number), HERE) for number in range(3)]
    assert len(found.continue_session(session.session_id, 1, more, ()).partitions) == 3
    with pytest.raises(FetchSessionIdNotFoundError):
        found.continue_session(session.session_id, 2, (), ())
    begun(found, 0, 1)


def test_one_principal_cannot_keep_the_others_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_sessions, "SESSIONS_MAX", 6)
    monkeypatch.setattr(fetch_sessions, "PARTITIONS_MAX", 60)
    found, one = sessions(), [(key(0), HERE)]
    greedy = [begun(found, 0) for _ in range(6)]
    anna = found.create_session(one, "User:anna")
    assert anna is not None
    assert [found.has(each) for each in greedy] == [False] + 5 * [True]
    assert found.create_session(one) is None
    for each in greedy[1:]:
        found.continue_session(each.session_id, 1, (), ())
    found.continue_session(greedy[-1].session_id, 2, [(key(number), HERE) for number in range(56)], ())
    assert (found.has(anna), found.has(greedy[1])) == (True, False)
