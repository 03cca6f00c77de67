"""Describes the metadata quorum, changes its members and moves its leadership. The quorum's leader does the work."""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Protocol

import msgspec
from msgspec import Struct

from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.membership.admission import JoinQuorum, VoterError, next_change
from ottla.cluster.membership.introductions import request_introduction
from ottla.cluster.peers.network import Peer, PeerNetwork, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError, NotControllerError, Refusal
from ottla.kraft.raft.membership import ChangeKind, Member, Membership, MembershipChange
from ottla.kraft.raft.status import RaftStatus

log = get_logger("quorum")

TIMEOUT_S = 10.0
JOIN_TIMEOUT_S = 1.0
CATCH_UP_TIMEOUT_S = 30.0
POLL_S = 0.05
# Remove, add again, promote, and the check that nothing is left.
JOIN_STEPS_MAX = 4
# A member that has sent nothing for this long, several heartbeats, counts as dead.
SILENT_MS = 1500


class QuorumMember(Struct, frozen=True):
    """One member of the metadata quorum, as a node sees it.

    match_index and last_contact_ms are -1 if the describing node is not the leader.
    """

    node_id: int
    match_index: int
    lag: int
    last_contact_ms: int
    voter: bool
    address: str


class QuorumDescription(Struct, frozen=True):
    """The metadata quorum, as a node sees it."""

    leader_id: int
    """-1 if none is known."""
    term: int
    commit_index: int
    applied_index: int
    log_start_index: int
    log_end_index: int
    snapshot_index: int
    replicas: tuple[QuorumMember, ...]
    node_id: int
    """The node that describes it."""


class _Describe(Struct, frozen=True, tag="describe"):
    pass


class _Add(Struct, frozen=True, tag="add"):
    node_id: int


class _Remove(Struct, frozen=True, tag="remove"):
    node_id: int


class _Transfer(Struct, frozen=True, tag="transfer"):
    node_id: int


class _QuorumReply(Struct, frozen=True):
    description: QuorumDescription | None = None
    leader_id: int = -1


_Request = _Describe | _Add | _Remove | _Transfer | JoinQuorum
ASK_QUORUM: RpcMethod[_Request, _QuorumReply] = RpcMethod("Quorum", _Request, _QuorumReply, TrafficClass.CONTROL)
"""Sent to the leader of the metadata quorum, which is the active controller."""


class ConsensusDriver(Protocol):
    """The part of this node's Raft driver that the service uses."""

    def status(self) -> RaftStatus:
        """Return the quorum's state as this node sees it."""
        ...

    async def propose_membership(self, change: MembershipChange) -> object:
        """Propose a change and wait for its commit.

        Raises NotLeaderError, MembershipBusyError, MembershipChangeError, ProposalRefusedError.
        """
        ...

    async def transfer_leadership(self, target: int) -> None:
        """Transfer leadership and wait until another node leads. Raises NotLeaderError, TransferFailedError."""
        ...


class QuorumService:
    """Describes the metadata quorum and changes its voters."""

    def __init__(
        self, driver: ConsensusDriver, network: PeerNetwork, peers: PeerRpc, controller: ControllerLocator, clock: Clock
    ) -> None:
        self._node_id = peers.node_id
        self._driver = driver
        self._network = network
        self._controller = controller
        self._leaders = peers.register(ASK_QUORUM, self, controller)
        self._now_ms = clock.now_ms

    def leader_id(self) -> int:
        """Return the quorum's leader as known on this node, -1 for none."""
        leader = self._driver.status().leader_id
        return -1 if leader is None else leader

    async def describe(self) -> QuorumDescription:
        """Return the leader's view of the quorum, or this node's if it does not answer."""
        try:
            answer = await self._leaders.call_target(_Describe(), 1.0)
        except OttlaError:
            return self._description()
        return answer.description or self._description()

    async def add(self, node_id: int) -> None:
        """Make a learner a voter once it has caught up. Raises VoterError, MembershipBusyError."""
        await self._leaders.call_target(_Add(node_id), CATCH_UP_TIMEOUT_S, CATCH_UP_TIMEOUT_S)

    async def remove(self, node_id: int) -> None:
        """Remove a member. Raises VoterError and the Raft driver's refusals."""
        await self._leaders.call_target(_Remove(node_id), TIMEOUT_S, TIMEOUT_S)

    async def transfer(self, node_id: int) -> int:
        """Move leadership to a voter (-1: the most advanced one) and return the new leader.

        Raises the Raft driver's refusals.
        """
        return (await self._leaders.call_target(_Transfer(node_id), TIMEOUT_S, TIMEOUT_S)).leader_id

    async def join(self, through: Mapping[int, str], request: JoinQuorum) -> Refusal | None:
        """Ask these nodes in turn until the leader has carried out the request. Returns a refusal if it has not."""
        refusal = None
        for node_id, address in through.items():
            try:
                if node_id == self._node_id:
                    await self._execute(request)
                else:
                    await self._leaders.call(Peer(node_id, address), request, JOIN_TIMEOUT_S)
                return None
            except OttlaError as error:
                if refusal is None or error.code != ErrorCode.NOT_CONTROLLER:
                    refusal = Refusal.of(error)
        return refusal

    async def handle_rpc(self, request: _Request) -> _QuorumReply:
        """Answer another node. A request to join is forwarded to the leader once."""
        if isinstance(request, JoinQuorum) and not request.forwarded:
            leader = await self._controller.find(request)
            return await self._leaders.call(leader, msgspec.structs.replace(request, forwarded=True), JOIN_TIMEOUT_S)
        return await self._execute(request)

    async def _execute(self, request: _Request) -> _QuorumReply:
        status = self._driver.status()
        if status.leader_id != self._node_id:
            raise NotControllerError(f"node {self._node_id} does not lead the metadata quorum")
        match request:
            case _Describe():
                return _QuorumReply(description=self._description())
            case _Add(node_id):
                self._require_member(status, node_id)
                await self._driver.propose_membership(MembershipChange(ChangeKind.PROMOTE, node_id))
            case _Remove(node_id):
                self._require_member(status, node_id)
                await self._require_majority_without(node_id)
                await self._driver.propose_membership(MembershipChange(ChangeKind.REMOVE, node_id))
            case JoinQuorum():
                await self._admit(request)
            case _Transfer(node_id):
                return await self._transfer(status, node_id)
        return _QuorumReply()

    async def _admit(self, request: JoinQuorum) -> None:
        """Carry out the necessary membership changes one by one. Raises their errors, mostly MembershipBusyError."""
        for _ in range(JOIN_STEPS_MAX):
            status = self._driver.status()
            membership = Membership(status.members, status.kept_out)
            member = membership.find(request.node_id)
            if member is None or member.address != request.address:
                request = await self._with_reachable_address(member, request)
            change = next_change(membership, request, silent=self._is_silent(status, request.node_id))
            if change is None:
                return
            if change.kind is ChangeKind.REMOVE_LOST:
                await self._require_majority_without(request.node_id)
            await self._driver.propose_membership(change)
            log.info("member", change=change.kind.value, node=change.node_id, at=change.address)

    async def _with_reachable_address(self, member: Member | None, request: JoinQuorum) -> JoinQuorum:
        """Check that the leader can reach the node at its address, which may be valid only on the node's own host.

        Raises InvalidRequestError if a new node cannot be reached.
        """
        peer = Peer(request.node_id, request.address)
        introduction = await request_introduction(self._network, peer)
        if introduction is not None and (introduction.node_id, introduction.directory_id) == (
            peer.node_id,
            request.directory_id,
        ):
            return request
        if member is not None:
            return msgspec.structs.replace(request, address=member.address)
        raise InvalidRequestError(
            f"node {self._node_id}, the quorum's leader, does not find {peer}: let its "
            f"advertised.listeners name a PEER address that the other nodes reach"
        )

    def _is_silent(self, status: RaftStatus, node_id: int) -> bool:
        heard_ms = {follower.node_id: follower.last_contact_ms for follower in status.followers}
        return node_id in heard_ms and self._now_ms() - heard_ms[node_id] > SILENT_MS

    async def _transfer(self, status: RaftStatus, node_id: int) -> _QuorumReply:
        voters = [member.node_id for member in status.members if member.voter]
        if node_id == -1:
            ahead = [follower for follower in status.followers if follower.node_id in voters]
            if not ahead:
                raise VoterError("there is no other voter to transfer leadership to")
            node_id = max(ahead, key=lambda follower: follower.match_index).node_id
        elif node_id not in voters:
            raise VoterError(f"node {node_id} is not a voter; the voters are {voters}")
        if node_id == self._node_id:
            return _QuorumReply(leader_id=node_id)
        await self._driver.transfer_leadership(node_id)
        return _QuorumReply(leader_id=node_id)

    def _require_member(self, status: RaftStatus, node_id: int) -> None:
        members = sorted(member.node_id for member in status.members)
        if node_id not in members:
            raise VoterError(
                f"node {node_id} is not a member of the metadata quorum, {', '.join(map(str, members))} are; a node "
                f"becomes one when it runs with process.roles=broker"
            )

    async def _require_majority_without(self, node_id: int) -> None:
        """Refuse a removal that the remaining voters could not commit: it would stop the cluster.

        Heartbeats from before the request prove nothing, so this waits until enough voters have sent new ones. Raises
        InvalidRequestError.
        """
        asked_ms = self._now_ms()
        while True:
            status = self._driver.status()
            voters = [member.node_id for member in status.members if member.voter]
            if node_id not in voters or voters == [node_id]:
                return
            voters.remove(node_id)
            heard_ms = {follower.node_id: follower.last_contact_ms for follower in status.followers}
            alive = [voter for voter in voters if voter == self._node_id or heard_ms.get(voter, 0) > asked_ms]
            if len(alive) > len(voters) // 2:
                return
            if self._now_ms() - asked_ms > SILENT_MS:
                raise InvalidRequestError(
                    f"without node {node_id} the voters are {_ids(voters)}, and of these only {_ids(alive) or 'none'} "
                    f"can be reached: there would be no majority; start the others or add voters first"
                )
            await asyncio.sleep(POLL_S)

    def _description(self) -> QuorumDescription:
        status = self._driver.status()
        followers = {follower.node_id: follower for follower in status.followers}
        members = []
        for member in status.members:
            follower = followers.get(member.node_id)
            own = member.node_id == self._node_id
            match = status.last_index if own else follower.match_index if follower else -1
            contact = 0 if own else self._now_ms() - follower.last_contact_ms if follower else -1
            lag = status.last_index - match if match >= 0 else -1
            members.append(QuorumMember(member.node_id, match, lag, contact, member.voter, member.address))
        return QuorumDescription(
            leader_id=-1 if status.leader_id is None else status.leader_id,
            term=status.term,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            log_start_index=status.first_index,
            log_end_index=status.last_index,
            snapshot_index=status.snapshot_index,
            replicas=tuple(members),
            node_id=self._node_id,
        )


def _ids(ids: Iterable[int]) -> str:
    return ", ".join(map(str, ids))
