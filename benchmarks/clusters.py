"""Runs Ottla and the systems that it is compared with: each node is a child process, with free ports on loopback.

In a secure cluster, clients use TLS and SCRAM-SHA-512, nodes use mutual TLS, and an authorizer checks the requests of a
user who is not a super user.
"""

import json
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.client.security.user_login import UserLogin
from ottla.local.cluster import LocalCluster
from ottla.local.layout import HOST, KAFKA_OFFSET, PEER_OFFSET, voters
from ottla.local.ports import free_base_port
from ottla.local.security_files import random_password

KAFKA_POM = Path(__file__).with_name("pom.xml")
"""Names Apache Kafka's broker, its command line tools and Kafka Streams."""
JVM_OPTIONS = ("-Xms256m", "-Xmx1g", "-XX:+UseG1GC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
KAFKA_CLUSTER_ID = "b3R0bGEtYmVuY2htYXJrcw"
USER = "bench"
SCRAM_ITERATIONS = 4096
TIMEOUT_S = 180.0
RECONNECT_QUICKLY = {"log_level": 0, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200}


class ProcessCluster:
    """The nodes of one cluster. The caller must close it, even if `start` fails."""

    def __init__(
        self, folder: Path, commands: Mapping[int, Sequence[str]], admin: Mapping[str, Any], user: UserLogin | None
    ) -> None:
        """Start nothing yet. admin: librdkafka's settings with all rights. user: to be created; None if not secure."""
        self.client_settings: dict[str, Any] = {**(user.librdkafka_settings() if user else admin), **RECONNECT_QUICKLY}
        self.is_kafka = any("kafka.Kafka" in command for command in commands.values())
        self.folder = folder
        self.commands = commands
        self._admin_settings = {**admin, **RECONNECT_QUICKLY}
        self._user = user
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    @property
    def pids(self) -> list[int]:
        """The ids of the nodes' processes."""
        return [process.pid for process in self._processes.values()]

    @property
    def addresses(self) -> str:
        """The addresses for clients, separated by commas."""
        return str(self.client_settings["bootstrap.servers"])

    def start(self) -> None:
        """Start all nodes, and wait until they serve clients. Raises RuntimeError with the end of the logs."""
        for node_id in self.commands:
            self.start_node(node_id)
        self._wait_for_brokers(self._admin_settings)
        if self._user is not None:
            _create_user(AdminClient(self._admin_settings), self._user)
            for address in self._user.kafka.split(","):
                self._wait_for_brokers({**self.client_settings, "bootstrap.servers": address})

    def start_node(self, node_id: int) -> None:
        """Start a node that is new or was killed, without waiting until it serves."""
        if node_id in self._processes:
            self._processes[node_id].wait()
        with self.log_file(node_id).open("ab") as log:
            command = self.commands[node_id]
            self._processes[node_id] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill_node(self, node_id: int) -> None:
        """Send SIGKILL and return at once, so that the caller can go on measuring."""
        self._processes[node_id].kill()

    def stop_nodes(self, *node_ids: int) -> None:
        """Send SIGTERM, and wait until the nodes have ended. Raises TimeoutExpired."""
        for node_id in node_ids:
            self._processes[node_id].terminate()
        for node_id in node_ids:
            self._processes[node_id].wait(TIMEOUT_S)

    def close(self) -> None:
        """Kill all nodes."""
        for process in self._processes.values():
            process.kill()
            process.wait()

    def log_file(self, node_id: int) -> Path:
        """Return the file with a node's output."""
        return self.folder / f"node{node_id}.log"

    def _wait_for_brokers(self, settings: dict[str, Any]) -> None:
        admin, deadline_s = AdminClient(settings), time.perf_counter() + TIMEOUT_S
        while time.perf_counter() < deadline_s and all(node.poll() is None for node in self._processes.values()):
            try:
                if len(admin.list_topics(timeout=1).brokers) == len(self.commands):
                    return
            except KafkaException:
                pass
            time.sleep(0.05)
        logs = (self.log_file(node_id).read_text(errors="replace")[-1000:] for node_id in self.commands)
        raise RuntimeError("the cluster did not start; the logs of its nodes end with:\n" + "\n".join(logs))


def download_kafka(folder: Path) -> list[str]:
    """Copy Apache Kafka's jars from Maven into a folder, and return the `java` command that finds them."""
    if not (shutil.which("java") and shutil.which("mvn")):
        raise SystemExit("Apache Kafka needs Java 25 or newer and Maven: put `java` and `mvn` on the PATH")
    command = "mvn", "-q", "-B", "-f", str(KAFKA_POM), "dependency:copy-dependencies", f"-DoutputDirectory={folder}"
    subprocess.run(command, stdout=sys.stderr, check=True)
    return ["java", "-cp", f"{folder}/*"]


def ottla_cluster(folder: Path, nodes: int, *, secure: bool = False, module: str = "ottla") -> ProcessCluster:
    """Write the files of a new Ottla cluster. module: runs the command `server`."""
    local = LocalCluster.init(folder, nodes=nodes, base_port=free_base_port(nodes, random.Random()), secure=secure)
    server = sys.executable, "-m", module, "server", "--config"
    commands = {node.node_id: [*server, str(node.config)] for node in local.nodes}
    bootstrap = ",".join(node.kafka for node in local.nodes)
    if not secure:
        return ProcessCluster(folder, commands, {"bootstrap.servers": bootstrap}, None)
    admin = local.security.admin_login(local.bootstrap, bootstrap)
    user = admin._replace(user=USER, password=random_password())
    return ProcessCluster(folder, commands, admin.librdkafka_settings(), user)


def kafka_cluster(java: Sequence[str], folder: Path, nodes: int, *, secure: bool = False) -> ProcessCluster:
    """Write and format the files of a new Apache Kafka cluster. java: a command with the jars of KAFKA_POM."""
    folder.mkdir(exist_ok=True)
    base_port, node_ids = free_base_port(nodes, random.Random()), range(1, nodes + 1)
    certificates = CertificateFolder(folder)
    if secure:
        certificates.create_authorities()
    commands = {}
    for node_id in node_ids:
        settings = _kafka_settings(folder, base_port, node_id, nodes)
        if secure:
            certificates.create_node(node_id)
            settings |= _kafka_security(certificates, base_port, node_id, nodes)
        file = folder / f"node{node_id}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()), encoding="utf-8")
        format_storage = "kafka.tools.StorageTool", "format", "-t", KAFKA_CLUSTER_ID, "-c", str(file)
        subprocess.run([*java, *JVM_OPTIONS, *format_storage], stdout=subprocess.DEVNULL, check=True)
        commands[node_id] = [*java, *JVM_OPTIONS, "kafka.Kafka", str(file)]
    bootstrap = ",".join(f"{HOST}:{base_port + KAFKA_OFFSET + node_id}" for node_id in node_ids)
    if not secure:
        return ProcessCluster(folder, commands, {"bootstrap.servers": bootstrap}, None)
    # A broker's certificate stands in for an admin.
    admin = {
        "bootstrap.servers": f"{HOST}:{base_port + 1}",
        "security.protocol": "SSL",
        "ssl.ca.location": str(certificates.peer_ca),
        "ssl.certificate.location": str(certificates.peer_file(1)),
        "ssl.key.location": str(certificates.peer_file(1)),
        "ssl.endpoint.identification.algorithm": "none",
    }
    return ProcessCluster(folder, commands, admin, UserLogin(USER, random_password(), certificates.ca, "", bootstrap))


def etcd_cluster(folder: Path, nodes: int) -> ProcessCluster:
    """Prepare a new etcd cluster. Use `start_node`, because `start` waits for Kafka's protocol."""
    folder.mkdir()
    clients, peers = _free_addresses(nodes)
    members = ",".join(f"node{node_id}=http://{address}" for node_id, address in peers.items())
    commands = {
        node_id: [
            "etcd",
            f"--name=node{node_id}",
            f"--data-dir={folder / f'node{node_id}'}",
            f"--initial-cluster={members}",
            *(f"--{use}-client-urls=http://{clients[node_id]}" for use in ("listen", "advertise")),
            *(f"--{use}-peer-urls=http://{peers[node_id]}" for use in ("listen", "initial-advertise")),
        ]
        for node_id in clients
    }
    return ProcessCluster(folder, commands, {"bootstrap.servers": ",".join(clients.values())}, None)


def nats_cluster(folder: Path, nodes: int) -> ProcessCluster:
    """Prepare a new NATS cluster whose JetStream fsyncs every write. Use `start_node`, as for etcd."""
    folder.mkdir()
    clients, peers = _free_addresses(nodes)
    routes, commands = [f"nats://{address}" for address in peers.values()], {}
    for node_id, address in clients.items():
        settings = {
            "server_name": f"node{node_id}",
            "listen": address,
            "jetstream": {"store_dir": str(folder / f"node{node_id}"), "sync_interval": "always"},
            "cluster": {"name": "bench", "listen": peers[node_id], "routes": routes},
        }
        file = folder / f"node{node_id}.conf"
        file.write_text(json.dumps(settings, indent=1), encoding="utf-8")
        commands[node_id] = ["nats-server", "--config", str(file)]
    return ProcessCluster(folder, commands, {"bootstrap.servers": ",".join(clients.values())}, None)


def _free_addresses(nodes: int) -> list[dict[int, str]]:
    """Return the nodes' addresses for clients, and those for each other."""
    base_port = free_base_port(nodes, random.Random())
    return [
        {node_id: f"{HOST}:{base_port + offset + node_id}" for node_id in range(1, nodes + 1)}
        for offset in (0, PEER_OFFSET)
    ]


def _kafka_settings(folder: Path, base_port: int, node_id: int, nodes: int) -> dict[str, object]:
    port = base_port + node_id
    return {
        "process.roles": "broker,controller",
        "node.id": node_id,
        "controller.quorum.voters": voters(base_port, nodes),
        "controller.listener.names": "CONTROLLER",
        "listeners": f"PLAINTEXT://{HOST}:{port + KAFKA_OFFSET},CONTROLLER://{HOST}:{port + PEER_OFFSET}",
        "log.dirs": folder / f"node{node_id}",
        "min.insync.replicas": min(nodes, 2),
        "offsets.topic.replication.factor": nodes,
        "transaction.state.log.replication.factor": nodes,
        "transaction.state.log.min.isr": 1,
        "group.initial.rebalance.delay.ms": 0,
        # Otherwise the kernel writes the pages of deleted topics to the disk while Ottla is measured.
        "log.segment.delete.delay.ms": 1000,
    }


def _kafka_security(certificates: CertificateFolder, base_port: int, node_id: int, nodes: int) -> dict[str, object]:
    port = base_port + node_id
    listeners = f"INTERNAL://{HOST}:{port},CLIENTS://{HOST}:{port + KAFKA_OFFSET}"
    return {
        "listeners": f"{listeners},CONTROLLER://{HOST}:{port + PEER_OFFSET}",
        "listener.security.protocol.map": "INTERNAL:SSL,CLIENTS:SASL_SSL,CONTROLLER:SSL",
        "inter.broker.listener.name": "INTERNAL",
        "ssl.keystore.type": "PEM",
        "ssl.truststore.type": "PEM",
        "ssl.keystore.location": certificates.peer_file(node_id),
        "ssl.truststore.location": certificates.peer_ca,
        "ssl.client.auth": "required",
        # Peer certificates name nodes, not addresses.
        "ssl.endpoint.identification.algorithm": "",
        "listener.name.clients.ssl.keystore.location": certificates.node_file(node_id),
        "listener.name.clients.sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.clients.scram-sha-512.sasl.jaas.config": (
            "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        ),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": ";".join(f"User:CN=peer{peer}" for peer in range(1, nodes + 1)),
    }


def _create_user(admin: AdminClient, login: UserLogin) -> None:
    """Create a user that may do everything with topics and groups."""
    scram = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, SCRAM_ITERATIONS)
    user = UserScramCredentialUpsertion(login.user, scram, login.password.reveal().encode())
    everything = (f"User:{login.user}", "*", AclOperation.ALL, AclPermissionType.ALLOW)
    acls = [
        AclBinding(kind, "*", ResourcePatternType.LITERAL, *everything)
        for kind in (ResourceType.TOPIC, ResourceType.GROUP)
    ]
    # A node that knows the user then also knows the ACLs.
    for created in admin.create_acls(acls, request_timeout=TIMEOUT_S).values():
        created.result()
    admin.alter_user_scram_credentials([user], request_timeout=TIMEOUT_S)[login.user].result()
