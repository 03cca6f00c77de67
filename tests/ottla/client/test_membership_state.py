"""A group member's heartbeats, and the partitions that its program may read."""

import pytest

from ottla.client.membership_state import NO_TOPIC, MemberSettings, MembershipState
from ottla.client.records import TopicPartition
from ottla.v1 import groups_pb2 as pb
from tests.cluster.groups.consumer.simulation import REBALANCE_MS
from tests.cluster.groups.consumer.simulation import REQUEST_TIMEOUT_MS as TIMEOUT_MS
from tests.ottla.client.sdk_group_simulation import SESSION_MS, SdkSimulation
from tests.support.seeds import seeds

SEEDS_A_CHUNK = 10
QUIET_MS = SESSION_MS * 3 + REBALANCE_MS + 20 * TIMEOUT_MS
"""Long enough for a dead member to expire, a fenced one to rejoin, and partitions to move twice."""


@pytest.mark.level("ci")
@pytest.mark.parametrize("chunk", seeds(2))
def test_sdk_members_never_share_a_partition_and_read_all_in_the_end(chunk: int) -> None:
    """This holds with lost and repeated messages, paused members and coordinator moves."""
    moved = fenced = 0
    for seed in range(chunk * SEEDS_A_CHUNK, (chunk + 1) * SEEDS_A_CHUNK):
        simulation = SdkSimulation(seed, same_topics=seed % 2 == 0)
        simulation.run(120_000)
        simulation.faults = simulation.harness.hold = False
        simulation.run(QUIET_MS)
        assert simulation.settled(), f"seed {seed}"
        moved += simulation.moved
        fenced += simulation.fenced
    assert moved > SEEDS_A_CHUNK, "the coordinator moved too rarely to say anything"
    assert fenced, "nobody lost its membership"


def _member(*topics: str, instance_id: str | None = None) -> MembershipState:
    state = MembershipState(MemberSettings("g", instance_id, "c", "", 10_000, 3_000, 30_000))
    state.subscribe(topics or ("t",))
    state.join("me")
    return state


def _answer(epoch: int, **topics: list[int]) -> pb.ConsumerGroupHeartbeatResponse:
    assignment = [pb.AssignedTopic(topic=name, partitions=found) for name, found in topics.items()]
    return pb.ConsumerGroupHeartbeatResponse(member_epoch=epoch, assignment=assignment)


def _parts(*numbers: int, topic: str = "t") -> list[TopicPartition]:
    return [TopicPartition(topic, number) for number in numbers]


def test_a_partition_is_reported_as_owned_until_it_is_released() -> None:
    member = _member()
    member.answered(member.request(), _answer(1, t=[0, 1]))
    assert not member.request().owned, "the program has not polled yet"
    assert member.take_partitions() == _parts(0, 1)
    member.answered(member.request(), _answer(2, t=[1]))
    assert member.to_release == _parts(0)
    assert list(member.request().owned) == [pb.AssignedTopic(topic="t", partitions=[0, 1])]
    needs_heartbeat = [member.needs_heartbeat]
    member.released(_parts(0))
    needs_heartbeat.append(member.needs_heartbeat)
    assert list(member.request().owned) == [pb.AssignedTopic(topic="t", partitions=[1])]
    member.answered(member.request(), _answer(2, t=[1]))
    needs_heartbeat.append(member.needs_heartbeat)
    assert needs_heartbeat == [False, True, False], "others wait for what was released"
    assert not member.has_change


def test_a_partition_that_is_taken_and_given_back_between_two_polls_is_read_again() -> None:
    """The topic may have been recreated under the same name, which makes the old position meaningless."""
    member = _member()
    member.answered(member.request(), _answer(1, t=[0]))
    member.take_partitions()
    member.answered(member.request(), _answer(2))
    member.answered(member.request(), _answer(3, t=[0]))
    assert member.to_release == _parts(0)
    member.released(_parts(0))
    assert member.take_partitions() == _parts(0)


def test_a_joining_member_is_notified_once_of_an_empty_assignment() -> None:
    member = _member()
    member.answered(member.request(), _answer(1))
    assert member.has_change
    assert member.take_partitions() == []
    member.answered(member.request(), _answer(2))
    assert member.take_partitions() is None


def test_unsubscribed_topics_are_released_at_once() -> None:
    member = _member("t", "u")
    member.answered(member.request(), _answer(1, t=[0], u=[0]))
    member.take_partitions()
    member.subscribe(["u"])
    assert member.needs_heartbeat
    assert member.to_release == _parts(0)
    member.released(_parts(0))
    assert member.take_partitions() is None, "the last answer was to the old subscription"


def test_a_member_whose_pattern_matches_no_topic_yet_can_join() -> None:
    member = MembershipState(MemberSettings("g", None, "c", "", 10_000, 3_000, 30_000))
    member.join("me")
    assert member.request().topic_regex == NO_TOPIC
    member.subscribe(["t"])
    assert not member.request().topic_regex


def test_a_response_after_leaving_is_ignored() -> None:
    member = _member()
    request = member.request()
    farewell = member.leave()
    assert (farewell.member_id, farewell.member_epoch) == ("me", -1)
    member.answered(request, _answer(1, t=[0]))
    assert not member.is_member
    assert not member.has_change
    member.join("me again")
    member.fenced(request)
    assert member.member_id == "me again"


def test_a_static_member_says_that_it_will_be_back() -> None:
    farewell = _member(instance_id="one").leave()
    assert (farewell.member_epoch, farewell.group_instance_id) == (-2, "one")


def test_a_fenced_member_lets_go_of_everything_before_it_joins_again() -> None:
    member = _member()
    member.answered(member.request(), _answer(1, t=[0, 1]))
    member.take_partitions()
    member.fenced(member.request())
    assert member.to_release == _parts(0, 1)
    assert not member.is_member
    member.released(member.to_release)
    member.join("me again")
    assert not member.request().owned
    assert member.request().member_epoch == 0
