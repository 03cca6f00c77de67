"""Kafka Streams and Kafka Connect write each result once, although brokers and the applications are killed."""

import json
import random
import subprocess
import time
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from ottla.local.ports import free_base_port
from tests.compat.clients.programs import HERE, java
from tests.compat.read_scenarios import offsets
from tests.compat.target import Target
from tests.support.client_cluster import Cluster, cluster
from tests.support.timeouts import LIMIT_S

__all__ = ["cluster"]

pytestmark = [
    pytest.mark.level("nightly"),
    pytest.mark.needs("java"),
    pytest.mark.parametrize("cluster", ["ottla", "kafka"], indirect=True),
]

PARTITIONS, WORDS = 2, 10
WORKER = """
bootstrap.servers={bootstrap}
listeners={url}
group.id=connect
exactly.once.source.support=enabled
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
offset.storage.partitions=2
status.storage.topic=connect-status
plugin.discovery=service_load
scheduled.rebalance.max.delay.ms=0
"""


class Output:
    """New topics, and the values of each topic and key that a reader with read_committed expects and has received."""

    def __init__(self, cluster: Cluster, topics: list[str], partitions: int) -> None:
        create_topics(cluster, topics, partitions)
        self.expected = defaultdict[tuple[str | None, str], list[str]](list)
        self.received = defaultdict[tuple[str | None, str], list[str]](list)
        settings = {"group.id": "output", "isolation.level": "read_committed", "enable.auto.commit": False}
        self._consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **settings})
        self._consumer.assign(
            [TopicPartition(topic, index, OFFSET_BEGINNING) for topic in topics for index in range(partitions)]
        )

    def close(self) -> None:
        self._consumer.close()

    def catch_up(self, application: subprocess.Popen[bytes], write_input: Callable[[], None] = lambda: None) -> None:
        """Read all that is expected now. The input goes on meanwhile."""
        write_input()
        lengths = {key: len(values) for key, values in self.expected.items()}

        def has_caught_up() -> bool:
            assert application.poll() is None, "the application has ended"
            write_input()
            for message in self._consumer.consume(1000, 0.02):
                assert message.error() is None
                self.received[message.topic(), (message.key() or b"").decode()].append(
                    (message.value() or b"").decode()
                )
            return all(len(self.received[key]) >= length for key, length in lengths.items())

        Target.until(has_caught_up)


def create_topics(cluster: Cluster, topics: list[str], partitions: int) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for creation in admin.create_topics([NewTopic(topic, partitions, 3) for topic in topics]).values():
        creation.result(LIMIT_S)


@contextmanager
def killed_afterwards(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command) as process:
        try:
            yield process
        finally:
            process.kill()


def kill_each_broker(cluster: Cluster, catch_up: Callable[[], None]) -> None:
    """This kills the transaction coordinator, the group coordinator and every leader."""
    for node in cluster.nodes.nodes:
        catch_up()
        cluster.kill(node.node_id)
        try:
            catch_up()
        finally:
            cluster.heal()
    catch_up()


@pytest.fixture(scope="module")
def streams(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """The command of the Streams application, whose input topics exist."""
    create_topics(cluster, ["lines", "authors"], PARTITIONS)
    command = java(HERE / "streams" / "pom.xml", tmp_path_factory.mktemp("streams"))
    return [*command, str(HERE / "streams" / "ExactlyOnce.java"), f"bootstrap.servers={cluster.bootstrap}"]


def write_line(producer: Producer, output: Output) -> None:
    number, now_s = len(output.expected["counts", "all"]), int(time.time())
    line = f"word-{number % WORDS} all"
    producer.produce("lines", line, str(number), timestamp=now_s * 1000)
    producer.produce("authors", f"author {number}", str(number), timestamp=now_s * 1000)
    output.expected["joined", str(number)].append(f"author {number}: {line}")
    for word in line.split():
        for counts in (output.expected["counts", word], output.expected["windows", f"{word}@{now_s}"]):
            counts.append(str(len(counts) + 1))


def open_transaction(cluster: Cluster, topic: str, write_input: Callable[[], None]) -> None:
    """Write input until a topic has uncommitted records, so that a kill of the application aborts them."""
    with closing(Target(cluster.bootstrap, topic)) as target:

        def is_open() -> bool:
            write_input()
            end, stable = (offsets(target, topic, -1, isolation_level=level)[1] for level in (0, 1))
            return bool(0 <= stable < end)

        target.until(is_open)


def test_streams_counts_windows_and_joins_exactly(cluster: Cluster, streams: list[str], tmp_path: Path) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
    command = [*streams, "session.timeout.ms=6000", "heartbeat.interval.ms=1000"]
    # By default, Streams sends most records just before its commit.
    command += ["commit.interval.ms=1000", "producer.linger.ms=0"]
    with closing(Output(cluster, ["counts", "windows", "joined"], PARTITIONS)) as output:
        write = partial(write_line, producer, output)
        with killed_afterwards([*command, f"state.dir={tmp_path / 'first'}"]) as application:
            kill_each_broker(cluster, partial(output.catch_up, application, write))
            open_transaction(cluster, "counts", write)
        # The same directory means the same transactional id: the new producer fences the old one.
        with killed_afterwards([*command, f"state.dir={tmp_path / 'first'}"]) as application:
            output.catch_up(application, write)
            open_transaction(cluster, "counts", write)
        # With another id, the open transaction must time out.
        with killed_afterwards([*command, f"state.dir={tmp_path / 'second'}"]) as application:
            output.catch_up(application, write)
            output.catch_up(application)
    assert output.received == output.expected


def test_streams_own_group_protocol_is_refused(streams: list[str], tmp_path: Path) -> None:
    command = [*streams, f"state.dir={tmp_path}", "group.protocol=streams"]
    process = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert "does not support the STREAMS group protocol" in process.stderr


def put_connector(url: str, file: Path) -> bool:
    """Return whether the worker has started and taken the connector."""
    settings = {"connector.class": "FileStreamSource", "file": str(file), "topic": "file"}
    # By default a transaction is open for so short a time that no kill would meet it.
    settings |= {"transaction.boundary": "interval", "transaction.boundary.interval.ms": "1500"}
    body = json.dumps(settings | {"exactly.once.support": "required"}).encode()
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{url}/connectors/file/config", body, headers, method="PUT")
    try:
        urllib.request.urlopen(request, timeout=LIMIT_S).close()
    except OSError:
        return False
    return True


def test_a_connect_source_writes_each_line_once(cluster: Cluster, tmp_path: Path) -> None:
    url, file = f"http://127.0.0.1:{free_base_port(1, random.Random()) + 1}", tmp_path / "lines"
    (tmp_path / "worker.properties").write_text(WORKER.format(bootstrap=cluster.bootstrap, url=url))
    command = java(HERE.parent / "tools" / "pom.xml", tmp_path / "jars")
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "org.apache.kafka.connect.cli.ConnectDistributed"]
    command += [str(tmp_path / "worker.properties")]
    with closing(Output(cluster, ["file"], 1)) as output, file.open("w") as source:
        lines = output.expected["file", ""]

        def write() -> None:
            lines.append(f"line {len(lines)}")
            print(lines[-1], file=source, flush=True)

        with killed_afterwards(command) as worker:
            Target.until(lambda: put_connector(url, file))
            kill_each_broker(cluster, partial(output.catch_up, worker, write))
            open_transaction(cluster, "file", write)
        with killed_afterwards(command) as worker:
            output.catch_up(worker, write)
            output.catch_up(worker)
    assert output.received == output.expected
