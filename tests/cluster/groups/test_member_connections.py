"""A member that does not reconnect is removed before its session expires."""

import pytest

from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.member_connections import (
    ID_BYTES_MAX,
    INTERVALS_MIN,
    MEMBERS_MAX,
    RECONNECT_MS,
    Disconnection,
    MemberConnections,
)
from ottla.errors import ErrorCode, OttlaError
from tests.cluster.groups.consumer.harness import G, Harness
from tests.cluster.groups.lab import GROUP, SESSION_MS, Lab

UNKNOWN_MS = SESSION_MS // 3 + RECONNECT_MS


def absent(lab: Lab, member_id: str, interval_ms: int | None = None) -> None:
    lab.perform(
        lab.coordinator.groups.kind_of(GROUP).member_disconnected(
            Disconnection(GROUP, member_id, interval_ms), lab.clock
        )
    )


def test_a_reconnected_member_is_unaffected_when_its_old_connection_breaks() -> None:
    connections = MemberConnections()
    connections.record_request("old", "g", "m")
    connections.record_request("old", "g", "n")
    connections.record_request("new", "g", "m")
    assert connections.connection_lost("old") == [Disconnection("g", "n", None)]
    assert connections.connection_lost("new") == [Disconnection("g", "m", None)]
    assert connections.connection_lost("new") == []


def test_a_member_that_left_is_not_reported_as_disconnected() -> None:
    connections = MemberConnections()
    connections.record_request("a", "g", "m")
    connections.left("g", "m")
    connections.left("g", "nobody")
    assert connections.connection_lost("a") == []


def test_the_longest_heartbeat_gap_is_used_after_enough_samples() -> None:
    connections = MemberConnections()
    for number in range(INTERVALS_MIN):
        for member_id in ("m", "n"):
            connections.record_request("a", "g", member_id, 1000 * number)
    # The member joins, and sends no heartbeats while it waits.
    connections.record_request("a", "g", "m")
    connections.record_request("a", "g", "m", 90_000)
    connections.record_request("a", "g", "m", 93_000)
    assert connections.connection_lost("a") == [Disconnection("g", "m", 3000), Disconnection("g", "n", None)]


def test_the_state_per_connection_is_bounded() -> None:
    connections = MemberConnections()
    for number in range(MEMBERS_MAX + 5):
        connections.record_request("a", "g", str(number))
    connections.record_request("b", "g", "x" * ID_BYTES_MAX)
    connections.record_request("b", "g", "")
    assert len(connections.connection_lost("a")) == MEMBERS_MAX
    assert connections.connection_lost("b") == []


@pytest.mark.parametrize(
    ("interval_ms", "expected_ms"), [(3_000, 6_000), (200, 1_200), (None, 11_000), (20_000, 30_000)]
)
def test_a_member_may_miss_one_heartbeat_and_connect_again(interval_ms: int | None, expected_ms: int) -> None:
    assert Disconnection("g", "m", interval_ms).max_wait_ms(30_000) == expected_ms


@pytest.mark.parametrize(("interval_ms", "out_ms"), [(None, UNKNOWN_MS), (500, 1_500)])
def test_a_member_of_a_settled_group_is_out_when_it_does_not_come_back(interval_ms: int | None, out_ms: int) -> None:
    lab = Lab()
    _, (first, second) = lab.settled("a", "b")
    absent(lab, second, interval_ms)
    lab.sleep(out_ms - 1)
    assert second in lab.group.members
    lab.sleep(1)
    assert second not in lab.group.members
    assert lab.state == "PreparingRebalance"
    assert first in lab.group.members


def test_a_member_that_comes_back_has_a_whole_session_again() -> None:
    lab = Lab()
    generation, (first, second) = lab.settled("a", "b")
    absent(lab, second)
    lab.sleep(UNKNOWN_MS - 1)
    lab.heartbeat(second, generation)
    lab.heartbeat(first, generation)
    lab.sleep(SESSION_MS - 1)
    assert lab.state == "Stable"


def test_a_broken_connection_lengthens_no_session() -> None:
    lab = Lab()
    generation, (first, second) = lab.settled("a", "b")
    lab.sleep(SESSION_MS - 10)
    lab.heartbeat(first, generation)
    absent(lab, second)
    lab.sleep(10)
    assert second not in lab.group.members


def test_a_static_member_is_expected_back() -> None:
    lab = Lab()
    joined = lab.answers[lab.join(instance="i")]
    lab.sync(joined.member_id, joined.generation_id)
    absent(lab, joined.member_id)
    lab.sleep(SESSION_MS - 1)
    assert lab.state == "Stable"


def test_a_member_that_disconnects_during_join_misses_the_next_generation() -> None:
    """Otherwise the next generation would have a leader or a consumer that is gone."""
    lab = Lab()
    _, (first, second) = lab.settled("a", "b")
    waiting = lab.join(second, protocols=(("range", b"changed"),))
    assert waiting not in lab.answers
    absent(lab, second)
    refused = lab.answers[waiting]
    assert isinstance(refused, OttlaError)
    assert refused.code == ErrorCode.REBALANCE_IN_PROGRESS
    again = lab.join(first)
    assert again not in lab.answers, "it may come back"
    lab.sleep(UNKNOWN_MS)
    assert lab.answers[again].generation_id > 1
    assert list(lab.group.members) == [first]


def test_a_member_that_reconnects_during_join_is_in_the_next_generation() -> None:
    lab = Lab()
    _, (first, second) = lab.settled("a", "b")
    lab.join(second, protocols=(("range", b"changed"),))
    absent(lab, second)
    again = lab.join(second, protocols=(("range", b"changed"),))
    lab.join(first)
    assert lab.answers[again].error_code == ErrorCode.NONE
    assert set(lab.group.members) == {first, second}


def test_a_disconnected_pending_member_delays_others_only_briefly() -> None:
    lab = Lab()
    _, (first, _) = lab.settled("a", "b")
    told = lab.answers[lab.join(told_first=True)]
    assert told.error_code == ErrorCode.MEMBER_ID_REQUIRED
    absent(lab, told.member_id)
    assert told.member_id in lab.group.pending
    lab.sleep(RECONNECT_MS)
    assert told.member_id not in lab.group.pending
    assert first in lab.group.members


def test_a_member_that_disconnects_during_sync_must_retry() -> None:
    lab = Lab()
    first = lab.answers[lab.join()].member_id
    lab.sync(first, 1, {first: b""})
    joining = lab.join()
    lab.join(first)
    second, generation = lab.answers[joining].member_id, lab.answers[joining].generation_id
    waiting = lab.sync(second, generation)
    absent(lab, second)
    assert isinstance(lab.answers[waiting], OttlaError)
    lab.sync(first, generation, {first: b"1", second: b"2"})
    assert lab.group.members[second].must_sync
    assert lab.answers[lab.sync(second, generation)].assignment == b"2"


def test_disconnects_of_unknown_members_are_ignored() -> None:
    lab = Lab()
    absent(lab, "somebody")
    lab.settled("a")
    absent(lab, "somebody")
    assert lab.state == "Stable"


def test_a_member_with_the_new_protocol_is_out_when_it_does_not_come_back() -> None:
    harness = Harness({"t": 3})
    harness.join("m1")
    harness.join("m2", instance_id="static")
    times = harness.settings.consumer_times(G)
    for member_id in ("m1", "m2", "nobody"):
        harness.perform(
            harness.coordinator.groups.kind_of(G).member_disconnected(Disconnection(G, member_id, None), harness.clock)
        )
    max_wait_ms = 2 * times.heartbeat_interval_ms
    assert max_wait_ms < times.session_timeout_ms
    for pass_ms, expected in ((max_wait_ms - 1, {"m1", "m2"}), (1, {"m2"})):
        harness.clock = Timestamps(harness.clock.now_ms + pass_ms, harness.clock.wall_ms)
        harness.perform(harness.coordinator.expire(G, harness.clock))
        assert set(harness.coordinator.groups.consumer.groups[G].current.members) == expected
