"""Snapshots of a log's producer states, so that a truncation replays only a few batches. Pure.

They are dense at the log's end, where truncations happen, and sparser with age. So a log keeps about a dozen, and the
work of a truncation depends on how much it removes, not on the size of the log.

A snapshot leaves out the request ids, which may have 5 MB: a truncation only has to drop the newest of those. It names
its segment, and is valid only up to that segment's end. No offset of a segment ever gets a second batch, so a snapshot
is never used after a truncation has removed its records, or compaction has rewritten them.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ottla.storage.producers.producer_state import ProducerStates
from ottla.storage.segment_name import SegmentKey, SegmentName

BYTES_PER_BATCH = 4096
"""Reading this many bytes takes about as long as decoding a small batch."""
INTERVAL = 256
"""The `replay_cost` between two snapshots. It is higher with many producers, whose snapshots are expensive."""
REPLAYED_PER_REMOVED = 4
"""Beyond INTERVAL, a truncation replays at most this many offsets for each one that it removes."""
BYTES_MAX = 1 << 20
"""Once the newer snapshots have this size, older ones are dropped. The newest two always stay."""


def replay_cost(batches: int, size_bytes: int) -> int:
    """Return the work of reading batches again, as a number of small batches."""
    return batches + size_bytes // BYTES_PER_BATCH


class Snapshot(NamedTuple):
    """The encoded producer states as of an offset in a segment, without request ids."""

    segment: SegmentKey
    offset: int
    producers: bytes


class RecentSnapshots:
    """The snapshots of one log. The `producers` that its methods get are always those as of `offset`."""

    __slots__ = ("_cost", "_snapshots")

    def __init__(self, snapshots: Iterable[Snapshot] = ()) -> None:
        self._snapshots = list(snapshots)
        """Ordered by offset."""
        self._cost = INTERVAL
        """The `replay_cost` since the last snapshot. It is not stored, so the first append takes one."""

    def __iter__(self) -> Iterator[Snapshot]:
        return iter(self._snapshots)

    def latest(self, segment: SegmentName, offset: int) -> Snapshot | None:
        """Return a segment's last snapshot at or before `offset`, which must not be beyond that segment's end."""
        for snapshot in reversed(self._snapshots):
            if snapshot.segment == segment.key and snapshot.offset <= offset:
                return snapshot
        return None

    def before_append(self, segment: SegmentName, offset: int, producers: ProducerStates, cost: int) -> None:
        """Take a snapshot if one is due, and count the `replay_cost` of the batches that follow."""
        if self._cost >= INTERVAL:
            self.take_if_cheap(segment, offset, producers)
        self._cost += cost

    def take_if_cheap(self, segment: SegmentName, offset: int, producers: ProducerStates) -> None:
        """Take a snapshot, unless that is more work than a replay since the last one."""
        if self._cost > producers.count:
            self.take(segment, offset, producers)

    def take(self, segment: SegmentName, offset: int, producers: ProducerStates) -> None:
        """Take a snapshot at the log's end, and drop those that are no longer needed."""
        kept = [Snapshot(segment.key, offset, producers.without_requests().encode())]
        older = [snapshot for snapshot in self._snapshots if snapshot.offset < offset]
        while older and (len(kept) < 2 or sum(len(snapshot.producers) for snapshot in kept) < BYTES_MAX):
            snapshot, following = older.pop(), kept[-1].offset
            if not older or following - older[-1].offset > REPLAYED_PER_REMOVED * (offset - following):
                kept.append(snapshot)
        self._snapshots, self._cost = kept[::-1], 0

    def follow_cut(self, old: SegmentName, rest: SegmentName) -> None:
        """Keep the snapshots of a segment for its rest, which has the same batches."""
        self._snapshots = [
            snapshot._replace(segment=rest.key) if snapshot.segment == old.key else snapshot
            for snapshot in self._snapshots
            if snapshot.offset >= rest.base_offset
        ]

    def clear(self) -> None:
        """Drop all snapshots, because the producer states were corrected."""
        self._snapshots, self._cost = [], INTERVAL
