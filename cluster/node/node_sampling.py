"""Connects the console's sampler to the parts of a node."""

from collections.abc import Sequence

from ottla.cluster.console.history.node_observer import NodeObserver
from ottla.cluster.console.history.observed_node import ConnectedClients, MetricFamilies, ObservedNode
from ottla.cluster.node.broker import Broker


def observe_broker(broker: Broker, listeners: Sequence[ConnectedClients], metrics: MetricFamilies) -> NodeObserver:
    """Return the observer of a broker. It answers other nodes at once, and samples while it runs."""
    node = ObservedNode(
        broker.config,
        broker.metadata,
        broker.clock,
        broker.environment.counters,
        broker.environment.disk,
        broker.driver,
        broker.lease,
        broker.readiness,
        broker.replicas,
        broker.repairs,
        broker.follower,
        broker.coordinators,
        broker.reporter,
        broker.quotas,
        broker.object_storage,
        listeners,
        metrics,
    )
    return NodeObserver(node, broker.rpc)
