"""When a reader was last at the end of each partition. Pure.

Compaction keeps a tombstone for `delete.retention.ms` after it has first seen it, and it sees only what readers can
read. So a reader that had everything at some time gets all later tombstones if it reads them within that period. The
log's `purged_offset` cannot decide this alone, because removing a transaction marker raises it, too.

A time may be too early, which costs an unnecessary rebuild at worst.
"""

from collections.abc import Collection
from typing import NamedTuple


class _End(NamedTuple):
    offset: int
    time_ms: int


class SyncTimes:
    """The times of one call, on the cluster's wall clock."""

    def __init__(self, partitions: Collection[int], start_ms: int, *, is_new: bool, has_others: bool) -> None:
        """`start_ms` is the cursor's time, or the call's if the read `is_new`. With `has_others`, the cursor also has
        partitions that the call does not read.
        """
        self._times_ms = dict.fromkeys(partitions, start_ms)
        """When the reader last had all readable records, for each partition of the call."""
        self._others_ms = [start_ms] if has_others else []
        """The same for the cursor's other partitions together; empty without any."""
        self._unread = set(partitions) if is_new else set()
        """A reader that has nothing from a partition has no key that a tombstone could delete."""
        self._ends: dict[int, list[_End]] = {}
        """The oldest and the latest end offset that the reader has not reached, each with its time. With the oldest,
        the time also advances for a reader that is always a little behind."""

    def age_ms(self, partition: int, now_ms: int) -> int:
        """Return for how long a tombstone may have been waiting for the reader."""
        return 0 if partition in self._unread else max(now_ms - self._times_ms[partition], 0)

    def oldest_ms(self) -> int:
        """Return the time for the cursor."""
        return min([*self._times_ms.values(), *self._others_ms])

    def note_at_end(self, partition: int, time_ms: int) -> None:
        """Note that the reader has had all readable records at this time."""
        self._times_ms[partition] = max(self._times_ms.get(partition, 0), time_ms)

    def note_end(self, partition: int, end_offset: int, time_ms: int) -> None:
        """Note where the readable records have ended at this time."""
        self._ends.setdefault(partition, [])[1:] = [_End(end_offset, time_ms)]

    def note_position(self, partition: int, offset: int) -> None:
        """Note that the cursor has moved."""
        self._unread.discard(partition)
        ends = self._ends.get(partition, [])
        while ends and ends[0].offset <= offset:
            self.note_at_end(partition, ends.pop(0).time_ms)
