"""Asks each node for its own view of the quorum. Unlike DescribeQuorum, this also works without a leader."""

import asyncio

from msgspec import Struct

from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.common.clock import Clock
from ottla.kraft.driver import RaftDriver
from ottla.kraft.raft.status import RaftStatus

TIMEOUT_S = 0.3
FRESH_S = 0.5


class QuorumState(Struct, frozen=True):
    """One node's view of the quorum."""

    status: RaftStatus
    now_ms: int
    """The present time of the monotonic clock that the status uses."""


GET_QUORUM_STATE: RpcMethod[None, QuorumState] = RpcMethod("GetQuorumState", None, QuorumState, TrafficClass.CLIENTS)


class QuorumStates:
    """Answers for this node, and asks the others."""

    def __init__(self, driver: RaftDriver, rpc: PeerRpc, clock: Clock) -> None:
        self._driver = driver
        self._clock = clock
        self._peers = rpc.register(GET_QUORUM_STATE, self)
        self._states = RecentResult(self._fetch_states, FRESH_S)

    async def handle_rpc(self, _request: None) -> QuorumState:
        """Return this node's state."""
        return QuorumState(self._driver.status(), self._clock.now_ms())

    async def ask_members(self) -> dict[int, QuorumState]:
        """Return the states of this node and of the members that answer, at most half a second old."""
        return await self._states.get_recent()

    async def _fetch_states(self) -> dict[int, QuorumState]:
        """Ask all members now."""
        nodes = {self._driver.node_id, *(member.node_id for member in self._driver.node.membership.members)}
        states = await asyncio.gather(
            *(self._peers.call_or_none(node_id, None, TIMEOUT_S) for node_id in sorted(nodes))
        )
        return {state.status.node_id: state for state in states if state is not None}
