"""Connects a node to its peers. Requests share one gRPC stream for each peer and traffic class, which costs less than a
call for each.
"""

from contextlib import AbstractAsyncContextManager, suppress
from typing import TYPE_CHECKING

from ottla.cluster.peers import request_stream
from ottla.cluster.peers.grpc_network import GrpcPeerNetwork
from ottla.cluster.peers.host_names import HostNames, Resolver, system_resolver
from ottla.cluster.peers.network import (
    INTRODUCE,
    AcceptedStream,
    ClusterIdSource,
    Peer,
    PeerGoneError,
    PeerService,
    PeerStream,
    Probe,
    TrafficClass,
)
from ottla.cluster.peers.request_stream import RequestStream
from ottla.cluster.settings.memory_shares import MAX_FORWARDED_BYTES, MAX_HELD_BYTES, MemoryShares
from ottla.common.concurrency import run_uncancelled

if TYPE_CHECKING:
    from ottla.cluster.security.tls.peer_tls import PeerTls

REQUEST_STREAMS = frozenset(traffic.value for traffic in TrafficClass)
SECOND_PORT = "TcpPort"
"""A node of 0.6.0 asks for a second port. Nothing listens on port 0, so it then uses gRPC for everything."""


class _NodeService:
    """Serves a node's peer calls, including those that arrive over request streams."""

    def __init__(self, service: PeerService, forwarded_bytes: int) -> None:
        self._service = service
        self._forwarded_bytes = forwarded_bytes

    async def call(self, source: int, method: str, request: bytes) -> bytes:
        """Pass a call to the node's service."""
        return b"0" if method == SECOND_PORT else await self._service.call(source, method, request)

    async def stream(self, method: str, stream: AcceptedStream) -> None:
        """Serve a request stream, or pass another stream to the node's service."""
        if method in REQUEST_STREAMS:
            with suppress(PeerGoneError):
                await request_stream.serve(self._service, stream, self._forwarded_bytes)
        else:
            await self._service.stream(method, stream)


class NodeNetwork:
    """Sends calls and streams to other nodes."""

    def __init__(
        self,
        node_id: int,
        listen: str,
        cluster_id: ClusterIdSource,
        tls: PeerTls | None = None,
        *,
        advertised: str = "",
        shares: MemoryShares | None = None,
        resolver: Resolver = system_resolver,
    ) -> None:
        """The peer listener binds the address `listen`, and other nodes reach it at `advertised`."""
        self._forwarded_bytes = MAX_FORWARDED_BYTES if shares is None else shares.forwarded_bytes
        memory_bytes = MAX_HELD_BYTES if shares is None else shares.peer_calls_bytes
        self.grpc = GrpcPeerNetwork(
            node_id,
            listen,
            cluster_id,
            tls,
            advertised=advertised,
            names=HostNames(resolver),
            memory_bytes=memory_bytes,
        )
        self._request_streams: dict[tuple[Peer, TrafficClass], RequestStream] = {}
        self._closed = False

    async def serve(self, service: PeerService) -> None:
        """Listen on the peer address. Raises ListenerError."""
        try:
            await self.grpc.serve(_NodeService(service, self._forwarded_bytes))
        except BaseException:
            await run_uncancelled(self.close())
            raise

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, traffic: TrafficClass = TrafficClass.CONTROL
    ) -> bytes:
        """Send one request over the peer's request stream and return the reply."""
        if method == INTRODUCE:
            # The two nodes may not know each other yet, and streams require that they do.
            return await self.grpc.call(peer, method, request, timeout_s)
        return await self._request_stream(peer, traffic).call(method, request, timeout_s)

    async def connect_standby(self, peer: Peer) -> None:
        """Make the connections that this node needs if the peer becomes its leader. Raises PeerGoneError."""
        await self.grpc.connect_ahead(peer, "Replicate")
        for traffic in TrafficClass:
            self._request_stream(peer, traffic).ensure_open()

    def _request_stream(self, peer: Peer, traffic: TrafficClass) -> RequestStream:
        if self._closed:
            raise PeerGoneError("this node has stopped and sends no more requests")
        key = peer, traffic
        stream = self._request_streams.get(key)
        if stream is None:
            stream = self._request_streams[key] = RequestStream(self, peer, traffic.value)
        return stream

    def open_stream(self, peer: Peer, method: str) -> AbstractAsyncContextManager[PeerStream]:
        """Open a stream that the peer has accepted. Raises PeerGoneError, PeerRefusedError."""
        return self.grpc.open_stream(peer, method)

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        """Check the peer's listener with a TCP connect."""
        return await self.grpc.probe(peer, timeout_s)

    async def close(self) -> None:
        """End all request streams and the listener."""
        self._closed = True
        for stream in self._request_streams.values():
            await stream.close()
        await self.grpc.close()
