"""The transactions of one segment, for finding aborted batches. Pure.

Unlike Kafka's index, this one is a function of its own segment alone, so it can be rebuilt without the producer state.
A transaction that is open at the end of a segment is decided by its producer's first marker in a later one.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from operator import itemgetter

import msgspec

from ottla.records.batch import BatchHeader
from ottla.records.transactions import AbortedTransaction, Marker

ENTRIES_MAX = 5000
"""A segment is closed when its index has this many entries, which take a millisecond to decode."""


class TransactionIndex(msgspec.Struct, array_like=True):
    """What the batches of a segment say about transactions."""

    open_transactions: dict[int, int] = {}
    """For each producer with records that no marker follows, the first offset of these. Ordered by that offset."""
    first_markers: dict[int, tuple[int, bool]] = {}
    """The offset of each producer's first marker, and whether it commits."""
    aborted: list[tuple[int, int, int, int]] = []
    """Producer id, first offset, the marker's offset, and the first offset that was open before that marker."""

    @property
    def is_full(self) -> bool:
        """Whether the segment should be closed."""
        return len(self.open_transactions) + len(self.first_markers) + len(self.aborted) >= ENTRIES_MAX

    def add(self, header: BatchHeader, marker: Marker | None) -> None:
        """Add the segment's next transactional batch."""
        producer_id, offset = header.producer_id, header.base_offset
        if marker is None:
            if header.records_count:
                self.open_transactions.setdefault(producer_id, offset)
            return
        self.first_markers.setdefault(producer_id, (offset, marker.commit))
        first_open = next(iter(self.open_transactions.values()), offset)
        first_offset = self.open_transactions.pop(producer_id, None)
        if first_offset is not None and not marker.commit:
            self.aborted.append((producer_id, first_offset, offset, first_open))

    def aborted_between(self, start: int, end: int) -> Iterator[AbortedTransaction]:
        """Yield the transactions that overlap [start, end) and are aborted within this segment."""
        for index in range(bisect_left(self.aborted, start, key=itemgetter(2)), len(self.aborted)):
            producer_id, first_offset, marker_offset, first_open = self.aborted[index]
            if first_open >= end:
                return
            if first_offset < end:
                yield AbortedTransaction(producer_id, first_offset, marker_offset)

    def with_earlier_records(
        self, aborted: list[AbortedTransaction], offsets: range, open_before: Callable[[], Mapping[int, int] | None]
    ) -> list[AbortedTransaction]:
        """Complete the aborted transactions of a read with the parts that lie before this segment.

        Each abort marker needs its transaction: librdkafka before 1.7 takes the producer's next one for it.
        `open_before` returns the first offsets of the transactions open at the segment's start, or None if they
        are unknown. It may read a file, so it is called only if a producer's first transaction here is aborted.
        """
        markers = {
            producer_id: offset
            for producer_id, (offset, commit) in self.first_markers.items()
            if not commit and offset >= offsets.start
        }
        markers |= {
            producer_id: marker_offset
            for producer_id, _, marker_offset in aborted
            if producer_id not in self.first_markers
        }
        if not markers:
            return aborted
        begun = open_before()
        first_offsets = {(producer_id, marker_offset): first for producer_id, first, marker_offset in aborted}
        for producer_id, marker_offset in markers.items():
            if begun is not None and producer_id in begun:
                first_offsets[producer_id, marker_offset] = begun[producer_id]
            elif begun is None and marker_offset in offsets:
                first_offsets.setdefault((producer_id, marker_offset), marker_offset)
        return [
            AbortedTransaction(producer_id, first, marker) for (producer_id, marker), first in first_offsets.items()
        ]

    def truncated(self, end: int, open_transactions: Mapping[int, int]) -> TransactionIndex:
        """Return the index of the batches before `end`, given the transactions that are open there."""
        return TransactionIndex(
            dict(open_transactions),
            {producer_id: marker for producer_id, marker in self.first_markers.items() if marker[0] < end},
            self.aborted[: bisect_left(self.aborted, end, key=itemgetter(2))],
        )
