"""A chaos test looks offsets up right after a fault, when librdkafka may still ask the former leader or coordinator."""

from contextlib import closing
from unittest.mock import Mock, patch

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka import TopicPartition as KafkaPartition

from ottla.chaos.apps.kafka import KafkaAppReader
from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition

PARTITION = TopicPartition("t", 0)


async def test_a_lookup_is_repeated_only_after_a_retriable_error() -> None:
    with (
        patch("ottla.chaos.apps.kafka.Consumer") as consumer,
        patch("ottla.chaos.apps.kafka.AdminClient") as admin,
        closing(KafkaAppReader("127.0.0.1:1")) as reader,
    ):
        admin().list_consumer_group_offsets()["g"].result.side_effect = [
            KafkaException(KafkaError(KafkaError.NOT_COORDINATOR)),
            Mock(topic_partitions=[KafkaPartition("t", 0, 7)]),
            KafkaException(KafkaError(KafkaError.GROUP_AUTHORIZATION_FAILED)),
        ]
        moved = KafkaException(KafkaError(KafkaError.NOT_LEADER_FOR_PARTITION))
        consumer().get_watermark_offsets.side_effect = [moved, (0, 9)]
        assert await reader.committed("g", [PARTITION]) == {0: 7}
        assert await reader.high_watermarks([PARTITION]) == {PARTITION: 9}
        with pytest.raises(ClientError, match="GROUP_AUTHORIZATION_FAILED"):
            await reader.committed("g", [PARTITION])
