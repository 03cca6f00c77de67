"""The cluster metadata that a broker sends to clients, and whether it may be outdated."""

from collections.abc import Collection, Mapping

import msgspec

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.kraft.metadata.degradation import Degradation, Reason
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, TopicImage
from ottla.kraft.metadata_cache import Metadata


class AdvertisedMetadata:
    """Provides the newest metadata in the form that clients receive.

    A broker without a lease may be partitioned from the cluster: other brokers may lead its partitions by now, and it
    cannot know which. If it still named itself as their leader, clients would return to it until the partition heals.
    """

    def __init__(self, node_id: int, lease: BrokerLease, metadata: Metadata, clock: ClusterClock) -> None:
        self._node_id = node_id
        self._lease = lease
        self._metadata = metadata
        self._clock = clock
        self._newest = EMPTY_IMAGE
        self._without_own_leaderships = EMPTY_IMAGE

    @property
    def stale(self) -> bool:
        """Return whether another node may have newer metadata."""
        return not self._lease.holds

    @property
    def clocks_off_ms(self) -> Mapping[int, int]:
        """Return the nodes whose clocks are wrong and their offsets; positive means ahead."""
        return self._clock.off_ms

    @property
    def full(self) -> Collection[int]:
        """Return the brokers whose disks are too full for new records."""
        return self._lease.full_brokers

    @property
    def degradations(self) -> list[Degradation]:
        """Return the faults of live brokers, other than full disks."""
        return [fault for fault in self._lease.health.degradations if fault.reason is not Reason.DISK_FULL]

    def is_healthy(self, node_id: int) -> bool:
        """Return whether a broker is neither degraded nor has a damaged replica, as far as the controller knows."""
        health = self._lease.health
        return node_id not in health.damaged and node_id not in health.brokers()

    @property
    def image(self) -> MetadataImage:
        """Return the newest image. While it is stale, partitions that this broker led have no leader."""
        newest = self._metadata.image
        if not self.stale:
            return newest
        if self._newest is not newest:
            self._newest, self._without_own_leaderships = newest, without_leader(newest, self._node_id)
        return self._without_own_leaderships


def without_leader(image: MetadataImage, node_id: int) -> MetadataImage:
    """Return the image with no leader for the partitions that `node_id` leads. Other topics stay the same objects."""
    topics = [_without_leader(topic, node_id) for topic in image.topics_by_id.values()]
    return msgspec.structs.replace(
        image,
        topics_by_id={topic.topic_id: topic for topic in topics},
        topics_by_name={topic.name: topic for topic in topics},
    )


def _without_leader(topic: TopicImage, node_id: int) -> TopicImage:
    if all(partition.leader != node_id for partition in topic.partitions.values()):
        return topic
    partitions = {
        number: msgspec.structs.replace(partition, leader=-1) if partition.leader == node_id else partition
        for number, partition in topic.partitions.items()
    }
    return msgspec.structs.replace(topic, partitions=partitions)
