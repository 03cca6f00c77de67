"""The node's memory budget for the records of its consumers.

Three things count: records that are buffered for delivery, records that wait in a retry log, and the caches of retry
logs. The budget only stops the reading of *new* records. A nack, the read of a record that is due, and the loading of a
retry log never wait for it, because they are how a group gets rid of its records. So a node that takes over the
consumers of other nodes may exceed its budget until these have caught up.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.messaging.consumers.batch_read import READ_BYTES
from ottla.common.node_log import get_logger
from ottla.retries.record_lookup import RecordLookup

log = get_logger("consumers")

PARTITION_BYTES = 8 << 20
"""The memory for the buffered records of one partition in one consumer."""


class GroupConsumer(NamedTuple):
    """A consumer, as the budget knows it."""

    group: str
    consumer: object


class RecordMemory:
    """Decides which partitions may read more records, and evicts caches; implements `CacheBudget`.

        records take             who may read
        up to half the budget    any partition
        up to the budget         partitions within their share of that half
        more                     the same, if their consumer is within its share, too

    So consumers that acknowledge nothing do not stop the others. The last rule is needed because one batch may be much
    more than a partition's share. Groups have equal shares, which their consumers divide.

    While a retry log is being loaded, nobody knows how much of the budget is free, so the first rule does not apply.
    Otherwise the partitions that load first would add to the waiting records at every restart.
    """

    def __init__(self, budget_bytes: int) -> None:
        self.budget_bytes = budget_bytes
        self._half = budget_bytes // 2
        self._by_group: dict[str, Counter[object]] = {}
        self._waiting: dict[GroupConsumer, dict[asyncio.Event, None]] = {}
        """By consumer, in the order in which they began to wait."""
        self._caches: dict[RecordLookup, int] = {}
        """The size of each cache. The one that has read least recently comes first."""
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self.partitions = 0
        """The number of partitions being read."""
        self._assigned = 0
        """The same, with those that are still loading."""
        self.used = 0
        """The bytes of all buffered and waiting records."""
        self.cached = 0
        """The bytes of all caches. They never keep a partition from reading."""

    @contextmanager
    def assignment(self) -> Iterator[None]:
        """Count a partition for as long as it is assigned to a consumer of this node."""
        self._assigned += 1
        try:
            yield
        finally:
            self._assigned -= 1

    def add_partition(self) -> None:
        """Count a partition whose retry log is loaded."""
        self.partitions += 1
        if self.partitions >= self._assigned:
            self._wake_waiting()

    @property
    def partition_share(self) -> int:
        """Return each partition's share of half the budget, in bytes."""
        return self._half // max(1, self.partitions, self._assigned)

    def admits(self, consumer: GroupConsumer, held: int) -> bool:
        """Return whether a consumer's partition whose records take `held` bytes may read more."""
        if self.used < self._half and self.partitions >= self._assigned:
            return True
        return held < self.partition_share and not self.is_excessive(consumer)

    def is_excessive(self, consumer: GroupConsumer) -> bool:
        """Return whether a consumer may not get more records in any partition."""
        if self.used < self.budget_bytes or (group := self._by_group.get(consumer.group)) is None:
            return False
        return group[consumer.consumer] * len(group) * len(self._by_group) >= self._half

    def change(self, consumer: GroupConsumer, size: int) -> None:
        """Add `size` bytes to the memory of a consumer; a negative size releases memory."""
        was_excessive = self.is_excessive(consumer)
        self._count(consumer, size)
        if was_excessive and not self.is_excessive(consumer):
            for event in self._waiting.pop(consumer, ()):
                event.set()
        if size < 0:
            self._wake_waiting()
        self._evict_caches()

    def _wake_waiting(self) -> None:
        left = self._half - self.used
        while self._waiting and left > 0:
            first, events = next(iter(self._waiting.items()))
            event = next(iter(events))
            self.forget(first, event)
            event.set()
            left -= READ_BYTES

    def _count(self, consumer: GroupConsumer, size: int) -> None:
        self.used += size
        group = self._by_group.get(consumer.group)
        if group is None:
            group = self._by_group[consumer.group] = Counter()
        group[consumer.consumer] += size
        if not group[consumer.consumer]:
            del group[consumer.consumer]
        if not group:
            del self._by_group[consumer.group]

    def report_stall(self, consumer: GroupConsumer) -> None:
        """Log that a partition cannot read because of the records that wait for their retries."""
        if self.used < self._half:
            # It waits only until other partitions are loaded.
            return
        self._limited_log.write(
            logging.WARNING,
            "a group gets no new records",
            group=consumer.group,
            reason=f"its unacknowledged records have used up its share of {self.budget_bytes >> 20} MiB",
            hint="it continues when its consumers acknowledge again; a higher memory limit lets more records wait",
        )

    def cache_changed(self, cache: RecordLookup) -> None:
        """Count the new size of a cache, and evict caches if memory is short."""
        self.cached += cache.size - self._caches.pop(cache, 0)
        if cache.size:
            self._caches[cache] = cache.size
            self._evict_caches()

    def _evict_caches(self) -> None:
        # Caches always keep a little: without them, each due record would need a read of its own.
        while self.cached > max(self._half - self.used, self.budget_bytes // 8):
            next(iter(self._caches)).clear()

    def wake_later(self, consumer: GroupConsumer, event: asyncio.Event) -> None:
        """Set the event when other partitions have released memory."""
        self._waiting.setdefault(consumer, {})[event] = None

    def forget(self, consumer: GroupConsumer, event: asyncio.Event) -> None:
        """Remove an event that no longer waits."""
        events = self._waiting.get(consumer, {})
        events.pop(event, None)
        if not events:
            self._waiting.pop(consumer, None)
