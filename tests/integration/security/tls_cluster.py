"""A local cluster whose nodes can get listeners with TLS besides their plain ones."""

import json
import random
from pathlib import Path

from ottla import ClientConfig
from ottla.local.cluster import LocalCluster
from ottla.local.layout import KAFKA_OFFSET
from ottla.local.ports import free_base_port
from tests.support.certificates import new_certificates

TLS_FOR_CLIENTS = {"listener.security.protocol.map": "GRPC_TLS:SSL,KAFKA_TLS:SSL"}
TLS_FOR_ALL = {"listener.security.protocol.map": "GRPC_TLS:SSL,KAFKA_TLS:SSL,PEER:SSL"}
MUTUAL_TLS = {**TLS_FOR_ALL, "ssl.client.auth": "required"}


class TlsCluster:
    """The files of a cluster with its certificates. The plain gRPC listener stays, for `LocalCluster`."""

    def __init__(self, folder: Path, nodes: int) -> None:
        base = free_base_port(2 * nodes, random.Random())
        self.local = LocalCluster.init(folder / "nodes", nodes=nodes, base_port=base)
        self.certs = new_certificates(folder / "certs")
        self._plain = {node.node_id: node.settings() for node in self.local.nodes}
        self.grpc = {each: f"127.0.0.1:{base + nodes + each}" for each in self._plain}
        self.kafka = {each: f"127.0.0.1:{base + KAFKA_OFFSET + nodes + each}" for each in self._plain}
        self.client_settings = {
            "bootstrap.servers": ",".join(self.grpc.values()),
            "ssl.truststore.location": str(self.certs.ca),
            "ssl.keystore.location": str(self.certs.create_client("anna")),
        }

    def configure(self, settings: dict[str, str]) -> None:
        """Write the files of all nodes, with the additional listeners and these settings."""
        for node_id, plain in self._plain.items():
            listeners = f"{plain['listeners']},GRPC_TLS://{self.grpc[node_id]},KAFKA_TLS://{self.kafka[node_id]}"
            values = {**plain, "listeners": listeners, **self.certs.node_settings(node_id), **settings}
            write_toml(self.local.node(node_id).config, values)

    def client(self) -> ClientConfig:
        """Return the configuration of anna."""
        return ClientConfig(self.client_settings)


def write_toml(file: Path, values: dict[str, str]) -> Path:
    """Write flat settings."""
    file.write_text("".join(f'"{key}" = {json.dumps(value)}\n' for key, value in values.items()), encoding="utf-8")
    return file
