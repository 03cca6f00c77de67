"""Streams of frames between nodes over TCP, with one connection for each stream.

All gRPC calls of a process share one queue. When thousands of clients disconnect at once, heartbeats over gRPC wait
behind them, and nodes lose their leases. The event loop reads these TCP connections directly.

A frame consists of its length in four bytes, big-endian, and its content. The caller's first frame has its identity and
the stream's method. The answer is empty or has the reason why the caller is refused.
"""

import asyncio
import socket
import struct
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING

import msgspec

from ottla.cluster.peers.connecting import connect
from ottla.cluster.peers.host_names import Addresses, HostNames
from ottla.cluster.peers.network import (
    FRAME_BYTES_MAX,
    ClusterIdSource,
    Greeting,
    Peer,
    PeerGoneError,
    PeerRefusedError,
    PeerService,
    check_greeting,
)
from ottla.cluster.ports import ListeningPort
from ottla.cluster.security.tls.tls_transport import certified_principal
from ottla.cluster.settings.endpoints import Endpoint
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import get_logger

if TYPE_CHECKING:
    from ottla.cluster.security.tls.peer_tls import PeerTls

log = get_logger("peers")

GREETING_BYTES_MAX = 4096
CONNECT_TIMEOUT_S = 1.0
TCP_USER_TIMEOUT_MS = 2000
"""The kernel closes a connection if sent data is not confirmed for this long."""
IDLE_S = 5
"""Idle time in seconds after which the kernel sends TCP keepalive probes."""
READ_AHEAD_BYTES = 1 << 20
"""Read buffer of a connection: a long frame then needs few iterations of the event loop."""
_LENGTH = struct.Struct(">I")


class _Opening(msgspec.Struct, frozen=True, array_like=True):
    """A caller's first frame."""

    greeting: Greeting
    method: str


_openings = msgspec.msgpack.Decoder(_Opening)


class TcpStream:
    """One side of a stream over a TCP connection."""

    def __init__(self, peer: Peer, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._peer = peer
        self._reader = reader
        self._writer = writer

    @property
    def peer_id(self) -> int:
        """The id of the node at the other end."""
        return self._peer.node_id

    @property
    def peer_address(self) -> str:
        """The address that the other node advertises to its peers."""
        return self._peer.address

    async def send(self, frame: bytes) -> None:
        """Send one frame. This waits while the peer cannot accept more. Raises PeerGoneError."""
        if self._writer.is_closing():
            raise PeerGoneError(f"the connection to {self._peer} has ended")
        # Two writes would be two system calls, and the peer would wake up twice.
        # asyncio's `writelines` tries forever to send an empty frame.
        self._writer.write(_LENGTH.pack(len(frame)) + frame)
        try:
            await self._writer.drain()
        except OSError as error:
            raise PeerGoneError(f"the connection to {self._peer} broke: {error}") from None

    async def receive(self, max_bytes: int = FRAME_BYTES_MAX) -> bytes:
        """Return the next frame. Raises PeerGoneError at the end of the stream, and if the frame is longer than
        `max_bytes`.
        """
        try:
            (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
            if length > max_bytes:
                raise PeerGoneError(f"{self._peer} sent a frame of {length} bytes; at most {max_bytes} are allowed")
            return await self._reader.readexactly(length)
        except asyncio.IncompleteReadError:
            raise PeerGoneError(f"{self._peer} ended the stream") from None
        except OSError as error:
            raise PeerGoneError(f"the connection to {self._peer} broke: {error}") from None


class TcpStreams:
    """Serves streams on a separate port, and opens streams to other nodes."""

    def __init__(
        self, node_id: int, cluster_id: ClusterIdSource, tls: PeerTls | None, names: HostNames, advertised: str = ""
    ) -> None:
        """`tls` applies to the streams that this node serves. Other nodes reach it at `advertised`."""
        self._advertised = advertised
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._tls = tls
        self._names = names
        self._listening: ListeningPort | None = None
        self._serving: dict[asyncio.Task[None], asyncio.StreamWriter] = {}
        self.port = 0
        """The port of this node's streams; 0 before `serve`."""

    async def serve(self, endpoint: Endpoint, service: PeerService) -> None:
        """Listen on the control port. Raises ListenerError."""

        async def accepted(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            assert task is not None
            self._serving[task] = writer
            try:
                await self._accepted(service, reader, writer)
            except PeerGoneError as error:
                log.debug("a peer disconnected before its stream began", reason=str(error))
            except asyncio.CancelledError:
                # The node is stopping. asyncio logs a cancelled connection task as an error (python/cpython#113538).
                return
            except Exception:
                # A bug must only end this one stream.
                log.exception("a peer's stream failed")
            finally:
                del self._serving[task]
                writer.close()

        self._listening = ListeningPort(endpoint, self._tls, setting="peer.control.port")
        detect_unreachable_host(self._listening.socket)
        await self._listening.start_accepting(
            lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(READ_AHEAD_BYTES), accepted)
        )
        self.port = self._listening.number

    async def _accepted(self, service: PeerService, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        unidentified = TcpStream(Peer(-1, str(writer.get_extra_info("peername"))), reader, writer)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                opening = _openings.decode(await unidentified.receive(GREETING_BYTES_MAX))
        except TimeoutError, msgspec.MsgspecError:
            # A port scanner, or a client with the wrong port.
            return
        refusal = None
        if self._tls is not None:
            refusal = self._tls.check_claim(certified_principal(writer.transport), opening.greeting.source)
        refusal = refusal or check_greeting(opening.greeting, self._node_id, self._cluster_id())
        await unidentified.send((refusal or "").encode())
        if refusal is None:
            caller = opening.greeting
            stream = TcpStream(Peer(caller.source, caller.address), reader, writer)
            await service.stream(opening.method, stream)

    @asynccontextmanager
    async def open(self, peer: Peer, port: int, method: str, tls: PeerTls | None = None) -> AsyncIterator[TcpStream]:
        """Open a stream to the port of a peer's TCP streams. Raises PeerGoneError, PeerRefusedError, and OSError
        (including TimeoutError) if nothing answers there.
        """
        addresses = await self._names.find(peer)
        writer: asyncio.StreamWriter | None = None
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                reader, writer = await self._connected(peer, addresses, port, tls)
                stream = TcpStream(peer, reader, writer)
                greeting = Greeting.of(self._node_id, peer.node_id, self._cluster_id(), self._advertised)
                await stream.send(msgspec.msgpack.encode(_Opening(greeting, method)))
                refusal = await stream.receive(GREETING_BYTES_MAX)
            if refusal:
                error = PeerRefusedError(refusal.decode(errors="replace"))
                await self._names.check_refusal(peer, addresses, error)
                raise error
            yield stream
        finally:
            if writer is not None and tls is not None:
                # Closing would wait for the peer's confirmation, and the peer may be paused.
                writer.transport.abort()
            elif writer is not None:
                writer.close()

    async def _connected(
        self, peer: Peer, addresses: Addresses, port: int, tls: PeerTls | None
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        with closing(await connect(addresses, port)) as opened:
            reader, writer = await asyncio.open_connection(
                sock=socket.socket(fileno=opened.detach()),
                ssl=None if tls is None else tls.client_context,
                server_hostname=None if tls is None else tls.name_of(peer.node_id),
                limit=READ_AHEAD_BYTES,
            )
        detect_unreachable_host(writer.get_extra_info("socket"))
        return reader, writer

    async def close(self) -> None:
        """Stop listening and end all served streams."""
        if self._listening is not None:
            self._listening.stop_accepting()
        serving = dict(self._serving)
        for task, writer in serving.items():
            writer.transport.abort()
            task.cancel()
        if serving:
            await wait_for_futures(serving)


def detect_unreachable_host(opened: socket.socket) -> None:
    """Let the kernel detect an unreachable host. The connections of a listening socket inherit the options. Systems
    other than Linux lack some of them.
    """
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
    for name, value in (("TCP_USER_TIMEOUT", TCP_USER_TIMEOUT_MS), (idle, IDLE_S), ("TCP_KEEPINTVL", 1)):
        if hasattr(socket, name):
            opened.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
