"""Listeners: the addresses that a node binds and those that it advertises."""

from collections.abc import Iterable
from typing import NamedTuple

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.loopback import is_loopback
from ottla.cluster.settings.node_config import NodeConfig

PEER = "PEER"


class Endpoint(NamedTuple):
    """The named address of a listener."""

    name: str
    host: str
    """A name or an IP address. An IPv6 address is in brackets."""
    port: int

    @property
    def address(self) -> str:
        """The address as host:port."""
        return f"{self.host}:{self.port}"

    @property
    def is_grpc(self) -> bool:
        """Whether this is a gRPC listener for clients."""
        return self.name.startswith("GRPC")

    @property
    def is_kafka(self) -> bool:
        """Whether this is a listener for clients of the Kafka protocol."""
        return self.name.startswith("KAFKA")

    @property
    def is_http(self) -> bool:
        """Whether this is an HTTP listener for health, metrics and JSON requests."""
        return self.name.startswith("HTTP")


def parse_endpoints(key: str, text: str) -> dict[str, Endpoint]:
    """Parse `NAME://host:port,...`. Raises ConfigurationError with the invalid part."""
    endpoints: dict[str, Endpoint] = {}
    for part in filter(None, (item.strip() for item in text.split(","))):
        name, separator, address = part.partition("://")
        host, _, port = address.rpartition(":")
        if not separator or not port.isdigit() or int(port) > 65535:
            raise ConfigurationError(f"{key}: {part!r} is not NAME://host:port")
        if name != PEER and not name.startswith(("GRPC", "KAFKA", "HTTP")):
            raise ConfigurationError(
                f"{key}: {name} is not a listener; names are PEER, GRPC, KAFKA and HTTP; the last three may have "
                f"a suffix after an underscore (GRPC_HOST). Kafka's names are translated only together with "
                f"process.roles and controller.listener.names (docs/kafka/brokers.md)"
            )
        if name in endpoints:
            raise ConfigurationError(f"{key}: {name} is listed twice")
        if ":" in host and not host.startswith("["):
            host = f"[{host}]"
        endpoints[name] = Endpoint(name, host or "0.0.0.0", int(port))
    return endpoints


def listeners(config: NodeConfig) -> dict[str, Endpoint]:
    """Return the listeners to bind. Raises ConfigurationError."""
    endpoints = parse_endpoints("listeners", config.listeners)
    if PEER not in endpoints:
        raise ConfigurationError(f"listeners: {config.listeners!r} has no PEER://host:port for the other nodes")
    return endpoints


def advertised(config: NodeConfig, bound_ports: dict[str, int], host_name: str) -> dict[str, Endpoint]:
    """Return the advertised addresses: `advertised.listeners`, or else the listener itself with its bound port.

    A listener on all addresses advertises the node's name in controller.quorum.voters, which an operator also puts
    into the certificates. It advertises the machine's name if the list has none, and to clients also if the list has a
    loopback address. A standalone node advertises 127.0.0.1: this is how clients on its machine reach it, also through
    the published ports of a container, whose name they cannot resolve.
    """
    if config.alone:
        host_name = "127.0.0.1"
    endpoints = parse_endpoints("advertised.listeners", config.advertised_listeners)
    peer_name = _own_name(config) or host_name
    client_name = host_name if is_loopback(peer_name) else peer_name
    addresses = {}
    for name, endpoint in listeners(config).items():
        host = endpoint.host
        if host in {"0.0.0.0", "[::]"}:
            host = peer_name if name == PEER else client_name
        port = bound_ports.get(name, endpoint.port)
        addresses[name] = endpoints.get(name) or Endpoint(name, host, port)
    unknown = set(endpoints) - set(addresses)
    if unknown:
        raise ConfigurationError(f"advertised.listeners: {', '.join(sorted(unknown))} is not in listeners")
    return addresses


def _own_name(config: NodeConfig) -> str:
    text = config.controller_quorum_voters
    return parse_voters(text).get(config.node_id, "").rpartition(":")[0] if text else ""


def open_to_network(endpoints: Iterable[Endpoint]) -> list[str]:
    """Return the advertised addresses that other machines can reach: IP addresses and names with a dot, except
    loopback.
    """
    return [
        endpoint.address
        for endpoint in endpoints
        if endpoint.name != PEER and "." in endpoint.host.replace(":", ".") and not is_loopback(endpoint.host)
    ]


def parse_voters(text: str) -> dict[int, str]:
    """Parse `id@host:port,...` to {id: host:port}. Raises ConfigurationError."""
    voters: dict[int, str] = {}
    for part in filter(None, (item.strip() for item in text.split(","))):
        node_id, at, address = part.partition("@")
        host, _, port = address.rpartition(":")
        if not at or not node_id.isdigit() or not host or not port.isdigit():
            raise ConfigurationError(f"controller.quorum.voters: {part!r} is not id@host:port")
        if int(node_id) in voters:
            raise ConfigurationError(f"controller.quorum.voters: node {node_id} is listed twice")
        voters[int(node_id)] = address
    if not voters:
        raise ConfigurationError("controller.quorum.voters is empty: name at least one id@host:port")
    return voters
