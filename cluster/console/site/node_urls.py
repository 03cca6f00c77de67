"""Finds the addresses at which a browser reaches the console of each node."""

import re

import msgspec

from ottla.kraft.metadata.image import MetadataImage

_HOST = re.compile(r"[A-Za-z0-9_.-]+|\[[0-9A-Fa-f:.]+\]")
_DEFAULT_PORTS = {"http": 80, "https": 443}


class ConsoleNode(msgspec.Struct, frozen=True):
    """A node that serves the console. url: its origin, such as `https://node1.example:8080`."""

    node_id: int
    url: str
    fenced: bool


def console_nodes(image: MetadataImage, listener: str, *, uses_tls: bool) -> list[ConsoleNode]:
    """Return the nodes that have an HTTP listener of this name, by id."""
    scheme = "https" if uses_tls else "http"
    nodes = []
    for node_id, broker in sorted(image.brokers.items()):
        host, port = broker.listeners.get(listener, ("", 0))
        if _HOST.fullmatch(host):
            suffix = "" if port == _DEFAULT_PORTS[scheme] else f":{port}"
            nodes.append(ConsoleNode(node_id, f"{scheme}://{host.lower()}{suffix}", broker.fenced))
    return nodes
