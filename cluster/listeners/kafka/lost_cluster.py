"""Decides when a node that has lost its cluster closes a connection, so that the client asks another node.

Kafka clients keep asking the node to which they are connected. If a network partition has isolated that node, its
answers never name the new leaders and coordinators, and the protocol cannot mark an answer as outdated.
"""

from ottla.cluster.failover.broker_lease import LOST_CLUSTER_S

MAX_AGE_S = 10.0
"""librdkafka's longest reconnect backoff."""


def closes_at_find_coordinator(lease_expired_s: float) -> bool:
    """Return whether FindCoordinator ends the connection without a response.

    COORDINATOR_NOT_AVAILABLE would make librdkafka forget the coordinator that another node has just named.
    """
    return lease_expired_s >= LOST_CLUSTER_S


def closes_after_metadata(lease_expired_s: float, connection_age_s: float) -> bool:
    """Return whether the connection ends after a Metadata response.

    Without a quorum, no node knows more, and each reconnection doubles the client's backoff. So the longer the outage
    lasts, the longer a new connection stays open.
    """
    return lease_expired_s >= LOST_CLUSTER_S and connection_age_s >= min(lease_expired_s / 3, MAX_AGE_S)
