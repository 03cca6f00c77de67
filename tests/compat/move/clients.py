"""The programs of a user who moves between clusters. They share no code with the script that checks the copy."""

from collections.abc import Mapping
from contextlib import closing
from typing import Any, NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    OFFSET_STORED,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from confluent_kafka.admin._acl import AclBinding, AclBindingFilter, AclOperation, AclPermissionType
from confluent_kafka.admin._config import ConfigResource
from confluent_kafka.admin._resource import ResourcePatternType, ResourceType
from confluent_kafka.cimpl import NewTopic

from tests.support.security_page import until
from tests.support.timeouts import LIMIT_S


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: Any
    timestamp_ms: int


class Clients:
    """Kafka's clients for one cluster, with the settings of librdkafka."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._settings: dict[str, Any] = {**settings, "log_level": 0}
        self.admin = AdminClient(self._settings)

    def create(self, topic: str, partitions: int = 1, settings: Mapping[str, str] | None = None) -> None:
        self.admin.create_topics([NewTopic(topic, partitions, config=dict(settings or {}))])[topic].result(LIMIT_S)
        until(lambda: topic in self.topics())

    def delete(self, *topics: str) -> None:
        for deletion in self.admin.delete_topics(list(topics)).values():
            deletion.result(LIMIT_S)
        until(lambda: self.topics().keys().isdisjoint(topics))

    def topics(self) -> dict[str, int]:
        """Return the numbers of partitions, without the cluster's internal topics."""
        topics = self.admin.list_topics(timeout=LIMIT_S).topics
        return {name: len(topic.partitions) for name, topic in topics.items() if not name.startswith("__")}

    def setting(self, topic: str, key: str) -> str:
        (settings,) = self.admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
        return str(settings.result(LIMIT_S)[key].value)

    def acls(self) -> list[AclBinding]:
        name: Any = None
        every_acl = AclBindingFilter(
            ResourceType.ANY, name, ResourcePatternType.ANY, name, name, AclOperation.ANY, AclPermissionType.ANY
        )
        return sorted(self.admin.describe_acls(every_acl).result(LIMIT_S))

    def producer(self, settings: Mapping[str, str] | None = None) -> Producer:
        return Producer(
            {**self._settings, "message.max.bytes": 8 << 20, "compression.type": "zstd", **(settings or {})}
        )

    def send(self, topic: str, *values: bytes | None, key: bytes | None = None, **fields: Any) -> None:
        producer, errors = self.producer({"enable.idempotence": "true"}), []
        for value in values:
            producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error), **fields)
        producer.flush(LIMIT_S)
        assert errors == [None] * len(values)

    def commit(self, group: str, topic: str, offsets: Mapping[int, int]) -> None:
        partitions = [TopicPartition(topic, partition, offset) for partition, offset in offsets.items()]
        # Unlike the admin client, a consumer waits for a coordinator that is still loading.
        with closing(Consumer({**self._settings, "group.id": group, "enable.auto.commit": False})) as consumer:
            consumer.commit(offsets=partitions, asynchronous=False)
        assert self.committed(group).items() >= {((topic, number), offset) for number, offset in offsets.items()}

    def committed(self, group: str) -> dict[tuple[str, int], int]:
        result = self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(LIMIT_S)
        return {(entry.topic, entry.partition): entry.offset for entry in result.topic_partitions}

    def read(
        self, topic: str, partition: int, group: str = "", isolation_level: str = "read_committed"
    ) -> list[Record]:
        """Read to the end. A group begins at its offset or, like most clients, at the end if it has none."""
        settings = {"group.id": group or "reader", "enable.auto.commit": False, "enable.partition.eof": True}
        consumer = Consumer({**self._settings, **settings, "isolation.level": isolation_level})
        records: list[Record] = []
        try:
            consumer.assign([TopicPartition(topic, partition, OFFSET_STORED if group else OFFSET_BEGINNING)])
            while True:
                message = consumer.poll(LIMIT_S)
                assert message is not None
                if error := message.error():
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    return records
                records.append(Record(message.key(), message.value(), message.headers(), message.timestamp()[1]))
        finally:
            consumer.close()
