"""The files and ports of a local cluster.

DIR/node1.toml   configuration, for `ottla server --config`
DIR/node1/       data
DIR/node1.log    log
DIR/node1.pid    process id and start time
DIR/backup/      the object store of `ottla local up --backup`

A secure cluster also has the files of `security_files`.
"""

import json
import os
import re
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from ottla.certificates.secret_files import write_private
from ottla.cluster.settings.node_config import load
from ottla.cluster.settings.sources import environment_name
from ottla.common.commands import command_line
from ottla.common.text_files import TextFileError, parse_toml, read_text
from ottla.local.errors import LocalClusterError
from ottla.local.security_files import SecurityFiles

HOST = "127.0.0.1"
# Offsets from the base port, to which the node's id is added: node 1 with base port 19090 serves gRPC on 19091.
PEER_OFFSET = 100
KAFKA_OFFSET = 200
HTTP_OFFSET = 300
NODES_MAX = 99
LISTENERS = ("GRPC", "HTTP", "KAFKA", "PEER")
IDENTITY_KEYS = ("node.id", "log.dir", "listeners", "controller.quorum.voters")
_WILDCARD = re.compile(r"://(0\.0\.0\.0|\[::\])?:(?=\d)")


class LocalNode(msgspec.Struct, frozen=True):
    """A node of a local cluster, as described by its files."""

    node_id: int
    folder: Path

    @property
    def config(self) -> Path:
        """The node's TOML file."""
        return self.folder / f"node{self.node_id}.toml"

    @property
    def log(self) -> Path:
        """The node's log file."""
        return self.folder / f"node{self.node_id}.log"

    @property
    def pid_file(self) -> Path:
        """The file with the node's process id."""
        return self.folder / f"node{self.node_id}.pid"

    def settings(self) -> dict[str, Any]:
        """Return the settings of the TOML file. Raises LocalClusterError."""
        try:
            return parse_toml(read_text(self.config))
        except TextFileError as error:
            raise LocalClusterError(str(error)) from None
        except ValueError as error:
            raise LocalClusterError(f"{self.config} cannot be read: {error}") from None

    def identity_overrides(self) -> list[str]:
        """Return KEY=VALUE for the settings that tell this node from others, if variables would override its file.

        Such variables are meant for another node. In the image, for example, all nodes would share OTTLA_LOG_DIR.
        """
        keys = [key for key in IDENTITY_KEYS if environment_name(key) in os.environ]
        return [f"{key}={value}" for key, value in self.settings().items() if key in keys] if keys else []

    def addresses(self) -> dict[str, str]:
        """Return listener name -> the host:port at which this machine reaches it."""
        listeners = _WILDCARD.sub(f"://{HOST}:", str(self.settings().get("listeners", "")))
        return dict(part.strip().split("://", 1) for part in listeners.split(",") if "://" in part)

    def uses_tls(self, listener: str) -> bool:
        """Return whether a listener is encrypted."""
        protocols = str(self.settings().get("listener.security.protocol.map", "")).upper().replace(" ", "")
        return not {f"{listener}:SSL", f"{listener}:SASL_SSL"}.isdisjoint(protocols.split(","))

    @property
    def grpc(self) -> str:
        """The gRPC address as host:port."""
        return self.addresses().get("GRPC", "")

    @property
    def kafka(self) -> str:
        """The Kafka address as host:port."""
        address = self.addresses().get("KAFKA")
        if address:
            return address
        host, _, port = self.grpc.rpartition(":")
        return f"{host}:{int(port) + KAFKA_OFFSET}"

    @property
    def http_url(self) -> str:
        """The URL of the HTTP listener, "" if the file has none."""
        return self.http and f"{'https' if self.uses_tls('HTTP') else 'http'}://{self.http}"

    @property
    def http(self) -> str:
        """The HTTP address as host:port, "" if the file has none."""
        return self.addresses().get("HTTP", "")


def find_nodes(folder: Path) -> list[LocalNode]:
    """Return the nodes of a cluster by id. Raises LocalClusterError if there are none."""
    nodes = [
        LocalNode(int(match.group(1)), folder)
        for path in sorted(folder.glob("node*.toml"))
        if (match := re.fullmatch(r"node(\d+)\.toml", path.name))
    ]
    if not nodes:
        raise LocalClusterError(
            f"there is no cluster in {folder}: create one with `ottla local up`, or select its directory with --dir"
        )
    return sorted(nodes, key=lambda node: node.node_id)


def write_configs(
    folder: Path, nodes: int, base_port: int, settings: Mapping[str, str], *, secure: bool = False
) -> list[LocalNode]:
    """Write the files of a new cluster. Raises LocalClusterError if there is one already or a number is invalid, and
    ConfigurationError for an invalid setting.
    """
    if not 1 <= nodes <= NODES_MAX:
        raise LocalClusterError(f"--nodes {nodes}: must be between 1 and {NODES_MAX}")
    if not 1 <= base_port <= 65535 - HTTP_OFFSET - nodes:
        raise LocalClusterError(f"--base-port {base_port}: must be between 1 and {65535 - HTTP_OFFSET - nodes}")
    if list(folder.glob("node*.toml")):
        raise LocalClusterError(
            f"there is already a cluster in {folder}: start it with "
            f"`{command_line('ottla local up --dir {}', folder)}`, or delete it"
        )
    new_nodes = [LocalNode(node, folder.absolute()) for node in range(1, nodes + 1)]
    security = SecurityFiles(folder)
    contents = []
    for node in new_nodes:
        # Users copy the files of a secure cluster to their own machines, where nobody must be able to kill nodes.
        preset = security.node_settings(node.node_id, LISTENERS) if secure else {"lab.enable": True}
        contents.append(_values(node, base_port, nodes, {**preset, **settings}))
    # Check the settings before the directory is created.
    load(None, {}, (f"{key}={value}" for key, value in contents[0].items()))
    if secure:
        # A listener on all addresses advertises the machine's name.
        hosts = [socket.gethostname()] if _WILDCARD.search(str(contents[0]["listeners"])) else []
        security.create_secrets((node.node_id for node in new_nodes), hosts)
        for node in new_nodes:
            # The folder may have existed and be public. The data includes records and SCRAM credentials.
            (node.folder / f"node{node.node_id}").mkdir(mode=0o700, exist_ok=True)
    folder.mkdir(parents=True, exist_ok=True)
    # The settings of a cluster without security can have secrets, too.
    security.hide_from_git()
    for node, values in zip(new_nodes, contents, strict=True):
        lines = [f"{json.dumps(key)} = {json.dumps(value)}" for key, value in values.items()]
        write_private(node.config, "\n".join(lines) + "\n")
    if secure:
        login = security.admin_login(
            ",".join(node.grpc for node in new_nodes), ",".join(node.kafka for node in new_nodes)
        )
        login.write_client_files(security.clients)
    return new_nodes


def _values(node: LocalNode, base_port: int, nodes: int, settings: Mapping[str, object]) -> dict[str, Any]:
    listeners = (
        f"GRPC://{HOST}:{base_port + node.node_id},"
        f"HTTP://{HOST}:{base_port + HTTP_OFFSET + node.node_id},"
        f"KAFKA://{HOST}:{base_port + KAFKA_OFFSET + node.node_id},"
        f"PEER://{HOST}:{base_port + PEER_OFFSET + node.node_id}"
    )
    return {
        "node.id": node.node_id,
        "controller.quorum.voters": voters(base_port, nodes),
        "listeners": listeners,
        "log.dir": str(node.folder / f"node{node.node_id}"),
        "safe.stop.timeout.ms": 0,
        **settings,
    }


def voters(base_port: int, nodes: int) -> str:
    """Return all nodes in the format of `controller.quorum.voters`."""
    return ",".join(f"{node}@{HOST}:{base_port + PEER_OFFSET + node}" for node in range(1, nodes + 1))
