"""Replica selection for consumers that read from followers (KIP-392). Pure. Only the Kafka listener uses it."""

from collections.abc import Callable

from ottla.cluster.replication.partition_state import LeaderState
from ottla.errors import ErrorCode, OttlaError


class ReplicaBehindError(OttlaError):
    """A follower does not hold an offset that other replicas may hold; the leader knows (KIP-392)."""

    code = ErrorCode.OFFSET_NOT_AVAILABLE
    retriable = True


def nearest_replica(
    state: LeaderState, offset: int, local_start_offset: int, near: Callable[[int], bool]
) -> int | None:
    """Return the follower to which a leader sends a consumer that wants `offset`, or None to stay with the leader.

    Like Kafka's RackAwareReplicaSelector: a leader in the consumer's rack serves the consumer itself; otherwise the
    most advanced follower in that rack does. Only ISR members that hold the offset count, because a lagging follower
    would delay its readers.
    """
    if offset < local_start_offset or near(state.node_id):
        return None
    candidates = [
        (progress.end_offset, progress.caught_up_ms, replica)
        for replica, progress in state.followers.items()
        if replica in state.isr and progress.local_start_offset <= offset <= progress.end_offset and near(replica)
    ]
    return max(candidates)[2] if candidates else None
