"""Reads the options of real sockets."""

import os
import socket
from collections.abc import Iterator
from pathlib import Path


def unconfirmed_ms(port: int) -> Iterator[int]:
    """Yield the TCP_USER_TIMEOUT of each of this process's connections from or to a port."""
    for descriptor in os.listdir("/proc/self/fd"):
        try:
            if not Path(f"/proc/self/fd/{descriptor}").is_socket():
                continue
            found = socket.socket(fileno=os.dup(int(descriptor)))
        except OSError:
            continue
        with found:
            try:
                ends = found.getsockname()[1], found.getpeername()[1]
            except OSError, IndexError:
                continue
            if port in ends:
                yield found.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
