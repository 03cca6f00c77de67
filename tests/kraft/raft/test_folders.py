"""KIP-853: the folder is part of a voter's identity. With another folder, a node has lost its votes and its log."""

import pytest

from ottla.kraft.raft.errors import MembershipBusyError
from ottla.kraft.raft.membership import NOBODY, ChangeKind, Member, Membership, MembershipChange
from ottla.kraft.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    DirectoryIds,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    decode,
    encode,
)
from ottla.kraft.raft.ready import Role
from tests.kraft.raft.bench import Bench, only

RECORDED = Membership.of(*(Member(each, f"node{each}:1", directory_id=b"%d" % each) for each in (1, 2, 3)))


def _ack(bench: Bench, source: int, directory_id: bytes) -> None:
    bench.receive(
        AppendEntriesResponse(
            source, 1, bench.node.term, True, 1, 0, last_index=1, directory_ids=DirectoryIds(directory_id, b"1")
        )
    )


def test_a_node_that_knows_no_members_does_not_vote() -> None:
    """Otherwise nodes with empty folders could elect a leader that lacks committed entries."""
    bench = Bench(membership=NOBODY)
    (asked,) = only(bench.receive(PreVote(2, 1, 1, 0, 0)), PreVoteResponse)
    (voted,) = only(bench.receive(RequestVote(2, 1, 1, 0, 0)), RequestVoteResponse)
    assert not asked.granted
    assert not voted.granted
    bench.sleep(60_000)
    assert bench.node.role is Role.FOLLOWER


def test_a_node_without_members_can_create_a_cluster() -> None:
    bench = Bench(membership=NOBODY, directory_id=b"1")
    bench.node.create_cluster("here:1", 0)
    bench.settle()
    bench.sleep(1)
    assert bench.node.role is Role.LEADER
    assert bench.node.membership == Membership.of(Member(1, "here:1", directory_id=b"1"))
    first = bench.persists[0].entries[0]
    assert (first.index, Membership.decode(first.data)) == (1, bench.node.membership)


def test_the_only_voter_elects_itself_as_soon_as_its_term_is_durable() -> None:
    bench = Bench(membership=NOBODY, directory_id=b"1")
    bench.auto_persist = False
    bench.node.create_cluster("here:1", 0)
    bench.settle()
    bench.sleep(5)
    bench.auto_persist = True
    bench.persist()
    bench.sleep(1)
    assert bench.node.role is Role.LEADER


def test_a_node_ignores_messages_for_another_folder() -> None:
    bench = Bench(membership=RECORDED, directory_id=b"1'")
    assert bench.receive(RequestVote(2, 1, 1, 0, 0, directory_ids=DirectoryIds(b"2", b"1"))) == []
    assert bench.receive(AppendEntries(2, 1, 1, 0, 0, 0, 0, directory_ids=DirectoryIds(b"2", b"1"))) == []
    assert bench.node.term == 0
    assert len(bench.receive(RequestVote(2, 1, 1, 0, 0, directory_ids=DirectoryIds(b"2", b"1'")))) == 1


def test_a_response_from_another_folder_than_the_recorded_one_does_not_count() -> None:
    """It may arrive after the node has returned with an empty folder."""
    bench = Bench(membership=RECORDED, directory_id=b"1")
    bench.lead()
    _ack(bench, 2, b"lost")
    assert bench.node.commit_index == 0
    _ack(bench, 2, b"2")
    assert bench.node.commit_index == 1


def test_a_response_names_the_folder_that_sent_the_request() -> None:
    """A vote for a node with its old folder does not count after it has returned with a new one."""
    bench = Bench(membership=RECORDED, directory_id=b"1")
    asked = RequestVote(2, 1, 1, 0, 0, directory_ids=DirectoryIds(b"2'", b"1"))
    (answer,) = only(bench.receive(asked), RequestVoteResponse)
    assert answer.directory_ids == DirectoryIds(b"1", b"2'")


def test_a_voter_without_a_recorded_folder_matches_any() -> None:
    bench = Bench(1, 2, 3, directory_id=b"1")
    bench.lead()
    _ack(bench, 2, b"any")
    assert bench.node.commit_index == 1
    message = PreVote(2, 1, 1, 0, 0)
    assert decode(encode(message)).directory_ids == DirectoryIds()


def test_a_learner_that_has_never_answered_is_not_promoted() -> None:
    """A new learner counts as recently contacted. Promoting an unreachable one would stop a cluster with one voter."""
    bench = Bench(1)
    bench.lead()
    bench.node.propose_membership(MembershipChange(ChangeKind.ADD_LEARNER, 2, "node2:1"), bench.now_ms)
    bench.settle()
    with pytest.raises(MembershipBusyError, match="has not answered yet"):
        bench.node.propose_membership(MembershipChange(ChangeKind.PROMOTE, 2), bench.now_ms)
