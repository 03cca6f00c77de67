"""Counts the partitions in the metadata: those with a fault, and those of each node."""

from collections import Counter
from functools import partial
from typing import NamedTuple

from ottla.cluster.console.history.observed_node import ObservedNode
from ottla.cluster.console.views.problems import PartitionFaults
from ottla.cluster.console.views.shared_results import SharedResults
from ottla.cluster.event_loop.slices import in_slices
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.partition_change import effective_min_isr


class PartitionTotals(NamedTuple):
    """The counts of one image. `led`, `preferred`, `replicas` and `out_of_sync` count partitions by node."""

    faults: PartitionFaults
    led: Counter[int]
    preferred: Counter[int]
    replicas: Counter[int]
    out_of_sync: Counter[int]
    sizes: Counter[int]
    """The number of partitions by replication factor."""


class PartitionCensus:
    """Counts again only when the metadata has changed."""

    def __init__(self, node: ObservedNode) -> None:
        self._node = node
        self._results: SharedResults[PartitionTotals] = SharedResults()

    async def count_partitions(self) -> PartitionTotals:
        """Return the counts of this node's newest metadata."""
        image = self._node.metadata.image
        return await self._results.get_result(None, image.position, partial(self._count, image))

    async def _count(self, image: MetadataImage) -> PartitionTotals:
        offline, under_min, under, shared = Counter[str](), Counter[str](), Counter[str](), Counter[str]()
        faults, hosts = PartitionFaults(offline, under_min, under, shared), image.hosts()
        totals = PartitionTotals(faults, Counter(), Counter(), Counter(), Counter(), Counter())
        async for topic, _, partition in in_slices(image.partitions(), 50):
            totals.led[partition.leader] += 1
            totals.sizes[len(partition.target_replicas)] += 1
            totals.preferred[partition.preferred_leader] += 1
            for node_id in partition.replicas:
                totals.replicas[node_id] += 1
                totals.out_of_sync[node_id] += node_id not in partition.isr
            if partition.leader < 0:
                offline[topic.name] += 1
            elif len(partition.isr) < len(partition.replicas) - len(partition.adding):
                min_isr = effective_min_isr(
                    self._node.follower.min_insync_replicas(topic.name), len(partition.replicas)
                )
                (under_min if len(partition.isr) < min_isr else under)[topic.name] += 1
            elif hosts.surplus(partition.target_replicas):
                shared[topic.name] += 1
        return totals
