"""Topics, records and groups of a test cluster, handled with Ottla's own clients. Runs on the cluster's event loop."""

import asyncio
import time
from collections.abc import Collection, Mapping, Sequence

from ottla.client.admin import Admin
from ottla.client.channels import brokers
from ottla.client.consumer import Consumer
from ottla.client.errors import BrokerError, raise_error, suppress_codes
from ottla.client.group_description import GroupDescription
from ottla.client.group_diagnosis import diagnose
from ottla.client.group_survey import bounds, survey
from ottla.client.json_records import JsonRecord
from ottla.client.producer import Producer
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.errors import ErrorCode
from ottla.test_cluster.topics import DIAGNOSIS_S, too_few
from ottla.test_cluster.waiting import ConditionWait

POLL_S = 0.1


class Clients:
    """A TopicClient that uses Ottla's own clients. They connect when they are first needed."""

    def __init__(self, bootstrap: BootstrapOrConfig) -> None:
        self._bootstrap = bootstrap
        self._admin: Admin | None = None
        self._producer: Producer | None = None
        self._starting = asyncio.Lock()

    @property
    def admin(self) -> Admin:
        """Return the administration client, for operations that this class does not offer."""
        if self._admin is None:
            with brokers():
                self._admin = Admin(self._bootstrap)
        return self._admin

    async def close(self) -> None:
        """Close all connections."""
        if self._producer is not None:
            await self._producer.stop()
        if self._admin is not None:
            await self._admin.close()

    async def create_topic(self, name: str, partitions: int, replicas: int, configs: Mapping[str, str]) -> None:
        """Create a topic. Raises BrokerError when it exists already or the settings are invalid."""
        await self.admin.create_topic(name, partitions=partitions, replication_factor=replicas, configs=configs)

    async def send(self, records: Sequence[JsonRecord]) -> None:
        """Send records, and wait until all in-sync replicas have them. Raises the error of the first that failed."""
        producer = await self._started_producer()
        deliveries = [
            await producer.send(
                record.topic,
                record.value,
                key=record.key,
                partition=record.partition,
                headers=record.headers,
                timestamp_ms=record.timestamp_ms,
            )
            for record in records
        ]
        for delivery in deliveries:
            await delivery

    async def read(self, topic: str, count: int | None, timeout_s: float) -> list[ConsumerRecord]:
        """Return the first `count` records of a topic, or all current ones for None, in order within each partition.

        Raises TimedOutError, which says how many records arrived.
        """
        records: list[ConsumerRecord] = []
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        with brokers():
            reader = Consumer(self._bootstrap, resolve_claim_checks=False)
        async with reader as consumer:
            partitions = await (_wait_for_topic(consumer, topic, timeout_s) if count else consumer.partitions_of(topic))
            ends = (await bounds(self.admin, partitions))[1] if count is None else {}
            consumer.assign(partitions)
            while (
                len(records) < count
                if count is not None
                else any((consumer.position(partition) or 0) < end for partition, end in ends.items())
            ):
                if loop.time() > deadline_s:
                    raise too_few(topic, count, records, timeout_s)
                max_records = 500 if count is None else count - len(records)
                records += await consumer.poll(POLL_S, max_records=max_records)
        return records

    async def group(self, group_id: str) -> GroupDescription | None:
        """Describe a group. Returns None when no group has that name."""
        with suppress_codes(ErrorCode.GROUP_ID_NOT_FOUND):
            return await survey(self.admin, group_id, time.time_ns() // 1_000_000)
        return None

    async def diagnosis(self, named: Collection[str], prefix: str) -> dict[str, list[str]]:
        """Diagnose the named groups, and all groups that read a topic whose name begins with `prefix`."""
        diagnoses = {}
        async with asyncio.timeout(DIAGNOSIS_S):
            for listed in await self.admin.groups():
                facts = await self.group(listed.group_id)
                if facts is None:
                    continue
                reads = any(partition.topic_partition.topic.startswith(prefix) for partition in facts.partitions)
                if facts.group_id in named or reads:
                    diagnoses[facts.group_id] = diagnose(facts)
        return diagnoses

    async def move_leader(self, partition: TopicPartition, node: int, replicas: Collection[int]) -> None:
        """Make a replica the preferred leader and elect it. Raises BrokerError."""
        order = [node, *(replica for replica in replicas if replica != node)]
        await self.admin.reassign(*partition, order)
        for elected in await self.admin.elect_leaders([partition]):
            with suppress_codes(ErrorCode.ELECTION_NOT_NEEDED):
                raise_error(elected)

    async def _started_producer(self) -> Producer:
        async with self._starting:
            if self._producer is None:
                with brokers():
                    producer = Producer(self._bootstrap, linger_ms=0, keep_ottla_headers=True)
                self._producer = await producer.start()
            return self._producer


async def _wait_for_topic(consumer: Consumer, topic: str, timeout_s: float) -> list[TopicPartition]:
    """Return the partitions of a topic that the code under test may still create, such as that of its dead letters."""
    wait = ConditionWait(f"the topic {topic} exists", timeout_s)
    while True:
        try:
            return await consumer.partitions_of(topic)
        except BrokerError as error:
            if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            wait.record_obstacle(str(error))
        await asyncio.sleep(wait.pause_s)
