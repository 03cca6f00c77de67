"""The node's memory budget for records that wait for their consumers."""

import asyncio
from collections import Counter

from ottla.cluster.messaging.consumers.batch_read import READ_BYTES

PARTITION_BYTES = 8 << 20
"""The memory for the records of one partition in one consumer."""


class RecordMemory:
    """Decides which partitions may read more records.

    Any partition may read while the budget lasts. After that it may still use its fair share, so consumers that
    acknowledge nothing do not stop the others. But one batch may be much more than a partition's share. So from twice
    the budget on, the partition's consumer must be within its own fair share, too.
    """

    def __init__(self, size: int) -> None:
        """`size` is the budget in bytes."""
        self._size = size
        self._by_consumer = Counter[object]()
        self._waiting: dict[object, dict[asyncio.Event, None]] = {}
        """By consumer, in the order in which they began to wait."""
        self.partitions = 0
        """The number of partitions being read."""
        self.used = 0
        """The bytes used by all records in memory."""

    def admits(self, consumer: object, held: int) -> bool:
        """Return whether a consumer's partition with `held` bytes in memory may read more."""
        is_within_share = held < self._size // max(1, self.partitions) and not self.is_excessive(consumer)
        return held < PARTITION_BYTES and (self.used < self._size or is_within_share)

    def is_excessive(self, consumer: object) -> bool:
        """Return whether a consumer may not get more records in any partition."""
        return self.used >= 2 * self._size and self._by_consumer[consumer] * len(self._by_consumer) >= self._size

    def change(self, consumer: object, size: int) -> None:
        """Add `size` bytes to the memory of a consumer; a negative size releases memory."""
        was_excessive = self.is_excessive(consumer)
        self.used += size
        self._by_consumer[consumer] += size
        if not self._by_consumer[consumer]:
            del self._by_consumer[consumer]
        if was_excessive and not self.is_excessive(consumer):
            for event in self._waiting.pop(consumer, ()):
                event.set()
        left = self._size - self.used if size < 0 else 0
        while self._waiting and left > 0:
            first, events = next(iter(self._waiting.items()))
            event = next(iter(events))
            self.forget(first, event)
            event.set()
            left -= READ_BYTES

    def wake_later(self, consumer: object, event: asyncio.Event) -> None:
        """Set the event when other partitions have released memory."""
        self._waiting.setdefault(consumer, {})[event] = None

    def forget(self, consumer: object, event: asyncio.Event) -> None:
        """Remove an event that no longer waits."""
        events = self._waiting.get(consumer, {})
        events.pop(event, None)
        if not events:
            self._waiting.pop(consumer, None)
