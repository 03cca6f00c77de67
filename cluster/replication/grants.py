"""Flow control with which a follower limits how fast it catches up (KIP-73).

Leaders push, so a throttled follower grants each leader small portions of its remaining quota. Leader and follower
count the same bytes: those of batches that start below the high watermark in the same frame.
"""

from collections.abc import Callable, Mapping

from ottla.cluster.replication.frames import GRANT_BYTES
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.cluster.replication.replication_quota import QuotaQueue, ReplicationQuota

NO_LIMIT = -1


class Grants:
    """Tracks what the leader of one stream may still send for each throttled replica. `wake` runs on new grants."""

    def __init__(self, quota: ReplicationQuota, wake: Callable[[], None]) -> None:
        self._quota = quota
        self._wake = wake
        self._remaining_bytes: dict[TopicIdPartition, int] = {}
        """For each throttled subscription; at 0 it is in `_queue`."""
        self._queue = QuotaQueue(quota, self._grant)
        self._unsent: dict[TopicIdPartition, int] = {}  # The grants that the leader does not know yet.

    def add_subscription(self, identity: TopicIdPartition) -> int:
        """Register a new subscription and return its first grant in bytes, or NO_LIMIT."""
        self.end(identity)
        if not self._quota.is_throttled(identity):
            return NO_LIMIT
        self._remaining_bytes[identity] = granted = self._reserve_grant()
        if not granted:
            self._queue.join(identity)
        return granted

    def end(self, identity: TopicIdPartition) -> None:
        """Forget a subscription that has ended."""
        self._remaining_bytes.pop(identity, None)
        self._unsent.pop(identity, None)
        self._queue.leave(identity)

    def clear(self) -> None:
        """Forget all grants after the stream broke."""
        self._remaining_bytes.clear()
        self._unsent.clear()
        self._queue.clear()

    def used(self, identity: TopicIdPartition, count: int) -> None:
        """Deduct received catch-up bytes from a replica's grant."""
        if identity not in self._remaining_bytes:
            return
        remaining_bytes = self._remaining_bytes[identity] - count
        if remaining_bytes > 0:
            self._remaining_bytes[identity] = remaining_bytes
            return
        # Batches arrive whole, even when they exceed the grant.
        self._quota.charge_bytes(-remaining_bytes)
        self._remaining_bytes[identity] = 0
        if self._quota.left > 0:
            self._grant(identity)
        else:
            self._queue.join(identity)

    def take_unsent(self) -> Mapping[TopicIdPartition, int]:
        """Return the grants made since the last call."""
        unsent, self._unsent = self._unsent, {}
        return unsent

    def _grant(self, identity: TopicIdPartition) -> None:
        granted = self._reserve_grant()
        if not granted:
            self._queue.join(identity)
            return
        self._remaining_bytes[identity] = granted
        self._unsent[identity] = granted
        self._wake()

    def _reserve_grant(self) -> int:
        granted = max(0, min(GRANT_BYTES, self._quota.left))
        self._quota.charge_bytes(granted)
        return granted
