"""Detects configured voters that belong to another cluster, and a cluster that was recovered without this node."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from ottla.cluster.membership.introductions import request_introduction
from ottla.cluster.membership.lineage import LeftBehindError
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.network import Peer, PeerNetwork
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.common.node_log import get_logger
from ottla.kraft.driver import RaftDriver

log = get_logger("quorum")

INTERVAL_S = 10.0
REFUSED_S = 0.5
"""The shorter interval after a member refuses this node: its cluster may have been recovered without this one."""


class ForeignVoterCheck:
    """Periodically checks the nodes in controller.quorum.voters (`listed`) that are not members."""

    def __init__(
        self,
        listed: Mapping[int, str],
        driver: RaftDriver,
        links: RaftLinks,
        network: PeerNetwork,
        incarnation: Incarnation,
    ) -> None:
        self._listed = listed
        self._driver = driver
        self._links = links
        self._network = network
        self._incarnation = incarnation
        self.clusters: dict[int, str] = {}
        """The cluster id of each configured voter that belongs to another cluster."""

    async def run_voter_checks(self) -> None:
        """Check until cancelled. Raises LeftBehindError."""
        loop = asyncio.get_running_loop()
        due_s = loop.time() + INTERVAL_S
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(due_s):
                    await self._links.refused.wait()
            await asyncio.sleep(REFUSED_S)
            self._links.refused.clear()
            for peer in self._links.refusing:
                await self._check_peer(peer)
            if loop.time() < due_s or self._driver.node.leader_id is None:
                continue
            due_s = loop.time() + INTERVAL_S
            for node_id, address in self._listed.items():
                if self._driver.node.membership.find(node_id) is None:
                    await self._check_peer(Peer(node_id, address))

    async def _check_peer(self, peer: Peer) -> None:
        answer = await request_introduction(self._network, peer)
        if answer is None or answer.cluster_id in ("", self._incarnation.cluster_id):
            self.clusters.pop(peer.node_id, None)
            membership = self._driver.node.membership
            if answer is not None and membership.members and answer.recoveries > membership.recoveries:
                raise LeftBehindError(
                    f"cluster {answer.cluster_id} was recovered without this node, as node {answer.node_id} says "
                    f"(`ottla quorum recover`), and its metadata log is obsolete. Restart it: it joins with its "
                    f"partition logs"
                )
        elif self.clusters.get(peer.node_id) != answer.cluster_id:
            self.clusters[peer.node_id] = answer.cluster_id
            log.warning(
                "a voter of controller.quorum.voters belongs to another cluster; both clusters stay separate",
                node=peer.node_id,
                address=peer.address,
                its_cluster=answer.cluster_id,
                cluster=self._incarnation.cluster_id,
            )
