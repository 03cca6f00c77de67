"""Configurations that were written for Kafka run with Ottla's image: Apache's, and that of docs/kafka/brokers.md."""

import json
import random
import re
import subprocess
import sys
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import confluent_kafka
import grpc
import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from ottla.local.ports import free_base_port
from ottla.v1.messaging_pb2 import PublishRequest
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.cluster.settings.kafka_examples import SERVER_PROPERTIES, combined_node, single_node, zookeeper_broker
from tests.integration.operations.compose import Compose, build, docker
from tests.support.examples import example
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.timeout(900)]
needs_compose = pytest.mark.needs("docker", "compose-v2")


@contextmanager
def running(folder: Path, text: str) -> Iterator[Compose]:
    (folder / "compose.yml").write_text(text, encoding="utf-8")
    build(Compose("ottla-from-kafka"))
    compose = Compose(f"ottla-{folder.name}", file=folder / "compose.yml")
    try:
        compose("up", "-d", "--wait")
        yield compose
    finally:
        compose("down", "-v", "-t", "0")


def compose_file(variables_by_service: Mapping[str, Mapping[str, str]], base_port: int) -> str:
    services = {
        name: {"image": "ottla", "hostname": name, "ports": [f"127.0.0.1:{port}:9092"], "environment": variables}
        for port, (name, variables) in enumerate(variables_by_service.items(), base_port + 1)
    }
    return json.dumps({"services": services})


def assert_kafka_clients_are_served(port: int, nodes: int) -> None:
    settings = {"bootstrap.servers": f"localhost:{port}"}
    admin = AdminClient({**settings})
    admin.create_topics([NewTopic("moved", 3, nodes)])["moved"].result(LIMIT_S)
    assert len(admin.list_topics(timeout=LIMIT_S).brokers) == nodes
    producer = confluent_kafka.Producer({**settings, "transactional.id": "moved"})
    producer.init_transactions(LIMIT_S)
    producer.begin_transaction()
    for partition in range(3):
        producer.produce("moved", b"%d" % partition, partition=partition)
    producer.commit_transaction(LIMIT_S)
    consumer = confluent_kafka.Consumer({**settings, "group.id": "moved", "auto.offset.reset": "earliest"})
    consumer.subscribe(["moved"])
    values = {record.value() for record in consumer.consume(3, LIMIT_S)}
    consumer.commit(asynchronous=False)
    consumer.close()
    assert values == {b"0", b"1", b"2"}


@needs_compose
@pytest.mark.parametrize("nodes", [1, 3])
def test_apaches_examples_run_with_only_the_image_changed(tmp_path: Path, nodes: int) -> None:
    base_port = free_base_port(3, random.Random())
    cluster = {f"kafka-{node_id}": combined_node(node_id, base_port + node_id) for node_id in (1, 2, 3)}
    services = cluster if nodes == 3 else {"broker": single_node(base_port + 1)}
    with running(tmp_path, compose_file(services, base_port)) as compose:
        assert_kafka_clients_are_served(base_port + 1, nodes)
        ottla = ("exec", "-T", max(services), "ottla")
        assert sorted(compose(*ottla, "consume", "moved", "--from-beginning", "--exit").split()) == [b"0", b"1", b"2"]
        tool = (
            "kafka-console-consumer --bootstrap-server localhost:19092 --topic moved --from-beginning --max-messages 3"
        )
        assert sorted(compose(*ottla, *tool.split()).split()) == [b"0", b"1", b"2"]
        assert b"moved" in compose(*ottla, "groups", "list")
        compose(*ottla, "cluster", "check", "--nodes", str(nodes), "--wait", "60s")
        logs = compose("logs").decode()
        for line in ("is PEER://0.0.0.0", "CLUSTER_ID is not used", "outside a named volume"):
            assert logs.count(line) == nodes
        assert logs.count("the offsets of groups have one replica") == (3 if nodes == 3 else 0)


@needs_compose
def test_the_compose_file_of_the_page_keeps_its_data(tmp_path: Path) -> None:
    text = example("kafka/compose-file")
    script = example("kafka/compose-commands")
    port = free_base_port(3, random.Random()) + 1
    with running(tmp_path, with_ports_from(port, text)) as compose:
        command = ["bash", "-ec", script.replace("docker compose", compose.command)]
        output = subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True)
        assert "is KAFKA_HOST://" in output
        assert "outside a named volume" not in output
        assert "other users can read" not in output
        compose("down")
        compose("up", "-d", "--wait")
        assert b"orders" in compose("exec", "-T", "broker", "ottla", "topics", "list")
        assert_kafka_clients_are_served(port, 1)
        assert_added_listeners_serve_the_host(port)


def with_ports_from(port: int, text: str) -> str:
    """Replace the host's ports 9092, 9090 and 8080 with `port` and the next two."""
    for free_port, page_port in enumerate((9092, 9090, 8080), port):
        text = re.sub(rf"(127\.0\.0\.1|localhost):{page_port}", rf"\1:{free_port}", text)
    return text


def assert_added_listeners_serve_the_host(port: int) -> None:
    with grpc.insecure_channel(f"127.0.0.1:{port + 1}") as channel:
        request = PublishRequest(topic="orders")
        request.records.add(value=b"apple")
        MessagingServiceStub(channel).Publish(request, timeout=LIMIT_S)
    with urllib.request.urlopen(f"http://localhost:{port + 2}", timeout=LIMIT_S) as response:
        assert b"/static/app.js" in response.read()
    command = [sys.executable, "-m", "ottla", "kafka-topics", "--bootstrap-server", f"localhost:{port}", "--list"]
    refused = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "add GRPC_HOST://0.0.0.0:9090 to its listeners" in refused.stderr


@needs_compose
def test_a_broker_with_zookeeper_scripts_and_a_container_that_creates_topics(tmp_path: Path) -> None:
    port = free_base_port(3, random.Random()) + 1
    check = "nc -z localhost 29092 && /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:29092"
    create = "kafka-topics --bootstrap-server kafka:29092 --create --topic orders"
    services = {
        "kafka": {
            "image": "ottla",
            "ports": [f"127.0.0.1:{port}:{port}"],
            "volumes": ["data:/bitnami"],
            "environment": zookeeper_broker(port) | {"KAFKA_CREATE_TOPICS": "prices:2:1:compact"},
            "healthcheck": {"test": check},
            # The script starts first, so it must wait for the broker.
            "depends_on": ["topics"],
        },
        "topics": {
            "image": "ottla",
            "command": f"bash -c '{create} && touch /tmp/done && sleep infinity'",
            "healthcheck": {"test": "test -e /tmp/done"},
        },
    }
    with running(tmp_path, json.dumps({"services": services, "volumes": {"data": {}}})) as compose:
        assert_kafka_clients_are_served(port, 1)
        compose("down", "-t", "0")
        compose("up", "-d", "--wait", "--no-deps", "kafka")
        tool = "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:29092 --describe"
        topics = compose("exec", "-T", "kafka", *tool.split()).decode()
        assert "Topic: orders" in topics
        assert re.search("Topic: prices.*PartitionCount: 2.*cleanup.policy=compact", topics)


@needs_compose
def test_the_reference_moves_data_from_the_anonymous_volume(tmp_path: Path) -> None:
    script = example("kafka/move-volume")
    with running(tmp_path, json.dumps({"services": {"kafka": {"image": "ottla"}}})) as compose:
        compose("exec", "-T", "kafka", "ottla", "topics", "create", "orders")
        service = {"image": "ottla", "volumes": ["data:/bitnami/kafka"], "environment": zookeeper_broker()}
        (tmp_path / "compose.yml").write_text(
            json.dumps({"services": {"kafka": service}, "volumes": {"data": {}}}), "utf-8"
        )
        compose("up", "-d", "--wait")
        (folder,) = re.findall(r"(/\S+) is not used, because", compose("logs").decode())
        script = script.replace("docker compose", compose.command)
        assert subprocess.run(["bash", "-c", script], check=False).returncode, "the placeholder stops the script"
        subprocess.run(["bash", "-c", script.replace("DATA_DIRECTORY", folder)], check=True)
        assert b"orders" in compose("exec", "-T", "kafka", "kafka-topics", "--bootstrap-server=kafka:29092", "--list")


@needs_compose
def test_no_program_of_the_image_hides_a_command_of_ottla() -> None:
    build(Compose("ottla-from-kafka"))
    words = set(re.findall(r"(?m)^\W+([a-z][a-z-]+)  ", docker("run", "--rm", "ottla", "--help")))
    programs = docker("run", "--rm", "ottla", "bash", "-c", 'type -P "$@"; true', "bash", *words).split()
    names = [Path(program).name for program in programs if "kafka-" not in program]
    assert "groups" in names
    for name in names:
        assert f"ottla {name}" in docker("run", "--rm", "ottla", name, "--help")


def test_the_file_that_kafka_ships_starts_a_node(tmp_path: Path) -> None:
    port = free_base_port(3, random.Random()) + 1
    text = SERVER_PROPERTIES.replace("/tmp/kraft-combined-logs", str(tmp_path / "logs"))
    # Tests cannot use fixed ports, which includes those of the added listeners.
    text = text.replace("CONTROLLER://:9093", "CONTROLLER://:9093,GRPC://:0,HTTP://:0")
    file = tmp_path / "server.properties"
    file.write_text(text.replace(":9092", f":{port}").replace(":9093", f":{port + 1}"), encoding="utf-8")
    with subprocess.Popen([sys.executable, "-m", "ottla", "server", "--config", file]) as node:
        try:
            assert_kafka_clients_are_served(port, 1)
        finally:
            node.kill()
