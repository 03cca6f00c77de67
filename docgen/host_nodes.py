"""Generates the table of a host's nodes in docs/operations/hosts.md."""

from pathlib import Path

from docgen.tables import table, with_table
from ottla.cluster.host.layout import node_configs
from ottla.cluster.settings.endpoints import listeners
from ottla.cluster.settings.node_config import NodeConfig

TARGET = Path(__file__).parents[1] / "docs/operations/hosts.md"


def page() -> str:
    """Return the page with the ids, ports and folders of three nodes."""
    host = NodeConfig(
        node_id=2,
        controller_quorum_voters="1@a.example:9190,2@b.example:9190",
        listeners=NodeConfig().listeners.replace("127.0.0.1", "0.0.0.0"),
        log_dir="log.dir",
    )
    rows = []
    for node_id, config in node_configs(host, 3, "machine").items():
        ports = {name: str(endpoint.port) for name, endpoint in listeners(config).items()}
        rows.append(
            (str(node_id), ports["GRPC"], ports["KAFKA"], ports["PEER"], ports.get("HTTP", ""), f"`{config.log_dir}`")
        )
    return with_table(TARGET, "nodes", table(("node", "gRPC", "Kafka", "`PEER`", "HTTP", "data"), rows))
