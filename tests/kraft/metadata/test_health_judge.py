"""When a broker or a link counts as degraded, and when it never does."""

from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ottla.kraft.metadata.degradation import Degradation, Health, Lateness, Measurements, Reason
from ottla.kraft.metadata.requests import BrokerHeartbeat
from ottla.kraft.metadata.soft_state.health_judge import HealthJudge

STEP_MS = 500
SLOW_DISK = Degradation(1, Reason.SLOW_DISK)
FAST = Measurements(sync_ms=2)
DURATIONS_MS = st.integers(0, 20_000)


class Brokers:
    """Sends heartbeats to a judge."""

    def __init__(self) -> None:
        self.judge = HealthJudge(fresh_ms=1200)
        self.now_ms = 0
        self.broker_epoch = 1
        self.detects_slowness = True

    def report(self, seconds: float, *measured: Measurements) -> set[Degradation]:
        """Let brokers 1 to n report the same for a while. Returns the degradations at the end."""
        live = range(1, len(measured) + 1)
        for _ in range(int(1000 * seconds) // STEP_MS):
            self.now_ms += STEP_MS
            for node_id, measurements in zip(live, measured, strict=True):
                heartbeat = BrokerHeartbeat(
                    node_id=node_id, broker_epoch=self.broker_epoch, metadata_offset=0, measurements=measurements
                )
                self.judge.record(heartbeat, self.now_ms)
            self.judge.judge(live, self.now_ms, detects_slowness=self.detects_slowness)
        return set(self.judge.degradations(live))


def linked(round_trips_ms: Mapping[tuple[int, int], int], count: int = 3, others_ms: int = 1) -> list[Measurements]:
    """Return the measurements of brokers whose links have these round trip times."""
    ids = range(1, count + 1)
    return [
        Measurements(round_trip_ms={b: round_trips_ms.get((min(a, b), max(a, b)), others_ms) for b in ids if b != a})
        for a in ids
    ]


@given(st.integers(200, 20_000), st.lists(st.integers(0, 40), min_size=1, max_size=6), st.integers(0, 10**6))
def test_a_far_slower_disk_is_found_under_any_equal_load(sync_ms: int, peers_ms: list[int], load_ms: int) -> None:
    brokers, measured = Brokers(), [Measurements(sync_ms=ms, write_load_ms=load_ms) for ms in (sync_ms, *peers_ms)]
    assert brokers.report(3, *measured) == set()
    assert brokers.judge.compares_syncs
    assert brokers.report(0.5, *measured) == {SLOW_DISK}


@given(DURATIONS_MS, st.integers(0, 400), st.lists(st.floats(1, 4.9), min_size=1, max_size=7))
def test_nothing_is_slow_when_all_are(sync_ms: int, round_trip_ms: int, factors: list[float]) -> None:
    links = linked({(1, 2): int(round_trip_ms * factors[0])}, len(factors), round_trip_ms)
    measured = [replace(own, sync_ms=int(sync_ms * factor)) for own, factor in zip(links, factors, strict=True)]
    assert Brokers().report(10, *measured) == set()


@given(st.integers(0, 199), st.integers(0, 399))
def test_nothing_is_slow_below_the_absolute_limits(sync_ms: int, round_trip_ms: int) -> None:
    first, *others = linked({(1, 2): round_trip_ms, (1, 3): round_trip_ms}, others_ms=0)
    assert (
        Brokers().report(10, replace(first, sync_ms=sync_ms), *(replace(peer, sync_ms=0) for peer in others)) == set()
    )


@given(DURATIONS_MS, st.integers(0, 1999), st.integers(1000, 10**6))
def test_a_broker_that_writes_much_more_is_not_slow(sync_ms: int, round_trip_ms: int, load_ms: int) -> None:
    first, *others = linked({(1, 2): round_trip_ms, (1, 3): round_trip_ms})
    busy = replace(first, sync_ms=sync_ms, write_load_ms=load_ms)
    assert Brokers().report(10, busy, *(replace(peer, sync_ms=1) for peer in others)) == set()


def test_idle_peers_do_not_excuse_a_disk_that_is_slower_than_equally_busy_ones() -> None:
    slow, busy = Measurements(sync_ms=300, write_load_ms=5000), Measurements(sync_ms=20, write_load_ms=5000)
    assert Brokers().report(4, slow, busy, busy, FAST, FAST, FAST) == {SLOW_DISK}


@given(st.lists(st.integers(0, 10**7), max_size=10))
def test_pauses_of_the_host_degrade_nothing(pauses_ms: list[int]) -> None:
    """The heartbeats around a pause have durations that include it."""
    brokers = Brokers()
    for pause_ms in pauses_ms:
        first, *others = linked({(1, 2): pause_ms})
        paused = [replace(first, sync_ms=pause_ms), *(replace(peer, sync_ms=1) for peer in others)]
        brokers.report(0.5, *paused)
        brokers.now_ms += pause_ms
        assert brokers.report(0.5, *paused) == set()
        brokers.report(0.5, FAST, FAST, FAST)


def test_the_last_disk_to_recover_from_a_common_fault_is_not_slow() -> None:
    brokers, slow = Brokers(), Measurements(sync_ms=8000)
    brokers.report(20, slow, slow, slow)
    assert brokers.report(8, slow, FAST, FAST) == set()
    assert brokers.report(4, slow, FAST, FAST) == {SLOW_DISK}


def test_the_waiting_time_doubles_with_each_relapse_and_is_bounded() -> None:
    brokers, waits_s = Brokers(), []
    for healthy_s in (*[1] * 7, 601):
        brokers.report(healthy_s, FAST, FAST, FAST)
        brokers.report(4, Measurements(sync_ms=300), FAST, FAST)
        began_ms = brokers.now_ms
        while brokers.report(1, FAST, FAST, FAST):
            assert brokers.judge.compares_syncs, "an idle broker must show that it has recovered"
        waits_s.append((brokers.now_ms - began_ms) // 1000)
    assert waits_s == [10, 20, 40, 80, 160, 320, 320, 10]
    assert not brokers.judge.compares_syncs


def test_a_slow_broker_that_catches_up_has_not_recovered() -> None:
    brokers = Brokers()
    brokers.report(4, Measurements(sync_ms=300), FAST, FAST)
    assert brokers.report(30, Measurements(sync_ms=300, write_load_ms=9000), FAST, FAST) == {SLOW_DISK}


def test_a_new_controller_keeps_a_degradation_and_a_restart_ends_it() -> None:
    brokers = Brokers()
    brokers.judge.take_over(Health(degradations=(SLOW_DISK,)), 0)
    assert brokers.report(5, FAST, FAST, FAST) == {SLOW_DISK}
    brokers.broker_epoch += 1
    assert brokers.report(0.5, FAST, FAST, FAST) == set()


def test_slow_pings_count_only_against_their_common_end() -> None:
    assert Brokers().report(4, *linked({(1, 2): 500})) == set()
    assert Brokers().report(4, *linked({(1, 2): 500, (2, 3): 500})) == {Degradation(2, Reason.SLOW_RESPONSES)}


def test_without_the_detection_of_slowness_only_failures_count() -> None:
    brokers, (first, *others) = Brokers(), linked({(1, 2): 5000})
    measured = [replace(first, sync_ms=300), *(replace(peer, sync_ms=1) for peer in others)]
    broken = Degradation(1, Reason.BROKEN_LINK, 2)
    assert brokers.report(4, *measured) == {SLOW_DISK, broken}
    brokers.detects_slowness = False
    assert brokers.report(0.5, *measured) == {broken}


def test_a_broker_of_an_older_release_is_never_slow_and_no_reference() -> None:
    assert Brokers().report(10, Measurements(sync_ms=300), Measurements(), Measurements()) == set()


def leading(recent_ms: Mapping[int, int], *, holds_up_commits: bool = True) -> Measurements:
    """Return the measurements of a leader for which these brokers are late."""
    return Measurements(lateness={node_id: Lateness(ms, True, holds_up_commits) for node_id, ms in recent_ms.items()})


def slow_link(node_id: int, peer_id: int) -> Degradation:
    return Degradation(node_id, Reason.SLOW_LINK, peer_id)


@pytest.mark.parametrize(
    ("recent_ms", "expected"),
    [
        ({2: 2500}, set()),
        ({2: 3000}, {slow_link(1, 2)}),
        ({1: 500, 2: 3000, 3: 500}, {slow_link(1, 2)}),
        ({2: 3000, 3: 2500}, {slow_link(1, 2), slow_link(1, 3)}),
        ({1: 3000, 2: 500}, {SLOW_DISK}),
        ({1: 1000, 2: 3000}, set()),
        ({1: 9000, 2: 9000, 3: 9000}, set()),
        ({4: 9000}, set()),
    ],
)
def test_commits_that_wait_are_blamed_on_the_late_brokers(
    recent_ms: Mapping[int, int], expected: set[Degradation]
) -> None:
    assert Brokers().report(0.5, leading(recent_ms), FAST, FAST) == expected


def test_a_late_follower_outside_the_isr_begins_no_degradation_but_prolongs_one() -> None:
    brokers, behind = Brokers(), leading({2: 9000}, holds_up_commits=False)
    assert brokers.report(20, behind, FAST, FAST) == set()
    brokers.report(0.5, leading({2: 3000}), FAST, FAST)
    assert brokers.report(400, behind, FAST, FAST) == {slow_link(1, 2)}
    assert brokers.report(10, FAST, FAST, FAST) == set()


def test_a_slow_disk_explains_why_a_follower_is_late() -> None:
    brokers, slow = Brokers(), Measurements(sync_ms=3000)
    brokers.report(4, slow, FAST, FAST)
    assert brokers.report(4, slow, leading({1: 9000}), FAST) == {SLOW_DISK}


def test_followers_that_wait_for_their_reads_do_not_cast_doubt_on_their_leader() -> None:
    reading = Measurements(reads_slowly=True)
    faults = Brokers().report(0.5, leading({2: 3000, 3: 3000}), reading, reading)
    assert faults == {Degradation(2, Reason.SLOW_DISK), Degradation(3, Reason.SLOW_DISK)}


def test_the_links_of_a_replaced_leader_stay_slow_for_a_while_if_its_successor_does_no_better() -> None:
    brokers, successor = Brokers(), leading({1: 9000, 3: 9000})
    brokers.report(0.5, leading({2: 3000, 3: 3000}), FAST, FAST)
    assert brokers.report(60, FAST, successor, FAST) == {slow_link(1, 2), slow_link(1, 3), slow_link(2, 3)}
    assert brokers.report(10, FAST, successor, FAST) == {slow_link(1, 2), slow_link(2, 3)}
