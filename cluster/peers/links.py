"""The links between nodes, real or simulated. Each direction can be cut and slowed down separately.

The node that calls a peer applies both directions of that connection: to what it sends and to what it receives. A cut
link holds frames back, as a network without a route does. A stream that is held back for `MAX_WAIT_S` breaks.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from math import inf

from ottla.cluster.peers.network import Peer, PeerGoneError, PeerNetwork, PeerService, PeerStream, Probe, TrafficClass

MAX_WAIT_S = 5.0


class Links:
    """All links between the nodes of one cluster."""

    def __init__(self) -> None:
        self._cut: dict[tuple[int, int], int] = {}
        self._delays_s: dict[tuple[int, int], float] = {}
        self._changed = asyncio.Event()

    def cut(self, source: int, target: int) -> None:
        """Cut the link from source to target. A link that is cut twice must be healed twice."""
        self._cut[source, target] = self._cut.get((source, target), 0) + 1

    def heal(self, source: int, target: int) -> None:
        """Undo one cut. Does nothing after `heal_all`."""
        cuts = self._cut.pop((source, target), 0)
        if cuts > 1:
            self._cut[source, target] = cuts - 1
        self._signal_change()

    def heal_all(self) -> None:
        """Undo all cuts."""
        self._cut.clear()
        self._signal_change()

    def _signal_change(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    def slow_down(self, source: int, target: int, by_s: float) -> None:
        """Add a delay from source to target. A negative number reduces it."""
        # Rounded, so that a delay that is added and reduced leaves nothing.
        if delay_s := round(self._delays_s.pop((source, target), 0.0) + by_s, 9):
            self._delays_s[source, target] = delay_s

    def end_delays(self) -> None:
        """Undo all delays."""
        self._delays_s.clear()

    @property
    def has_faults(self) -> bool:
        """Whether a link is cut or slow."""
        return bool(self._cut or self._delays_s)

    def is_open(self, source: int, target: int) -> bool:
        """Return whether the link from source to target is open."""
        return (source, target) not in self._cut

    def are_open(self, first: int, second: int) -> bool:
        """Return whether the links between two nodes are open in both directions."""
        return self.is_open(first, second) and self.is_open(second, first)

    def reachable_nodes(self, running: Iterable[int]) -> frozenset[int]:
        """Return the running nodes that can exchange messages with at least one other. A single node needs no other."""
        nodes = set(running)
        return frozenset(
            node for node in nodes if len(nodes) == 1 or any(self.are_open(node, other) for other in nodes - {node})
        )

    def without_faults(self, reachable: frozenset[int]) -> frozenset[int]:
        """Return the nodes that can exchange messages with all the others given."""
        return frozenset(node for node in reachable if all(self.are_open(node, other) for other in reachable - {node}))

    async def pass_through(self, source: int, target: int, size: int = 0, opened_s: float = inf) -> None:  # noqa: ARG002
        """Delay a frame as the link demands. Raises PeerGoneError when the link stays cut for `MAX_WAIT_S`.

        Subclasses use size, in bytes, and opened_s, the loop's time at which the frame's stream was opened.
        """
        if not self._cut and not self._delays_s:
            return
        delay_s = self._delays_s.get((source, target), 0.0)
        if delay_s > 0:
            await asyncio.sleep(delay_s)
        if self.is_open(source, target):
            return
        try:
            async with asyncio.timeout(MAX_WAIT_S):
                while not self.is_open(source, target):
                    await self._changed.wait()
        except TimeoutError:
            raise PeerGoneError(f"the link from node {source} to node {target} is cut") from None


class LinkedNetwork:
    """The PeerNetwork of one node, with the links applied to all its traffic."""

    def __init__(self, network: PeerNetwork, node_id: int, links: Links) -> None:
        self._network = network
        self._node_id = node_id
        self._links = links

    async def serve(self, service: PeerService) -> None:
        """Serve the peers. Their calls pass the links on their side."""
        await self._network.serve(service)

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, traffic: TrafficClass = TrafficClass.CONTROL
    ) -> bytes:
        """Call a peer. The request and the reply pass the links within `timeout_s`."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._links.pass_through(self._node_id, peer.node_id, len(request))
                reply = await self._network.call(peer, method, request, timeout_s, traffic)
                await self._links.pass_through(peer.node_id, self._node_id, len(reply))
                return reply
        except TimeoutError:
            raise PeerGoneError(f"node {peer.node_id} did not answer in {timeout_s:g} s") from None

    @asynccontextmanager
    async def open_stream(self, peer: Peer, method: str) -> AsyncIterator[PeerStream]:
        """Open a stream whose frames pass the links in both directions."""
        await self._links.pass_through(self._node_id, peer.node_id)
        async with self._network.open_stream(peer, method) as stream:
            await self._links.pass_through(peer.node_id, self._node_id)
            yield LinkedStream(stream, self._node_id, self._links)

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        """Probe a peer. It is silent when a link between the nodes is cut."""
        if self._links.are_open(self._node_id, peer.node_id):
            return await self._network.probe(peer, timeout_s)
        await asyncio.sleep(timeout_s)
        return Probe.SILENT

    async def close(self) -> None:
        """Close the underlying network."""
        await self._network.close()


class LinkedStream:
    """A stream whose frames pass the links in both directions; implements PeerStream."""

    def __init__(self, stream: PeerStream, node_id: int, links: Links) -> None:
        self._stream = stream
        self._opened_s = asyncio.get_running_loop().time()
        self._node_id = node_id
        self._links = links

    @property
    def peer_id(self) -> int:
        """The id of the node at the other end."""
        return self._stream.peer_id

    async def send(self, frame: bytes) -> None:
        """Send a frame once the link has let it pass."""
        await self._links.pass_through(self._node_id, self.peer_id, len(frame), self._opened_s)
        await self._stream.send(frame)

    async def receive(self) -> bytes:
        """Return the next frame once the link has let it pass."""
        frame = await self._stream.receive()
        await self._links.pass_through(self.peer_id, self._node_id, len(frame), self._opened_s)
        return frame
