"""Chooses the route of everything that this node sends to another one.

Around a silent link, routes come from the peers, in pings and their answers (`routes.py`). Around a link that is only
slow or broken, the requests of clients take one relay, which follows from the controller's list of degraded links.
"""

from collections.abc import Callable, Collection
from typing import Annotated

import msgspec

from ottla.cluster.peers.network import Peer, PeerGoneError, PeerNetwork, TrafficClass
from ottla.cluster.peers.raft_links import PING, RaftLinks
from ottla.cluster.peers.routes import MAX_WANTED, OnwardRoute, Route, Routes
from ottla.common.clock import Clock
from ottla.kraft.metadata.degradation import Health
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata_cache import Metadata

_wanted = msgspec.msgpack.Decoder(Annotated[list[int], msgspec.Meta(max_length=MAX_WANTED)])
_offers = msgspec.msgpack.Decoder(Annotated[dict[int, OnwardRoute], msgspec.Meta(max_length=MAX_WANTED)])


class Router:
    """Keeps this node's routes up to date. `HealthMonitor` schedules the pings."""

    def __init__(
        self,
        node_id: int,
        network: PeerNetwork,
        links: RaftLinks,
        metadata: Metadata,
        clock: Clock,
        health: Callable[[], Health],
    ) -> None:
        self._node_id = node_id
        self._health = health
        self._network = network
        self._links = links
        self._metadata = metadata
        self._now_ms = clock.now_ms
        self._routes = Routes(node_id)

    def find_route(self, node_id: int) -> Route:
        """Return the nodes that relay messages to a node; none unless the link to it is silent."""
        return self._routes.find(node_id, self._now_ms())

    def find_request_route(self, node_id: int, traffic: TrafficClass) -> Route:
        """Return the nodes that relay requests to a node. All avoid a silent link, and those of clients any bad one."""
        health, image = self._health(), self._metadata.image
        if traffic is not TrafficClass.CONTROL and health.degradations:
            peers = (peer for peer, broker in image.brokers.items() if not broker.fenced and peer != self._node_id)
            if (relay := health.present().relay(self._node_id, node_id, peers)) is not None:
                return (relay,)
        return self.find_route(node_id)

    def set_peers(self, peer_ids: Collection[int]) -> None:
        """Set the peers that get pings."""
        self._routes.set_peers(peer_ids, self._now_ms())

    def peer_unreachable(self, node_id: int) -> None:
        """End the routes to and through a node whose process is gone."""
        self._routes.note_refusal(node_id, self._now_ms())

    async def ping(self, peer: Peer, timeout_s: float) -> None:
        """Ping a peer over the direct link, and learn its routes. Raises PeerGoneError, PeerRefusedError."""
        wanted = self._routes.wanted(self._now_ms())
        answer = await self._network.call(peer, PING, msgspec.msgpack.encode(wanted) if wanted else b"", timeout_s)
        try:
            offers = _offers.decode(answer) if answer else {}
        except msgspec.MsgspecError as error:
            raise PeerGoneError(f"{peer} sent invalid routes: {error}") from error
        # When a link heals, pings may pass before Raft's stream is open again. Its messages need the route until then.
        if peer.node_id not in self._links.broken:
            self._routes.note_answer(peer.node_id, offers, self._now_ms())

    def answer_ping(self, request: bytes) -> bytes:
        """Return the routes that a ping asks for. Raises InvalidRequestError."""
        if not request:
            return b""
        try:
            wanted = _wanted.decode(request)
        except msgspec.MsgspecError as error:
            raise InvalidRequestError(f"this is not a {PING} request ({error})") from error
        return msgspec.msgpack.encode(self._routes.offers(wanted, self._now_ms()))
