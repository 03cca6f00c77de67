"""The quorum's view explains elections and a missing leader."""

from ottla.cluster.console.events.cluster_event import ClusterEvent
from ottla.cluster.console.events.quorum_states import QuorumState
from ottla.cluster.console.events.quorum_view import ElectionView, describe_quorum, find_elections
from ottla.kraft.raft.membership import Member
from ottla.kraft.raft.progress import ReplicationState
from ottla.kraft.raft.ready import Role
from ottla.kraft.raft.status import FollowerStatus, RaftStatus

MEMBERS = (Member(1, "a:1"), Member(2, "b:1"), Member(3, "c:1"), Member(4, "d:1", voter=False))


def state(node: int, role: Role, term: int, *followers: FollowerStatus) -> QuorumState:
    leader = node if role is Role.LEADER else None
    return QuorumState(RaftStatus(node, role, term, leader, 9, 9, 10, 1, 10, 0, MEMBERS, None, followers), 5000)


def test_the_leader_of_the_highest_term_reports_lag_and_contact() -> None:
    behind = FollowerStatus(1, 7, next(iter(ReplicationState)), 3000)
    view = describe_quorum(1, {1: state(1, Role.LEADER, 2), 2: state(2, Role.LEADER, 3, behind)}, [])
    assert (view.leader, view.term, view.problem) == (2, 3, "")
    assert (view.members[0].match_index, view.members[0].lag, view.members[0].contact_age_ms) == (7, 3, 2000)


def test_without_a_majority_the_view_names_the_voters_to_start() -> None:
    view = describe_quorum(1, {1: state(1, Role.PRE_CANDIDATE, 2), 4: state(4, Role.FOLLOWER, 2)}, [])
    assert view.leader is None
    assert "can reach 1 of 3 voters, but an election needs 2. Start node 2 or 3" in view.problem


def test_an_election_has_the_first_cause_of_its_winner() -> None:
    roles = [
        ClusterEvent(1, "quorum_role", 2, -1, "an earlier doubt", role="pre-candidate"),
        ClusterEvent(2, "quorum_role", 2, 1, "node 1 leads", role="follower"),
        ClusterEvent(3, "quorum_role", 3, -1, "node 3 is cut off", role="pre-candidate"),
        ClusterEvent(50, "quorum_role", 2, -1, "node 1 was silent", role="pre-candidate"),
        ClusterEvent(55, "quorum_role", 2, -1, "a majority would vote", role="candidate"),
        ClusterEvent(60, "quorum_role", 2, 2, "elected", term=4, role="leader"),
    ]
    assert find_elections(roles) == [ElectionView(4, 2, 60, 50, "node 1 was silent")]
