"""The platform of an embedded node: its disk and network."""

import asyncio
import random
from collections.abc import Callable
from pathlib import Path

from ottla.cluster.clocks.cluster_clock import LocalSystemClock, SystemClock
from ottla.cluster.listeners.kafka.responders import RequestResponder
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.cluster.node.platform import HostPlatform, MountedDisk, raise_open_files_limit
from ottla.cluster.peers.links import LinkedNetwork, Links
from ottla.cluster.peers.network import PeerNetwork
from ottla.simulator.disk import SimDisk
from ottla.test_cluster.interceptor import Interceptions


class MemoryDisk(SimDisk):
    """An in-memory disk that outlives the node that uses it."""

    def close(self) -> None:
        """Invalidate the open files of a node that has ended. Their contents remain."""
        self.kill()

    async def work[T](self, job: Callable[[], T]) -> T:
        """Run a job in a thread, so that the other nodes continue."""
        return await asyncio.to_thread(job)


class EmbeddedPlatform:
    """The platform of one node. folder: the directory of its disk, None for memory."""

    def __init__(self, node_id: int, links: Links, interceptions: Interceptions, folder: Path | None) -> None:
        self.wall_clock: SystemClock = LocalSystemClock()
        self.disk = MemoryDisk(random.Random()) if folder is None else None
        self._node_id = node_id
        self._links = links
        self._interceptions = interceptions

    def mount(self, log_dir: str) -> MountedDisk:
        """Return the node's disk."""
        # Nodes in memory need it, too: macOS starts with 256 files, and each connection takes two in this process.
        raise_open_files_limit()
        return self.disk or HostPlatform().mount(log_dir)

    def wrap_network(self, network: PeerNetwork) -> PeerNetwork:
        """Wrap the network, so that faults can be injected."""
        return LinkedNetwork(network, self._node_id, self._links)

    def wrap_responder(self, listener: KafkaListener, node: RequestResponder) -> RequestResponder:
        """Wrap the responses of a listener, so that they can be intercepted."""
        return self._interceptions.wrap_responder(self._node_id, listener, node)
