"""Failovers are assembled from measured times only."""

from typing import Any

from ottla.cluster.console.events.cluster_event import ClusterEvent, EventKind, EventPartition
from ottla.cluster.console.events.failover_timeline import FailoverAssembler, FailoverElection, FailoverTimeline

T = 1_000_000
BUSY = EventPartition("orders", 0, 2, 1, last_append_ms=T - 5)
IDLE = EventPartition("archive", 0, 3, 1, last_append_ms=T - 60_000)


def event(after_ms: int, kind: EventKind, broker: int = 1, node: int = 2, **more: Any) -> ClusterEvent:
    return ClusterEvent(T + after_ms, kind, node, broker, **more)


def fenced(after_ms: int, offset: int = 10, *partitions: EventPartition) -> list[ClusterEvent]:
    return [
        event(after_ms, "leader_change", offset=offset, term=3, count=len(partitions), partitions=partitions),
        event(after_ms, "fenced", offset=offset, term=3),
        event(after_ms, "takeover", partitions=partitions),
    ]


def written(append_ms: int, ack_ms: int, partition: EventPartition) -> list[ClusterEvent]:
    return [
        event(append_ms, "first_append", partitions=(partition,)),
        event(ack_ms, "first_ack", partitions=(partition,)),
    ]


def failovers(*events: ClusterEvent) -> list[FailoverTimeline]:
    return FailoverAssembler(sorted(events, key=lambda each: each.time_ms)).latest_failovers(10)


def test_the_death_of_the_quorum_leader_has_all_steps() -> None:
    (found,) = failovers(
        event(-100, "lab_fault", cause="kill", until_ms=T + 5000),
        event(0, "connection_lost", node=3),
        event(2, "connection_lost"),
        event(10, "quorum_role", -1, role="pre-candidate", term=2),
        event(25, "quorum_role", 2, role="leader", term=3),
        event(30, "fencing", cause="its process is gone"),
        *fenced(40, 10, BUSY),
        event(45, "produce_errors", -1, cause="NOT_LEADER_OR_FOLLOWER", count=4),
        *written(60, 70, BUSY),
        event(6000, "unfenced", offset=12),
        event(9000, "produce_errors", -1, cause="NOT_LEADER_OR_FOLLOWER", count=9),
        event(9000, "leader_change", offset=13, count=7),
    )
    assert (found.id, found.trigger, found.lab_fault, found.began_ms) == ("1-10", "connection_lost", "kill", T)
    assert found.election == FailoverElection(T + 10, T + 25, 2, 3)
    assert (found.fencing_ms, found.fenced_ms, found.elected_ms, found.back_ms) == (T + 30, T + 40, T + 40, T + 6000)
    assert (found.new_leaders_after_ms, found.record_wait_ms, found.moved) == (40, 20, 1)
    assert found.errors == {"NOT_LEADER_OR_FOLLOWER": 4}


def test_a_record_that_is_sent_seconds_later_does_not_make_a_failover_long() -> None:
    (found,) = failovers(event(0, "connection_lost"), *fenced(57, 10, BUSY), *written(6700, 6705, BUSY))
    assert (found.new_leaders_after_ms, found.record_wait_ms) == (57, 6643)


def test_the_wait_for_the_next_record_ends_when_each_new_leader_has_one() -> None:
    sparse = EventPartition("orders", 1, 2, 1, last_append_ms=T - 300)
    elsewhere = EventPartition("orders", 2, 3, 1, last_append_ms=T - 5)
    (found,) = failovers(
        event(0, "connection_lost"),
        *fenced(40, 10, BUSY, sparse, elsewhere),
        *written(60, 70, BUSY),
        *written(900, 910, sparse),
        *written(110, 120, elsewhere),
    )
    assert (found.first_append_ms, found.first_ack_ms, found.record_wait_ms) == (T + 110, T + 120, 70)
    assert [each.record_wait_ms for each in found.partitions] == [20, 860, 70]


def test_an_idle_partition_does_not_wait_for_a_record() -> None:
    (found,) = failovers(
        event(0, "connection_lost"), *fenced(40, 10, IDLE, BUSY), *written(60, 70, BUSY), *written(8000, 8010, IDLE)
    )
    assert (found.new_leaders_after_ms, found.record_wait_ms) == (40, 20)
    assert [(each.topic, each.record_wait_ms) for each in found.partitions] == [("orders", 20), ("archive", None)]


def test_silence_begins_with_the_last_sign_of_life() -> None:
    (found,) = failovers(event(-9000, "silence", node=3), event(-250, "silence"), *fenced(1300, 10, BUSY))
    assert (found.trigger, found.began_ms, found.election) == ("silence", BUSY.last_append_ms, None)


def test_steps_that_no_node_has_reported_are_missing() -> None:
    (found,) = failovers(event(40, "fenced", offset=10))
    assert (found.trigger, found.new_leaders_after_ms) == ("unknown", None)
    assert {found.election, found.fencing_ms, found.elected_ms, found.record_wait_ms, found.back_ms} == {None}


def test_a_controlled_shutdown_and_its_fencing_are_one_failover() -> None:
    (found,) = failovers(
        event(0, "shutdown", offset=10),
        event(0, "leader_change", offset=10, count=500),
        event(20, "leader_change", offset=11, count=100, leaderless=3),
        event(90, "fenced", offset=12),
        event(120, "connection_lost"),
    )
    assert (found.trigger, found.new_leaders_after_ms, found.fenced_ms) == ("shutdown", 20, T + 90)
    assert (found.moved, found.leaderless) == (597, 3)


def test_two_failovers_of_one_broker_do_not_share_events() -> None:
    again = EventPartition("orders", 0, 2, 3, last_append_ms=T + 4990)
    second, first = failovers(
        event(0, "connection_lost"),
        *fenced(40, 10, BUSY),
        event(2000, "unfenced", offset=12),
        event(4900, "silence"),
        *fenced(6300, 20, again),
        *written(6400, 6410, again),
    )
    assert (first.trigger, first.new_leaders_after_ms, len(first.partitions)) == ("connection_lost", 40, 1)
    assert (second.trigger, second.new_leaders_after_ms, len(second.partitions)) == ("silence", 1310, 1)


def outage_without_a_majority(*winner):
    """Node 1 leads and dies while node 2 is down. Node 3 is alone until both start, two minutes later."""
    return [
        event(-500_000, "quorum_role", 1, node=3, role="follower", term=2),
        event(0, "connection_lost", node=3),
        event(10, "quorum_role", -1, node=3, role="pre-candidate", term=2),
        event(124_000, "quorum_role", -1, role="follower", term=2),
        *winner,
        event(125_001, "quorum_role", 2, node=3, role="follower", term=3),
        *fenced(125_120, 10, IDLE),
        event(125_719, "unfenced", offset=12),
    ]


def test_an_outage_includes_the_time_without_a_controller():
    (found,) = failovers(*outage_without_a_majority(event(125_000, "quorum_role", 2, role="leader", term=3)))
    assert (found.trigger, found.new_leaders_after_ms, found.back_after_ms) == ("connection_lost", 125_120, 125_719)
    assert found.election == FailoverElection(T + 10, T + 125_000, 2, 3)


def test_an_election_is_known_without_the_events_of_its_winner():
    (found,) = failovers(*outage_without_a_majority())
    assert found.election == FailoverElection(T + 10, T + 125_001, 2, 3)


def test_an_old_event_is_no_cause_while_there_is_a_controller():
    (found,) = failovers(
        *outage_without_a_majority(), event(100, "silence", 3), event(400_000, "fenced", 3, offset=20)
    )[:1]
    assert (found.broker, found.trigger) == (3, "unknown")


def test_times_since_a_beginning_that_no_node_has_seen_are_unknown():
    (found,) = failovers(*fenced(120, 10, IDLE), event(719, "unfenced", offset=12))
    assert (found.trigger, found.new_leaders_after_ms, found.back_after_ms, found.is_back) == (
        "unknown",
        None,
        None,
        True,
    )


def test_a_node_that_serves_is_back_even_if_no_node_has_seen_when():
    events = [event(0, "connection_lost"), *fenced(40, 10)]
    for offset, is_back in (9, False), (12, True):
        (found,) = FailoverAssembler(events, serving_at={1: offset}).latest_failovers(1)
        assert (found.is_back, found.back_after_ms) == (is_back, None)


def test_the_users_topics_come_before_those_of_the_cluster():
    offsets = EventPartition("__consumer_offsets", 0, 2, 1, last_append_ms=T - 5)
    (found,) = failovers(event(0, "connection_lost"), *fenced(40, 10, offsets, IDLE, BUSY))
    assert [each.topic for each in found.partitions] == ["orders", "archive", "__consumer_offsets"]
