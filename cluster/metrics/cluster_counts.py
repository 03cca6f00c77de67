"""Counts of the cluster from its metadata. Every node computes the same values."""

from collections.abc import Callable
from typing import NamedTuple

from ottla.cluster.event_loop.slices import in_slices
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.partition_change import effective_min_isr


class ClusterCounts(NamedTuple):
    """Numbers of brokers, topics and partitions, and of those in a bad state.

    brokers: those that are not fenced. http: nodes that have an HTTP listener, fenced or not. under_min: partitions
    with fewer in-sync replicas than min.insync.replicas.
    """

    brokers: int = 0
    fenced: int = 0
    http: int = 0
    topics: int = 0
    partitions: int = 0
    offline: int = 0
    not_preferred: int = 0
    under_replicated: int = 0
    under_min: int = 0


async def count_cluster(image: MetadataImage, min_isr: Callable[[str], int]) -> ClusterCounts:
    """Count brokers and partitions in `image`. min_isr: returns a topic's min.insync.replicas."""
    partitions = offline = not_preferred = under_replicated = under_min = 0
    async for topic, _, each in in_slices(image.partitions()):
        partitions += 1
        offline += each.leader < 0
        not_preferred += each.leader != each.preferred_leader
        if len(each.isr) < len(each.replicas):
            under_replicated += 1
            least = effective_min_isr(min_isr(topic.name), len(each.replicas))
            under_min += len(each.isr) < least
    brokers = image.brokers.values()
    fenced = sum(each.fenced for each in brokers)
    return ClusterCounts(
        len(brokers) - fenced,
        fenced,
        sum(any(name.startswith("HTTP") for name in each.listeners) for each in brokers),
        len(image.topics_by_id),
        partitions,
        offline,
        not_preferred,
        under_replicated,
        under_min,
    )
