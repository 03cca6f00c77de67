"""Caches the encoded topics of Metadata responses: after a failover all clients request the same topics at once."""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.errors import ErrorCode
from ottla.kraft.metadata.image import BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage
from ottla.wire.codec import encoded
from ottla.wire.messages.metadata import MetadataResponse, MetadataResponsePartition, MetadataResponseTopic

# Bit n stands for Kafka's AclOperation n: every operation that exists for topics.
TOPIC_OPERATIONS = sum(1 << bit for bit in (3, 4, 5, 6, 7, 8, 10, 11))
KEPT_MAX = 20_000
"""Maximum number of entries. A topic has one for each protocol version in use."""


class _MetadataForm(NamedTuple):
    name: str
    version: int
    operations: int


class TopicMetadataCache:
    """Keeps the encoded topics until the metadata changes."""

    def __init__(self) -> None:
        self._brokers: Mapping[int, BrokerRegistration] = {}
        self._kept: dict[_MetadataForm, tuple[TopicImage, MetadataResponseTopic]] = {}
        self._leaders_of: Mapping[str, TopicImage] = {}
        self._leaders: frozenset[int] = frozenset()

    def topic(self, image: MetadataImage, topic: TopicImage, version: int, operations: int) -> MetadataResponseTopic:
        """Return a topic, encoded for a protocol version. operations: the bits of those that the client may perform."""
        if self._brokers is not image.brokers or len(self._kept) >= KEPT_MAX:
            # The partitions list their offline replicas, so they depend on the brokers.
            self._brokers = image.brokers
            self._kept.clear()
        form = _MetadataForm(topic.name, version, operations)
        kept = self._kept.get(form)
        if kept is not None and kept[0] is topic:
            return kept[1]
        whole = _topic(image, topic, operations)
        entry = encoded(whole, version, version >= MetadataResponse.FLEXIBLE)
        self._kept[form] = topic, entry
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


def _partition(image: MetadataImage, number: int, found: PartitionRegistration) -> MetadataResponsePartition:
    return MetadataResponsePartition(
        error_code=ErrorCode.NONE if found.leader >= 0 else ErrorCode.LEADER_NOT_AVAILABLE,
        partition_index=number,
        leader_id=found.leader,
        leader_epoch=found.leader_epoch,
        replica_nodes=found.replicas,
        isr_nodes=found.isr,
        offline_replicas=offline(image, found),
    )


def offline(image: MetadataImage, found: PartitionRegistration) -> tuple[int, ...]:
    """Return the replicas whose brokers are fenced or not registered."""
    brokers = image.brokers
    return tuple(each for each in found.replicas if each not in brokers or brokers[each].fenced)
