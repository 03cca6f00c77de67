"""Checks the host names of HTTP requests.

A foreign web page can let its own name resolve to 127.0.0.1 and then read this node's responses in a visitor's browser
(DNS rebinding). Such a request has the foreign name as its Host. Addresses and names without a dot cannot be foreign.
"""

from collections.abc import Iterable

from ottla.cluster.peers.host_names import is_ip_address


class AllowedHosts:
    """Accepts requests to this node's names, and rejects those with a foreign name."""

    def __init__(self, names: Iterable[str]) -> None:
        """Allow these names, besides addresses, `localhost` and names without a dot."""
        self._names = frozenset(_plain(name) for name in names if name.strip())

    def passes(self, host: str) -> bool:
        """Whether a `Host` header names this node. A missing one ("") is accepted: browsers always send it."""
        name = _plain(_without_port(host))
        return "." not in name or name in self._names or is_ip_address(name)


def _without_port(host: str) -> str:
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.rpartition(":")[0] if host.count(":") == 1 else host


def _plain(name: str) -> str:
    return name.strip().strip("[]").rstrip(".").lower()
