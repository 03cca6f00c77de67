"""Finds the HTTP address of a broker."""

from collections.abc import Mapping

from ottla.kraft.metadata.records import BrokerEndpoint


def http_address(listeners: Mapping[str, BrokerEndpoint], preferred: str) -> str:
    """Return host:port of a broker's HTTP listener with this name, or else of any; "" if it has none."""
    for name in (preferred, *sorted(listeners)):
        if name.startswith("HTTP") and name in listeners:
            host, port = listeners[name]
            return f"{host}:{port}"
    return ""
