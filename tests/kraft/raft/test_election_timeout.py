"""A busy machine causes no elections, and a leader still steps down before a voter may start one."""

import pytest

from ottla.kraft.raft.election_timeout import GRACE_MS, HELD_UP_MS, min_election_timeout_ms
from ottla.kraft.raft.messages import AppendEntriesResponse, PreVote, RequestVoteResponse
from ottla.kraft.raft.ready import Role
from tests.kraft.raft.bench import ELECTION_TIMEOUT_MS, Bench, only

LONGEST_MS = 1700


def _role(bench: Bench) -> Role:
    return bench.node.role


def _heartbeat_after(bench: Bench, pause_ms: int) -> AppendEntriesResponse:
    bench.now_ms += pause_ms
    (answer,) = only(bench.follow(), AppendEntriesResponse)
    return answer


def test_the_election_timeout_follows_late_heartbeats_and_is_reported_to_the_leader() -> None:
    bench = Bench(delayed_election_timeout_ms=LONGEST_MS)
    _heartbeat_after(bench, 0)
    assert _heartbeat_after(bench, 150).min_election_timeout_ms == ELECTION_TIMEOUT_MS
    assert _heartbeat_after(bench, 550).min_election_timeout_ms == ELECTION_TIMEOUT_MS + 400
    assert _heartbeat_after(bench, 950).min_election_timeout_ms == LONGEST_MS
    assert bench.node.next_deadline() >= bench.now_ms + LONGEST_MS
    for _ in range(200):
        _heartbeat_after(bench, 150)
    assert min_election_timeout_ms(bench.node._core) == ELECTION_TIMEOUT_MS, "old delays no longer count"


def test_a_leader_steps_down_before_any_voter_may_start_an_election() -> None:
    bench = Bench(1, 2, 3, delayed_election_timeout_ms=LONGEST_MS)
    bench.lead()
    for voter, max_wait in ((2, 1600), (3, 1200)):
        bench.receive(AppendEntriesResponse(voter, 1, bench.node.term, True, 1, 0, min_election_timeout_ms=max_wait))
    bench.sleep(1199)
    assert _role(bench) is Role.LEADER
    bench.sleep(2)
    assert _role(bench) is Role.FOLLOWER


def test_a_node_that_was_paused_reads_its_messages_before_it_starts_an_election() -> None:
    """The leader's heartbeats may be unread in the sockets. The node waits only once, or it would never campaign."""
    bench = Bench()
    bench.follow()
    bench.now_ms = bench.node.next_deadline() + HELD_UP_MS
    bench.node.tick(bench.now_ms)
    bench.settle()
    assert _role(bench) is Role.FOLLOWER
    assert bench.node.next_deadline() == bench.now_ms + GRACE_MS
    bench.now_ms += GRACE_MS + HELD_UP_MS
    bench.node.tick(bench.now_ms)
    assert _role(bench) is Role.PRE_CANDIDATE


def test_a_leader_that_was_paused_reads_its_messages_before_it_steps_down() -> None:
    bench = Bench(1, 2, 3)
    bench.lead()
    bench.now_ms += ELECTION_TIMEOUT_MS + HELD_UP_MS
    bench.node.tick(bench.now_ms)
    assert _role(bench) is Role.LEADER
    bench.now_ms += GRACE_MS
    bench.node.tick(bench.now_ms)
    assert _role(bench) is Role.FOLLOWER


def test_the_votes_of_slow_voters_count_after_the_election_has_timed_out() -> None:
    bench = Bench(1, 2, 3, 4, 5)
    bench.stand()
    term = bench.node.term
    for voter in (2, 3):
        bench.sleep(3 * ELECTION_TIMEOUT_MS)
        assert _role(bench) is Role.PRE_CANDIDATE
        bench.receive(RequestVoteResponse(voter, 1, term, granted=True))
    assert (_role(bench), bench.node.term) == (Role.LEADER, term)


def test_a_late_vote_does_not_make_a_node_lead_a_term_twice() -> None:
    bench = Bench()
    bench.stand()
    bench.time_out()
    vote = RequestVoteResponse(2, 1, bench.node.term, granted=True)
    bench.receive(vote)
    assert _role(bench) is Role.LEADER
    bench.sleep(5 * ELECTION_TIMEOUT_MS)
    bench.receive(vote)
    assert _role(bench) is Role.PRE_CANDIDATE


def test_a_voter_with_a_slow_disk_starts_no_election_before_its_vote_can_arrive() -> None:
    bench = Bench()
    bench.auto_persist = False
    bench.ask_for_vote(2, 1)
    assert not bench.sleep(5 * ELECTION_TIMEOUT_MS)
    bench.now_ms = bench.node.next_deadline() - 1
    bench.persist()
    assert not only(bench.sleep(ELECTION_TIMEOUT_MS - 1), PreVote)


@pytest.mark.parametrize("sync_ms", [0, 5 * ELECTION_TIMEOUT_MS])
def test_a_candidate_gives_the_voters_the_time_that_its_own_vote_took(sync_ms: int) -> None:
    bench = Bench()
    bench.auto_persist = False
    bench.stand()
    bench.sleep(sync_ms)
    bench.persist()
    assert not only(bench.sleep(sync_ms + ELECTION_TIMEOUT_MS - 1), PreVote)
    assert only(bench.sleep(ELECTION_TIMEOUT_MS), PreVote)
