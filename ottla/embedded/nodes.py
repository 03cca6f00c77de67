"""The nodes of an embedded cluster, which share one event loop."""

import asyncio
import random
from collections.abc import Mapping, Sequence
from pathlib import Path

import grpc.aio

from ottla.cluster.node.broker import Broker
from ottla.cluster.peers.links import Links
from ottla.embedded.errors import EmbeddedError
from ottla.embedded.journal import Journal
from ottla.embedded.machine import EmbeddedPlatform, MemoryDisk
from ottla.embedded.node import Address, EmbeddedNode
from ottla.local.layout import HOST, KAFKA_OFFSET, PEER_OFFSET, voters
from ottla.local.ports import free_base_port
from ottla.local.security_files import SecurityFiles
from ottla.test_cluster.interception import Interception
from ottla.test_cluster.interceptor import Interceptions
from ottla.test_cluster.known_state import state_of
from ottla.test_cluster.nodes import Action, ClusterState, FaultUnavailableError, Nodes, perform_on_all
from ottla.test_cluster.pausable_loop import PausableLoop

START_TIMEOUT_S = 60.0
QUICK = {
    "auto.leader.rebalance.enable": "false",
    "controller.quorum.election.timeout.ms": "150",
    "controller.quorum.heartbeat.interval.ms": "50",
    "group.initial.rebalance.delay.ms": "0",
    "log.retention.check.interval.ms": "500",
    "offsets.topic.num.partitions": "6",
    "replica.lag.time.max.ms": "3000",
}
"""Defaults for tests: short timeouts, because the nodes are in one process, groups are small, and a test should not
wait half a minute for a disconnected replica. Leaders and coordinators do not return to a restarted node by themselves:
that would happen seconds later, in the middle of another test.
"""


class EmbeddedNodes(Nodes):
    """Runs the nodes and injects their faults. It must be used in the event loop in which it was created."""

    def __init__(
        self, count: int, settings: Mapping[str, str], folder: Path | None, security: SecurityFiles | None = None
    ) -> None:
        """Raises ConfigurationError, and LocalClusterError if no port is free.

        Args:
            settings: The settings of each node, with Kafka's names.
            folder: None keeps all data in memory.
            security: Where a secure cluster keeps its secrets.
        """
        if security is not None:
            security.create_secrets(range(1, count + 1))
        loop = asyncio.get_running_loop()
        assert isinstance(loop, PausableLoop)
        self._loop = loop
        # gRPC uses one socket for events of all nodes. It must not belong to the first node, which may be paused.
        grpc.aio.init_grpc_aio()
        self._links = Links()
        self._interceptions = Interceptions()
        self._paused: set[int] = set()
        self._full: set[int] = set()
        self.journal = Journal()
        base = free_base_port(count, random.Random())
        self._nodes = {}
        for node in range(1, count + 1):
            address = Address(f"{HOST}:{base + node}", f"{HOST}:{base + KAFKA_OFFSET + node}")
            peer = f"{HOST}:{base + PEER_OFFSET + node}"
            node_settings = {
                "node.id": str(node),
                "controller.quorum.voters": voters(base, count),
                "listeners": f"GRPC://{address.grpc},KAFKA://{address.kafka},PEER://{peer}",
                "log.dir": str(folder / f"node{node}") if folder else "memory",
                **QUICK,
                **(security.node_settings(node, ("GRPC", "KAFKA", "PEER")) if security else {}),
                **settings,
            }
            self._nodes[node] = EmbeddedNode(
                node,
                address,
                [f"{key}={value}" for key, value in node_settings.items()],
                EmbeddedPlatform(node, self._links, self._interceptions, folder and folder / f"node{node}"),
                self.journal,
            )

    @property
    def ids(self) -> tuple[int, ...]:
        """Return the ids of all nodes."""
        return tuple(self._nodes)

    @property
    def addresses(self) -> list[Address]:
        """Return the addresses of all nodes by id."""
        return [node.address for node in self._nodes.values()]

    @property
    def reachable(self) -> frozenset[int]:
        """Return the nodes that clients can use."""
        return self._reachable_nodes - self._full

    @property
    def _reachable_nodes(self) -> frozenset[int]:
        """Return the nodes that other nodes can reach, even if their disks are full."""
        running = {node for node, embedded in self._nodes.items() if embedded.node is not None}
        return self._links.reachable_nodes(running) - self._paused

    @property
    def without_faults(self) -> frozenset[int]:
        """Return the nodes that no fault affects."""
        return self._links.without_faults(self.reachable)

    def note(self, text: str) -> None:
        """Log an injected fault."""
        self.journal.note(text)

    async def state(self) -> ClusterState:
        """Return the cluster's state, as seen by its nodes."""
        brokers = [broker for node in self._reachable_nodes if (broker := self._broker(node))]
        return state_of(brokers, self._full)

    @property
    def links(self) -> Links:
        """Return the links between the nodes."""
        return self._links

    async def perform(self, action: Action, node: int) -> None:
        """Perform an action on a node. After a kill, wait until the node has ended."""
        match action:
            case "kill":
                await self.perform("resume", node)
                await self._nodes[node].kill()
            case "power-cut":
                self._disk(node).crash()
                await self.perform("kill", node)
            case "start":
                if self._nodes[node].node is None:
                    self._nodes[node].launch()
            case "pause":
                self._paused.add(node)
                self._loop.pause(node)
            case "resume":
                self._paused.discard(node)
                self._loop.resume(node)
            case "fill-disk":
                self._disk(node).capacity = self._disk(node).used_bytes()
                self._full.add(node)
            case "free-disk":
                self._disk(node).capacity = None
                self._full.discard(node)
            case _:
                raise FaultUnavailableError(f"embedded nodes do not support the action {action}")

    async def wait_until_serving(self, nodes: Sequence[int]) -> None:
        """Wait until these nodes serve clients, except those that another fault cuts off. Raises EmbeddedError."""
        starting = [self._nodes[node] for node in nodes if node in self.without_faults]
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                await asyncio.gather(*(node.serving() for node in starting))
        except TimeoutError:
            raise EmbeddedError(
                f"node {', '.join(map(str, nodes))} does not serve after {START_TIMEOUT_S:g} s; its last log lines: "
                + "; ".join(line.text for line in self.journal.since(self.journal.written - 3))
            ) from None

    async def close(self) -> None:
        """Stop all nodes. In-memory data is lost."""
        await perform_on_all(self, "kill", self.ids)
        grpc.aio.shutdown_grpc_aio()

    def intercept(self, interception: Interception) -> None:
        """Intercept responses to Kafka clients."""
        self._interceptions.activate(interception)

    def let_through(self, interception: Interception) -> None:
        """Remove an interception."""
        self._interceptions.end(interception)

    def _disk(self, node: int) -> MemoryDisk:
        disk = self._nodes[node].machine.disk
        if disk is None:
            raise FaultUnavailableError("disk faults need a cluster with in-memory data; omit the directory")
        return disk

    def _broker(self, node: int) -> Broker | None:
        running = self._nodes[node].node
        return running.broker if running is not None else None
