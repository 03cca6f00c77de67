"""Accepts the connections of a secure gRPC or peer listener, and passes their bytes to the gRPC library's server.

The library accepts connections in its own threads and cannot limit them by address, so one client could stall the node
with handshakes. The proxy gives such a listener the limits and the TLS of the other listeners. The library's server
listens on a Unix socket, and serves only the calls of the proxy's connections (docs/design/listeners.md#tls).

If the listener requires logins, the proxy holds a connection's bytes until `ReadBudget` lets them pass, or until one of
its calls has logged in. After that it never slows the connection, but closes it if it floods the node with calls that
have no valid login.
"""

import asyncio
import logging
import os
import resource
import secrets
import select
import shutil
import socket
import sys
import tempfile
from collections.abc import Callable, Sequence
from typing import cast
from urllib.parse import unquote

import grpc.aio

from ottla.cluster.limits.read_budget import FIRST_BYTES, TURN_BYTES, TURN_INTERVAL_S, ReadBudget
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.ports import ListenerError, ListeningPort, SocketSecurity
from ottla.cluster.security.authentication.failure_budget import FailureBudget, limited_address
from ottla.cluster.security.fair_shares import FairShares
from ottla.cluster.security.tls.tls_transport import client_certificate, client_host, limit_read_ahead
from ottla.cluster.settings.endpoints import Endpoint
from ottla.common.clock import real_time
from ottla.common.node_log import get_logger

log = get_logger("grpc")

CHUNK_BYTES = 256 << 10
"""This much is copied at a time. A connection holds at most about as much for each direction."""
PENDING_MAX = 4096
"""Connections without a login or a certificate. Above it, the oldest one of the address with the most is closed."""
HELD_BYTES_MAX = FIRST_BYTES + TURN_BYTES
"""Further bytes of a connection without a login stay in its socket."""
CALLS_WITHOUT_LOGIN_PER_S, CALLS_WITHOUT_LOGIN_BURST = 200, 1000
"""A logged-in connection is closed above this. The rate leaves room for health checks, and the burst for the calls that
a busy client makes before it has replaced an expired token. A flood piles up in gRPC's core while the node counts the
burst, so one of 5,000 calls would stall other clients for seconds."""
REFUSAL_S = 0.25
"""The time for a refusal to reach its client before the proxy closes the connection."""
CLOSED_EVENT = getattr(select, "POLLRDHUP", select.POLLHUP)
FILES_PER_CONNECTION = 3
SERVER_SLACK = 256
"""The library's server accepts this many more connections than the proxy, because it sees the proxy's closes late."""
READS_MAX = 4
"""Reads of one connection at a time. Together they take more than a Unix socket holds."""
UNRESPONSIVE_CLIENT_MS = 35_000
"""A connection is closed if its client does not answer a ping for this long, or does not read what waits for it."""
HAS_ABSTRACT_SOCKETS = sys.platform == "linux"


def proxied_connections_max() -> int:
    """Return how many connections a listener accepts. They may use a quarter of the files that the process may open."""
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return (files if 0 < files < 2**31 else 2**31) // (4 * FILES_PER_CONNECTION)


class GrpcProxy:
    """Owns the port of one listener and its connections."""

    def __init__(self, endpoint: Endpoint, security: SocketSecurity, login_timeout_s: float | None = None) -> None:
        """Bind the port; connections are refused until `start`. Raises ListenerError.

        With `login_timeout_s`, a connection without a login or certificate is read slowly, and closed after that time.
        """
        self._login_timeout_s = login_timeout_s
        self._login_deadlines: dict[ProxiedConnection, asyncio.TimerHandle] = {}
        self._endpoint = endpoint
        self.listening = ListeningPort(endpoint, security)
        self._folder = "" if HAS_ABSTRACT_SOCKETS else tempfile.mkdtemp(prefix="ottla-")
        self._target = self._new_socket_name()
        self._connections_max = proxied_connections_max()
        self._connections: dict[str, ProxiedConnection] = {}
        self._pending = FairShares[ProxiedConnection]()
        self._budget = ReadBudget[ProxiedConnection]()
        burst_s = CALLS_WITHOUT_LOGIN_BURST / CALLS_WITHOUT_LOGIN_PER_S
        self._calls_without_login = FailureBudget(CALLS_WITHOUT_LOGIN_PER_S, burst_s)
        """By the name of the connection."""
        self._now_s = real_time.perf_counter
        self._next_turns: asyncio.TimerHandle | None = None
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self.scratch = memoryview(bytearray(CHUNK_BYTES))
        """The receive buffer of all connections."""

    def create_grpc_server(
        self, options: Sequence[tuple[str, int]], new_server: Callable[..., grpc.aio.Server] = grpc.aio.server
    ) -> grpc.aio.Server:
        """Return the library's server for this proxy. Other local processes can connect to it, too, so its handlers
        must refuse the calls for which `find_connection` returns None. Raises ListenerError and releases the port.
        """
        limit = ("grpc.max_allowed_incoming_connections", self._connections_max + SERVER_SLACK)
        server = new_server(options=[*options, limit])
        try:
            server.add_insecure_port(_grpc_address(self._target))
        except RuntimeError as error:
            self.listening.stop_accepting()
            self._close_connections()
            raise ListenerError(
                f"the listener {self._endpoint.name} cannot open the Unix socket {self._target!r}: {error}"
            ) from error
        return server

    async def start(self) -> None:
        """Accept connections. Raises ListenerError if another process now listens on the port."""
        await self.listening.start_accepting(lambda: ProxiedConnection(self))

    async def stop(self, server: grpc.aio.Server) -> None:
        """Release the port, stop the library's server, pass on its last bytes, and close all connections."""
        self.listening.stop_accepting()
        try:
            await server.stop(grace=None)
        finally:
            self._close_connections()

    def _close_connections(self) -> None:
        for connection in tuple(self._connections.values()):
            connection.flush_and_close()
        if self._folder:
            shutil.rmtree(self._folder, ignore_errors=True)

    def find_connection(self, peer: str) -> ProxiedConnection | None:
        """Return the connection of a call by gRPC's name for its peer; None if it has ended or is not the proxy's."""
        return self._connections.get(unquote(peer))

    def connect_to_server(self, connection: ProxiedConnection) -> socket.socket | None:
        """Register a new connection, and return its socket to the library's server, or None to refuse it."""
        if len(self._connections) >= self._connections_max or self._pending.total >= PENDING_MAX:
            if not self._pending.total:
                self._log_refusal(connection, f"the listener has {self._connections_max} connections: raise ulimit -n")
                return None
            evicted = self._pending.oldest_of_largest_share()
            self._log_refusal(evicted, "too many connections have no login")
            evicted.abort()
        name = self._new_socket_name()
        try:
            inner = self._connected_socket(name)
        except OSError as error:
            self._log_refusal(connection, f"the node cannot open a socket: {error.strerror}")
            return None
        connection.name = _grpc_address(name)
        self._connections[connection.name] = connection
        if not connection.certificate:
            self._pending.add_item(connection.address, connection)
            if self._login_timeout_s is not None:
                loop = asyncio.get_running_loop()
                self._login_deadlines[connection] = loop.call_later(self._login_timeout_s, self._time_out, connection)
                connection.start_holding()
        return inner

    def request_bytes(self, connection: ProxiedConnection, count: int) -> int:
        """Record that a connection without a login holds `count` more bytes. Returns how many it may pass on now."""
        granted = self._budget.request_bytes(connection, connection.address, count, asyncio.get_running_loop().time())
        self._schedule_turns()
        return granted

    def _schedule_turns(self) -> None:
        if self._next_turns is None and self._budget.has_waiting:
            self._next_turns = asyncio.get_running_loop().call_later(TURN_INTERVAL_S, self._grant_turns)

    def _grant_turns(self) -> None:
        self._next_turns = None
        self._close_abandoned()
        for connection, count in self._budget.grant_turns(asyncio.get_running_loop().time()):
            connection.pass_held(count)
        self._schedule_turns()

    def _close_abandoned(self) -> None:
        """The event loop does not see the end of a connection that it does not read, so that would keep its place."""
        connections, poll = {connection.fileno: connection for connection in self._login_deadlines}, select.poll()
        for fileno in connections:
            poll.register(fileno, CLOSED_EVENT)
        for fileno, _ in poll.poll(0):
            connections[fileno].abort()

    def _time_out(self, connection: ProxiedConnection) -> None:
        """Health checks need no login and end like this, too, so it is no reason for a warning."""
        reason = f"no login within {self._login_timeout_s:g} s (sasl.server.login.timeout.ms)"
        self._log_refusal(connection, reason, logging.INFO)
        connection.abort()

    def note_login(self, connection: ProxiedConnection) -> None:
        """Read a connection at full speed. Keep it even if the listener is full, and after the login timeout."""
        if connection in self._login_deadlines:
            self._budget.note_login(connection)
            connection.stop_holding()
        self._end_pending(connection)

    def note_failed_login(self, connection: ProxiedConnection) -> None:
        """Close a connection soon if its next login would have to wait behind the rest of a large refused request."""
        if connection in self._login_deadlines:
            asyncio.get_running_loop().call_later(REFUSAL_S, self._close_if_full, connection)

    def count_call_without_login(self, connection: ProxiedConnection) -> None:
        """Close a logged-in connection that makes too many such calls. Before a login, `ReadBudget` limits them."""
        if connection in self._login_deadlines or connection.name not in self._connections:
            return
        now_s = self._now_s()
        self._calls_without_login.count_failure(connection.name, now_s)
        if self._calls_without_login.wait_s(connection.name, now_s):
            reason = (
                f"more than {CALLS_WITHOUT_LOGIN_PER_S} calls per second have no valid login: renew the client's "
                f"credentials, or let its proxy limit such calls"
            )
            self._log_refusal(connection, reason)
            connection.abort()

    def _close_if_full(self, connection: ProxiedConnection) -> None:
        if connection in self._login_deadlines and connection.is_full:
            connection.abort()

    def _end_pending(self, connection: ProxiedConnection) -> None:
        self._pending.discard_item(connection.address, connection)
        if (deadline := self._login_deadlines.pop(connection, None)) is not None:
            deadline.cancel()

    def forget_connection(self, connection: ProxiedConnection) -> None:
        """Stop serving the calls of a connection. Call it before its socket closes, which frees the socket's name."""
        self._end_pending(connection)
        self._budget.forget_connection(connection)
        self._connections.pop(connection.name, None)

    def _new_socket_name(self) -> str:
        """Any process may connect to an abstract socket, but it cannot guess a name or take one that is in use."""
        token = secrets.token_hex(12)
        return f"{self._folder}/{token}" if self._folder else f"\0ottla-{token}"

    def _connected_socket(self, name: str) -> socket.socket:
        """A Unix socket connects at once, or fails if the server's backlog is full."""
        inner = socket.socket(socket.AF_UNIX)
        try:
            inner.setblocking(False)
            inner.bind(name)
            if self._folder:
                os.unlink(name)
            inner.connect(self._target)
        except OSError:
            inner.close()
            raise
        return inner

    def _log_refusal(self, connection: ProxiedConnection, reason: str, level: int = logging.WARNING) -> None:
        listener = self._endpoint.name
        self._limited_log.write(level, "connection closed", listener=listener, peer=connection.host, reason=reason)


def _grpc_address(socket_name: str) -> str:
    return f"unix-abstract:{socket_name[1:]}" if socket_name.startswith("\0") else f"unix:{socket_name}"


class ProxiedConnection(asyncio.BufferedProtocol):
    """Copies bytes between a client and the library's server. It reads from one only while the other accepts more."""

    def __init__(self, proxy: GrpcProxy) -> None:
        self._proxy = proxy
        self._loop = asyncio.get_running_loop()
        self._client: asyncio.Transport
        self._inner: socket.socket | None = None
        self._unsent = memoryview(b"")
        self._held: bytearray | None = None
        """While the connection needs a login: the client's bytes that wait for the budget. They follow `_unsent`."""
        self._paused: asyncio.TimerHandle | None = None
        """While the client reads too slowly: the timer that closes its connection."""
        self.name = self.host = self.address = ""
        self.fileno = -1
        """Of the client's socket, once it is connected."""
        self.certificate = b""
        """The client's verified certificate as DER, if it has presented one."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Connect to the library's server, or refuse the client."""
        self._client = cast("asyncio.Transport", transport)
        self.host = client_host(transport)
        self.address = limited_address(self.host)
        self.certificate = client_certificate(transport)
        if transport.is_closing():
            return
        self.fileno = transport.get_extra_info("socket").fileno()
        self._inner = self._proxy.connect_to_server(self)
        if self._inner is None:
            self._client.abort()
        else:
            self.resume_writing()

    def get_buffer(self, _sizehint: int) -> memoryview:
        """Return the buffer for the client's bytes."""
        scratch = self._proxy.scratch
        return scratch if self._held is None else scratch[: HELD_BYTES_MAX - len(self._held)]

    def buffer_updated(self, nbytes: int) -> None:
        """Pass the client's bytes on."""
        data = self._proxy.scratch[:nbytes]
        if self._held is None:
            self._pass_on(data)
        else:
            self._held += data
            self.pass_held(self._proxy.request_bytes(self, nbytes))

    def start_holding(self) -> None:
        """Pass the client's bytes on only as the budget allows."""
        self._held = bytearray()
        limit_read_ahead(self._client, HELD_BYTES_MAX)

    def pass_held(self, count: int) -> None:
        """Pass the first `count` held bytes on."""
        assert self._held is not None
        if count:
            self._pass_on(memoryview(self._held[:count]))
            del self._held[:count]
        self._pause_or_resume_reading()

    def stop_holding(self) -> None:
        """Pass all held bytes on, and later ones as they arrive."""
        assert self._held is not None
        self.pass_held(len(self._held))
        self._held = None
        limit_read_ahead(self._client, CHUNK_BYTES)

    @property
    def is_full(self) -> bool:
        """Whether it holds as many bytes as it may before a login."""
        return len(self._held or b"") >= HELD_BYTES_MAX

    def _pause_or_resume_reading(self) -> None:
        if self._unsent or self.is_full:
            self._client.pause_reading()
        elif not self._client.is_closing():
            self._client.resume_reading()

    def _pass_on(self, data: memoryview) -> None:
        if self._unsent:
            self._unsent = memoryview(b"".join((self._unsent, data)))
        elif (sent := self._send_to_server(data)) < len(data):
            assert self._inner is not None
            self._unsent = memoryview(bytes(data[sent:]))
            self._pause_or_resume_reading()
            self._loop.add_writer(self._inner.fileno(), self._send_rest)

    def _send_rest(self) -> None:
        assert self._inner is not None
        self._unsent = self._unsent[self._send_to_server(self._unsent) :]
        if not self._unsent:
            self._unsent = memoryview(b"")
            self._loop.remove_writer(self._inner.fileno())
            self._pause_or_resume_reading()

    def _send_to_server(self, data: memoryview) -> int:
        """Return how many bytes are done. After the server has closed they are dropped, and the reader sees the end."""
        try:
            return len(data) if self._inner is None else self._inner.send(data)
        except BlockingIOError:
            return 0
        except OSError:
            return len(data)

    def _receive_from_server(self) -> None:
        """Pass the server's bytes on. After a reset, uvloop calls this only once, so it must read up to the end."""
        for _ in range(READS_MAX):
            if self._paused is not None or self._inner is None:
                return
            try:
                count = self._inner.recv_into(self._proxy.scratch)
            except BlockingIOError:
                return
            except OSError:
                count = 0
            if count and not self._client.is_closing():
                self._client.write(bytes(self._proxy.scratch[:count]))
            else:
                self.pause_writing()
                self._client.close()

    def pause_writing(self) -> None:
        """Leave the server's bytes in its socket: the client reads too slowly.

        The server's pings wait there, too, so the server cannot notice a client that never reads again.
        """
        self._paused = self._paused or self._loop.call_later(UNRESPONSIVE_CLIENT_MS / 1000, self.abort)
        if self._inner is not None:
            self._loop.remove_reader(self._inner.fileno())

    def resume_writing(self) -> None:
        """Read the server's bytes."""
        self._end_pause()
        if self._inner is not None:
            self._loop.add_reader(self._inner.fileno(), self._receive_from_server)

    def _end_pause(self) -> None:
        if self._paused is not None:
            self._paused.cancel()
            self._paused = None

    def connection_lost(self, _exc: Exception | None) -> None:
        """Close the socket to the library's server, which then cancels the client's calls."""
        self._proxy.forget_connection(self)
        self._end_pause()
        inner, self._inner = self._inner, None
        if inner is not None:
            self._loop.remove_reader(inner.fileno())
            self._loop.remove_writer(inner.fileno())
            inner.close()

    def flush_and_close(self) -> None:
        """Send what the server has written, as far as the client accepts it without waiting, and close."""
        self._receive_from_server()
        if self._client.get_write_buffer_size():
            self._client.abort()
        else:
            self._client.close()
        self.connection_lost(None)

    def abort(self) -> None:
        """Close at once."""
        self._client.abort()
        self.connection_lost(None)
