"""Connects the console's sampler to the parts of a node."""

from collections.abc import Sequence

from ottla.cluster.console.history.node_observer import NodeObserver
from ottla.cluster.console.history.observed_node import ConnectedClients, ObservedNode
from ottla.cluster.node.broker import Broker
from ottla.common.prometheus import MetricFamilies


def observe_broker(broker: Broker, listeners: Sequence[ConnectedClients], metrics: MetricFamilies) -> NodeObserver:
    """Return the observer of a broker. It answers other nodes at once, and samples while it runs."""
    node = ObservedNode(
        config=broker.config,
        metadata=broker.metadata,
        clock=broker.clock,
        counters=broker.environment.counters,
        disk=broker.environment.disk,
        driver=broker.driver,
        lease=broker.lease,
        readiness=broker.readiness,
        replicas=broker.replicas,
        repairs=broker.repairs,
        follower=broker.follower,
        coordinators=broker.coordinators,
        delay_leader=broker.messaging.delay_leader,
        reporter=broker.reporter,
        quotas=broker.quotas,
        object_storage=broker.object_storage,
        listeners=listeners,
        metrics=metrics,
    )
    return NodeObserver(node, broker.rpc)
