"""Finds free ports that no other process has just reserved."""

import fcntl
import os
import random
import socket
import tempfile
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from ottla.local.errors import LocalClusterError
from ottla.local.layout import HOST, HTTP_OFFSET, KAFKA_OFFSET, PEER_OFFSET

TRIES = 200
# Below the range that the system uses for outgoing connections.
LOWEST, HIGHEST = 10_000, 32_000


class _Claims:
    """Reserves ports for this process. Each is a byte of a shared file, locked until the process ends.

    Without this, other processes would consider the ports free while the nodes start or are down.
    """

    def __init__(self, path: Path) -> None:
        """Open the shared file. Raises LocalClusterError."""
        flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
        try:
            self._file = os.open(path, flags, 0o600)
        except OSError as error:
            raise LocalClusterError(
                f"{path}, which reserves ports, cannot be opened: {error.strerror}; set TMPDIR to a directory that "
                "this user can write to"
            ) from None
        self._reserved: set[int] = set()

    def reserve(self, ports: Sequence[int]) -> bool:
        """Reserve all ports or none."""
        if not self._reserved.isdisjoint(ports):
            return False
        for number, port in enumerate(ports):
            try:
                fcntl.lockf(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
            except OSError:
                for locked in ports[:number]:
                    fcntl.lockf(self._file, fcntl.LOCK_UN, 1, locked)
                return False
        self._reserved.update(ports)
        return True


@cache
def _claims() -> _Claims:
    return _Claims(Path(tempfile.gettempdir()) / f"ottla-ports-{os.getuid()}")


def free_base_port(nodes: int, rng: random.Random) -> int:
    """Return a base port for which all ports are free, and reserve them. Raises LocalClusterError."""
    for _ in range(TRIES):
        base = rng.randrange(LOWEST, HIGHEST, 10)
        ports = [
            base + offset + node
            for offset in (0, PEER_OFFSET, KAFKA_OFFSET, HTTP_OFFSET)
            for node in range(1, nodes + 1)
        ]
        if all(_is_free(port) for port in ports) and _claims().reserve(ports):
            return base
    raise LocalClusterError(f"no free ports for {nodes} nodes between {LOWEST} and {HIGHEST}; pass --base-port")


def check_ports(base_port: int, nodes: int) -> None:
    """Check that the ports of a new cluster are free. Raises LocalClusterError for a port in use."""
    for node in range(1, nodes + 1):
        for offset in (0, PEER_OFFSET, KAFKA_OFFSET, HTTP_OFFSET):
            port = base_port + offset + node
            if port <= 65535 and not _is_free(port):
                raise LocalClusterError(
                    f"port {port} of node {node} is in use: choose a --base-port other than {base_port}, or stop the "
                    f"process that uses it (lsof -i :{port})"
                )


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        # Like gRPC, accept a port whose last connections are in TIME_WAIT.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True
