"""Decodes the subscriptions and assignments that members of classic groups exchange. No I/O."""

from collections.abc import Iterable

from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition
from ottla.wire.consumer_protocol import (
    PROTOCOL_TYPE,
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    SubscribedPartitions,
    read,
)
from ottla.wire.errors import WireError
from ottla.wire.schema import KafkaMessage


def decode_subscription(data: bytes) -> ConsumerProtocolSubscription:
    """Decode a subscription. Raises ClientError for invalid bytes."""
    return _read(ConsumerProtocolSubscription, data)


def decode_assignment(data: bytes) -> tuple[TopicPartition, ...]:
    """Decode an assignment. Empty bytes mean no partitions. Raises ClientError for invalid bytes."""
    return _flat(_read(ConsumerProtocolAssignment, data).assigned_partitions) if data else ()


def read_partitions(protocol_type: str, assignment: bytes) -> tuple[TopicPartition, ...]:
    """Return a member's partitions. Returns none for other protocols than the consumer's, and for invalid bytes."""
    if protocol_type != PROTOCOL_TYPE:
        return ()
    try:
        return decode_assignment(assignment)
    except ClientError:
        return ()


def _read[M: KafkaMessage](kind: type[M], data: bytes) -> M:
    try:
        return read(kind, data)
    except WireError as error:
        raise ClientError(f"a member of the group sent invalid data: {error}") from None


def _flat(topics: Iterable[SubscribedPartitions]) -> tuple[TopicPartition, ...]:
    return tuple(TopicPartition(topic.topic, index) for topic in topics for index in topic.partitions)
