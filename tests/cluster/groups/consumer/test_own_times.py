"""The coordinator validates, stores and hands over the timeouts that members such as the SDK's choose."""

import pytest
from msgspec.structs import replace

from ottla.cluster.groups.errors import FencedInstanceIdError, InvalidSessionTimeoutError, UnreleasedInstanceIdError
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.settings import ConsumerTimes, MemberClient
from ottla.cluster.listeners.grpc.handlers.groups.consumer_groups import own_times
from ottla.v1 import groups_pb2 as pb
from tests.cluster.groups.consumer.harness import CALLER, G, Harness, all_of

SESSION_MS, INTERVAL_MS = 10_000, 3_000
SDK = replace(CALLER, own_times=ConsumerTimes(SESSION_MS, INTERVAL_MS), replaces_static=True)


def test_a_silent_member_is_out_after_its_own_session_also_when_the_coordinator_has_moved() -> None:
    """The group's session timeout is 45 s, and the next coordinator knows only what is in the log."""
    harness = Harness({"t": 2})
    assert harness.join("m1", caller=SDK).heartbeat_interval_ms == INTERVAL_MS
    harness.join("m2")
    harness.later(SESSION_MS - 1)
    harness.reload()
    harness.later(SESSION_MS - 1)
    assert "m1" in harness.group.current.members, "it has a whole session to find the new coordinator"
    harness.later(1)
    assert list(harness.group.current.members) == ["m2"]


def test_a_disconnected_member_gets_a_grace_period_based_on_its_interval() -> None:
    harness = Harness({"t": 2})
    harness.join("m1", caller=SDK)
    harness.reload()
    harness.perform(
        harness.coordinator.groups.kind_of(G).member_disconnected(Disconnection(G, "m1", None), harness.clock)
    )
    harness.later(2 * INTERVAL_MS - 1)
    assert "m1" in harness.group.current.members
    harness.later(1)
    assert not harness.group.current.members


@pytest.mark.parametrize("session_ms", [1, 2_000_000])
def test_a_session_beyond_the_brokers_bounds_is_refused(session_ms: int) -> None:
    caller = replace(CALLER, own_times=ConsumerTimes(session_ms, 1))
    with pytest.raises(InvalidSessionTimeoutError):
        Harness().join("m1", caller=caller)


@pytest.mark.parametrize(
    ("session_ms", "interval_ms", "expected"),
    [
        (0, 3_000, None),
        (9_000, 1_000, (9_000, 1_000)),
        (9_000, 0, (9_000, 3_000)),
        (9_000, 8_000, (9_000, 3_000)),
        (-5, 10, (-5, 1)),
    ],
)
def test_heartbeats_come_at_least_three_times_a_session(
    session_ms: int, interval_ms: int, expected: tuple[int, int] | None
) -> None:
    request = pb.ConsumerGroupHeartbeatRequest(session_timeout_ms=session_ms, heartbeat_interval_ms=interval_ms)
    assert own_times(request) == expected


def test_a_new_process_takes_the_place_of_a_static_member_that_has_not_left() -> None:
    """The old process may have crashed, and nobody would read its partitions until its session expires."""
    harness = Harness({"t": 2})
    old = harness.join("m1", instance_id="one", caller=SDK)
    harness.join("m2", instance_id="one", caller=SDK)
    assert harness.has("m2") == all_of(t=2)
    with pytest.raises(FencedInstanceIdError):
        harness.beat("m1", old.member_epoch, all_of(t=2), instance_id="one", caller=SDK)


def test_a_new_process_cannot_take_the_id_of_another_member() -> None:
    harness = Harness({"t": 2})
    harness.join("m1", instance_id="one", caller=SDK)
    harness.join("m2", caller=SDK)
    with pytest.raises(UnreleasedInstanceIdError):
        harness.join("m2", instance_id="one", caller=SDK)


def test_a_kafka_client_that_takes_over_uses_the_times_of_its_group() -> None:
    harness = Harness({"t": 2})
    harness.join("m1", instance_id="one", caller=SDK)
    harness.beat("m1", -2, instance_id="one", caller=SDK)
    kafka = MemberClient("kafka", "/h", makes_member_id=True)
    assert harness.join("m2", instance_id="one", caller=kafka).heartbeat_interval_ms == 5_000
