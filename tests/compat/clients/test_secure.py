"""Clients, tools and a TLS scanner that we did not write, against a cluster of `ottla local up --secure`."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

import ottla
from benchmarks.clusters import KAFKA_POM
from ottla.local.cluster import LocalCluster
from ottla.test_cluster.cluster import Cluster
from tests.compat.clients.programs import BUILD_S, HERE, ROOT, built, fetch, go, java, node, python, with_needs

pytestmark = pytest.mark.level("nightly")

RUN_S = 180
SSLYZE = "sslyze==6.3.1"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("secure")


@pytest.fixture(scope="module")
def cluster(folder: Path) -> Iterator[Cluster]:
    with ottla.Embedded(folder, nodes=3, processes=True, secure=True) as running:
        yield running


def output(command: Sequence[str | Path], stdin: str = "") -> str:
    environment = os.environ | {"PYTHONPATH": str(ROOT), "KAFKAJS_NO_PARTITIONER_WARNING": "1"}
    done = subprocess.run(
        command, input=stdin, env=environment, capture_output=True, text=True, timeout=RUN_S, check=False
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
    return done.stdout


def program(name: str, folder: Path) -> list[str]:
    if name in ("franz", "sarama"):
        return [*go(HERE / "go", "./secure", folder / name), name]
    if name == "kafkajs":
        return [*node(HERE / "node", folder), str(folder / "secure.mjs")]
    if name == "quix":
        return [*built("quix", folder)[:-1], python("secure")[-1], name]
    return [*python("secure"), name]


def user_with_topic(cluster: Cluster) -> tuple[Any, str]:
    """A user with only the rights to write a topic, and to read it in a group of the same name."""
    user, topic = cluster.user(), cluster.topic()
    user.allow("read", "write", topic=topic)
    user.allow("read", group=topic)
    return user, topic


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("confluent", marks=pytest.mark.level("ci")),
        *with_needs(["kafka_python", "aio", "faststream", "quix", "franz", "sarama", "kafkajs"]),
    ],
)
def test_a_client_produces_and_consumes(name: str, cluster: Cluster, tmp_path: Path) -> None:
    user, topic = user_with_topic(cluster)
    assert (
        output([*program(name, tmp_path), cluster.kafka, user.ca_file, user.name, user.password, topic]) == "secret\n"
    )


@pytest.mark.needs("java")
def test_the_java_client_and_kafka_streams_use_the_written_file(cluster: Cluster, tmp_path: Path) -> None:
    user, topic = user_with_topic(cluster)
    command = [*java(HERE / "streams" / "pom.xml", tmp_path), str(HERE / "streams" / "Secure.java")]
    assert output([*command, Path(user.config_file).with_suffix(".properties"), topic]) == "secret\n"


@pytest.mark.needs("java")
def test_kafkas_tools_manage_users_and_rights(cluster: Cluster, folder: Path, tmp_path: Path) -> None:
    admin, anna = folder / "clients" / "admin.properties", tmp_path / "anna.properties"
    anna.write_text(
        admin.read_text().replace('"admin"', '"anna"').replace(cluster.user("admin").password, "apples-and-pears")
    )
    kafka = java(KAFKA_POM, tmp_path / "jars")

    def tool(name: str, config: Path, words: str, stdin: str = "") -> str:
        connection = ["--bootstrap-server", cluster.kafka, "--command-config", str(config)]
        return output([*kafka, name, *connection, *words.split()], stdin)

    tools = "org.apache.kafka.tools"
    tool(f"{tools}.TopicCommand", admin, "--create --topic fruit")
    scram = "--alter --entity-type users --entity-name anna --add-config SCRAM-SHA-512=[password=apples-and-pears]"
    tool("kafka.admin.ConfigCommand", admin, scram)
    assert tool(f"{tools}.TopicCommand", anna, "--list").split() == []
    tool(
        f"{tools}.AclCommand",
        admin,
        "--add --allow-principal User:anna --producer --consumer --topic fruit --group eaters",
    )
    tool(f"{tools}.ConsoleProducer", anna, "--topic fruit", "apple\n")
    reading = "--topic fruit --group eaters --from-beginning --max-messages 1"
    assert "apple" in tool(f"{tools}.consumer.ConsoleConsumer", anna, reading).split()


@pytest.mark.usefixtures("cluster")
def test_sslyze_finds_no_weakness_in_any_listener(folder: Path, tmp_path: Path) -> None:
    # It needs an older release of the cryptography library than Ottla.
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True, timeout=BUILD_S)
    interpreter = str(tmp_path / "venv" / "bin" / "python")
    fetch([interpreter, "-m", "pip", "install", "--quiet", SSLYZE], tmp_path)
    listeners, peer = LocalCluster(folder).node(1).addresses(), str(folder / "certs" / "peer2.pem")
    assert listeners.keys() == {"GRPC", "HTTP", "KAFKA", "PEER"}
    old = ("sslv2", "sslv3", "tlsv1", "tlsv1_1")
    scans = [
        f"--{each}"
        for each in (*old, "tlsv1_2", "tlsv1_3", "heartbleed", "openssl_ccs", "robot", "compression", "reneg")
    ]
    for name, address in listeners.items():
        certificate = ["--cert", peer, "--key", peer] if name == "PEER" else []
        report = json.loads(output([interpreter, "-m", "sslyze", "--json_out=-", *scans, *certificate, address]))
        (server,) = report["server_scan_results"]
        assert server["scan_status"] == "COMPLETED", (name, server["connectivity_error_trace"])
        assert _weaknesses(server["scan_result"]) == [], name


def _weaknesses(scans: dict[str, Any]) -> list[str]:
    found = [f"{name}: {scan['error_trace']}" for name, scan in scans.items() if scan["status"] == "ERROR"]
    results = {name: scan["result"] for name, scan in scans.items() if scan["status"] == "COMPLETED"}
    suites = {
        name.removesuffix("_cipher_suites"): [each["cipher_suite"]["name"] for each in result["accepted_cipher_suites"]]
        for name, result in results.items()
        if name.endswith("_cipher_suites")
    }
    assert {version for version, accepted in suites.items() if accepted} == {"tls_1_2", "tls_1_3"}
    found += [each for each in suites["tls_1_2"] if "_ECDHE_" not in each or "_CBC_" in each]
    for result in results.values():
        found += [key for key, value in result.items() if "vulnerable" in key and value]
        found += [key for key in ("supports_compression",) if result.get(key)]
    if not results["robot"]["robot_result"].startswith("NOT_VULNERABLE"):
        found.append("ROBOT")
    return found
