"""Opens TCP connections to other nodes."""

import asyncio
import socket
from contextlib import closing


async def connect(address: str) -> socket.socket:
    """Connect to `host:port`, to the first of the host's addresses that accepts. Raises OSError.

    `asyncio.open_connection` is not used: if it is cancelled while uvloop resolves the name, asyncio logs an error that
    nobody can act on.
    """
    host, _, port = address.rpartition(":")
    loop = asyncio.get_running_loop()
    addresses = await loop.getaddrinfo(host.strip("[]"), int(port), type=socket.SOCK_STREAM)
    failure: OSError = OSError(f"{host} has no address")
    for family, kind, protocol, _, target in addresses:
        sock = socket.socket(family, kind, protocol)
        sock.setblocking(False)
        with closing(sock) as closes:
            try:
                await loop.sock_connect(sock, target)
            except OSError as error:
                failure = error
                continue
            return socket.socket(fileno=closes.detach())
    raise failure
