"""Partitions of an external cluster: their offsets, and how to send and read records."""

import asyncio
import random
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

import confluent_kafka
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer

from ottla.client.errors import ClientError, NoBrokerError, NoPartitionError
from ottla.client.json_records import JsonRecord
from ottla.client.kafka.admin import LATEST, KafkaAdmin
from ottla.client.kafka.client import REQUEST_TIMEOUT_S
from ottla.client.kafka.errors import broker_error, raise_for_code, retry_while_unavailable
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.errors import ErrorCode
from ottla.records.key_partition import partition_for_key
from ottla.test_cluster.nodes import PartitionInfo
from ottla.test_cluster.outside.nodes import partition_states
from ottla.test_cluster.topics import too_few

POLL_S = 0.02
MAX_POLL_RECORDS = 10_000
PRODUCER = {
    # Records of one partition stay in order when a request is repeated.
    "max.in.flight.requests.per.connection": 1,
    "linger.ms": 0,
    # A refresh of the metadata must not create a deleted topic again.
    "allow.auto.create.topics": False,
    "message.timeout.ms": 60_000,
    # The broker's limit applies, and `seed` may send any number of records.
    "message.max.bytes": 1_000_000_000,
    "queue.buffering.max.messages": 0,
}
CONSUMER = {
    "group.id": "ottla-outside",
    "enable.auto.commit": False,
    "enable.partition.eof": True,
    "isolation.level": "read_committed",
    "fetch.wait.max.ms": 100,
}


def refusal(error: KafkaError, subject: str) -> ClientError:
    """Return BrokerError for an error of a broker, and NoBrokerError for one of librdkafka itself."""
    if error.code() < ErrorCode.UNKNOWN_SERVER_ERROR:
        return NoBrokerError(f"{subject}: {error.str()}")
    return broker_error(error.code(), error.str(), subject)


class Partitions:
    """Sends and reads records. Raises BrokerError if a broker refuses a request."""

    def __init__(self, admin: KafkaAdmin) -> None:
        self._admin = admin
        # Calls raise their errors, so librdkafka does not print them, too.
        settings = {**admin.librdkafka_settings(), "socket.timeout.ms": int(REQUEST_TIMEOUT_S * 1000), "log_level": 0}
        self._settings = settings
        """The settings that all librdkafka clients share, such as the bootstrap addresses."""
        self._producer = Producer({**settings, **PRODUCER})
        self._rng = random.Random()

    async def close(self) -> None:
        """Drop the records that are not sent yet, and close the producer."""
        self._producer.purge()
        await asyncio.to_thread(self._producer.close)

    async def of(self, topics: Sequence[str]) -> dict[TopicPartition, PartitionInfo]:
        """Return the partitions of topics. All of the topics must exist."""

        async def attempt() -> dict[TopicPartition, PartitionInfo]:
            metadata = await self._admin.refresh_metadata(topics)
            for topic in metadata.topics:
                raise_for_code(topic.error_code, None, f"topic {topic.name}")
            return partition_states(metadata)

        return await retry_while_unavailable(attempt)

    async def _ends(self, topic: str) -> dict[TopicPartition, int]:
        partitions = await self.of([topic])
        return await self._admin.offsets({key: state.leader for key, state in partitions.items()}, LATEST)

    async def send(self, records: Iterable[JsonRecord]) -> None:
        """Send records, and wait until all in-sync replicas have them.

        Records without a key go to one random partition of their topic.
        """
        batch = list(records)
        partitions = await self.of(sorted({partition.topic for partition in batch}))
        counts = Counter(record.topic for record in partitions)
        keyless = {topic: self._rng.randrange(count) for topic, count in counts.items()}
        reports: list[ClientError | None] = []

        def report(error: KafkaError | None, record: Any) -> None:
            reports.append(None if error is None else refusal(error, f"{record.topic()}-{record.partition()}"))

        for partition in batch:
            number = partition.partition
            if number is None:
                number = (
                    keyless[partition.topic]
                    if partition.key is None
                    else partition_for_key(partition.key, counts[partition.topic])
                )
            if (partition.topic, number) not in partitions:
                raise NoPartitionError(f"there is no partition {number} of topic {partition.topic!r}")
            self._producer.produce(
                partition.topic,
                partition.value,
                partition.key,
                number,
                on_delivery=report,
                timestamp=partition.timestamp_ms or 0,
                headers=list(partition.headers),
            )
        while len(reports) < len(batch):
            await asyncio.to_thread(self._producer.poll, POLL_S)
        if failure := next(filter(None, reports), None):
            raise failure

    async def read(self, topic: str, count: int | None, timeout_s: float) -> list[ConsumerRecord]:
        """Return records as TopicClient.read does."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        partitions = await self.of([topic])
        assignment = [confluent_kafka.TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions]
        records: list[ConsumerRecord] = []
        consumer = Consumer({**self._settings, **CONSUMER})
        try:
            for partition in assignment:
                await _find_leader(consumer, partition)
            latest = await retry_while_unavailable(lambda: self._ends(topic))
            ends = {topic_partition.partition: end for topic_partition, end in latest.items()}
            unfinished = {partition for partition, end in ends.items() if end}
            consumer.assign(assignment)
            while unfinished if count is None else len(records) < count:
                if loop.time() > deadline_s:
                    raise too_few(topic, count, records, timeout_s)
                messages: list[Any] = await asyncio.to_thread(consumer.consume, MAX_POLL_RECORDS, POLL_S)
                for message in messages:
                    error = message.error()
                    if error is None:
                        records.append(_record(message))
                    elif error.code() > 0:
                        raise refusal(error, topic)
                    # If the last offset is that of a transaction marker, only the end-of-partition event has it.
                    if message.offset() + (error is None) >= ends[message.partition()]:
                        unfinished.discard(message.partition())
        finally:
            await asyncio.to_thread(consumer.close)
        return records[:count]


async def _find_leader(consumer: Consumer, topic_partition: confluent_kafka.TopicPartition) -> None:
    """Make the consumer find a partition's leader. Without that, `assign` would take half a second."""

    async def attempt() -> None:
        try:
            await asyncio.to_thread(consumer.get_watermark_offsets, topic_partition, REQUEST_TIMEOUT_S)
        except KafkaException as error:
            raise refusal(error.args[0], f"{topic_partition.topic}-{topic_partition.partition}") from None

    await retry_while_unavailable(attempt)


def _record(message: Any) -> ConsumerRecord:
    location = message.topic(), message.partition(), message.offset(), message.timestamp()[1]
    return ConsumerRecord(*location, message.key(), message.value(), tuple(message.headers() or ()))
