"""PeerNetwork over gRPC: generic byte handlers, with a TCP connect as the probe.

Each peer has one connection for calls and one for each type of stream: small messages must not wait behind megabytes of
records. `NodeNetwork` uses it for everything that it does not send over plain TCP.
"""

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple

import grpc
import grpc.aio

from ottla.certificates.errors import CertificateError
from ottla.cluster.grpc_server.grpc_departures import cancelled, until_caller_leaves
from ottla.cluster.grpc_server.grpc_proxy import GrpcProxy
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.connecting import connect
from ottla.cluster.peers.host_names import Addresses, HostNames, grpc_target, port_of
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
from ottla.cluster.peers.tcp_streams import detect_unreachable_host
from ottla.cluster.peers.tls_detection import listens_with_tls
from ottla.cluster.ports import bind_grpc
from ottla.cluster.settings.endpoints import PEER, Endpoint
from ottla.common.concurrency import cancelled_by_us, run_uncancelled
from ottla.common.http_proxy import NO_GRPC_PROXY
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

if TYPE_CHECKING:
    from ottla.cluster.security.tls.peer_tls import PeerTls

log = get_logger("peers")

SERVICE = "ottla.peer.v1.PeerService"
CONNECT_TIMEOUT_S = 1.0
CALLS = ""
SETTLED = frozenset(grpc.ChannelConnectivity) - {grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING}
TLS_FAILURE = re.compile(r"SSL routines|CERTIFICATE_VERIFY_FAILED|Hostname Verification|not in peer certificate")
"""Finds the errors of gRPC that an operator must fix, unlike those of a peer that is down."""

TCP_USER_TIMEOUT_MS = 2000
"""Both ends give up a connection if sent data is not confirmed for this long.

By default, TCP's retransmission intervals double: after a network partition heals, the connection would be stalled for
the same time again. gRPC passes its keepalive timeout to the kernel (TCP_USER_TIMEOUT). The kernel relies on the
confirmations of the other host, so a busy process does not look like a network partition.
"""

KEEPALIVE_MS = 5000
"""Both ends ping this often. gRPC sets TCP_USER_TIMEOUT only on connections with a keepalive time.

A listener with TLS answers pings through its proxy, so only while its event loop runs.
"""

CHANNEL_OPTIONS = [
    NO_GRPC_PROXY,
    ("grpc.keepalive_timeout_ms", TCP_USER_TIMEOUT_MS),
    ("grpc.keepalive_time_ms", KEEPALIVE_MS),
    ("grpc.max_receive_message_length", FRAME_BYTES_MAX),
    ("grpc.max_send_message_length", FRAME_BYTES_MAX),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 250),
    # Despite its name, this is the timeout of an attempt to connect.
    ("grpc.min_reconnect_backoff_ms", int(CONNECT_TIMEOUT_S * 1000)),
    ("grpc.enable_retries", 0),
    # Without it at most 64 KiB of a stream are in flight, and a batch takes several round trips.
    ("grpc.http2.lookahead_bytes", 4 << 20),
]
SERVER_OPTIONS = [
    ("grpc.keepalive_timeout_ms", TCP_USER_TIMEOUT_MS),
    # Calls that wait to be accepted. Above the first number gRPC refuses some at random, above the second all.
    ("grpc.server.max_pending_requests", 20_000),
    ("grpc.server.max_pending_requests_hard_limit", 40_000),
    # Clients accept any number of pings. Without pings, a connection to an unreachable caller would stay forever.
    ("grpc.keepalive_time_ms", KEEPALIVE_MS),
    # By default, a server ends connections that ping more often than every five minutes.
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.max_receive_message_length", FRAME_BYTES_MAX),
    ("grpc.max_send_message_length", FRAME_BYTES_MAX),
    ("grpc.so_reuseport", 0),
    ("grpc.server_handshake_timeout_ms", 10_000),
    ("grpc.http2.lookahead_bytes", 4 << 20),
]


class _PeerChannel(NamedTuple):
    """Identifies a connection to a peer."""

    peer: Peer
    kind: str
    """CALLS, or the method of the streams that use the connection."""


class _Connection(NamedTuple):
    """A channel, and the addresses that it connects to."""

    channel: grpc.aio.Channel
    addresses: Addresses


class GrpcPeerNetwork:
    """One node's peer listener and its channels to the other nodes."""

    def __init__(
        self,
        node_id: int,
        listen: str,
        cluster_id: ClusterIdSource,
        tls: PeerTls | None = None,
        *,
        advertised: str = "",
        names: HostNames | None = None,
    ) -> None:
        """The node binds the address `listen`, and other nodes reach it at `advertised`."""
        self._advertised = advertised
        self._node_id = node_id
        self._listen = listen
        self._cluster_id = cluster_id
        self._tls = tls
        self._names = names or HostNames()
        self.listener_tls = tls if tls is not None and tls.listens else None
        self._plain: set[Peer] = set()
        """The peers whose listeners did not use TLS at the last connection, while the cluster changes to TLS."""
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._channels: dict[_PeerChannel, _Connection] = {}
        self._server: grpc.aio.Server | None = None
        self._proxy: GrpcProxy | None = None
        self._other_services: list[grpc.GenericRpcHandler] = []

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Add services to the peer listener, before `serve`. They must use `check_caller`."""
        self._other_services += handlers

    async def serve(self, service: PeerService) -> None:
        """Listen on the peer address. Raises ListenerError."""
        if self.listener_tls is None:
            server = grpc.aio.server(options=SERVER_OPTIONS)
            bind_grpc(server, self._listen, "the peer listener")
        else:
            host, _, port = self._listen.rpartition(":")
            self._proxy = GrpcProxy(Endpoint(PEER, host, int(port)), self.listener_tls)
            detect_unreachable_host(self._proxy.listening.socket)
            server = self._proxy.create_grpc_server(SERVER_OPTIONS)
        server.add_generic_rpc_handlers((_Handlers(self, service), *self._other_services))
        self._server = server
        await run_uncancelled(server.start())
        if self._proxy is not None:
            await self._proxy.start()

    async def call(
        self, peer: Peer, method: str, request: bytes, timeout_s: float, _traffic: TrafficClass = TrafficClass.CONTROL
    ) -> bytes:
        """Send one request and return the reply. Raises PeerGoneError, PeerRefusedError."""
        key = _PeerChannel(peer, CALLS)
        connection = await self._connection(key)
        call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = connection.channel.unary_unary(f"/{SERVICE}/{method}")
        try:
            reply = await call(request, timeout=timeout_s, metadata=self._metadata(peer))
        except grpc.aio.AioRpcError as error:
            if error.code() == grpc.StatusCode.UNAVAILABLE:
                await self._discard(key, connection, error.details() or "")
            if isinstance(failure := _translate(peer, error), PeerRefusedError):
                await self._check_refusal(key, connection, failure)
            raise failure from None
        except asyncio.CancelledError:
            if cancelled_by_us():
                raise
            raise _closed(peer) from None
        assert isinstance(reply, bytes)
        return reply

    @asynccontextmanager
    async def open_stream(self, peer: Peer, method: str) -> AsyncIterator[PeerStream]:
        """Open a stream for the lifetime of the context. Raises PeerGoneError, PeerRefusedError."""
        key = _PeerChannel(peer, method)
        connection = await self._connection(key)
        method_call: grpc.aio.StreamStreamMultiCallable[bytes, bytes] = connection.channel.stream_stream(
            f"/{SERVICE}/Stream{method}"
        )
        call = method_call(metadata=self._metadata(peer))
        try:
            await _connected(peer, call)
            yield _ClientStream(peer, call)
        except PeerGoneError as error:
            await self._discard(key, connection, str(error))
            raise
        except PeerRefusedError as error:
            await self._check_refusal(key, connection, error)
            raise
        finally:
            call.cancel()

    async def connect_ahead(self, peer: Peer, method: str) -> None:
        """Connect the channel for a method's streams, unless it is connected. Raises PeerGoneError."""
        key = _PeerChannel(peer, method)
        connection = await self._connection(key)
        channel = connection.channel
        with suppress(TimeoutError):
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                while (state := channel.get_state(try_to_connect=True)) not in SETTLED:
                    await channel.wait_for_state_change(state)
        if state is not grpc.ChannelConnectivity.READY:
            await self._discard(key, connection, "")
            raise PeerGoneError(f"{peer} did not accept the connection")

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
        if self._server is not None:
            await (self._server.stop(grace=0) if self._proxy is None else self._proxy.stop(self._server))
        self._names.close()
        for connection in tuple(self._channels.values()):
            await connection.channel.close(grace=0)
        self._channels.clear()

    async def check_caller(self, context: Context, method: str) -> Greeting:
        """Return the greeting of the calling node. Aborts the call if the caller is not a node of this cluster."""
        values = dict(context.invocation_metadata() or ())
        try:
            # The console's worker forwards calls without naming protocols.
            oldest, newest = map(int, str(values.get("ottla-protocols", "1-1")).split("-"))
            greeting = Greeting(
                protocols=(oldest, newest),
                source=int(values["ottla-source"]),
                target=int(values["ottla-target"]),
                cluster_id=str(values.get("ottla-cluster", "")),
                address=str(values.get("ottla-address", "")),
            )
        except KeyError, ValueError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "this is a peer listener; clients use another port")
        refusal = await self._check_certificate(context, greeting) or self.refusal(greeting, method)
        if refusal is not None:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, refusal)
        return greeting

    async def _check_certificate(self, context: Context, greeting: Greeting) -> str | None:
        """Return the reason to refuse a caller whose certificate is for another node, or None."""
        tls = self.listener_tls
        if tls is None:
            return None
        assert self._proxy is not None
        connection = self._proxy.find_connection(context.peer())
        if connection is None:
            reason = "the connection has ended, or it did not come through the peer listener's port"
            await context.abort(grpc.StatusCode.UNAVAILABLE, reason)
        try:
            principal = tls.principal_of(connection.certificate)
        except CertificateError as error:
            # After this code the caller opens a new channel, with a renewed certificate if it has one.
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(error))
        return tls.check_claim(principal, greeting.source)

    def refusal(self, greeting: Greeting, method: str) -> str | None:
        """Return the reason to refuse this caller, or None."""
        return check_greeting(greeting, self._node_id, self._cluster_id(), method)

    def tls_for(self, peer: Peer) -> PeerTls | None:
        """Return the TLS for connections to a peer; None for plain text."""
        return None if peer in self._plain else self._tls

    async def _connection(self, key: _PeerChannel) -> _Connection:
        """Return a channel that is connected, or else one to the peer's present addresses. Raises PeerGoneError."""
        known = self._channels.get(key)
        if known is not None and known.channel.get_state() is grpc.ChannelConnectivity.READY:
            return known
        addresses = await self._names.find(key.peer)
        if (known := self._channels.get(key)) is not None and set(known.addresses) != set(addresses):
            await self._discard(key, known, "")
        if key not in self._channels and self._tls is not None and self._tls.migrates:
            if await listens_with_tls(key.peer, addresses):
                self._plain.discard(key.peer)
            else:
                self._plain.add(key.peer)
        if key not in self._channels:
            self._channels[key] = _Connection(self._new_channel(key.peer, addresses), addresses)
        return self._channels[key]

    def _new_channel(self, peer: Peer, addresses: Addresses) -> grpc.aio.Channel:
        target, tls = grpc_target(peer, addresses), self.tls_for(peer)
        if tls is None:
            return grpc.aio.insecure_channel(target, [*CHANNEL_OPTIONS, ("grpc.default_authority", peer.address)])
        options = [*CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", tls.name_of(peer.node_id))]
        return grpc.aio.secure_channel(target, tls.grpc_channel_credentials(), options=options)

    async def _check_refusal(self, key: _PeerChannel, connection: _Connection, refusal: PeerRefusedError) -> None:
        """Raise PeerGoneError, and remove the channel, if the refusal may have come from a former address."""
        try:
            await self._names.check_refusal(key.peer, connection.addresses, refusal)
        except PeerGoneError:
            await self._discard(key, connection, "")
            raise

    async def _discard(self, key: _PeerChannel, failed: _Connection, reason: str) -> None:
        """Remove a failed channel. The next attempt opens a new one, which connects at once and has the newest
        certificates. A newer channel from a concurrent call stays.
        """
        if TLS_FAILURE.search(reason):
            hint = "compare listener.security.protocol.map and the peer certificates of both nodes"
            self._limited_log.write(
                logging.ERROR, "no TLS connection to a peer", peer=str(key.peer), reason=reason, hint=hint
            )
        if self._channels.get(key) is failed:
            del self._channels[key]
        await failed.channel.close()

    def _metadata(self, peer: Peer) -> tuple[tuple[str, str], ...]:
        return (
            ("ottla-source", str(self._node_id)),
            ("ottla-target", str(peer.node_id)),
            ("ottla-cluster", self._cluster_id()),
            ("ottla-address", self._advertised),
            ("ottla-protocols", "{}-{}".format(*PROTOCOLS)),
        )


async def _connected(peer: Peer, call: grpc.aio.StreamStreamCall[bytes, bytes]) -> None:
    """Wait until the peer accepts the stream. Raises PeerGoneError, PeerRefusedError."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            await call.wait_for_connection()
    except TimeoutError:
        raise PeerGoneError(f"{peer} did not accept the stream in time") from None
    except grpc.aio.AioRpcError as error:
        raise _translate(peer, error) from None
    except asyncio.CancelledError:
        if cancelled_by_us():
            raise
        raise _closed(peer) from None


class _ClientStream:
    def __init__(self, peer: Peer, call: grpc.aio.StreamStreamCall[bytes, bytes]) -> None:
        self._peer = peer
        self._call = call

    @property
    def peer_id(self) -> int:
        return self._peer.node_id

    async def send(self, frame: bytes) -> None:
        try:
            await self._call.write(frame)
        except grpc.aio.AioRpcError as error:
            raise _translate(self._peer, error) from None
        except asyncio.InvalidStateError:
            raise PeerGoneError(f"the stream to {self._peer} has ended") from None
        except asyncio.CancelledError:
            if cancelled_by_us():
                raise
            raise _closed(self._peer) from None

    async def receive(self) -> bytes:
        try:
            frame = await self._call.read()
        except grpc.aio.AioRpcError as error:
            raise _translate(self._peer, error) from None
        except asyncio.CancelledError:
            if cancelled_by_us():
                raise
            raise _closed(self._peer) from None
        if not isinstance(frame, bytes):
            raise PeerGoneError(f"{self._peer} ended the stream")
        return frame


class _ServerStream:
    def __init__(self, caller: Greeting, context: grpc.aio.ServicerContext[bytes, bytes]) -> None:
        self._peer = Peer(caller.source, caller.address)
        self._context = context

    @property
    def peer_id(self) -> int:
        return self._peer.node_id

    @property
    def peer_address(self) -> str:
        return self._peer.address

    async def send(self, frame: bytes) -> None:
        try:
            await self._context.write(frame)
        except (grpc.RpcError, grpc.aio.InternalError, asyncio.InvalidStateError) as error:
            raise PeerGoneError(f"{self._peer} left the stream: {error}") from None

    async def receive(self) -> bytes:
        try:
            frame = await self._context.read()
        except (grpc.RpcError, grpc.aio.InternalError, asyncio.InvalidStateError) as error:
            raise PeerGoneError(f"{self._peer} left the stream: {error}") from None
        if not isinstance(frame, bytes):
            raise PeerGoneError(f"{self._peer} ended the stream")
        return frame


Context = grpc.aio.ServicerContext[bytes, bytes]


class _Handlers(grpc.GenericRpcHandler):
    """Maps /SERVICE/Method to a call and /SERVICE/StreamMethod to a stream."""

    def __init__(self, network: GrpcPeerNetwork, service: PeerService) -> None:
        self._network = network
        self._service = service

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[bytes, bytes] | None:
        prefix, _, method = details.method.rpartition("/")
        if prefix != f"/{SERVICE}":
            return None
        if method.startswith("Stream"):
            return grpc.stream_stream_rpc_method_handler(self._stream(method[len("Stream") :]))
        return grpc.unary_unary_rpc_method_handler(self._call(method))

    def _call(self, method: str) -> Callable[[bytes, Context], Awaitable[bytes]]:
        async def handle(request: bytes, context: Context) -> bytes:
            greeting = await self._network.check_caller(context, method)
            try:
                return await self._service.call(greeting.source, method, request)
            except OttlaError as error:
                await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))

        return handle

    def _stream(self, method: str) -> Callable[[object, Context], Awaitable[None]]:
        async def handle(_requests: object, context: Context) -> None:
            greeting = await self._network.check_caller(context, method)
            await until_caller_leaves(self._serve(method, greeting, context))

        return handle

    async def _serve(self, method: str, caller: Greeting, context: Context) -> None:
        await context.send_initial_metadata(())
        await self._service.stream(method, _ServerStream(caller, context))
        # The service returns when the peer has disconnected.
        await cancelled()


def _translate(peer: Peer, error: grpc.aio.AioRpcError) -> PeerGoneError | PeerRefusedError:
    if error.code() == grpc.StatusCode.FAILED_PRECONDITION:
        return PeerRefusedError(error.details() or "refused")
    return PeerGoneError(f"{peer}: {error.code().name} {error.details()}")


def _closed(peer: Peer) -> PeerGoneError:
    """Return the error for a closed channel: a failure of one call closes it and ends all other calls to that peer."""
    return PeerGoneError(f"the connection to {peer} was closed")
