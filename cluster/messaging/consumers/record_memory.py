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
from dataclasses import dataclass, field
from typing import NamedTuple

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.messaging.log_access.batch_read import READ_BYTES
from ottla.common.node_log import get_logger
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.record_lookup import RecordLookup

log = get_logger("consumers")

PARTITION_BYTES = 8 << 20
"""A partition with this much in memory reads on only if all of it is in flight."""


class GroupConsumer(NamedTuple):
    """A consumer, as the budget knows it."""

    group: str
    consumer: object


@dataclass(slots=True)
class _Group:
    """What the budget knows about one group."""

    used: int = 0
    by_consumer: Counter[object] = field(default_factory=Counter)
    assigned: int = 0
    """The number of its partitions on this node."""
    loaded: int = 0
    """The number of those whose retry logs are loaded."""
    loading: set[SourcePartition] = field(default_factory=set)
    """Those that are not loaded, and have not failed to load."""


class RecordMemory:
    """Decides which partitions may read more records, and evicts caches; implements `CacheBudget`.

    The groups that hold records have equal shares of half the budget. A group below its share may read in any
    partition. For the others:

        records take             who may read
        up to half the budget    any partition
        up to the budget         partitions within their share of that half
        more                     the same, if their consumer is within its part of the group's share

    So consumers that acknowledge nothing do not stop the others. The last rule is needed because one batch may be much
    more than a partition's share.

    A group keeps its records when its share shrinks. So if groups stop acknowledging one after the other, the n-th can
    add 1/n of half the budget, and the total grows only with the logarithm of their number.

    Nobody knows how many records wait in a retry log that is not loaded. So while one is loading, its group counts as
    one that holds records, and the first rule does not apply. Otherwise the partitions that load first would add to the
    waiting records at every restart. Once the loading has failed, this affects only the partition's own group.
    """

    def __init__(self, budget_bytes: int) -> None:
        self.budget_bytes = budget_bytes
        self._half = budget_bytes // 2
        self._groups: dict[str, _Group] = {}
        """Those that hold records or have partitions here."""
        self._sharing: set[str] = set()
        """The groups that hold records or are loading."""
        self._loading: set[str] = set()
        """The part of `_sharing` that is loading a retry log."""
        self._waiting: dict[str, dict[asyncio.Event, GroupConsumer]] = {}
        """By group, in the order in which they began to wait."""
        self._caches: dict[RecordLookup, int] = {}
        """The size of each cache. The one that has read least recently comes first."""
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self.partitions = 0
        """The number of partitions being read."""
        self._assigned = 0
        """The same, with those that are not loaded."""
        self.used = 0
        """The bytes of all buffered and waiting records."""
        self.cached = 0
        """The bytes of all caches. They never keep a partition from reading."""

    @contextmanager
    def assignment(self, source: SourcePartition) -> Iterator[None]:
        """Count a partition for as long as it is assigned to a consumer of this node."""
        group = self._group(source.group)
        self._assigned += 1
        group.assigned += 1
        group.loading.add(source)
        self._classify(source.group)
        try:
            yield
        finally:
            self._assigned -= 1
            group.assigned -= 1
            self.end_loading(source)

    def add_partition(self, source: SourcePartition) -> None:
        """Count a partition whose retry log is loaded."""
        self.partitions += 1
        self._group(source.group).loaded += 1
        self.end_loading(source)

    def remove_partition(self, source: SourcePartition) -> None:
        """Undo `add_partition`."""
        self.partitions -= 1
        self._group(source.group).loaded -= 1
        self._classify(source.group)

    def end_loading(self, source: SourcePartition) -> None:
        """Let other groups stop waiting for a partition's retry log, whether it could be loaded or not."""
        self._group(source.group).loading.discard(source)
        self._classify(source.group)
        self._on_larger_share(source.group)
        self._wake_waiting(source.group)

    def _group(self, name: str) -> _Group:
        """Return a group in order to change it. Call `_classify` afterwards."""
        if name not in self._groups:
            self._groups[name] = _Group()
        return self._groups[name]

    def _classify(self, name: str) -> None:
        group = self._groups[name]
        if group.loading:
            self._loading.add(name)
        else:
            self._loading.discard(name)
        if group.used or group.loading:
            self._sharing.add(name)
        elif name in self._sharing:
            self._sharing.remove(name)
            for other in tuple(self._waiting):
                self._on_larger_share(other)
        if not (group.used or group.assigned or group.loaded):
            del self._groups[name]

    @property
    def partition_share(self) -> int:
        """Return each partition's share of half the budget, in bytes."""
        return self._half // max(1, self.partitions, self._assigned)

    def _left_of_share(self, name: str) -> int:
        """Return how far a group is below its share. It gets only the part for those partitions that are loaded."""
        group = self._groups.get(name) or _Group()
        share = self._half // (len(self._sharing) + (name not in self._sharing))
        if group.loaded < group.assigned:
            share = share * group.loaded // group.assigned
        return share - group.used

    def _is_loaded(self, name: str) -> bool:
        group = self._groups.get(name)
        return group is None or group.loaded >= group.assigned

    def admits(self, consumer: GroupConsumer, held: int) -> bool:
        """Return whether a consumer's partition whose records take `held` bytes may read more."""
        if self.used < self._half and not self._loading and self._is_loaded(consumer.group):
            return True
        if self._left_of_share(consumer.group) > 0:
            return True
        return held < self.partition_share and not self.is_excessive(consumer)

    def is_excessive(self, consumer: GroupConsumer) -> bool:
        """Return whether a consumer may not get more records in any partition."""
        if self.used < self.budget_bytes or self._left_of_share(consumer.group) > 0:
            return False
        by_consumer = (self._groups.get(consumer.group) or _Group()).by_consumer
        return by_consumer[consumer.consumer] * len(by_consumer) * len(self._sharing) >= self._half

    def change(self, consumer: GroupConsumer, size: int) -> None:
        """Add `size` bytes to the memory of a consumer; a negative size releases memory."""
        was_excessive = self.is_excessive(consumer)
        self._count(consumer, size)
        if was_excessive and not self.is_excessive(consumer):
            for event, waiting in tuple(self._waiting.get(consumer.group, {}).items()):
                if waiting == consumer:
                    self.forget(consumer, event)
                    event.set()
        if size < 0:
            self._wake_waiting(consumer.group)
        self._evict_caches()

    def _on_larger_share(self, name: str) -> None:
        """Wake all partitions of a group that is below its share: the first may have no records to read."""
        if self._left_of_share(name) > 0:
            for event in self._waiting.pop(name, ()):
                event.set()

    def _wake_waiting(self, changed: str) -> None:
        """Wake the partitions that fit into the share of the group that has changed, or into half the budget."""
        if changed in self._waiting:
            self._wake(changed, self._left_of_share(changed))
        left = self._half - self.used
        if left > 0 and not self._loading:
            for name in tuple(self._waiting):
                if self._is_loaded(name):
                    left = self._wake(name, left)
                if left <= 0:
                    break

    def _wake(self, name: str, left: int) -> int:
        """Wake as many partitions of a group as can read with `left` bytes, and return the remaining bytes."""
        while left > 0 and name in self._waiting:
            event, consumer = next(iter(self._waiting[name].items()))
            self.forget(consumer, event)
            event.set()
            left -= READ_BYTES
        return left

    def _count(self, consumer: GroupConsumer, size: int) -> None:
        group = self._group(consumer.group)
        self.used += size
        group.used += size
        group.by_consumer[consumer.consumer] += size
        if not group.by_consumer[consumer.consumer]:
            del group.by_consumer[consumer.consumer]
        self._classify(consumer.group)

    def report_stall(self, consumer: GroupConsumer) -> None:
        """Log that a partition has nothing to deliver, and may not read."""
        reason = f"its unacknowledged records have used up its share of {self.budget_bytes >> 20} MiB"
        if not self._is_loaded(consumer.group):
            reason += ", which is smaller until all its partitions can be read"
        self._limited_log.write(
            logging.WARNING,
            "a group gets no new records",
            group=consumer.group,
            reason=reason,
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
        self._waiting.setdefault(consumer.group, {})[event] = consumer

    def forget(self, consumer: GroupConsumer, event: asyncio.Event) -> None:
        """Remove an event that no longer waits."""
        events = self._waiting.get(consumer.group, {})
        events.pop(event, None)
        if not events:
            self._waiting.pop(consumer.group, None)
