"""Opens TCP connections to other nodes."""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import closing


async def connect(addresses: Sequence[str], port: int) -> socket.socket:
    """Connect to the first of a host's IP addresses that accepts. Raises OSError."""
    failure = OSError("the host has no address")
    for address in addresses:
        try:
            with closing(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)) as opened:
                opened.setblocking(False)
                await asyncio.get_running_loop().sock_connect(opened, (address, port))
                return socket.socket(fileno=opened.detach())
        except OSError as error:
            failure = error
    raise failure
