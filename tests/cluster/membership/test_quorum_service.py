"""Only the quorum leader executes operator requests; other nodes forward them once."""

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.membership.admission import JoinQuorum, VoterError
from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.peers.network import INTRODUCE, Peer, PeerGoneError
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.raft.membership import ChangeKind, Member, Membership, MembershipChange
from ottla.kraft.raft.progress import ReplicationState
from ottla.kraft.raft.ready import Role
from ottla.kraft.raft.status import FollowerStatus, RaftStatus
from ottla.simulator.loop import simulate
from tests.cluster.peers.test_rpc import direct_rpc
from tests.support.clocks import SetClock

MEMBERS = (
    Member(1, "node1:9190"),
    Member(2, "node2:9190"),
    Member(3, "node3:9190"),
    Member(4, "node4:9190", voter=False, directory_id=b"4"),
)
MATCH = {2: 90, 3: 95, 4: 99}
LEADING = RaftStatus(
    node_id=1,
    role=Role.LEADER,
    term=5,
    leader_id=1,
    commit_index=95,
    applied_index=95,
    persisted_index=100,
    first_index=1,
    last_index=100,
    snapshot_index=0,
    members=MEMBERS,
    transfer_target=None,
    followers=tuple(
        FollowerStatus(node_id, match, ReplicationState.REPLICATE, last_contact_ms=1)
        for node_id, match in MATCH.items()
    ),
)


class Node:
    """Node 1 with a fake driver and network. The other nodes introduce themselves, but answer no other call."""

    def __init__(self, status: RaftStatus) -> None:
        self._status = status
        self.changes: list[MembershipChange] = []
        self.transfers: list[int] = []
        self.calls: list[int] = []
        node: Any = self
        driver: Any = SimpleNamespace(node=status)
        locator = ControllerLocator(driver, node)
        self.handler = QuorumService(self, node, direct_rpc(1, node), locator, SetClock())

    def find(self, node_id: int) -> Peer:
        return Peer(node_id, f"node{node_id}:9190")

    def status(self) -> RaftStatus:
        """Stand in for the Raft driver's method."""
        return self._status

    async def propose_membership(self, change: MembershipChange) -> int:
        """Stand in for the Raft driver's method."""
        self.changes.append(change)
        members = change.applied_to(Membership(self._status.members)).members
        self._status = replace(self._status, members=members)
        return 1

    async def transfer_leadership(self, target: int) -> None:
        """Stand in for the Raft driver's method."""
        self.transfers.append(target)

    async def call(self, peer: Peer, method: str, _request: bytes, _timeout_s: float, _traffic: object = None) -> bytes:
        """Stand in for the peer network's method."""
        if method == INTRODUCE:
            directory_id = b"%d" % peer.node_id
            return msgspec.msgpack.encode(NodeIntroduction(peer.node_id, directory_id, "c", is_new=True, voters=()))
        self.calls.append(peer.node_id)
        raise PeerGoneError("nobody answers")

    def serve(self, request: JoinQuorum) -> ErrorCode | None:
        """Return the request's error code, if any."""
        try:
            simulate(self.handler.handle_rpc(request))
        except OttlaError as refusal:
            return refusal.code
        return None


def test_the_leader_admits_a_node_and_takes_its_new_address() -> None:
    node = Node(LEADING)
    assert node.serve(JoinQuorum(5, "node5:9190", directory_id=b"5")) is None
    assert node.serve(JoinQuorum(4, "elsewhere:9190", directory_id=b"4")) is None
    assert node.serve(JoinQuorum(4, "elsewhere:9190", directory_id=b"4")) is None
    assert [(each.kind, each.node_id) for each in node.changes] == [(ChangeKind.ADD_LEARNER, 5), (ChangeKind.UPDATE, 4)]


def test_a_non_leader_changes_nothing() -> None:
    """R9: only a leader that knows what is committed in its term may append a change."""
    node = Node(replace(LEADING, role=Role.FOLLOWER, leader_id=2, followers=()))
    assert node.serve(JoinQuorum(5, "node5:9190", directory_id=b"5", forwarded=True)) == ErrorCode.NOT_CONTROLLER
    assert node.changes == []


def test_a_request_is_forwarded_once() -> None:
    """Otherwise two nodes that each consider the other the leader would forward a request forever."""
    node = Node(replace(LEADING, role=Role.FOLLOWER, leader_id=2, followers=()))
    assert node.serve(JoinQuorum(5, "node5:9190", directory_id=b"5")) == ErrorCode.BROKER_NOT_AVAILABLE
    assert node.calls == [2]
    node.serve(JoinQuorum(5, "node5:9190", directory_id=b"5", forwarded=True))
    assert node.calls == [2]


@pytest.mark.parametrize("target", [4, 9])
def test_leadership_goes_to_voters_only(target: int) -> None:
    node = Node(LEADING)
    with pytest.raises(VoterError, match=f"node {target} is not a voter"):
        simulate(node.handler.transfer(target))
    assert node.transfers == []


def test_leadership_goes_to_the_voter_furthest_ahead() -> None:
    node = Node(LEADING)
    assert simulate(node.handler.transfer(-1)) == 3
    assert simulate(node.handler.transfer(1)) == 1
    assert node.transfers == [3]


def test_only_members_become_voters_or_are_removed() -> None:
    node = Node(LEADING)
    for change in (node.handler.add, node.handler.remove):
        with pytest.raises(OttlaError, match="node 9 is not a member"):
            simulate(change(9))
    simulate(node.handler.add(4))
    simulate(node.handler.remove(3))
    assert [(each.kind, each.node_id) for each in node.changes] == [(ChangeKind.PROMOTE, 4), (ChangeKind.REMOVE, 3)]


def test_local_state_is_used_when_the_leader_is_silent() -> None:
    node = Node(replace(LEADING, role=Role.FOLLOWER, leader_id=2, followers=()))
    described = simulate(node.handler.describe())
    assert (described.node_id, described.leader_id) == (1, 2)
    assert {each.node_id: each.match_index for each in described.replicas} == {1: 100, 2: -1, 3: -1, 4: -1}
