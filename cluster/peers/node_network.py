"""Connects a node to its peers: partition data and introductions use gRPC, everything else plain TCP connections.

Raft messages and heartbeats must arrive even when thousands of gRPC clients connect and disconnect (`tcp_streams` has
the reasons), and small requests cost less than over gRPC. A node asks each peer over gRPC for the port of its TCP
streams, the control port. If a firewall blocks that port, all traffic uses gRPC.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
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
from ottla.cluster.peers.tcp_streams import TcpStreams
from ottla.cluster.settings.endpoints import PEER, Endpoint
from ottla.cluster.settings.memory_shares import MAX_FORWARDED_BYTES
from ottla.common.concurrency import run_uncancelled
from ottla.common.node_log import get_logger

if TYPE_CHECKING:
    from ottla.cluster.security.tls.peer_tls import PeerTls

log = get_logger("peers")

PORT = "TcpPort"
"""The call that returns the port of a node's TCP streams."""
PORT_TIMEOUT_S = 1.0
REQUEST_STREAMS = frozenset(traffic.value for traffic in TrafficClass)
OVER_GRPC = frozenset({"Replicate"})
BLOCKED_S = 60.0
"""Time until TCP is tried again after a peer's TCP port was unreachable."""


class _NodeService:
    """Serves a node's peer calls, including those that arrive over request streams."""

    def __init__(self, service: PeerService, tcp: TcpStreams, forwarded_bytes: int) -> None:
        self._service = service
        self._forwarded_bytes = forwarded_bytes
        self._tcp = tcp

    async def call(self, source: int, method: str, request: bytes) -> bytes:
        """Return the TCP port, or pass the call to the node's service."""
        if method == PORT:
            return b"%d" % self._tcp.port
        return await self._service.call(source, method, request)

    async def stream(self, method: str, stream: AcceptedStream) -> None:
        """Serve a request stream, or pass another stream to the node's service."""
        if method in REQUEST_STREAMS:
            with suppress(PeerGoneError):
                await request_stream.serve(self._service, stream, self._forwarded_bytes)
        else:
            await self._service.stream(method, stream)


class NodeNetwork:
    """Sends calls and streams to other nodes over TCP or gRPC."""

    def __init__(
        self,
        node_id: int,
        listen: str,
        cluster_id: ClusterIdSource,
        tls: PeerTls | None = None,
        *,
        advertised: str = "",
        control_port: int = 0,
        forwarded_bytes: int = MAX_FORWARDED_BYTES,
        resolver: Resolver = system_resolver,
    ) -> None:
        """The peer listener binds the address `listen`, and other nodes reach it at `advertised`.

        TCP streams use `control_port`; 0 takes any free port. `forwarded_bytes` is the memory for a peer's requests.
        """
        self._forwarded_bytes = forwarded_bytes
        self._control_endpoint = Endpoint(PEER, listen.rpartition(":")[0], control_port)
        names = HostNames(resolver)
        self.grpc = GrpcPeerNetwork(node_id, listen, cluster_id, tls, advertised=advertised, names=names)
        self._tcp = TcpStreams(node_id, cluster_id, self.grpc.listener_tls, names, advertised)
        self._ports: dict[Peer, int] = {}
        self._blocked: dict[Peer, float] = {}
        """Loop time until which a peer's TCP port is not tried."""
        self._request_streams: dict[tuple[Peer, TrafficClass], RequestStream] = {}
        self._closed = False

    async def serve(self, service: PeerService) -> None:
        """Listen for TCP streams and for gRPC."""
        served = _NodeService(service, self._tcp, self._forwarded_bytes)
        try:
            await self._tcp.serve(self._control_endpoint, served)
            await self.grpc.serve(served)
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
        for method in OVER_GRPC:
            await self.grpc.connect_ahead(peer, method)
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

    @asynccontextmanager
    async def open_stream(self, peer: Peer, method: str) -> AsyncIterator[PeerStream]:
        """Open a stream over TCP, or over gRPC if TCP is not possible."""
        async with AsyncExitStack() as exit_stack:
            stream: PeerStream | None = None
            failure: OSError | None = None
            if method not in OVER_GRPC and not self._is_blocked(peer):
                try:
                    stream = await self._over_tcp(peer, method, exit_stack)
                except OSError as error:
                    failure = error
            if stream is None:
                stream = await exit_stack.enter_async_context(self.grpc.open_stream(peer, method))
            if failure is not None:
                self._block(peer, failure)
            yield stream

    async def _over_tcp(self, peer: Peer, method: str, exit_stack: AsyncExitStack) -> PeerStream:
        """Open a TCP stream. Raises PeerGoneError, PeerRefusedError; OSError if the peer's TCP port is unreachable."""
        known = self._ports.get(peer)
        if known is not None:
            with suppress(OSError):
                return await exit_stack.enter_async_context(
                    self._tcp.open(peer, known, method, self.grpc.tls_for(peer))
                )
        # The port is unknown, or the peer has restarted with another one.
        self._ports.pop(peer, None)
        port = int(await self.grpc.call(peer, PORT, b"", PORT_TIMEOUT_S))
        try:
            stream = await exit_stack.enter_async_context(self._tcp.open(peer, port, method, self.grpc.tls_for(peer)))
        except OSError as error:
            raise OSError(f"port {port} is unreachable: {str(error) or type(error).__name__}") from None
        self._ports[peer] = port
        return stream

    def _block(self, peer: Peer, reason: OSError) -> None:
        """Use gRPC for a while: the peer is alive, but its TCP port is unreachable."""
        self._blocked[peer] = asyncio.get_running_loop().time() + BLOCKED_S
        log.warning(
            "heartbeats use gRPC, where client requests can delay them: open the peer's peer.control.port",
            peer=peer.node_id,
            address=peer.address,
            reason=str(reason),
        )

    def _is_blocked(self, peer: Peer) -> bool:
        return asyncio.get_running_loop().time() < self._blocked.get(peer, 0.0)

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        """Check the peer's listener with a TCP connect."""
        return await self.grpc.probe(peer, timeout_s)

    async def close(self) -> None:
        """End all request streams and listeners."""
        self._closed = True
        for stream in self._request_streams.values():
            await stream.close()
        await self._tcp.close()
        await self.grpc.close()
