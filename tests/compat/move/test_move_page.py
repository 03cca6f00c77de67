"""Follows docs/kafka/migration.md from Apache Kafka to Ottla and back. Both clusters are secure."""

import asyncio
import os
import random
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin._acl import AclBinding
from confluent_kafka.admin._config import AlterConfigOpType, ConfigEntry, ConfigResource
from confluent_kafka.admin._resource import ResourceType

from ottla import ClientConfig
from ottla.certificates.certificate_folder import CertificateFolder
from ottla.common.properties import parse_properties
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.local.security_files import SecurityFiles
from tests.compat.clients.programs import java
from tests.compat.move.apache_kafka import PASSWORD, USER, apache_kafka
from tests.compat.move.clients import Clients, Record
from tests.support.examples import example
from tests.support.security_page import until
from tests.support.timeouts import LIMIT_S, LONG_LEASE
from tests.support.tracked import ROOT

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("java"), pytest.mark.timeout(1100)]

LONG_AGO_MS = 1_700_000_000_000
ACLS = [
    ("TOPIC", "orders", "LITERAL", "User:shop", "*", "WRITE", "ALLOW"),
    ("TOPIC", "orders", "LITERAL", "User:billing", "*", "READ", "ALLOW"),
    ("TOPIC", "pri", "PREFIXED", "User:shop", "*", "ALL", "ALLOW"),
    ("TOPIC", "audit", "LITERAL", "User:*", "*", "WRITE", "DENY"),
    ("TOPIC", "*", "LITERAL", "User:intern", "10.0.0.1", "READ", "DENY"),
    ("GROUP", "billing", "LITERAL", "User:billing", "*", "READ", "ALLOW"),
    ("TRANSACTIONAL_ID", "shop-", "PREFIXED", "User:shop", "*", "WRITE", "ALLOW"),
    ("BROKER", "kafka-cluster", "LITERAL", "User:operator", "*", "DESCRIBE", "ALLOW"),
]
GROUP_PARTITIONS = [
    *((group, "orders", partition) for group in ("billing", "late", "reset", "connect-sink") for partition in (0, 1)),
    ("billing", "prices", 0),
    ("billing", "device-heartbeats", 0),
]


class Terminal:
    """Runs the commands of the page in the user's folder."""

    def __init__(self, folder: Path, environment: Mapping[str, str], kafka_address: str) -> None:
        self.folder = folder
        self._environment = environment
        self._kafka_address = kafka_address

    def block(self, name: str) -> str:
        text = example(f"move/{name}")
        return text.replace("kafka:9092", self._kafka_address).replace("path/to/clone", str(ROOT))

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-eo", "pipefail", "-c", script],
            cwd=self.folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )

    def succeeds(self, script: str) -> str:
        result = self.run(script)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def fails(self, script: str) -> str:
        result = self.run(script)
        assert result.returncode == 1, result.stdout + result.stderr
        return result.stdout

    def failed_comparison(self) -> str:
        return self.fails(self.block("compare").replace("--correct-groups", ""))

    def wait_for_lag(self, output: str = "the lag is 0\n") -> None:
        def has_output() -> bool:
            result = self.run(self.block("lag"))
            print(result.stdout, result.stderr)
            return result.stdout == output

        until(has_output)

    @contextmanager
    def mirror_maker(self, stop: signal.Signals = signal.SIGTERM) -> Iterator[Path]:
        """Run MirrorMaker, and return the file with its output."""
        command, log = self.block("mirror").split(), self.folder / "mirror-maker.log"
        with (
            log.open("w") as output,
            subprocess.Popen(command, cwd=self.folder, env=self._environment, stdout=output, stderr=output) as process,
        ):
            try:
                yield log
                process.send_signal(stop)
                process.wait(LIMIT_S)
            finally:
                process.kill()
                print(log.read_text("utf-8")[-3000:])


class Setup(NamedTuple):
    terminal: Terminal
    kafka: Clients
    ottla: Clients


@pytest.fixture
def setup(tmp_path: Path) -> Iterator[Setup]:
    """Two empty clusters, and the user's folder after step 1."""
    command = java(Path(__file__).with_name("pom.xml"), tmp_path / "jars")
    command += ["-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    port, base_port = (free_base_port(3, random.Random()) + 1 for _ in range(2))
    cluster = LocalCluster.init(tmp_path / "ottla", base_port=base_port - 1, settings=LONG_LEASE, secure=True)
    files = SecurityFiles(cluster.folder)
    keystore = Path(CertificateFolder(files.certs).node_settings(1)["ssl.keystore.location"])
    terminal = new_terminal(tmp_path / "user", command, files, f"127.0.0.1:{port}")
    prepare(terminal, files)
    ottla = parse_properties((files.clients / "admin.librdkafka.conf").read_text("utf-8"))
    login = {"sasl.mechanism": "PLAIN", "sasl.username": USER, "sasl.password": PASSWORD}
    try:
        with apache_kafka(command, tmp_path / "kafka", port, keystore, files.ca):
            asyncio.run(cluster.up(timeout_s=LIMIT_S))
            yield Setup(terminal, Clients({**ottla, **login, "bootstrap.servers": f"127.0.0.1:{port}"}), Clients(ottla))
    finally:
        cluster.down()


def new_terminal(folder: Path, java_command: Sequence[str], files: SecurityFiles, kafka_address: str) -> Terminal:
    """Kafka's jars come without its scripts, so this writes the one that the page uses."""
    script = folder / "bin/connect-mirror-maker.sh"
    script.parent.mkdir(parents=True)
    script.write_text(f'#!/bin/sh\nexec {shlex.join(java_command)} org.apache.kafka.connect.mirror.MirrorMaker "$@"\n')
    script.chmod(0o755)
    path = f"{script.parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    return Terminal(folder, {**os.environ, "PATH": path, "OTTLA_CLIENT_CONFIG": str(files.admin_file)}, kafka_address)


def prepare(terminal: Terminal, files: SecurityFiles) -> None:
    terminal.succeeds(terminal.block("prepare"))
    old = terminal.block("address") + terminal.block("login")
    (terminal.folder / "old.properties").write_text(old, "utf-8")
    terminal.succeeds(f"cp {files.clients}/admin.properties new.properties")
    store = "-storetype JKS -storepass changeit -keypass changeit"
    terminal.succeeds(f"keytool -importcert -noprompt -file {files.ca} -keystore truststore.jks {store}")
    terminal.succeeds(terminal.block("truststore"))
    terminal.succeeds(f"keytool -genkeypair -keyalg EC -dname CN=anna -keystore keystore.jks {store}")
    terminal.succeeds(terminal.block("keystore"))
    # Raises ClientConfigError if Ottla's commands cannot use the key.
    ClientConfig({"ssl.keystore.type": "PEM", "ssl.keystore.location": terminal.folder / "client.pem"})


def write_transaction(producer: Producer, name: str) -> None:
    """Write 100 records to each of the first two partitions of `orders`, and leave the transaction open."""
    producer.begin_transaction()
    for number in range(200):
        producer.produce("orders", f"{name} {number}", str(number), number % 2, headers=[("a", b"1"), ("a", None)])
    assert producer.flush(LIMIT_S) == 0


def fill_orders(kafka: Clients) -> Producer:
    """Each transaction takes 101 offsets of a partition, with its marker. The third partition stays empty."""
    kafka.create("orders", 3)
    producer = kafka.producer({"transactional.id": "shop-1", "transaction.timeout.ms": "900000"})
    producer.init_transactions(LIMIT_S)
    for name in ("aborted", "first", "aborted", "second", "third"):
        write_transaction(producer, name)
        (producer.abort_transaction if name == "aborted" else producer.commit_transaction)(LIMIT_S)
    for group, offset in {"billing": 350, "late": 0, "reset": 505, "connect-sink": 505}.items():
        kafka.commit(group, "orders", {0: offset, 1: offset, 2: 0})
    return producer


def fill_prices(kafka: Clients) -> None:
    """Kafka compacts the topic, so that it has gaps. The tombstone comes after that."""
    kafka.create("prices", 1, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
    for key in (b"apple", b"pear", b"plum"):
        kafka.send("prices", *(b"%d" % number for number in range(50)), key=key)

    def is_compacted() -> bool:
        kafka.send("prices", b"1", key=b"cherry")
        return sum(record.key == b"plum" for record in kafka.read("prices", 0)) == 1

    until(is_compacted)
    kafka.send("prices", None, key=b"pear")
    kafka.commit("billing", "prices", {0: 60})


def fill_unusual_topics(kafka: Clients) -> None:
    for topic, settings, value in (
        ("compressed", {}, b"x" * (3 << 20)),
        ("large", {"max.message.bytes": str(4 << 20)}, random.Random(0).randbytes(2 << 20)),
        ("audit", {"message.timestamp.type": "LogAppendTime"}, b"login"),
        ("history", {}, b"old"),
        ("device-heartbeats", {}, b"alive"),
        ("shop.internal", {}, b"private"),
    ):
        kafka.create(topic, 1, settings)
        kafka.send(topic, value, timestamp=LONG_AGO_MS)
    limit = ConfigEntry("message.timestamp.before.max.ms", "60000", incremental_operation=AlterConfigOpType.SET)
    history = ConfigResource(ResourceType.TOPIC, "history", incremental_configs=[limit])
    kafka.admin.incremental_alter_configs([history])[history].result(LIMIT_S)
    kafka.commit("billing", "device-heartbeats", {0: 0})


def create_topics_and_file(terminal: Terminal) -> None:
    for name in ("export", "apply", "configure"):
        terminal.succeeds(terminal.block(name))


def contents(cluster: Clients, topics: Mapping[str, int], isolation_level: str) -> dict[tuple[str, int], list[Record]]:
    """Return the records without repetitions. Of `prices`, only the last record of each key counts."""
    records_by_partition = {}
    for topic, partitions in topics.items():
        for partition in range(partitions):
            records = cluster.read(topic, partition, isolation_level=isolation_level)
            by_identity = {record.key if topic == "prices" else record.value: record for record in records}
            records = list(by_identity.values())
            records_by_partition[topic, partition] = sorted(records) if topic == "prices" else records
    return records_by_partition


def assert_nothing_is_lost(old: Clients, new: Clients, topics: Mapping[str, int]) -> None:
    # An aborted record would be an ordinary one in the copy.
    assert contents(new, topics, "read_uncommitted") == contents(old, topics, "read_committed")
    for group, topic, partition in GROUP_PARTITIONS:
        unread, delivered = (cluster.read(topic, partition, group) for cluster in (old, new))
        if topic == "prices":
            unread = list({record.key: record for record in unread}.values())
        assert unread
        assert [record for record in unread if record not in delivered] == [], (group, topic, partition)


def copy_while_clients_run(setup: Setup, producer: Producer) -> None:
    """A transaction is open, a topic is new, and a group is reset. MirrorMaker crashes once."""
    terminal, kafka, ottla = setup
    write_transaction(producer, "open")
    kafka.create("newer")
    kafka.send("newer", b"since the export")
    assert "orders-0: the lag is 404\n" in terminal.fails(terminal.block("lag"))
    assert "orders-0: the record at offset 101 is missing" in terminal.failed_comparison()
    with terminal.mirror_maker(signal.SIGKILL):
        terminal.wait_for_lag(
            "newer-0: the new cluster lacks this partition: create it, and add its topic to `topics`\n"
            "orders-0: a transaction is open: wait until it is committed or aborted\n"
            "orders-1: a transaction is open: wait until it is committed or aborted\n"
            "problems: 3\n"
        )
        at_the_end = {("orders", 0): 300, ("orders", 1): 300}
        until(lambda: ottla.committed("reset") == ottla.committed("connect-sink") == at_the_end)
        until(lambda: ("orders", 0) in ottla.committed("billing"))
    assert "newer" not in ottla.topics()
    kafka.commit("reset", "orders", {0: 150, 1: 150})
    producer.commit_transaction(LIMIT_S)
    create_topics_and_file(terminal)
    with terminal.mirror_maker():
        terminal.wait_for_lag()


def compare_and_switch(setup: Setup) -> None:
    terminal, kafka, ottla = setup
    uncorrected = terminal.failed_comparison()
    for partition, group in (("orders-0", "reset"), ("orders-0", "late"), ("orders-2", "billing")):
        assert f"{partition}: group {group} could skip records" in uncorrected
    assert terminal.succeeds(terminal.block("compare")).endswith("the copy is complete\n")
    terminal.succeeds(terminal.block("switch"))

    topics = kafka.topics()
    own_topics = {name for name in ottla.topics() if name.startswith("mm2-") or name == "old.checkpoints.internal"}
    assert {name: count for name, count in ottla.topics().items() if name not in own_topics} == topics
    assert not own_topics & topics.keys()
    for topic in topics:
        for key in ("cleanup.policy", "retention.ms", "message.timestamp.type", "message.timestamp.before.max.ms"):
            assert ottla.setting(topic, key) == kafka.setting(topic, key)
    assert len(kafka.acls()) == len(ACLS)
    assert ottla.acls() == kafka.acls()
    assert_nothing_is_lost(kafka, ottla, topics)
    ottla.send("orders", b"after the move", partition=2)
    assert [record.value for record in ottla.read("orders", 2, "billing")] == [b"after the move"]


def fetch_from_a_forgotten_producer(setup: Setup) -> None:
    terminal, kafka, ottla = setup
    kafka.send("orders", b"forgotten", partition=2)
    assert terminal.fails(terminal.block("lag")) == "orders-2: the lag is 1\nproblems: 1\n"
    terminal.succeeds(terminal.block("late-records"))
    with terminal.mirror_maker() as log:
        terminal.wait_for_lag()
    assert "Unable to sync offsets" not in log.read_text("utf-8")
    assert [record.value for record in ottla.read("orders", 2, "billing")] == [b"after the move", b"forgotten"]


def fetch_a_refused_record(setup: Setup) -> None:
    terminal, kafka, ottla = setup
    terminal.succeeds("ottla topics configs large --set max.message.bytes=1000000")
    values = [random.Random(1).randbytes(2 << 20), b"after the refused record"]
    kafka.send("large", *values)
    with terminal.mirror_maker() as log:
        until(lambda: "RecordTooLargeException" in log.read_text("utf-8"))
    assert terminal.fails(terminal.block("lag")) == "large-0: the lag is 2\nproblems: 1\n"
    terminal.succeeds("ottla topics configs large --set max.message.bytes=4000000")
    with terminal.mirror_maker():
        terminal.wait_for_lag()
    assert [record.value for record in ottla.read("large", 0)[-2:]] == values


def move_back(setup: Setup) -> None:
    terminal, kafka, ottla = setup
    topics = kafka.topics()
    terminal.succeeds("mv old.properties swapped; mv new.properties old.properties; mv swapped new.properties")
    assert "orders-0: the new cluster already has records" in terminal.fails(terminal.block("configure"))
    kafka.delete(*topics)
    for topic, partitions in topics.items():
        kafka.create(
            topic, partitions, {key: ottla.setting(topic, key) for key in ("cleanup.policy", "max.message.bytes")}
        )
    terminal.succeeds(terminal.block("configure"))
    with terminal.mirror_maker():
        terminal.wait_for_lag()
    assert terminal.succeeds(terminal.block("compare")).endswith("the copy is complete\n")
    assert_nothing_is_lost(ottla, kafka, topics)
    kafka.delete("audit")
    kafka.create("audit")
    assert "audit-0: MirrorMaker would leave out the records" in terminal.fails(terminal.block("configure"))


def test_a_user_of_the_page_loses_nothing(setup: Setup) -> None:
    producer = fill_orders(setup.kafka)
    fill_prices(setup.kafka)
    fill_unusual_topics(setup.kafka)
    for creation in setup.kafka.admin.create_acls([AclBinding(*fields) for fields in ACLS]).values():
        creation.result(LIMIT_S)
    until(lambda: len(setup.kafka.acls()) == len(ACLS))
    create_topics_and_file(setup.terminal)
    copy_while_clients_run(setup, producer)
    compare_and_switch(setup)
    fetch_from_a_forgotten_producer(setup)
    fetch_a_refused_record(setup)
    move_back(setup)
