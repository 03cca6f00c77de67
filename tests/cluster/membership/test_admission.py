"""The steps in which the leader admits a node to the quorum."""

import pytest

from ottla.cluster.membership.admission import JoinQuorum, NodeIdTakenError, VoterError, next_change
from ottla.kraft.raft.membership import ChangeKind, Member, Membership

MEMBERS = Membership.of(
    Member(1, "a:1", directory_id=b"1"), Member(2, "b:1", directory_id=b"2"), Member(3, "c:1", directory_id=b"3")
)
LOST = JoinQuorum(3, "c:1", directory_id=b"3'", votes=True, is_new=True)


def _steps(members: Membership, join: JoinQuorum) -> tuple[list[ChangeKind], Membership]:
    kinds = []
    while (change := next_change(members, join, silent=True)) is not None:
        kinds.append(change.kind)
        members = change.applied_to(members)
    return kinds, members


def test_a_voter_that_lost_its_folder_is_replaced_in_three_changes() -> None:
    """KIP-853: a voter never changes its folder in one step, or its old acknowledgements would still count."""
    kinds, after = _steps(MEMBERS, LOST)
    assert kinds == [ChangeKind.REMOVE_LOST, ChangeKind.ADD_LEARNER, ChangeKind.PROMOTE]
    assert after.find(3) == Member(3, "c:1", directory_id=b"3'")


def test_a_live_voter_is_not_replaced() -> None:
    with pytest.raises(NodeIdTakenError, match="node 3 runs at c:1"):
        next_change(MEMBERS, LOST, silent=False)


def test_a_removed_voter_is_not_promoted_automatically() -> None:
    out = next(change.applied_to(MEMBERS) for change in [next_change(MEMBERS, LOST, silent=True)] if change is not None)
    kept_out = Membership(out.members, (3,))
    kinds, _ = _steps(kept_out, LOST)
    assert kinds == [ChangeKind.ADD_LEARNER]
    back = JoinQuorum(3, "c:1", directory_id=b"3", votes=True, returns=True)
    with pytest.raises(VoterError, match="restart it"):
        next_change(kept_out, back, silent=True)


def test_a_member_with_a_new_address_is_recorded_with_it() -> None:
    assert _steps(MEMBERS, JoinQuorum(2, "new:1", directory_id=b"2", votes=True))[1].find(2) == Member(
        2, "new:1", directory_id=b"2"
    )


def test_a_broker_without_a_vote_stays_a_learner() -> None:
    kinds, after = _steps(MEMBERS, JoinQuorum(4, "d:1", directory_id=b"4"))
    assert kinds == [ChangeKind.ADD_LEARNER]
    assert after.learners == {4}
