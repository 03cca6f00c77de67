"""Clients for the topics of a service that use librdkafka, for a cluster without gRPC."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException
from confluent_kafka import TopicPartition as KafkaPartition
from confluent_kafka.admin import AdminClient

from ottla.chaos.apps.ports import Acknowledgement
from ottla.chaos.clients.kafka import (
    LOOKUP_TIMEOUT_S,
    POLL_RECORDS_MAX,
    KafkaWorkloadProducer,
    in_thread,
    look_up_in_thread,
)
from ottla.chaos.clients.ports import POLL_S, ClientSetup
from ottla.chaos.clients.settings import SETTINGS
from ottla.chaos.faults.failover import CONSUMER_CONFIG
from ottla.client.errors import ClientError
from ottla.client.kafka.client import KafkaClient
from ottla.client.records import ConsumerRecord, TopicPartition

PRODUCER_SETTINGS = {"partitioner": "murmur2_random", "socket.timeout.ms": "5000"}
DELIVERY_TIMEOUT_S = 300
"""After a timeout, librdkafka may duplicate other records, which would look like a mistake of the service."""


class KafkaAppProducer:
    """Implements AppProducer."""

    def __init__(self, producer: KafkaWorkloadProducer) -> None:
        self._producer = producer

    async def send_record(
        self, topic: str, key: bytes, value: bytes, headers: Sequence[tuple[str, bytes]]
    ) -> Acknowledgement:
        return partial(self._producer.position_of, self._producer.queue(topic, value, key=key, headers=[*headers]))


class KafkaAppReader:
    """Implements AppReader."""

    def __init__(self, bootstrap: str) -> None:
        connection = SETTINGS | CONSUMER_CONFIG | KafkaClient(bootstrap).librdkafka_settings()
        self._admin = AdminClient(connection)
        # The library requires a group. Without a subscription or a commit, it neither joins nor changes it.
        settings = connection | {
            "group.id": "ottla-chaos",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
        }
        self._consumer = Consumer(settings | {"isolation.level": "read_committed"})
        self._uncommitted = Consumer(settings | {"isolation.level": "read_uncommitted"})
        self._threads = ThreadPoolExecutor(2, "ottla chaos results")
        self._partitions: list[KafkaPartition] = []
        self._positions: dict[TopicPartition, int] = {}

    def close(self) -> None:
        """Wait for running calls, and disconnect. It blocks."""
        self._threads.shutdown()
        self._consumer.close()
        self._uncommitted.close()
        # This client has no method to close it.
        del self._admin

    async def high_watermarks(self, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
        def look_up(partition: TopicPartition) -> int:
            watermarks = self._uncommitted.get_watermark_offsets(KafkaPartition(*partition), LOOKUP_TIMEOUT_S)
            if watermarks is None:
                raise ClientError(f"the end of {partition} was not found within {LOOKUP_TIMEOUT_S} s")
            return int(watermarks[1])

        return await look_up_in_thread(
            self._threads, lambda: {partition: look_up(partition) for partition in partitions}
        )

    def assign(self, offsets: dict[TopicPartition, int]) -> None:
        self._partitions = [KafkaPartition(*partition, offset) for partition, offset in offsets.items()]
        self._consumer.assign(self._partitions)

    async def poll_records(self) -> list[ConsumerRecord]:
        records, self._positions = await in_thread(self._threads, self._poll_available)
        return records

    def _poll_available(self) -> tuple[list[ConsumerRecord], dict[TopicPartition, int]]:
        records: list[ConsumerRecord] = []
        while len(records) < POLL_RECORDS_MAX:
            message: Any = self._consumer.poll(0 if records else POLL_S)
            if message is None or (message.error() and records):
                break
            if message.error():
                raise ClientError(message.error().str())
            location, headers = (message.topic(), message.partition(), message.offset()), tuple(message.headers() or ())
            records.append(ConsumerRecord(*location, message.timestamp()[1], message.key(), message.value(), headers))
        positions = self._consumer.position(self._partitions)
        return records, {TopicPartition(position.topic, position.partition): position.offset for position in positions}

    def position(self, partition: TopicPartition) -> int:
        return self._positions.get(partition, -1)

    async def groups(self) -> list[str]:
        def look_up() -> list[str]:
            listing = self._admin.list_consumer_groups(request_timeout=LOOKUP_TIMEOUT_S).result()
            if listing.errors:
                raise KafkaException(listing.errors[0])
            return [group.group_id for group in listing.valid]

        return await look_up_in_thread(self._threads, look_up)

    async def members(self, group: str) -> set[str]:
        ask = partial(self._admin.describe_consumer_groups, [group], request_timeout=LOOKUP_TIMEOUT_S)
        members = await look_up_in_thread(self._threads, lambda: ask()[group].result().members)
        return {member.member_id for member in members}

    async def committed(self, group: str, partitions: Sequence[TopicPartition]) -> dict[int, int]:
        asked = [ConsumerGroupTopicPartitions(group, [KafkaPartition(*partition) for partition in partitions])]
        ask = partial(self._admin.list_consumer_group_offsets, asked, request_timeout=LOOKUP_TIMEOUT_S)
        commits = await look_up_in_thread(self._threads, lambda: ask()[group].result().topic_partitions)
        return {commit.partition: commit.offset for commit in commits if commit.offset >= 0}


@asynccontextmanager
async def kafka_clients(bootstrap: str) -> AsyncIterator[tuple[KafkaAppProducer, KafkaAppReader]]:
    """Connect a producer and a reader."""
    setup = ClientSetup(
        "kafka", bootstrap, "", 0, producer_config=PRODUCER_SETTINGS, delivery_timeout_s=DELIVERY_TIMEOUT_S
    )
    producer, reader = KafkaWorkloadProducer(setup), KafkaAppReader(bootstrap)
    await producer.connect()
    try:
        yield KafkaAppProducer(producer), reader
    finally:
        await asyncio.gather(producer.disconnect(), asyncio.to_thread(reader.close))
