"""Binds listeners. The errors name the address and a remedy."""

import socket
from typing import TYPE_CHECKING

import grpc.aio

from ottla.cluster.settings.endpoints import Endpoint
from ottla.errors import ErrorCode, OttlaError

if TYPE_CHECKING:
    from ottla.cluster.security.tls.peer_tls import PeerTls


class ListenerError(OttlaError):
    """A listener's address cannot be bound."""

    code = ErrorCode.INVALID_REQUEST


def bind_grpc(server: grpc.aio.Server, address: str, what: str, tls: "PeerTls | None") -> int:
    """Bind a gRPC server to `host:port` (port 0: any) and return the port. Raises ListenerError."""
    try:
        port = (
            server.add_insecure_port(address)
            if tls is None
            else server.add_secure_port(address, tls.grpc_credentials())
        )
    except RuntimeError:
        port = 0
    if port == 0:
        raise ListenerError(
            f"{what} cannot listen on {address}: the port is in use or the address is not this machine's; "
            f"choose another in `listeners`, or stop what holds it (ss -ltnp)"
        )
    return port


def bind_socket(endpoint: Endpoint) -> socket.socket:
    """Bind a TCP socket to a listener's address without listening yet. Raises ListenerError."""
    try:
        found = socket.getaddrinfo(
            endpoint.host.strip("[]"), endpoint.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        family, kind, protocol, _, address = found[0]
        listening = socket.socket(family, kind, protocol)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listening.setblocking(False)
        listening.bind(address)
    except OSError as error:
        raise taken(endpoint, error) from None
    return listening


def taken(endpoint: Endpoint, error: OSError) -> ListenerError:
    """Return the error for a listener address that cannot be bound."""
    return ListenerError(
        f"the listener {endpoint.name} cannot listen on {endpoint.address}: {error.strerror}; "
        f"choose another in `listeners`, or stop what holds it (ss -ltnp)"
    )
