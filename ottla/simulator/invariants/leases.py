"""Invariants of a node without a lease. Other nodes may lead its partitions, so clients must go there."""

from collections.abc import Iterator

from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC

COORDINATOR_TOPICS = (OFFSETS_TOPIC, DELAYS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC)


def lease_problems(broker: Broker) -> Iterator[str]:
    """Yield what still keeps clients at a node without a lease."""
    if broker.lease.holds:
        return
    if not broker.readiness.reason:
        yield f"node {broker.node_id} has no lease, and reports that it is ready"
    if not broker.lease.has_ended:
        # Appended records may still be committed.
        return
    for partition in broker.replicas.partitions.values():
        if broker.image.restore.key and partition.log.log_end_offset <= partition.remote.end_offset:
            # The download of a restore waits for its commits, and clients cannot write yet.
            continue
        # A coordinator also writes without a request, for example when a session expires.
        if partition.has_waiters and partition.topic not in COORDINATOR_TOPICS:
            yield f"the lease of node {broker.node_id} has ended, and requests still wait for {partition.name}"
