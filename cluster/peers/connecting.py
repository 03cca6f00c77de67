"""Opens TCP connections to other nodes."""

import asyncio
import socket
import sys
from collections.abc import Sequence
from contextlib import closing

TCP_USER_TIMEOUT_MS = 2000
"""Both ends give up a connection if sent data is not confirmed for this long.

By default, TCP's retransmission intervals double: after a network partition heals, the connection would be stalled for
the same time again. The other host's kernel confirms data, so a busy process does not look like a network partition.
"""
IDLE_S = 5
"""After this long without data, the kernel sends TCP's keepalive probes."""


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


def detect_unreachable_host(opened: socket.socket) -> None:
    """Let the kernel detect an unreachable host. The connections of a listening socket inherit the options. Systems
    other than Linux lack some of them.
    """
    opened.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
    for name, value in (("TCP_USER_TIMEOUT", TCP_USER_TIMEOUT_MS), (idle, IDLE_S), ("TCP_KEEPINTVL", 1)):
        if hasattr(socket, name):
            opened.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
