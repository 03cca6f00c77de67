"""Makes a node a member of its cluster's metadata quorum, also after it has lost its metadata.

`join_decision` and `admission` contain the decisions.
"""

import asyncio
from collections.abc import Mapping
from typing import NamedTuple

from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.membership.admission import JoinQuorum
from ottla.cluster.membership.introductions import request_introduction, request_introductions
from ottla.cluster.membership.join_decision import FormCluster, JoinCluster, NodeIntroduction, RetryJoin, next_step
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.network import Peer, PeerNetwork
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.common.backoff import Backoff
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.records import MIN_METADATA_LEVEL
from ottla.kraft.raft.membership import Membership
from ottla.migrations.lowest_level import older_nodes_obstacle

log = get_logger("quorum")

PAUSE_S = 0.05
"""The pause between two attempts while a cluster is being created."""
MAX_PAUSE_S = 0.5
CHECK_S = 1.0
"""A member that has a leader checks its membership this often."""
SETTLING_S = 1.5
"""Nodes that start together find each other within this time, so nothing is logged before."""
REPEAT_S = 30.0
"""The interval at which the log repeats what the node waits for."""
PERMANENT_REFUSALS = (ErrorCode.DUPLICATE_BROKER_REGISTRATION, ErrorCode.VOTER_NOT_FOUND, ErrorCode.INVALID_REQUEST)


class Identity(NamedTuple):
    """The identity of this node and its settings."""

    node_id: int
    directory_id: bytes
    address: str
    listed: Mapping[int, str]
    """The addresses in controller.quorum.voters, by node id."""
    votes: bool
    """Whether this node should be a voter."""
    findings: bytes = b""


class ClusterJoiner:
    """Creates a cluster, joins one, or waits and explains why, until this node is a member, with a vote if it should
    have one.
    """

    def __init__(
        self,
        identity: Identity,
        driver: RaftDriver,
        links: RaftLinks,
        network: PeerNetwork,
        quorum: QuorumService,
        incarnation: Incarnation,
        controller: ControllerLocator,
        max_wait_ms: int,
    ) -> None:
        """A member waits `max_wait_ms` for an election before it asks other nodes why there is none."""
        self._identity = identity
        self._driver = driver
        self._links = links
        self._network = network
        self._quorum = quorum
        self._incarnation = incarnation
        self._controller = controller
        self._max_wait_s = max_wait_ms / 1000
        self._members = Membership(())
        # Addresses at which nodes answered, where they differ from the quorum's log.
        self._discovered_addresses: dict[int, str] = {}
        # Addresses advertised by nodes that have opened a connection to this one.
        self._dialled_from: dict[int, str] = {}
        self._wake = asyncio.Event()
        self._enrolled = False
        self._logged_s = -REPEAT_S
        self._waits_since_s = 0.0
        self.enrolled = asyncio.Event()
        """Set once this node is a member, with a vote if it should have one."""
        driver.on_membership.add(self._on_membership)
        links.on_change.add(self._wake_without_leader)

    def introduction(self) -> NodeIntroduction:
        """Return this node's description of itself."""
        node = self._driver.node
        leader = node.leader_id
        return NodeIntroduction(
            node_id=self._identity.node_id,
            directory_id=self._identity.directory_id,
            cluster_id=self._incarnation.cluster_id,
            is_new=not node.last_index and leader is None,
            voters=tuple(sorted(self._identity.listed)),
            leader_id=-1 if leader is None else leader,
            leader_address="" if leader is None else self._addresses().get(leader, ""),
            recoveries=node.membership.recoveries,
            min_metadata_level=MIN_METADATA_LEVEL,
            findings=self._identity.findings,
        )

    def dialled_from(self, node_id: int, address: str) -> None:
        """Record the advertised address of a node that has opened a connection to this one. It may have changed."""
        self._dialled_from.pop(node_id, None)
        if address and address != self._addresses().get(node_id):
            self._dialled_from[node_id] = address
            self._wake.set()
        self._wake_without_leader()

    def _wake_without_leader(self) -> None:
        if self._driver.node.leader_id is None:
            self._wake.set()

    def _on_membership(self, membership: Membership) -> None:
        for member in membership.members:
            known = self._members.find(member.node_id)
            if known is None or known.address != member.address:
                self._discovered_addresses.pop(member.node_id, None)
        self._members = membership
        self._connect()

    def _connect(self) -> None:
        self._links.connect(self._addresses())

    def _addresses(self) -> dict[int, str]:
        """Return the addresses of the other members, or those in the settings while no members are known."""
        known = {member.node_id: member.address for member in self._members.members}
        return (
            (known or dict(self._identity.listed))
            | self._discovered_addresses
            | {self._identity.node_id: self._identity.address}
        )

    async def maintain_membership(self) -> None:
        """Make this node a member and keep it one, until cancelled."""
        loop = asyncio.get_running_loop()
        led_s = loop.time()
        backoff = Backoff(PAUSE_S, MAX_PAUSE_S, growth=1.3)
        while True:
            await self._dial_back()
            leader = self._driver.node.leader_id
            if leader is not None:
                led_s = loop.time()
                self._controller.emptied = frozenset()
                if self._enrolled and self._is_member():
                    await self._pause(CHECK_S)
                    continue
                quickly = await self._join({leader: self._addresses().get(leader, "")})
            elif self._driver.node.last_index and loop.time() - led_s < self._max_wait_s:
                quickly = True
            else:
                quickly = await self._survey()
            if await self._pause(backoff.after_round_s(was_in_vain=not quickly)):
                backoff.reset()

    async def _pause(self, seconds: float) -> bool:
        """Wait, but only until a node appears at another address, or at all without a leader. Returns if one has."""
        if not await wait_for_event(self._wake, seconds):
            return False
        self._wake.clear()
        return True

    async def _dial_back(self) -> None:
        """Find nodes that reach this one but have another address than the log and the settings say.

        Otherwise a follower would receive its leader's messages but fail to answer them, and repeatedly consider it
        dead. A node that has missed changes of the members may have no address of its leader at all.
        """
        for node_id, address in sorted(self._dialled_from.items()):
            is_unknown_leader = node_id == self._driver.node.leader_id and node_id not in self._addresses()
            if node_id not in self._links.broken and not is_unknown_leader:
                continue
            introduction = await request_introduction(self._network, Peer(node_id, address))
            if self._dialled_from.get(node_id) != address:
                # The node has connected again meanwhile, with another address.
                continue
            if introduction is None:
                # Retried after a pause: a call may be lost, or the address may be valid only on that node's own host.
                continue
            del self._dialled_from[node_id]
            member = self._members.find(node_id)
            if introduction.node_id == node_id and (member is None or member.directory_id == introduction.directory_id):
                self._discovered_addresses[node_id] = address
                self._connect()

    def _is_member(self) -> bool:
        return self._driver.node.membership.find(self._identity.node_id) is not None

    async def _survey(self) -> bool:
        """Ask the known nodes for their state and act on it. Returns whether to retry quickly."""
        introductions = await self.ask_members()
        if self._driver.node.leader_id is not None:
            return True
        if self._driver.node.last_index:
            self._controller.emptied = frozenset(
                node for node, introduction in introductions.items() if introduction.is_new
            )
            return bool(introductions) and await self._join_through(introductions)
        match next_step(self.introduction(), introductions, is_pinned=self._incarnation.is_pinned):
            case FormCluster():
                log.info("forming a cluster", node=self._identity.node_id, voters=sorted(self._identity.listed))
                self._driver.create_cluster(self._identity.address)
                self._controller.waits_for = ""
                return True
            case JoinCluster(through):
                return await self._join_through({node: introductions[node] for node in through})
            case RetryJoin(reason):
                self._log_reason(reason)
        return False

    async def ask_members(self) -> dict[int, NodeIntroduction]:
        """Return the answers of the configured voters and the log's members, and record where they answered."""
        known = {Peer(member.node_id, member.address) for member in self._members.members}
        known |= {Peer(node_id, address) for node_id, address in self._identity.listed.items()}
        others = (peer for peer in known if peer.node_id != self._identity.node_id)
        introductions: dict[int, NodeIntroduction] = {}
        for peer, answer in (await request_introductions(self._network, others)).items():
            introductions[peer.node_id] = answer
            self._discovered_addresses[peer.node_id] = peer.address
        for introduction in introductions.values():
            if introduction.leader_id not in (-1, self._identity.node_id) and introduction.leader_address:
                self._discovered_addresses.setdefault(introduction.leader_id, introduction.leader_address)
        self._connect()
        return introductions

    async def _join_through(self, introductions: Mapping[int, NodeIntroduction]) -> bool:
        """Join through these nodes if this release supports their cluster. Returns whether to retry quickly."""
        # A node that asks to join with an empty disk at once loses its place among the voters.
        if not self._is_member() and (obstacle := older_nodes_obstacle(introductions)):
            self._log_reason(obstacle)
            return False
        return await self._join({node: self._discovered_addresses.get(node, "") for node in introductions})

    async def _join(self, through: Mapping[int, str]) -> bool:
        """Ask the leader, through any reachable node, for the wanted membership. Returns whether to retry quickly."""
        request = JoinQuorum(
            self._identity.node_id,
            self._identity.address,
            directory_id=self._identity.directory_id,
            votes=self._identity.votes,
            is_new=not self._driver.node.last_index,
            returns=self._enrolled,
        )
        refusal = await self._quorum.join(through, request)
        if refusal is None:
            self._enrolled = self._driver.node.leader_id is not None and self._is_member()
            if self._enrolled:
                self._controller.waits_for = ""
                self.enrolled.set()
            return True
        return self._handle_refusal(refusal)

    def _handle_refusal(self, refusal: Refusal) -> bool:
        """Log a refusal that no retry can change. A node without a log also logs why there is no leader. Returns
        whether to retry quickly.
        """
        has_no_leader = refusal.code == ErrorCode.NOT_CONTROLLER
        if refusal.code in PERMANENT_REFUSALS or (has_no_leader and not self._driver.node.last_index):
            self._log_reason(refusal.message)
            return False
        log.debug("not admitted yet", node=self._identity.node_id, reason=refusal.message)
        return not has_no_leader

    def _log_reason(self, reason: str) -> None:
        """Log the reason when it is new, and repeat it periodically."""
        now_s = asyncio.get_running_loop().time()
        if reason != self._controller.waits_for:
            self._controller.waits_for, self._waits_since_s = reason, now_s
            self._logged_s = -REPEAT_S
        if now_s - self._waits_since_s > SETTLING_S and now_s - self._logged_s > REPEAT_S:
            log.warning("waiting", node=self._identity.node_id, reason=reason)
            self._logged_s = now_s
