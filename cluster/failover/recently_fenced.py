"""Keeps recently fenced brokers in the metadata sent to librdkafka.

librdkafka drops a broker that is no longer listed, together with what it knows of that broker's partitions, and then
takes a second to find their new leader, although the same answer names it. It does not do so while the broker is
listed.

Only a client that knew the broker gains from this, and others lose: librdkafka sends ListGroups to every listed broker,
and Java's admin client keeps sending to a cached leader as long as it is listed (KAFKA-20673).
"""

from ottla.common.clock import Clock
from ottla.kraft.metadata.image import MetadataImage

LISTED_MS = 60_000
"""A producer that is idle, or waits for a frozen broker, asks for the new leader long after the fencing."""
RECONNECT_MS = 3_000
"""A client that has lost its connection to the broker connects to another within this time. A later connection
probably belongs to a new client.
"""


class RecentlyFenced:
    """Remembers which brokers were fenced recently, so that clients still receive their addresses."""

    def __init__(self, clock: Clock) -> None:
        self._now_ms = clock.now_ms
        self._fenced_ms: dict[int, int] = {}

    def metadata_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Record brokers that the new image fences and forget those that it unfences."""
        if old.brokers is new.brokers:
            return
        now_ms = self._now_ms()
        for node_id, broker in new.brokers.items():
            before = old.brokers.get(node_id)
            if not broker.fenced:
                self._fenced_ms.pop(node_id, None)
            elif before is not None and not before.fenced:
                self._fenced_ms[node_id] = now_ms

    def nodes(self, connection_age_s: float) -> set[int]:
        """Return the recently fenced brokers that the client of a connection may know."""
        after_ms = self._now_ms() - min(LISTED_MS, connection_age_s * 1000 + RECONNECT_MS)
        return {node_id for node_id, when_ms in self._fenced_ms.items() if when_ms > after_ms}
