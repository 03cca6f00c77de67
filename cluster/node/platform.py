"""The host of a node: its disk, clock and network. Tests and embedded clusters provide other implementations."""

import asyncio
import resource
import stat
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from ottla.cluster.clocks.cluster_clock import LocalSystemClock, SystemClock
from ottla.cluster.listeners.http.router import HttpPage
from ottla.cluster.listeners.kafka.responders import RequestResponder
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.cluster.node.broker import Broker
from ottla.cluster.peers.network import PeerNetwork
from ottla.common.commands import command_line
from ottla.common.node_log import get_logger
from ottla.storage.disk import Disk
from ottla.storage.errors import DataDirectoryError, write_permission_advice

log = get_logger("node")

MACOS_OPEN_MAX = 10_240
"""The limit of open files that every macOS grants. Its hard limit is "unlimited", which it may refuse as soft limit."""


class MountedDisk(Disk, Protocol):
    """A disk that must be closed when the node has stopped."""

    def close(self) -> None:
        """Wait for operations in progress."""
        ...


class Platform(Protocol):
    """The resources that a node obtains from its host."""

    wall_clock: SystemClock

    def mount(self, log_dir: str) -> MountedDisk:
        """Return the disk with the data directory. Raises DataDirectoryError."""
        ...

    def wrap_network(self, network: PeerNetwork) -> PeerNetwork:
        """Return the network to the other nodes, with any fault injection in between."""
        ...

    def wrap_responder(self, listener: KafkaListener, node: RequestResponder) -> RequestResponder:
        """Return the responder for a Kafka listener: the node itself, or a wrapper around it."""
        ...


class SupervisedPlatform(Platform, Protocol):
    """A platform that another process controls."""

    async def supervise(self, serving: asyncio.Event) -> None:
        """Run beside the node until cancelled.

        Args:
            serving: Set when the node has joined its cluster.
        """
        ...


class HostMember(Protocol):
    """The duties of a node that `ottla server --nodes` has forked."""

    def share_pages(self, broker: Broker, pages: Mapping[str, HttpPage]) -> dict[str, HttpPage]:
        """Return the pages that cover all nodes of the host, by path.

        Args:
            pages: This node's own.
        """
        ...

    async def resize_host(self, broker: Broker) -> None:
        """Change the number of the host's nodes, if that was asked for. Raises ConfigurationError, OSError."""
        ...

    async def wait_for_turn_to_stop(self) -> None:
        """Return when the other nodes of the host no longer need this one."""
        ...

    def report_failure(self, error: BaseException) -> None:
        """Report why the node ends."""
        ...


def raise_open_files_limit() -> None:
    """Let this process open as many files as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = min(hard, MACOS_OPEN_MAX) if sys.platform == "darwin" else hard
    if soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))


class HostPlatform:
    """The host that this process runs on."""

    def __init__(self) -> None:
        self.wall_clock: SystemClock = LocalSystemClock()

    def mount(self, log_dir: str) -> MountedDisk:
        """Open the data directory and raise the limit of open files, because every log segment is an open file."""
        # Imported here because not every node uses a real disk.
        from ottla.storage.real_disk import FOLDER_MODE, RealDisk

        raise_open_files_limit()
        root = Path(log_dir)
        try:
            root.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        except OSError as error:
            raise DataDirectoryError(
                f"log.dir {root} cannot be created: {error.strerror}; {write_permission_advice()}"
            ) from None
        if root.stat().st_mode & (stat.S_IROTH | stat.S_IXOTH):
            log.warning(
                "other users can read the data directory, which holds records and credentials",
                to_change_it=f"`{command_line('chmod o-rwx {}', log_dir)}`",
            )
        return RealDisk(root)

    def wrap_network(self, network: PeerNetwork) -> PeerNetwork:
        """Return the network unchanged."""
        return network

    def wrap_responder(self, _listener: KafkaListener, node: RequestResponder) -> RequestResponder:
        """Return the node itself."""
        return node
