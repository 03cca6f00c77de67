"""Keeps recently fenced brokers in the metadata sent to librdkafka.

librdkafka drops a broker that is no longer listed, together with what it knows of that broker's partitions, and then
takes a second to find their new leader, although the same answer names it. It does not do so while the broker is
listed. Other clients must not get such a broker: Java's admin client keeps sending to a cached leader as long as it is
listed (KAFKA-20673).
"""

from ottla.common.clock import Clock
from ottla.kraft.metadata.image import MetadataImage

LISTED_MS = 60_000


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

    def nodes(self) -> set[int]:
        """Return the brokers that were fenced less than a minute ago."""
        after_ms = self._now_ms() - LISTED_MS
        return {node_id for node_id, when_ms in self._fenced_ms.items() if when_ms > after_ms}
