"""Caches the encoded topics of Metadata responses: after a failover all clients request the same topics at once."""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.errors import ErrorCode
from ottla.kraft.metadata.image import BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage
from ottla.wire.codec import encoded
from ottla.wire.messages.metadata import MetadataResponse, MetadataResponsePartition, MetadataResponseTopic

# Bit n stands for Kafka's AclOperation n: every operation that exists for topics.
TOPIC_OPERATIONS = sum(1 << bit for bit in (3, 4, 5, 6, 7, 8, 10, 11))
ENTRIES_MAX = 20_000
"""Maximum number of entries. A topic has one for each protocol version in use."""


class _CacheKey(NamedTuple):
    name: str
    version: int
    operations: int


class TopicMetadataCache:
    """Keeps the encoded topics until the metadata changes."""

    def __init__(self) -> None:
        self._brokers: Mapping[int, BrokerRegistration] = {}
        self._entries: dict[_CacheKey, tuple[TopicImage, MetadataResponseTopic]] = {}
        self._leaders_of: Mapping[str, TopicImage] = {}
        self._leaders: frozenset[int] = frozenset()

    def topic(self, image: MetadataImage, topic: TopicImage, version: int, operations: int) -> MetadataResponseTopic:
        """Return a topic, encoded for a protocol version, with the bits of the client's authorized `operations`."""
        if self._brokers is not image.brokers or len(self._entries) >= ENTRIES_MAX:
            # The partitions list their offline replicas, so they depend on the brokers.
            self._brokers = image.brokers
            self._entries.clear()
        key = _CacheKey(topic.name, version, operations)
        cached = self._entries.get(key)
        if cached is not None and cached[0] is topic:
            return cached[1]
        message = _topic(image, topic, operations)
        entry = encoded(message, version, version >= MetadataResponse.FLEXIBLE)
        self._entries[key] = topic, entry
        return entry

    def leaders(self, image: MetadataImage) -> frozenset[int]:
        """Return the nodes that lead any partition."""
        if self._leaders_of is not image.topics_by_name:
            self._leaders_of = image.topics_by_name
            self._leaders = frozenset(
                partition.leader for topic in image.topics_by_name.values() for partition in topic.partitions.values()
            )
        return self._leaders


def _topic(image: MetadataImage, topic: TopicImage, operations: int) -> MetadataResponseTopic:
    return MetadataResponseTopic(
        name=topic.name,
        topic_id=topic.topic_id,
        is_internal=topic.name.startswith("__"),
        partitions=tuple(_partition(image, number, topic.partitions[number]) for number in sorted(topic.partitions)),
        topic_authorized_operations=operations,
    )


def _partition(image: MetadataImage, number: int, partition: PartitionRegistration) -> MetadataResponsePartition:
    return MetadataResponsePartition(
        error_code=ErrorCode.NONE if partition.leader >= 0 else ErrorCode.LEADER_NOT_AVAILABLE,
        partition_index=number,
        leader_id=partition.leader,
        leader_epoch=partition.leader_epoch,
        replica_nodes=partition.replicas,
        isr_nodes=partition.isr,
        offline_replicas=offline(image, partition),
    )


def offline(image: MetadataImage, partition: PartitionRegistration) -> tuple[int, ...]:
    """Return the replicas whose brokers are fenced or not registered."""
    brokers = image.brokers
    return tuple(replica for replica in partition.replicas if replica not in brokers or brokers[replica].fenced)
