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
    found = await loop.getaddrinfo(host.strip("[]"), int(port), type=socket.SOCK_STREAM)
    failure: OSError = OSError(f"{host} has no address")
    for family, kind, protocol, _, target in found:
        opened = socket.socket(family, kind, protocol)
        opened.setblocking(False)
        with closing(opened) as closes:
            try:
                await loop.sock_connect(opened, target)
            except OSError as error:
                failure = error
                continue
            return socket.socket(fileno=closes.detach())
    raise failure
