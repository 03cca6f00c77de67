"""Describes the quorum and its elections from the states and events of the nodes. Pure."""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from ottla.cluster.console.events.cluster_event import ClusterEvent
from ottla.cluster.console.events.quorum_states import QuorumState
from ottla.common.wording import counted
from ottla.kraft.raft.membership import Member
from ottla.kraft.raft.ready import Role

ELECTIONS_MAX = 30


class QuorumMemberView(Struct, frozen=True, kw_only=True):
    """A voter or an observer. role, term, last_index: its own, or None if it does not answer. match_index, lag (in
    entries), contact_age_ms: as the leader knows them, or None without a leader.
    """

    node_id: int
    address: str
    is_voter: bool
    role: str | None
    term: int | None
    last_index: int | None
    match_index: int | None
    lag: int | None
    contact_age_ms: int | None


class ElectionView(Struct, frozen=True):
    """A term in which a leader was elected. began_ms, cause: when and why it became a candidate."""

    term: int
    leader: int
    elected_ms: int
    began_ms: int | None
    cause: str


class QuorumView(Struct, frozen=True):
    """The quorum. leader: None if no node that answers is the leader; `problem` then says why, and what helps.
    elections: newest first.
    """

    term: int
    leader: int | None
    commit_index: int
    problem: str
    members: list[QuorumMemberView]
    elections: list[ElectionView]


def describe_quorum(node_id: int, states: Mapping[int, QuorumState], roles: Sequence[ClusterEvent]) -> QuorumView:
    """Return the view of the node `node_id`.

    Args:
        roles: The events of the kind `quorum_role`, oldest first.
    """
    term = max(state.status.term for state in states.values())
    leader = next(
        (state for state in states.values() if state.status.role is Role.LEADER and state.status.term == term), None
    )
    members = [
        _member(member, states.get(member.node_id), leader) for member in (leader or states[node_id]).status.members
    ]
    return QuorumView(
        term=term,
        leader=leader.status.node_id if leader else None,
        commit_index=max(state.status.commit_index for state in states.values()),
        problem="" if leader else _problem(node_id, states[node_id].status.leader_id, members),
        members=members,
        elections=find_elections(roles)[::-1][:ELECTIONS_MAX],
    )


def _member(member: Member, own: QuorumState | None, leader: QuorumState | None) -> QuorumMemberView:
    match_index = lag = age_ms = None
    if leader is not None:
        follower = next((progress for progress in leader.status.followers if progress.node_id == member.node_id), None)
        match_index = follower.match_index if follower else leader.status.persisted_index
        lag = leader.status.last_index - match_index
        age_ms = leader.now_ms - follower.last_contact_ms if follower else None
    return QuorumMemberView(
        node_id=member.node_id,
        address=member.address,
        is_voter=member.voter,
        role=own.status.role.value if own else None,
        term=own.status.term if own else None,
        last_index=own.status.last_index if own else None,
        match_index=match_index,
        lag=lag,
        contact_age_ms=age_ms,
    )


def _problem(node_id: int, followed: int | None, members: Sequence[QuorumMemberView]) -> str:
    if not members:
        return f"Node {node_id} has not joined a quorum yet. Start the other nodes of `controller.quorum.voters`."
    if followed is not None:
        return f"Node {node_id} follows node {followed}, which has not confirmed that it is the leader."
    voters = [member for member in members if member.is_voter]
    silent = [str(voter.node_id) for voter in voters if voter.role is None]
    reached, needed = len(voters) - len(silent), len(voters) // 2 + 1
    if reached >= needed:
        return (
            f"Node {node_id} can reach {reached} of {counted(len(voters), 'voter')}, which is enough for an election."
        )
    return (
        f"Node {node_id} can reach {reached} of {counted(len(voters), 'voter')}, but an election needs {needed}. "
        f"Start node {' or '.join(silent)}, or repair the network. If their disks are lost, `ottla quorum recover` "
        "continues without them."
    )


def find_elections(roles: Sequence[ClusterEvent]) -> list[ElectionView]:
    """Return the elections, oldest first."""
    elections = []
    campaigns: dict[int, ClusterEvent] = {}
    for event in roles:
        if event.role.endswith("candidate"):
            campaigns.setdefault(event.node, event)
        elif event.role == Role.LEADER.value:
            own = campaigns.get(event.node)
            began_ms, cause = (own.time_ms, own.cause) if own else (None, "")
            elections.append(ElectionView(event.term, event.node, event.time_ms, began_ms, cause))
            campaigns.clear()
        elif event.broker >= 0:
            campaigns.pop(event.node, None)
    return elections
