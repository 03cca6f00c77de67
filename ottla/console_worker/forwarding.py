"""Connects the SDK to the peer listeners of the nodes, in the name of the console's user.

All requests share one connection to each node. The user is in the metadata of each call, never in a connection.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial, partialmethod
from typing import Any, cast

import grpc
import grpc.aio
import msgspec

from ottla.client import channels
from ottla.client.errors import ClosedError, NoBrokerError
from ottla.client.patience import CONNECT_S
from ottla.cluster.console.worker_protocol import PeerAccess, PeerListener
from ottla.cluster.peers.host_names import HostNames
from ottla.cluster.peers.network import Peer, PeerGoneError
from ottla.cluster.peers.tls_detection import listens_with_tls
from ottla.cluster.security.caller import CALLER_KEY, Caller

CHANNEL_OPTIONS = list(
    (dict(channels.CHANNEL_OPTIONS) | {"grpc.min_reconnect_backoff_ms": int(CONNECT_S * 1000)}).items()
)
"""Nodes are close to each other, so an attempt to connect may end when a call has to turn to another node."""
DETECTION_S = 0.3
"""How long a peer may take to show whether it listens with TLS."""


class PeerConnections:
    """Keeps one channel to the peer listener of each node, for all requests of the console's worker."""

    def __init__(self, access: PeerAccess | None = None) -> None:
        self.bootstrap: list[str] = []
        """The addresses of all peer listeners. The list changes in place, so whoever holds it sees new nodes."""
        self._access = access or PeerAccess(node_id=-1, cluster_id="", peers=[], certificate=None)
        self._channels: dict[PeerListener, grpc.aio.Channel] = {}
        self._names = HostNames()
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
            # While the cluster changes to TLS, a peer without a connection may have restarted with or without it.
            unconnected = [peer for peer in access.peers if not self._is_connected(peer)]
            await asyncio.gather(*(self._detect_tls(peer) for peer in unconnected))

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
        """Find out whether a peer listens with TLS, and drop its channel if that has changed."""
        # The calls to a node that does not answer fail anyway, and the next request asks it again.
        with suppress(PeerGoneError, TimeoutError):
            async with asyncio.timeout(DETECTION_S):
                node = Peer(peer.node_id, peer.address)
                is_plain = not await listens_with_tls(node, await self._names.find(node))
            was_plain = peer in self._plain
            if is_plain:
                self._plain.add(peer)
            else:
                self._plain.discard(peer)
            if is_plain != was_plain:
                self._channels.pop(peer, None)


class ForwardingChannels:
    """Gives the SDK's clients of one request channels that name its user. Implements BrokerChannels."""

    def __init__(self, connections: PeerConnections, caller: Caller) -> None:
        self._connections = connections
        self._caller = msgspec.json.encode(caller)

    def open(self, address: str) -> grpc.aio.Channel:
        """Return a channel whose calls name the user. Raises NoBrokerError."""
        peer = self._connections.find_peer(address)
        return cast("grpc.aio.Channel", _ForwardingChannel(self._connections, peer, self._caller))


class _ForwardingChannel:
    """Stands in for a channel of `grpc.aio`, and makes its calls on the shared channel to a peer.

    Closing it ends its own calls, and leaves the connection open.
    """

    def __init__(self, connections: PeerConnections, peer: PeerListener, caller: bytes) -> None:
        self._connections = connections
        self._peer = peer
        self._caller = caller
        self._calls: dict[grpc.aio.Call, grpc.aio.Channel] = {}
        """The open calls, each with its shared channel. A channel that was replaced closes itself when nothing refers
        to it any more, so this reference keeps it open until its calls have ended.
        """
        self._is_closed = False

    def _new_method(self, kind: str, path: str, **codecs: Any) -> Callable[..., Any]:
        return partial(self._start_call, kind, path, codecs)

    # A generated stub creates each of its methods with one of these four.

    unary_unary = partialmethod(_new_method, "unary_unary")
    unary_stream = partialmethod(_new_method, "unary_stream")
    stream_unary = partialmethod(_new_method, "stream_unary")
    stream_stream = partialmethod(_new_method, "stream_stream")

    def _start_call(self, kind: str, path: str, codecs: dict[str, Any], *request: Any, **options: Any) -> Any:
        if self._is_closed:
            raise ClosedError("this client was closed")
        # Each call looks the channel up, because it may have been replaced since the stub was created.
        channel = self._connections.channel_to(self._peer)
        method = getattr(channel, kind)(path, **codecs)
        options["metadata"] = (*self._connections.greeting_for(self._peer), (CALLER_KEY, self._caller))
        call = method(*request, **options)
        self._calls[call] = channel
        call.add_done_callback(self._calls.pop)
        return call

    async def close(self) -> None:
        self._is_closed = True
        for call in list(self._calls):
            call.cancel()
