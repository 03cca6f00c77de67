"""Pipelining with flow control (Raft thesis, 10.2), limits, and leadership transfer (thesis, 3.10)."""

from typing import Any

import pytest

from ottla.kraft.raft.errors import MembershipChangeError, NotLeaderError, ProposalRefusedError, ProposalTooLargeError
from ottla.kraft.raft.messages import AppendEntries, AppendEntriesResponse, RequestVote, TimeoutNow
from ottla.kraft.raft.ready import FollowerLostDataFact, Role
from tests.kraft.raft.bench import ELECTION_TIMEOUT_MS, Bench, only
from tests.kraft.raft.simulation import Simulation
from tests.support.seeds import seeds


def _leading(*voters: int, **settings: Any) -> Bench:
    bench = Bench(*voters, **settings)
    bench.lead()
    for follower in bench.voters:
        bench.acknowledge(follower, 1)
    return bench


def _carried(sent: list[AppendEntries], target: int) -> list[int]:
    return [entry.index for message in sent if message.target == target for entry in message.entries]


def test_entries_are_sent_without_waiting_for_responses() -> None:
    bench = _leading()
    carried = []
    for _ in range(5):
        carried += _carried(only(bench.propose(), AppendEntries), 2)
    assert carried == [2, 3, 4, 5, 6]


def test_the_number_of_messages_in_flight_is_limited() -> None:
    bench = _leading(max_inflight_appends=3)
    carried = []
    for _ in range(10):
        carried += _carried(only(bench.propose(), AppendEntries), 2)
    assert carried == [2, 3, 4]
    assert _carried(only(bench.acknowledge(2, 3), AppendEntries), 2) == list(range(5, 12))


def test_the_size_of_a_message_is_limited() -> None:
    bench = _leading(max_append_bytes=1000)
    sent = only(bench.propose(*(b"x" * 400 for _ in range(5))), AppendEntries)
    assert [len(m.entries) for m in sent if m.target == 2] == [2, 2, 1]


def test_an_entry_above_the_message_limit_is_sent_alone() -> None:
    bench = _leading(max_append_bytes=100)
    sent = only(bench.propose(b"x" * 5000, b"y"), AppendEntries)
    assert [len(m.entries) for m in sent if m.target == 2] == [1, 1]


def test_lost_entries_are_resent_after_a_heartbeat() -> None:
    bench = _leading()
    bench.propose()
    (heartbeat,) = [m for m in only(bench.sleep(150), AppendEntries) if m.target == 2]
    assert (heartbeat.previous_index, heartbeat.entries) == (2, ())
    sent = bench.receive(
        AppendEntriesResponse(2, 1, 1, success=False, index=2, round=0, hint_index=1, hint_term=1, last_index=1)
    )
    assert _carried(only(sent, AppendEntries), 2) == [2]


def test_an_outdated_rejection_is_ignored() -> None:
    bench = _leading()
    bench.propose()
    bench.acknowledge(2, 2)
    sent = bench.receive(AppendEntriesResponse(2, 1, 1, success=False, index=1, round=0, last_index=2))
    assert only(sent, AppendEntries) == []


def test_a_follower_that_lost_its_disk_is_reported_and_gets_all_entries_again() -> None:
    bench = _leading()
    bench.propose()
    bench.acknowledge(2, 2)
    bench.receive(AppendEntriesResponse(2, 1, 1, success=False, index=2, round=0, last_index=0))
    facts = [fact for ready in bench.readies for fact in ready.facts]
    assert FollowerLostDataFact(2, acknowledged_index=2, last_index=0) in facts
    assert _carried(only(bench.sent, AppendEntries), 2) == [1, 2]


def test_proposals_are_rejected_while_too_many_bytes_are_uncommitted() -> None:
    bench = _leading(max_uncommitted_bytes=1000)
    bench.propose(b"x" * 900)
    with pytest.raises(ProposalRefusedError, match="wait to be committed"):
        bench.propose(b"x" * 900)
    bench.acknowledge(2, 2)
    bench.propose(b"x" * 900)


def test_a_command_above_the_size_limit_is_rejected() -> None:
    bench = _leading(max_entry_bytes=10)
    with pytest.raises(ProposalTooLargeError, match="11 bytes"):
        bench.propose(b"12345678901")
    assert bench.node.last_index == 1, "nothing was appended"


def test_commands_of_one_proposal_are_appended_together_or_not_at_all() -> None:
    bench = _leading(max_entry_bytes=10)
    assert bench.node.propose([b"a", b"b", b"c"], bench.now_ms) == (1, 4)
    with pytest.raises(ProposalTooLargeError):
        bench.node.propose([b"d", b"12345678901"], bench.now_ms)
    assert bench.node.last_index == 4


def test_too_many_reads_are_rejected() -> None:
    bench = _leading(max_pending_reads=2)
    bench.node.request_read(bench.now_ms)
    bench.node.request_read(bench.now_ms)
    with pytest.raises(ProposalRefusedError, match="2 reads"):
        bench.node.request_read(bench.now_ms)


def test_entries_are_applied_in_limited_portions() -> None:
    bench = Bench(1, max_apply_bytes=300)
    bench.sleep(0)
    bench.propose(*(b"x" * 100 for _ in range(10)))
    portions = [len(ready.apply) for ready in bench.readies if ready.apply]
    assert sum(portions) == 11
    assert max(portions) <= 2


# Leadership transfer.


def test_leadership_is_transferred_when_the_follower_has_all_entries() -> None:
    bench = _leading()
    bench.propose()
    bench.node.transfer_leadership(2, bench.now_ms)
    bench.settle()
    assert only(bench.sent, TimeoutNow) == []
    sent = bench.acknowledge(2, 2)
    assert [message.target for message in only(sent, TimeoutNow)] == [2]


def test_the_target_of_a_transfer_starts_an_election_at_once() -> None:
    bench = Bench(1, 2, 3, term=1)
    bench.follow(2)
    requests = only(bench.receive(TimeoutNow(2, 1, 1)), RequestVote)
    assert [(m.target, m.term, m.transfer) for m in requests] == [(2, 2, True), (3, 2, True)]


def test_proposals_are_rejected_during_a_transfer_and_accepted_after_it_fails() -> None:
    bench = _leading()
    bench.propose()
    bench.node.transfer_leadership(3, bench.now_ms)
    with pytest.raises(ProposalRefusedError, match="transferring leadership to node 3"):
        bench.propose()
    for _ in range(4):
        bench.sleep(ELECTION_TIMEOUT_MS // 4)
        bench.acknowledge(2, 2)
    assert bench.node.role is Role.LEADER
    bench.propose()


@pytest.mark.parametrize(("target", "error"), [(9, MembershipChangeError), (1, None)])
def test_leadership_is_transferred_only_to_voters(target: int, error: type[Exception] | None) -> None:
    bench = _leading()
    if error is not None:
        with pytest.raises(error, match="not one of the voters"):
            bench.node.transfer_leadership(target, bench.now_ms)
    else:
        bench.node.transfer_leadership(target, bench.now_ms)
    bench.propose()


def test_a_follower_cannot_transfer_leadership() -> None:
    bench = Bench()
    with pytest.raises(NotLeaderError, match="no leader is known"):
        bench.node.transfer_leadership(2, 0)


def test_only_the_leader_can_make_a_follower_start_an_election() -> None:
    bench = Bench(1, 2, 3, term=1)
    bench.follow(2)
    assert only(bench.receive(TimeoutNow(3, 1, 1)), RequestVote) == []


@pytest.mark.parametrize("seed", seeds(20))
def test_a_transfer_takes_a_few_round_trips(seed: int) -> None:
    simulation = Simulation(seed)
    leader = simulation.wait_for_leader()
    assert leader.leader_id is not None
    simulation.run(500)
    simulation.do_propose(5)
    target = (leader.leader_id + 1) % 3
    simulation.do_transfer(target)
    simulation.run(80)
    assert simulation.leaders() == [target]
    simulation.converge()


def test_messages_for_other_nodes_are_dropped() -> None:
    bench = Bench()
    assert bench.receive(AppendEntries(2, 3, 5, 0, 0, 0, 0)) == []
    assert bench.node.term == 0


def test_decreasing_time_fails_an_assertion() -> None:
    bench = Bench()
    bench.node.tick(50)
    with pytest.raises(AssertionError, match="time went back"):
        bench.node.tick(49)
