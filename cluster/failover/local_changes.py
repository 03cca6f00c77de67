"""The changes that a new metadata image requires on this broker: a pure difference of two images.

Model: Kafka's LocalReplicaChanges.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple
from uuid import UUID

import msgspec

from ottla.cluster.replication.partition import TopicIdPartition
from ottla.kraft.metadata.image import MetadataImage, MetadataPosition, PartitionRegistration, TopicImage


class LocalReplica(NamedTuple):
    """A replica on this broker, as described by the image."""

    identity: TopicIdPartition
    topic: str
    registration: PartitionRegistration


class LocalChanges(msgspec.Struct):
    """The actions that a metadata change requires on this broker."""

    leaders: list[LocalReplica] = msgspec.field(default_factory=list)
    """Replicas that start a leader epoch as leaders, or are new here."""
    followers: list[LocalReplica] = msgspec.field(default_factory=list)
    """Replicas that start a leader epoch as followers, or are new here."""
    updated: list[LocalReplica] = msgspec.field(default_factory=list)
    """Replicas that this broker still leads in the same leader epoch, with a new ISR or assignment."""
    removed: list[TopicIdPartition] = msgspec.field(default_factory=list)
    """Replicas that are no longer assigned here."""
    deleted: list[TopicIdPartition] = msgspec.field(default_factory=list)
    """Replicas of deleted topics."""
    stray: list[TopicIdPartition] = msgspec.field(default_factory=list)
    """Replicas that were never removed, but are missing because part of the metadata was lost. Their logs stay."""

    def __bool__(self) -> bool:
        """Return whether there is anything to do."""
        return any(getattr(self, name) for name in self.__struct_fields__)


def local_changes(old: MetadataImage, new: MetadataImage, node_id: int) -> LocalChanges:
    """Return the actions for `node_id` between two images. Unchanged topics are the same objects and are skipped."""
    changes = LocalChanges()
    if old.topics_by_id is new.topics_by_id:
        return changes
    for topic_id, topic in new.topics_by_id.items():
        before = old.topics_by_id.get(topic_id)
        if before is not topic:
            _topic_changes(changes, topic_id, before, topic, node_id)
    for topic_id, topic in old.topics_by_id.items():
        if topic_id not in new.topics_by_id:
            changes.deleted.extend(_local_partitions(topic_id, topic, node_id))
    if not new.continues(old.position):
        changes.stray = [*changes.removed, *changes.deleted]
        changes.removed, changes.deleted = [], []
    return changes


def unassigned_logs(
    logs: Iterable[TopicIdPartition], image: MetadataImage, node_id: int, applied: MetadataPosition | None
) -> LocalChanges:
    """Decide at startup whether to delete or keep logs on the disk of `node_id` that `image` does not assign to it.

    `applied` is the position up to which the node had applied the metadata log, None when unknown. If `image`
    continues that log, the partition was deleted or moved while the node was down. Otherwise the metadata that listed
    it may have been lost.
    """
    changes = LocalChanges()
    unassigned = changes.stray
    if applied is not None and image.continues(applied):
        unassigned = changes.removed
    for identity in logs:
        partition = image.partition(*identity)
        if partition is None or node_id not in partition.replicas:
            unassigned.append(identity)
    return changes


def _topic_changes(
    changes: LocalChanges, topic_id: UUID, before: TopicImage | None, topic: TopicImage, node_id: int
) -> None:
    for number, registration in topic.partitions.items():
        previous = before.partitions.get(number) if before is not None else None
        if previous is registration:
            continue
        identity = TopicIdPartition(topic_id, number)
        if node_id not in registration.replicas:
            if previous is not None and node_id in previous.replicas:
                changes.removed.append(identity)
            continue
        replica = LocalReplica(identity, topic.name, registration)
        same_epoch = (
            previous is not None and node_id in previous.replicas and previous.leader_epoch == registration.leader_epoch
        )
        if registration.leader == node_id:
            (changes.updated if same_epoch else changes.leaders).append(replica)
        elif not same_epoch:
            changes.followers.append(replica)


def _local_partitions(topic_id: UUID, topic: TopicImage, node_id: int) -> Iterator[TopicIdPartition]:
    for number, registration in topic.partitions.items():
        if node_id in registration.replicas:
            yield TopicIdPartition(topic_id, number)
