"""The state of a cluster, read from its brokers in this process."""

from collections.abc import Collection, Sequence

from ottla.client.records import TopicPartition
from ottla.cluster.node.broker import Broker
from ottla.lab.nodes import ClusterState, PartitionInfo


def state_of(brokers: Sequence[Broker], full_disks: Collection[int] = ()) -> ClusterState:
    """Return the cluster state that the broker with the newest metadata has.

    full_disks: nodes that cannot store a vote. They may remain candidates of a term that no other node learns of.
    """
    if not brokers:
        return ClusterState(-1, {})
    newest = max(brokers, key=lambda each: (each.image.term, each.image.offset))
    # A controller that was paused or cut off reports itself until it learns of the newer term.
    latest = max(brokers, key=lambda each: (each.node_id not in full_disks, each.driver.status().term))
    return ClusterState(
        latest.quorum.leader_id(),
        {
            TopicPartition(topic.name, number): PartitionInfo(found.leader, found.isr, found.replicas)
            for topic, number, found in newest.image.partitions()
        },
        frozenset(each.node_id for each in brokers if each.advertised_metadata.stale),
    )
