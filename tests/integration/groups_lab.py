"""Group members on both listeners, and a record of their reads."""

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import confluent_kafka
from kafka import KafkaConsumer
from kafka.coordinator.assignors.range import RangePartitionAssignor

from ottla import Admin, BrokerError, Consumer, ConsumerRecord, ErrorCode, Producer, TopicPartition
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.integration.node_logs import assert_quiet
from tests.support.timeouts import LIMIT_S

SETTINGS = {"group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "500"}
MEMBER: dict[str, Any] = {"session_timeout_ms": 20_000, "heartbeat_interval_ms": 200, "metadata_max_age_ms": 500}


def quick_cluster(folder: Path, settings: dict[str, str] | None = None) -> Iterator[LocalCluster]:
    """Three nodes whose groups rebalance without delay."""
    made = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()), settings=SETTINGS | (settings or {}))
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()
        assert_quiet(node.log for node in made.nodes)


class Member:
    """An SDK consumer that reads until it is told to stop."""

    def __init__(self, bootstrap: str, group: str, topics: Any, **settings: Any) -> None:
        self.consumer = Consumer(bootstrap, group_id=group, **(MEMBER | settings))
        self.read: list[ConsumerRecord] = []
        self.told: list[tuple[str, list[int]]] = []
        self.refused: list[ErrorCode] = []
        self._topics = topics

    def on_assigned(self, partitions: Sequence[TopicPartition]) -> None:
        """A synchronous callback."""
        self.told.append(("assigned", sorted(each.partition for each in partitions)))

    async def on_revoked(self, partitions: Sequence[TopicPartition]) -> None:
        """An asynchronous callback."""
        await asyncio.sleep(0)
        self.told.append(("revoked", sorted(each.partition for each in partitions)))

    @property
    def partitions(self) -> set[int]:
        """Its current assignment."""
        return {each.partition for each in self.consumer.assignment}

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Member]:
        """Poll in the background."""
        async with self.consumer, asyncio.TaskGroup() as tasks:
            await self.consumer.subscribe(self._topics, listener=self)
            polling = tasks.create_task(self._poll())
            try:
                yield self
            finally:
                polling.cancel()

    async def _poll(self) -> None:
        try:
            while True:
                self.read += await self.consumer.poll(0.2)
        except BrokerError as error:
            self.refused.append(error.code)


class _PollsInThread:
    @asynccontextmanager
    async def running(self):
        """Poll in a thread."""
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(asyncio.to_thread(self._run, stop))
            try:
                yield self
            finally:
                stop.set()


class KafkaMember(_PollsInThread):
    """A librdkafka consumer that reads over the Kafka protocol until it is told to stop."""

    def __init__(self, cluster: LocalCluster, group: str, topic: str, **settings: Any) -> None:
        self.read: list[tuple[int, int]] = []
        self.partitions: set[int] = set()
        self._topic = topic
        self._settings = {
            "bootstrap.servers": ",".join(node.kafka for node in cluster.nodes),
            "group.id": group,
            "auto.offset.reset": "earliest",
            "session.timeout.ms": 20_000,
            "heartbeat.interval.ms": 200,
            **settings,
        }

    def _run(self, stop: asyncio.Event) -> None:
        consumer = confluent_kafka.Consumer(self._settings)
        consumer.subscribe([self._topic])
        try:
            while not stop.is_set():
                message = consumer.poll(0.1)
                self.partitions = {each.partition for each in consumer.assignment()}
                if message is not None and message.error() is None:
                    self.read.append((message.partition(), message.offset()))
        finally:
            consumer.close()


class KafkaPythonMember(_PollsInThread):
    """A kafka-python consumer that reads until it is told to stop."""

    def __init__(self, cluster: LocalCluster, group: str, topic: str, *ignored: type[Exception]) -> None:
        """ignored: errors after which it polls again."""
        self._ignored = ignored
        self.read: list[tuple[int, int]] = []
        self.partitions: set[int] = set()
        self._topic = topic
        self._settings: dict[str, Any] = {
            "bootstrap_servers": [node.kafka for node in cluster.nodes],
            "group_id": group,
            "auto_offset_reset": "earliest",
            "session_timeout_ms": 20_000,
            "heartbeat_interval_ms": 200,
            "request_timeout_ms": 60_000,
            "partition_assignment_strategy": [RangePartitionAssignor],
        }

    def _run(self, stop: asyncio.Event) -> None:
        consumer = KafkaConsumer(self._topic, **self._settings)
        try:
            while not stop.is_set():
                try:
                    polled = consumer.poll(timeout_ms=1000)
                except self._ignored:
                    continue
                self.partitions = {where.partition for where in consumer.assignment()}
                for where, records in polled.items():
                    self.read += [(where.partition, each.offset) for each in records]
        finally:
            consumer.close()


async def until(true: Callable[[], bool], what: str) -> None:
    """Poll a condition for which there is no event to wait on."""
    try:
        async with asyncio.timeout(LIMIT_S):
            while not true():  # noqa: ASYNC110 - other processes tell nothing
                await asyncio.sleep(0.05)
    except TimeoutError:
        raise AssertionError(f"not within {LIMIT_S:g} s: {what}") from None


async def filled(cluster: LocalCluster, admin: Admin, topic: str, *, partitions: int, records: int) -> None:
    """Create a topic with numbered records, spread evenly over its partitions."""
    await admin.create_topic(topic, partitions=partitions, replication_factor=3)
    await send(cluster, topic, range(records), partitions)


async def send(cluster: LocalCluster, topic: str, numbers: Sequence[int], partitions: int) -> None:
    """Send numbered records to the partitions round-robin."""
    async with Producer(cluster.bootstrap) as producer:
        for number in numbers:
            await producer.send(topic, b"%d" % number, partition=number % partitions)


def twice(places: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the duplicate reads."""
    return [place for place, count in Counter(places).items() if count > 1]


def places(records: Sequence[ConsumerRecord]) -> list[tuple[int, int]]:
    """Return (partition, offset) of each record."""
    return [(each.partition, each.offset) for each in records]
