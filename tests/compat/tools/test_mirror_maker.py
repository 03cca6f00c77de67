"""MirrorMaker 2 mirrors two Ottla clusters in both directions."""

import asyncio
import random
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from confluent_kafka.admin._config import ConfigResource
from confluent_kafka.admin._resource import ResourceType
from confluent_kafka.cimpl import NewTopic

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.clients.programs import java
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("java")]

HERE = Path(__file__).parent
RECORDS = 500
PARTITIONS = 2
RETENTION_MS = "7654321"
SETTINGS = {"group.initial.rebalance.delay.ms": "0"}
# -1: as many replicas as each cluster wants.
PROPERTIES = """
clusters = here, there
here.bootstrap.servers = {here}
there.bootstrap.servers = {there}
here->there.enabled = true
there->here.enabled = true
topics = fruit, wine
replication.factor = -1
checkpoints.topic.replication.factor = -1
heartbeats.topic.replication.factor = -1
offset-syncs.topic.replication.factor = -1
offset.storage.replication.factor = -1
status.storage.replication.factor = -1
config.storage.replication.factor = -1
offset.storage.partitions = 1
status.storage.partitions = 1
offset.flush.interval.ms = 1000
refresh.topics.interval.seconds = 1
refresh.groups.interval.seconds = 1
sync.topic.configs.interval.seconds = 1
sync.group.offsets.enabled = true
sync.group.offsets.interval.seconds = 1
emit.checkpoints.interval.seconds = 1
emit.heartbeats.interval.seconds = 1
offset.lag.max = 0
"""


class Side:
    """One of the two clusters, as Kafka's clients see it."""

    def __init__(self, nodes: LocalCluster) -> None:
        self.bootstrap = ",".join(node.kafka for node in nodes.nodes)
        self._settings: dict[str, Any] = {"bootstrap.servers": self.bootstrap, "log_level": 0}
        self.admin = AdminClient(self._settings)

    def fill(self, topic: str, group: str) -> None:
        """Create a topic with a custom retention, write RECORDS records, and commit the end offsets for a group."""
        wanted = NewTopic(topic, PARTITIONS, config={"retention.ms": RETENTION_MS})
        self.admin.create_topics([wanted])[topic].result(LIMIT_S)
        producer = Producer(self._settings)
        for number in range(RECORDS):
            producer.produce(topic, b"%d" % number, b"%d" % number, number % PARTITIONS)
        assert producer.flush(LIMIT_S) == 0
        reader = Consumer({**self._settings, "group.id": group, "enable.auto.commit": False})
        try:
            ends = [TopicPartition(topic, each, RECORDS // PARTITIONS) for each in range(PARTITIONS)]
            reader.commit(offsets=ends, asynchronous=False)
        finally:
            reader.close()

    def records(self, topic: str) -> dict[int, list[bytes | None]]:
        """The first RECORDS of a topic, by partition."""
        found: dict[int, list[bytes | None]] = {each: [] for each in range(PARTITIONS)}
        reader = Consumer({**self._settings, "group.id": "nobody", "enable.auto.commit": False})
        try:
            reader.assign([TopicPartition(topic, each, OFFSET_BEGINNING) for each in found])
            until("records", lambda: _read(reader, found) == RECORDS)
        finally:
            reader.close()
        return found

    def retention(self, topic: str) -> str | None:
        """Return `retention.ms` of a topic, or None if the topic does not exist yet."""
        resource = ConfigResource(ResourceType.TOPIC, topic)
        try:
            found = self.admin.describe_configs([resource])[resource].result(LIMIT_S)
        except KafkaException:
            return None
        return str(found["retention.ms"].value)

    def committed(self, group: str, topic: str) -> list[int]:
        """A group's positions in a topic."""
        asked = ConsumerGroupTopicPartitions(group)
        found = self.admin.list_consumer_group_offsets([asked])[group].result(LIMIT_S)
        return [each.offset for each in found.topic_partitions if each.topic == topic]


def _read(reader: Consumer, found: dict[int, list[bytes | None]]) -> int:
    for each in reader.consume(RECORDS, 0.1):
        assert each.error() is None, each.error()
        partition = each.partition()
        assert partition is not None
        found[partition].append(each.value())
    return sum(map(len, found.values()))


def until(what: str, condition: Callable[[], bool]) -> None:
    """Wait for a condition. Raises AssertionError on a timeout."""
    limit_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < limit_s, f"{what}: not in {LIMIT_S:g} s"
        time.sleep(0.1)


@pytest.fixture
def sides(tmp_path: Path) -> Iterator[tuple[Side, Side]]:
    """Two clusters: three nodes with Ottla's defaults, and a single node with Kafka's."""
    made: list[LocalCluster] = []
    try:
        for number, defaults in ((3, "ottla"), (1, "kafka")):
            port = free_base_port(number, random.Random())
            folder = tmp_path / f"cluster{number}"
            settings = SETTINGS | {"cluster.defaults": defaults}
            made.append(LocalCluster.init(folder, nodes=number, base_port=port, settings=settings))
            asyncio.run(made[-1].up())
        yield Side(made[0]), Side(made[1])
    finally:
        for each in made:
            each.down()


@contextmanager
def mirror_maker(here: Side, there: Side, folder: Path) -> Iterator[None]:
    """Run MirrorMaker; show its output on a failure."""
    command = java(HERE / "pom.xml", folder / "jars")
    settings, said = folder / "mm2.properties", folder / "said"
    settings.write_text(PROPERTIES.format(here=here.bootstrap, there=there.bootstrap))
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    command += ["org.apache.kafka.connect.mirror.MirrorMaker", str(settings)]
    with said.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield
        except BaseException:
            print(said.read_text()[-5000:])
            raise
        finally:
            process.kill()


def test_records_settings_and_positions_arrive_on_the_other_side(sides: tuple[Side, Side], tmp_path: Path) -> None:
    here, there = sides
    here.fill("fruit", "eaters")
    there.fill("wine", "drinkers")
    with mirror_maker(here, there, tmp_path):
        _has_all(there, "here.fruit", "eaters")
        _has_all(here, "there.wine", "drinkers")


def _has_all(side: Side, topic: str, group: str) -> None:
    until(f"{topic} with its settings", lambda: side.retention(topic) == RETENTION_MS)
    values = [b"%d" % number for number in range(RECORDS)]
    assert side.records(topic) == {each: values[each::PARTITIONS] for each in range(PARTITIONS)}
    ends = [RECORDS // PARTITIONS] * PARTITIONS
    until(f"positions of {group}", lambda: side.committed(group, topic) == ends)
