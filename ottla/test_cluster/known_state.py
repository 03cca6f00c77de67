"""The state of a cluster, read from its brokers in this process."""

from collections.abc import Collection, Sequence

from ottla.client.records import TopicPartition
from ottla.cluster.node.broker import Broker
from ottla.test_cluster.nodes import ClusterState, PartitionInfo


def state_of(brokers: Sequence[Broker], full_disks: Collection[int] = ()) -> ClusterState:
    """Return the cluster state that the broker with the newest metadata has.

    Nodes with `full_disks` cannot store a vote, so they may remain candidates of a term that no other node learns of.
    """
    if not brokers:
        return ClusterState(-1, {})
    newest = max(brokers, key=lambda broker: (broker.image.term, broker.image.offset))
    # A controller that was paused or cut off reports itself until it learns of the newer term.
    latest = max(brokers, key=lambda broker: (broker.node_id not in full_disks, broker.driver.status().term))
    controller_id = latest.quorum.leader_id()
    degraded = {node_id for broker in brokers for node_id in broker.lease.health.affected()}
    for broker in brokers:
        if broker.node_id == controller_id:
            degraded |= broker.health_watch.suspects(broker.image)
    return ClusterState(
        controller_id,
        {
            TopicPartition(topic.name, number): PartitionInfo(state.leader, state.isr, state.replicas)
            for topic, number, state in newest.image.partitions()
        },
        frozenset(broker.node_id for broker in brokers if broker.advertised_metadata.stale),
        frozenset(degraded),
    )
