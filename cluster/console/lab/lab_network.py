"""Lets one node cut or delay its own links, without the help of its peers."""

from ottla.cluster.console.events.event_exchange import GET_EVENTS
from ottla.cluster.console.events.quorum_states import GET_QUORUM_STATE
from ottla.cluster.console.lab.own_faults import ASK_LAB
from ottla.cluster.peers.links import LinkedNetwork, LinkedStream, Links
from ottla.cluster.peers.network import AcceptedStream, Peer, PeerNetwork, PeerService, TrafficClass

UNAFFECTED = frozenset({ASK_LAB.name, GET_EVENTS.name, GET_QUORUM_STATE.name})
"""With these calls the lab watches and heals an isolated node."""


class LabNetwork(LinkedNetwork):
    """Applies the links to the connections that peers have opened, too."""

    def __init__(self, network: PeerNetwork, node_id: int) -> None:
        self.links = Links()
        super().__init__(network, node_id, self.links)

    async def serve(self, service: PeerService) -> None:
        """Serve the peers through the links."""
        await super().serve(_LinkedService(service, self._node_id, self.links))

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, traffic: TrafficClass = TrafficClass.CONTROL
    ) -> bytes:
        """Call a peer. Without a fault, the call is passed on unchanged."""
        if method in UNAFFECTED or not self.links.has_faults:
            return await self._network.call(peer, method, request, timeout_s, traffic)
        return await super().call(peer, method, request, timeout_s, traffic)


class _LinkedService:
    def __init__(self, service: PeerService, node_id: int, links: Links) -> None:
        self._service = service
        self._node_id = node_id
        self._links = links

    async def call(self, source: int, method: str, request: bytes) -> bytes:
        if method in UNAFFECTED or not self._links.has_faults:
            return await self._service.call(source, method, request)
        await self._links.pass_through(source, self._node_id)
        reply = await self._service.call(source, method, request)
        await self._links.pass_through(self._node_id, source)
        return reply

    async def stream(self, method: str, stream: AcceptedStream) -> None:
        await self._service.stream(method, _LinkedAcceptedStream(stream, self._node_id, self._links))


class _LinkedAcceptedStream(LinkedStream):
    def __init__(self, stream: AcceptedStream, node_id: int, links: Links) -> None:
        super().__init__(stream, node_id, links)
        self.peer_address = stream.peer_address
