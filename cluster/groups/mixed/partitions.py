"""Converts partitions between KIP-848's topic ids and the consumer protocol, which uses names."""

from collections.abc import Iterable

from ottla.cluster.groups.consumer.reconciliation import AssignedPartition, Assignment
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.wire.consumer_protocol import ConsumerProtocolAssignment, SubscribedPartitions, version_of, write


def by_topic_id(partitions: Iterable[SubscribedPartitions], topics: TopicsSnapshot) -> Assignment:
    """Return the partitions by topic id, without those of deleted topics."""
    return frozenset(
        AssignedPartition(topic_id, number)
        for entry in partitions
        if (topic_id := topics.topic_id(entry.topic)) is not None
        for number in entry.partitions
    )


def assignment_bytes(partitions: Assignment, topics: TopicsSnapshot, subscription: bytes) -> bytes:
    """Encode a classic member's assignment in its own version, without deleted topics."""
    by_name: dict[str, list[int]] = {}
    for topic_id, number in sorted(partitions):
        name = topics.name(topic_id)
        if name is not None:
            by_name.setdefault(name, []).append(number)
    message = ConsumerProtocolAssignment(
        assigned_partitions=tuple(
            SubscribedPartitions(topic=name, partitions=tuple(numbers)) for name, numbers in by_name.items()
        )
    )
    return write(message, version_of(subscription))
