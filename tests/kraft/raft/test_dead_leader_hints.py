"""`peer_unreachable`: refused connections reveal a dead leader long before the election timeout."""

import pytest

from ottla.kraft.raft.messages import AppendEntries
from ottla.kraft.raft.ready import Role
from tests.kraft.raft.bench import ELECTION_TIMEOUT_MS, Bench, only
from tests.kraft.raft.simulation import Simulation
from tests.support.seeds import seeds


@pytest.mark.parametrize("voters", [3, 5])
def test_after_a_hint_a_dead_leader_is_replaced_in_a_fraction_of_the_timeout(voters: int) -> None:
    gaps = []
    for seed in range(60):
        simulation = Simulation(seed, voters=voters)
        dead = simulation.wait_for_leader().leader_id
        assert dead is not None
        simulation.run(300)
        simulation.do_crash(dead)
        crashed_ms = simulation.now_ms
        simulation.run(2)
        simulation.do_hints(dead)
        while not simulation.leaders() or not _has_committed(simulation):
            simulation.run(5)
            assert simulation.now_ms < crashed_ms + 5000
        gaps.append(simulation.now_ms - crashed_ms)
    gaps.sort()
    assert gaps[len(gaps) // 2] <= 80
    assert gaps[-1] <= 500


def test_two_voters_that_get_the_hint_together_do_not_split_the_vote() -> None:
    """On real processes, 6 % of the elections took a second term, and 100 ms more."""
    for seed in range(40):
        simulation = Simulation(seed)
        old = simulation.wait_for_leader()
        assert old.leader_id is not None
        dead, term = old.leader_id, old.term
        simulation.run(300)
        simulation.do_crash(dead)
        simulation.run(20)
        simulation.do_hints(dead)
        assert simulation.wait_for_leader().term == term + 1, seed


def _has_committed(simulation: Simulation) -> bool:
    leader = simulation.leader()
    return leader.commit_index >= leader._core.term_start_index


@pytest.mark.parametrize("seed", seeds(10))
def test_a_wrong_hint_to_one_follower_does_not_depose_the_leader(seed: int) -> None:
    simulation = Simulation(seed)
    leader = simulation.wait_for_leader()
    assert leader.leader_id is not None
    for _ in range(10):
        simulation.do_hint((leader.leader_id + 1) % 3, leader.leader_id)
        simulation.run(200)
    assert leader.role is Role.LEADER
    assert len(simulation.leader_changes) == 1


def test_wrong_hints_to_all_voters_only_cause_an_election() -> None:
    simulation = Simulation(4)
    leader = simulation.wait_for_leader()
    assert leader.leader_id is not None
    simulation.do_propose(3)
    simulation.do_hints(leader.leader_id)
    simulation.do_propose(3)
    simulation.run(1000)
    simulation.do_propose(3)
    simulation.converge()
    assert len([data for _, data in simulation.ghost.committed if data]) >= 6


def test_a_voter_that_got_the_hint_votes_before_the_election_timeout() -> None:
    bench = Bench(term=1)
    bench.follow(2)
    assert not bench.ask_for_pre_vote(3, term=2).granted
    bench.node.peer_unreachable(2, bench.now_ms)
    assert bench.ask_for_pre_vote(3, term=2).granted
    assert bench.ask_for_vote(3, term=2)


def test_a_pre_candidate_that_has_given_up_waits_for_the_other() -> None:
    """Otherwise its next request can overtake its answer, and both nodes start an election."""
    bench = Bench(node_id=3, term=1)
    bench.follow(2)
    bench.node.peer_unreachable(2, bench.now_ms)
    bench.time_out()
    assert bench.node.role is Role.PRE_CANDIDATE
    bench.sleep(bench.node.next_deadline() - bench.now_ms - 1)
    assert bench.ask_for_pre_vote(1, term=2).granted
    assert bench.sleep(5) == []


def test_a_heartbeat_cancels_a_hint() -> None:
    bench = Bench(term=1)
    bench.follow(2)
    bench.node.peer_unreachable(2, bench.now_ms)
    bench.follow(2)
    assert bench.sleep(ELECTION_TIMEOUT_MS - 1) == []
    assert not bench.ask_for_pre_vote(3, term=2).granted


def test_a_hint_about_another_follower_changes_nothing() -> None:
    bench = Bench(term=1)
    bench.follow(2)
    deadline = bench.node.next_deadline()
    bench.node.peer_unreachable(3, bench.now_ms)
    assert bench.node.next_deadline() == deadline


def test_repeated_hints_do_not_delay_the_election() -> None:
    bench = Bench(term=1)
    bench.follow(2)
    for _ in range(60):
        bench.node.peer_unreachable(2, bench.now_ms)
        bench.sleep(1)
    assert bench.node.role is Role.PRE_CANDIDATE


def test_a_leader_resends_entries_to_a_follower_that_was_reported_dead() -> None:
    bench = Bench()
    bench.lead()
    bench.acknowledge(2, 1)
    for _ in range(5):
        bench.propose()
    bench.node.peer_unreachable(2, bench.now_ms)
    bench.sent.clear()
    bench.settle()
    again = [message for message in only(bench.sent, AppendEntries) if message.target == 2]
    assert [message.previous_index for message in again] == [1]
