"""Binds listeners and accepts their connections. The errors name the address and a remedy."""

import asyncio
import socket
import sys
from collections.abc import Callable
from typing import Protocol

from ottla.cluster.settings.endpoints import PEER, Endpoint
from ottla.errors import ErrorCode, OttlaError

BACKLOG = 1024
CANNOT_LISTEN = "cannot listen on"
"""A chaos test recognizes a taken port by these words in a node's log."""


class ListenerError(OttlaError):
    """A listener's address cannot be bound."""

    code = ErrorCode.INVALID_REQUEST


class SocketSecurity(Protocol):
    """The TLS and the limits that a new connection must pass before a listener sees it."""

    def socket_protocol(self, protocol: asyncio.BaseProtocol) -> asyncio.BaseProtocol:
        """Return the protocol for a new socket. `protocol` is connected when the socket has passed."""
        ...

    def abort_handshakes(self) -> None:
        """Close the connections that have not passed yet."""
        ...


class _Refusal(asyncio.Protocol):
    """Closes a connection that was accepted just before its listener stopped."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


class ListeningPort:
    """The TCP port of a listener. It refuses connections until `start_accepting`."""

    def __init__(self, endpoint: Endpoint, security: SocketSecurity | None) -> None:
        """Bind the port. Raises ListenerError."""
        self.name = endpoint.name
        self._endpoint = endpoint
        self._security = security
        self._server: asyncio.Server | None = None
        self._has_stopped = False
        try:
            self.socket = _bound_socket(endpoint)
        except OSError as error:
            raise self._bind_error(error) from None
        self.number: int = self.socket.getsockname()[1]

    async def start_accepting(self, new_protocol: Callable[[], asyncio.BaseProtocol]) -> None:
        """Give each connection a new protocol. Raises ListenerError if another process now listens on the port."""

        def factory() -> asyncio.BaseProtocol:
            if self._has_stopped:
                return _Refusal()
            return new_protocol() if self._security is None else self._security.socket_protocol(new_protocol())

        try:
            self._server = await asyncio.get_running_loop().create_server(factory, sock=self.socket, backlog=BACKLOG)
        except OSError as error:
            raise self._bind_error(error) from None

    def stop_accepting(self) -> None:
        """Release the port, and close the connections that are not established."""
        if self._has_stopped:
            return
        self._has_stopped = True
        if self._server is not None and isinstance(loop := self._server.get_loop(), asyncio.SelectorEventLoop):
            # There, `Server.close` leaks a socket that was just accepted and has no transport yet.
            loop.remove_reader(self.socket)
            self.socket.close()
        else:
            (self._server or self.socket).close()
        if self._security is not None:
            self._security.abort_handshakes()

    def _bind_error(self, error: OSError) -> ListenerError:
        return ListenerError(
            f"the listener {self._endpoint.name} {CANNOT_LISTEN} {self._endpoint.address}: {error.strerror}; "
            "choose another in `listeners`, or stop what holds it (ss -ltnp)"
        )


def _bound_socket(endpoint: Endpoint) -> socket.socket:
    """Bind one address of the host: an IPv4 address if it has one, as Kafka does.

    [::] is all addresses of both IP versions, or of IPv4 on a machine without IPv6. For gRPC and PEER, so is
    0.0.0.0, as with other gRPC servers.
    """
    host = endpoint.host.strip("[]")
    if host == "::" or (host == "0.0.0.0" and (endpoint.is_grpc or endpoint.name == PEER)):
        host = "::" if socket.has_dualstack_ipv6() else "0.0.0.0"
    addresses = socket.getaddrinfo(host, endpoint.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    family, kind, protocol, _, address = min(addresses, key=lambda info: info[0] != socket.AF_INET)
    listening = socket.socket(family, kind, protocol)
    try:
        # On Windows, where `ottla run --http` gets here, the option would take a port that is in use.
        if sys.platform != "win32":
            listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if host == "::":
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listening.setblocking(False)
        listening.bind(address)
    except OSError:
        listening.close()
        raise
    return listening
