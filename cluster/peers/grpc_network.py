"""PeerNetwork over gRPC, with messages of plain bytes, and a TCP connect as the probe.

Each stream has a connection of its own, so that small messages never wait behind megabytes of records. The peer
listener has its own memory, and its connections wait for no turns. Nobody is pinged: a busy peer is no dead peer.
"""

import asyncio
import logging
import math
import socket
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING, NamedTuple

from grpc import StatusCode

from ottla.certificates.errors import CertificateError
from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.client import ClientCall, ClientConnection
from ottla.cluster.grpc_transport.connection import READ_BYTES
from ottla.cluster.grpc_transport.headers import Metadata, Status, StatusError
from ottla.cluster.grpc_transport.policy import ServerPolicy
from ottla.cluster.grpc_transport.server import Server
from ottla.cluster.grpc_transport.server_call import Handler, ServerCall
from ottla.cluster.grpc_transport.stream import MessageTooLargeError, Stream
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.connecting import connect, detect_unreachable_host
from ottla.cluster.peers.host_names import Addresses, HostNames, port_of
from ottla.cluster.peers.network import (
    FRAME_BYTES_MAX,
    PROTOCOLS,
    ClusterIdSource,
    Greeting,
    Peer,
    PeerGoneError,
    PeerRefusedError,
    PeerService,
    PeerStream,
    Probe,
    TrafficClass,
    check_greeting,
)
from ottla.cluster.peers.tls_detection import listens_with_tls
from ottla.cluster.ports import ListeningPort
from ottla.cluster.settings.endpoints import PEER, Endpoint
from ottla.cluster.settings.memory_shares import MAX_HELD_BYTES, UNLIMITED
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

if TYPE_CHECKING:
    from ottla.cluster.security.tls.peer_tls import PeerTls

log = get_logger("peers")

SERVICE = "ottla.peer.v1.PeerService"
"""Its method `Name` is a call, and `StreamName` is a stream."""
CONNECT_TIMEOUT_S = 1.0
POLICY = ServerPolicy(
    stopping=Status(StatusCode.UNAVAILABLE, "the node is stopping"),
    without_memory=Status(StatusCode.UNAVAILABLE, "the node has no memory for further calls of its peers"),
    pings=False,
    round_s=math.inf,
)


class _Connection(NamedTuple):
    """A connection to a peer, and the addresses that its name had."""

    grpc: ClientConnection
    addresses: Addresses


class GrpcPeerNetwork:
    """One node's peer listener and its connections to the other nodes."""

    def __init__(
        self,
        node_id: int,
        listen: str,
        cluster_id: ClusterIdSource,
        tls: PeerTls | None = None,
        *,
        advertised: str = "",
        names: HostNames | None = None,
        memory_bytes: int = MAX_HELD_BYTES,
    ) -> None:
        """The node binds the address `listen`, and other nodes reach it at `advertised`."""
        self._advertised = advertised
        self._node_id = node_id
        self._listen = listen
        self._cluster_id = cluster_id
        self._tls = tls
        self._listener_tls = tls if tls is not None and tls.listens else None
        self._names = names or HostNames()
        # A peer has few streams, so a frame that is arriving need not wait for those of other streams.
        self._memory = CallMemory(memory_bytes, incomplete_bytes=UNLIMITED, window_divisor=4)
        self._scratch = memoryview(bytearray(READ_BYTES))
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._in_use: set[ClientConnection] = set()
        self._spare: dict[tuple[Peer, str], _Connection] = {}
        """For the next stream of a method."""
        self._server: Server | None = None
        self._other_handlers: dict[str, Handler] = {}

    def add_handlers(self, handlers: Mapping[str, Handler]) -> None:
        """Add methods to the peer listener, before `serve`. They must use `check_caller`."""
        self._other_handlers |= handlers

    async def serve(self, service: PeerService) -> None:
        """Listen on the peer address. Raises ListenerError."""
        host, _, port = self._listen.rpartition(":")
        listening = ListeningPort(Endpoint(PEER, host, int(port)), self._listener_tls)
        detect_unreachable_host(listening.socket)
        self._server = Server(listening, self._memory, POLICY)
        await self._server.start(self._other_handlers, lambda call: self._answer(service, call))

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, _traffic: TrafficClass = TrafficClass.CONTROL
    ) -> bytes:
        """Send one request on a new connection, and return the reply. Raises PeerGoneError, PeerRefusedError."""
        try:
            async with asyncio.timeout(timeout_s), self._open_call(peer, method) as call:
                call.send(request)
                call.end_requests()
                return await _GrpcStream(peer, call).receive()
        except TimeoutError:
            raise PeerGoneError(f"{peer} did not answer in {timeout_s:.3g} s") from None

    @asynccontextmanager
    async def open_stream(self, peer: Peer, method: str) -> AsyncIterator[PeerStream]:
        """Open a stream for the lifetime of the context. Raises PeerGoneError, PeerRefusedError."""
        async with self._open_call(peer, f"Stream{method}") as call:
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await call.wait_for_acceptance()
            except TimeoutError:
                raise PeerGoneError(f"{peer} did not accept the stream in time") from None
            except StatusError as error:
                raise _translate(peer, error.status) from None
            yield _GrpcStream(peer, call)

    async def connect_ahead(self, peer: Peer, method: str) -> None:
        """Keep a connection ready for a method's next stream. Raises PeerGoneError."""
        key = peer, f"Stream{method}"
        self._spare[key] = await self._take_connection(*key)

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        """Check with a TCP connect whether a process listens.

        Only a refusal shows that none does. No route, or no free file descriptor, says nothing about the peer.
        """

        async def knock(addresses: Addresses) -> Probe:
            try:
                (await connect(addresses, port_of(peer))).close()
            except OSError as error:
                return Probe.DEAD if isinstance(error, ConnectionRefusedError) else Probe.SILENT
            return Probe.ALIVE

        return await self._names.probe(peer, timeout_s, knock)

    async def close(self) -> None:
        """Stop listening and break all connections."""
        self._names.close()
        for connection in (*self._in_use, *(spare.grpc for spare in self._spare.values())):
            connection.abort()
        self._spare.clear()
        if self._server is not None:
            await self._server.stop()

    # The caller's side.

    @asynccontextmanager
    async def _open_call(self, peer: Peer, method: str) -> AsyncIterator[ClientCall]:
        connection, addresses = await self._take_connection(peer, method)
        self._in_use.add(connection)
        try:
            try:
                call = connection.start_call(f"/{SERVICE}/{method}", peer.address, self._metadata(peer))
            except StatusError as error:
                raise _translate(peer, error.status) from None
            yield call
        except PeerRefusedError as refusal:
            await self._names.check_refusal(peer, addresses, refusal)
            raise
        finally:
            self._in_use.discard(connection)
            # With TLS 1.3, a refused certificate shows only after the handshake.
            self._log_tls_failure(peer, connection.error)
            connection.flush()
            connection.close()

    async def _take_connection(self, peer: Peer, method: str) -> _Connection:
        """Return the spare connection, or else a new one to the peer's present addresses. Raises PeerGoneError."""
        if (spare := self._spare.pop((peer, method), None)) is not None:
            if spare.grpc.http2.may_open_stream:
                return spare
            spare.grpc.abort()
        addresses, tls = await self._names.find(peer), self._tls
        if tls is not None and tls.migrates and not await listens_with_tls(peer, addresses):
            tls = None
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                with closing(await connect(addresses, port_of(peer))) as opened:
                    detect_unreachable_host(opened)
                    # The loop sets this only for a socket whose object knows its protocol.
                    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    _, connection = await asyncio.get_running_loop().create_connection(
                        lambda: ClientConnection(self._memory, self._scratch),
                        sock=socket.socket(fileno=opened.detach()),
                        ssl=None if tls is None else tls.client_context,
                        server_hostname=None if tls is None else tls.name_of(peer.node_id),
                    )
        except OSError as error:
            self._log_tls_failure(peer, error)
            raise PeerGoneError(f"{peer}: {str(error) or 'it did not accept the connection in time'}") from None
        return _Connection(connection, addresses)

    def _log_tls_failure(self, peer: Peer, error: Exception | None) -> None:
        """Log the errors that an operator must fix, unlike those of a peer that is down."""
        if isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLEOFError):
            hint = "compare listener.security.protocol.map and the peer certificates of both nodes"
            self._limited_log.write(
                logging.ERROR, "no TLS connection to a peer", peer=str(peer), reason=str(error), hint=hint
            )

    def _metadata(self, peer: Peer) -> Metadata:
        return (
            ("ottla-source", str(self._node_id)),
            ("ottla-target", str(peer.node_id)),
            ("ottla-cluster", self._cluster_id()),
            ("ottla-address", self._advertised),
            ("ottla-protocols", "{}-{}".format(*PROTOCOLS)),
        )

    # The listener's side.

    async def _answer(self, service: PeerService, call: ServerCall) -> bytes | None:
        prefix, _, name = call.header(b":path").rpartition("/")
        if prefix != f"/{SERVICE}":
            raise StatusError(Status(StatusCode.UNIMPLEMENTED, "this is a peer listener; clients use another port"))
        method = name.removeprefix("Stream")
        greeting = self.check_caller(call, method)
        stream = _GrpcStream(Peer(greeting.source, greeting.address), call)
        try:
            if method == name:
                return await service.call(greeting.source, method, await stream.receive())
            call.accept()
            await service.stream(method, stream)
        except OttlaError as error:
            raise StatusError(Status(StatusCode.INVALID_ARGUMENT, str(error))) from None
        return None

    def check_caller(self, call: ServerCall, method: str) -> Greeting:
        """Return the greeting of the calling node. Raises StatusError if the caller is not a node of this cluster."""
        try:
            # The console's worker forwards calls without naming protocols.
            oldest, newest = map(int, (call.header(b"ottla-protocols") or "1-1").split("-"))
            greeting = Greeting(
                protocols=(oldest, newest),
                source=int(call.header(b"ottla-source")),
                target=int(call.header(b"ottla-target")),
                cluster_id=call.header(b"ottla-cluster"),
                address=call.header(b"ottla-address"),
            )
        except ValueError:
            reason = "this is a peer listener; clients use another port"
            raise StatusError(Status(StatusCode.INVALID_ARGUMENT, reason)) from None
        refusal = self._check_certificate(call, greeting)
        if refusal := refusal or check_greeting(greeting, self._node_id, self._cluster_id(), method):
            raise StatusError(Status(StatusCode.FAILED_PRECONDITION, refusal))
        return greeting

    def _check_certificate(self, call: ServerCall, greeting: Greeting) -> str | None:
        """Return the reason to refuse a caller whose certificate is for another node, or None. Raises StatusError."""
        if (tls := self._listener_tls) is None:
            return None
        try:
            principal = tls.principal_of(call.connection.certificate)
        except CertificateError as error:
            # After this code the caller connects again, with a renewed certificate if it has one.
            raise StatusError(Status(StatusCode.UNAVAILABLE, str(error))) from None
        return tls.check_claim(principal, greeting.source)


class _GrpcStream:
    """Either end of a stream. Implements AcceptedStream."""

    def __init__(self, peer: Peer, stream: Stream) -> None:
        self._peer = peer
        self._stream = stream

    @property
    def peer_id(self) -> int:
        return self._peer.node_id

    @property
    def peer_address(self) -> str:
        return self._peer.address

    async def send(self, frame: bytes) -> None:
        try:
            await self._stream.write(frame)
        except StatusError as error:
            raise _translate(self._peer, error.status) from None

    async def receive(self) -> bytes:
        try:
            frame = await self._stream.read(FRAME_BYTES_MAX)
        except StatusError as error:
            raise _translate(self._peer, error.status) from None
        except MessageTooLargeError as error:
            raise PeerGoneError(f"{self._peer} has sent a frame that is too long: {error}") from None
        if frame is None:
            raise PeerGoneError(f"{self._peer} ended the stream")
        return frame


def _translate(peer: Peer, status: Status) -> PeerGoneError | PeerRefusedError:
    if status.code is StatusCode.FAILED_PRECONDITION:
        return PeerRefusedError(status.message or "refused")
    if status.code is StatusCode.OK:
        return PeerGoneError(f"{peer} ended the stream")
    return PeerGoneError(f"{peer}: {status.code.name} {status.message}")
