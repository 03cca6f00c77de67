"""Derives the settings of each node from those of its host: ids, ports and folders. Pure."""

from collections.abc import Iterable

from msgspec.structs import replace

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.endpoints import PEER, Endpoint, advertised, listeners, parse_voters
from ottla.cluster.settings.node_config import NODES_FOLDER, NodeConfig
from ottla.cluster.settings.security_protocols import security_protocols
from ottla.common.node_ids import host_node_ids

NODE_ID_MAX = 2**31 - 1
PORT_MAX = 65535


def node_configs(config: NodeConfig, count: int, machine_name: str) -> dict[int, NodeConfig]:
    """Return the settings by node id, beginning with the first node. Raises ConfigurationError."""
    # The machine's name would change with each new container.
    first = replace(config, broker_host=config.broker_host or f"host-{config.node_id}", nodes_on_host=count)
    configs = {first.node_id: first}
    for position, node_id in enumerate(host_node_ids(first.node_id, count)[1:], 1):
        try:
            configs[node_id] = _additional_node(first, node_id, position * config.node_port_step, machine_name)
        except ConfigurationError as error:
            raise ConfigurationError(f"node {node_id} cannot start: {error}") from None
    _check_distinct_ports(configs.values())
    return configs


def _additional_node(first: NodeConfig, node_id: int, offset: int, machine_name: str) -> NodeConfig:
    addresses = advertised(first, {}, machine_name)
    voters = first.controller_quorum_voters or f"{first.node_id}@{addresses[PEER].address}"
    if node_id > NODE_ID_MAX or node_id in parse_voters(voters):
        problem = f"is above {NODE_ID_MAX}" if node_id > NODE_ID_MAX else "belongs to a voter"
        raise ConfigurationError(f"its id {problem}; with node.id={first.node_id}, this host can only run one node")
    names = [name for name, endpoint in addresses.items() if not endpoint.is_http]
    protocols, bound = security_protocols(first), listeners(first)
    return replace(
        first,
        node_id=node_id,
        process_roles="broker",
        controller_quorum_voters=voters,
        log_dir=f"{first.log_dir or '.'}/{NODES_FOLDER}/{node_id}",
        audit_log_location=first.audit_log_location and f"{first.audit_log_location}-node{node_id}",
        listeners=",".join(_shifted_listener(bound[name], offset) for name in names),
        advertised_listeners=",".join(_shifted_listener(addresses[name], offset) for name in names),
        listener_security_protocol_map=",".join(f"{name}:{protocols[name].name}" for name in names),
        listener_overrides={name.lower(): first.listener_overrides.get(name.lower(), {}) for name in names},
        # The first node logs these.
        ignored_keys=(),
        warnings=(),
        translation=None,
    )


def _shifted_listener(endpoint: Endpoint, offset: int) -> str:
    if not endpoint.port:
        raise ConfigurationError(f"the listener {endpoint.name} has port 0; with several nodes, give it a fixed port")
    return f"{endpoint.name}://{endpoint.host}:{_shifted_port(endpoint.port, offset)}"


def _shifted_port(port: int, offset: int) -> int:
    if port + offset > PORT_MAX:
        raise ConfigurationError(f"{port} + {offset} is not a port; choose lower ports, or a lower node.port.step")
    return port + offset


def _check_distinct_ports(configs: Iterable[NodeConfig]) -> None:
    owners: dict[int, int] = {}
    for config in configs:
        for port in (endpoint.port for endpoint in listeners(config).values()):
            if port and owners.setdefault(port, config.node_id) != config.node_id:
                raise ConfigurationError(
                    f"node {config.node_id} cannot start: its port {port} is also a port of node {owners[port]}; set "
                    f"node.port.step to a number other than {config.node_port_step}"
                )
