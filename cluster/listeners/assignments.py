"""The assignments in descriptions of groups, which both protocols encode as Kafka's classic consumers do."""

from collections.abc import Iterable
from uuid import UUID

from ottla.cluster.security.authorization.request_access import RequestAccess
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.kraft.metadata.image import MetadataImage
from ottla.wire.consumer_protocol import VERSION, ConsumerProtocolAssignment, SubscribedPartitions, read, write


def encoded_assignment(partitions: Iterable[tuple[UUID, int]], image: MetadataImage) -> bytes:
    """Return partitions in the encoding of Kafka's consumer protocol, without those of deleted topics."""
    topics: dict[str, list[int]] = {}
    for topic_id, number in sorted(partitions):
        topic = image.topics_by_id.get(topic_id)
        if topic is not None:
            topics.setdefault(topic.name, []).append(number)
    return write(
        ConsumerProtocolAssignment(
            assigned_partitions=tuple(
                SubscribedPartitions(topic=name, partitions=tuple(numbers)) for name, numbers in topics.items()
            )
        ),
        VERSION,
    )


async def visible_assignment(access: RequestAccess, encoded: bytes) -> bytes:
    """Return an encoded assignment without the topics that the client may not see."""
    assignment = read(ConsumerProtocolAssignment, encoded)
    assignment.assigned_partitions = await access.visible_items(
        assignment.assigned_partitions, lambda assigned: (TOPIC, assigned.topic)
    )
    return write(assignment, VERSION)
