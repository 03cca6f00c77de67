"""Counts the partitions in the metadata: those with a fault, and those of each node."""

from collections import Counter
from functools import partial
from typing import NamedTuple

from ottla.cluster.console.history.observed_node import ObservedNode
from ottla.cluster.console.views.problems import PartitionFaults
from ottla.cluster.console.views.shared_results import SharedResults
from ottla.cluster.event_loop.slices import in_slices
from ottla.common.health_rules import WriteObstacle, out_of_sync, write_obstacle
from ottla.kraft.metadata.image import MetadataImage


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
    """Counts again only when the metadata or the full disks have changed."""

    def __init__(self, node: ObservedNode) -> None:
        self._node = node
        self._results: SharedResults[PartitionTotals] = SharedResults()

    async def count_partitions(self) -> PartitionTotals:
        """Return the counts of this node's newest metadata."""
        image, full_disks = self._node.metadata.image, frozenset(self._node.lease.full_brokers)
        version = image.position, full_disks
        return await self._results.get_result(None, version, partial(self._count, image, full_disks))

    async def _count(self, image: MetadataImage, full_disks: frozenset[int]) -> PartitionTotals:
        offline, under_min, under, shared, full = (Counter[str]() for _ in PartitionFaults._fields)
        faults, hosts = PartitionFaults(offline, under_min, under, shared, full), image.hosts()
        refusing = {
            WriteObstacle.NO_LEADER: offline,
            WriteObstacle.TOO_FEW_IN_SYNC: under_min,
            WriteObstacle.FULL_DISKS: full,
        }
        totals = PartitionTotals(faults, Counter(), Counter(), Counter(), Counter(), Counter())
        async for topic, _, partition in in_slices(image.partitions()):
            totals.led[partition.leader] += 1
            totals.sizes[len(partition.target_replicas)] += 1
            totals.preferred[partition.preferred_leader] += 1
            behind = out_of_sync(partition.isr, partition.replicas, partition.adding)
            for node_id in partition.replicas:
                totals.replicas[node_id] += 1
                totals.out_of_sync[node_id] += node_id in behind
            min_isr = self._node.follower.min_insync_replicas(topic.name)
            if obstacle := write_obstacle(partition.leader, partition.isr, partition.replicas, min_isr, full_disks):
                refusing[obstacle][topic.name] += 1
            elif behind:
                under[topic.name] += 1
            elif hosts.surplus(partition.target_replicas):
                shared[topic.name] += 1
        return totals
