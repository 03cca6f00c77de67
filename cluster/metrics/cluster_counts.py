"""Counts of the cluster from its metadata. Every node computes the same values."""

from collections.abc import Callable, Collection
from typing import NamedTuple

from ottla.cluster.event_loop.slices import in_slices
from ottla.common.health_rules import out_of_sync, write_obstacle
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.partition_change import effective_min_isr


class ClusterCounts(NamedTuple):
    """Numbers of brokers, topics and partitions, and of those in a bad state."""

    brokers: int = 0
    """Brokers that are not fenced."""
    fenced: int = 0
    http: int = 0
    """Nodes that have an HTTP listener, fenced or not."""
    topics: int = 0
    partitions: int = 0
    offline: int = 0
    not_preferred: int = 0
    under_replicated: int = 0
    under_min: int = 0
    """Partitions with fewer in-sync replicas than min.insync.replicas."""
    unwritable: int = 0
    """Partitions in which a write with acks=all would fail, for whatever reason."""


async def count_cluster(
    image: MetadataImage, min_isr: Callable[[str], int], full_disks: Collection[int] = ()
) -> ClusterCounts:
    """Count brokers and partitions in `image`.

    Args:
        min_isr: Returns a topic's min.insync.replicas.
        full_disks: The nodes whose disks are full.
    """
    partitions = offline = not_preferred = under_replicated = under_min = unwritable = 0
    async for topic, _, partition in in_slices(image.partitions()):
        partitions += 1
        offline += partition.leader < 0
        not_preferred += partition.leader != partition.preferred_leader
        under_replicated += bool(out_of_sync(partition.isr, partition.replicas, partition.adding))
        required = effective_min_isr(min_isr(topic.name), len(partition.replicas))
        under_min += len(partition.isr) < required
        unwritable += bool(write_obstacle(partition.leader, partition.isr, partition.replicas, required, full_disks))
    brokers = image.brokers.values()
    fenced = sum(broker.fenced for broker in brokers)
    return ClusterCounts(
        brokers=len(brokers) - fenced,
        fenced=fenced,
        http=sum(any(name.startswith("HTTP") for name in broker.listeners) for broker in brokers),
        topics=len(image.topics_by_id),
        partitions=partitions,
        offline=offline,
        not_preferred=not_preferred,
        under_replicated=under_replicated,
        under_min=under_min,
        unwritable=unwritable,
    )
