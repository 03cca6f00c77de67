"""Connects the SDK to the peer listeners of the nodes, in the name of the console's user.

All requests share one connection to each node. The user is in the metadata of each call, never in a connection.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, cast

import grpc
import grpc.aio
import msgspec

from ottla.client.channels import CHANNEL_OPTIONS
from ottla.client.errors import ClosedError, NoBrokerError
from ottla.cluster.console.worker_protocol import PeerAccess, PeerListener
from ottla.cluster.peers.network import Peer, PeerGoneError
from ottla.cluster.peers.tls_detection import listens_with_tls
from ottla.cluster.security.caller import CALLER_KEY, Caller

DETECTION_S = 0.3
_KINDS_OF_CALLS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")


class PeerConnections:
    """Owns the worker's connections."""

    def __init__(self, access: PeerAccess | None = None) -> None:
        self.bootstrap: list[str] = []
        """The addresses of all peer listeners. The list changes in place."""
        self._access = access or PeerAccess(-1, "", [], None)
        self._channels: dict[PeerListener, grpc.aio.Channel] = {}
        self._plain: set[PeerListener] = set()
        """The peers that listen without TLS, while the cluster changes to TLS."""

    async def use_access(self, access: PeerAccess) -> None:
        """Use these nodes and this certificate for new calls. Open calls keep their connections."""
        if access.certificate != self._access.certificate:
            self._channels.clear()
        self._channels = {peer: channel for peer, channel in self._channels.items() if peer in access.peers}
        self._plain.intersection_update(access.peers)
        self._access = access
        self.bootstrap[:] = [peer.address for peer in access.peers]
        if access.certificate is not None and access.certificate.migrates:
            await asyncio.gather(*(self._detect_tls(peer) for peer in access.peers if not self._is_connected(peer)))

    def find_peer(self, address: str) -> PeerListener:
        """Return the node with this address. Raises NoBrokerError."""
        for peer in self._access.peers:
            if peer.address == address:
                return peer
        raise NoBrokerError(f"the console does not know a node at {address} yet: try again")

    def greeting_for(self, peer: PeerListener) -> tuple[tuple[str, str], ...]:
        """Return the metadata with which a node introduces itself to a peer."""
        return (
            ("ottla-source", str(self._access.node_id)),
            ("ottla-target", str(peer.node_id)),
            ("ottla-cluster", self._access.cluster_id),
        )

    def channel_to(self, peer: PeerListener) -> grpc.aio.Channel:
        """Return the shared channel to a node."""
        if peer not in self._channels:
            self._channels[peer] = self._new_channel(peer)
        return self._channels[peer]

    def _new_channel(self, peer: PeerListener) -> grpc.aio.Channel:
        keys = self._access.certificate
        if keys is None or peer in self._plain:
            return grpc.aio.insecure_channel(peer.address, options=CHANNEL_OPTIONS)
        credentials = grpc.ssl_channel_credentials(keys.trusted_pem, keys.key_pem, keys.chain_pem)
        options = [*CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", peer.tls_name)]
        return grpc.aio.secure_channel(peer.address, credentials, options=options)

    def _is_connected(self, peer: PeerListener) -> bool:
        return peer in self._channels and self._channels[peer].get_state() is grpc.ChannelConnectivity.READY

    async def _detect_tls(self, peer: PeerListener) -> None:
        # The calls to a node that does not answer fail anyway, and the next request asks it again.
        with suppress(PeerGoneError, TimeoutError):
            async with asyncio.timeout(DETECTION_S):
                is_plain = not await listens_with_tls(Peer(peer.node_id, peer.address))
            if is_plain != (peer in self._plain):
                self._plain ^= {peer}
                self._channels.pop(peer, None)


class ForwardingChannels:
    """Implements BrokerChannels for the clients of one request."""

    def __init__(self, connections: PeerConnections, caller: Caller) -> None:
        self._connections = connections
        self._caller = msgspec.json.encode(caller)

    def open(self, address: str) -> grpc.aio.Channel:
        """Return a channel whose calls name the user. Raises NoBrokerError."""
        peer = self._connections.find_peer(address)
        return cast("grpc.aio.Channel", _ForwardingChannel(self._connections, peer, self._caller))


class _ForwardingChannel:
    """Stands in for a channel of `grpc.aio`. Closing it ends its own calls, and leaves the connection open."""

    def __init__(self, connections: PeerConnections, peer: PeerListener, caller: bytes) -> None:
        self._connections = connections
        self._peer = peer
        self._caller = caller
        self._calls: dict[grpc.aio.Call, grpc.aio.Channel] = {}
        """A replaced channel closes itself when nothing refers to it any more, which must wait for its calls."""
        self._is_closed = False

    def __getattr__(self, kind: str) -> Any:
        """Return `unary_unary` and its relatives, with which a stub creates its methods."""
        if kind not in _KINDS_OF_CALLS:
            raise AttributeError(kind)

        def method(*names: Any, **codecs: Any) -> Callable[..., Any]:
            def start_call(*request: Any, **options: Any) -> Any:
                if self._is_closed:
                    raise ClosedError("this client was closed")
                channel = self._connections.channel_to(self._peer)
                options["metadata"] = (*self._connections.greeting_for(self._peer), (CALLER_KEY, self._caller))
                call = getattr(channel, kind)(*names, **codecs)(*request, **options)
                self._calls[call] = channel
                call.add_done_callback(self._calls.pop)
                return call

            return start_call

        return method

    async def close(self) -> None:
        self._is_closed = True
        for call in list(self._calls):
            call.cancel()
