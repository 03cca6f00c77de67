"""What Ottla can do on which operating system: clients run everywhere, nodes on Linux and macOS."""

import sys

from ottla.errors import OttlaError

NODES_NEED_UNIX = "nodes do not run on Windows: start them with Docker (`docker compose up -d`), or work in WSL"


class UnsupportedPlatformError(OttlaError):
    """This operating system cannot run a node."""


def can_run_nodes() -> bool:
    """Return whether this operating system can run a node."""
    return sys.platform != "win32"


def require_node_support() -> None:
    """Raise UnsupportedPlatformError on Windows. Call it before importing a node's modules, which fail there."""
    if not can_run_nodes():
        raise UnsupportedPlatformError(NODES_NEED_UNIX)
