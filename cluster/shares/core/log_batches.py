"""The record batches of one read from the log, as a share-partition acquires them."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from ottla.records.batch import iter_headers
from ottla.records.transactions import AbortedBatches, AbortedTransaction

BATCHES_MAX = 2_000
"""Further batches of a read are left for the next one. These take a few milliseconds."""


class OffsetRun(NamedTuple):
    """Consecutive offsets, all of which either may have records for consumers or have none."""

    first_offset: int
    end_offset: int
    has_records: bool


class LogBatches:
    """Divides the offsets of a read into runs, and returns the batches of acquired offsets.

    Consumers get no transaction markers, no aborted batches, and nothing where compaction has removed whole batches.
    """

    def __init__(self, offset: int, data: memoryview, aborted: Iterable[AbortedTransaction] = ()) -> None:
        """`data` was read from `offset`. Its first batch may begin earlier or later."""
        self.runs: list[OffsetRun] = []
        """They begin at `offset` and have no gaps."""
        self._data = data
        self._end_offsets: list[int] = []
        self._positions = [0]
        aborted_batches = AbortedBatches(aborted)
        first_offset, had_records = offset, True
        for position, header in islice(iter_headers(data), BATCHES_MAX):
            has_records = header.records_count > 0 and not header.is_control and header not in aborted_batches
            if header.base_offset > offset or has_records != had_records:
                self._add_run(first_offset, offset, has_records=had_records)
                first_offset, had_records = max(offset, header.base_offset), has_records
                self._add_run(offset, first_offset, has_records=False)
            offset = max(offset, header.next_offset)
            self._end_offsets.append(offset)
            self._positions.append(position + header.size)
        self._add_run(first_offset, offset, has_records=had_records)

    def _add_run(self, first_offset: int, end_offset: int, *, has_records: bool) -> None:
        if first_offset < end_offset:
            self.runs.append(OffsetRun(first_offset, end_offset, has_records))

    def batch_end(self, offset: int) -> int:
        """Return the offset after the batch that has this offset."""
        return self._end_offsets[bisect_right(self._end_offsets, offset)]

    def containing(self, ranges: Iterable[tuple[int, int]]) -> Iterator[memoryview]:
        """Yield each batch once that has a record in one of these ascending ranges of first and last offsets."""
        next_index = 0
        for first_offset, last_offset in ranges:
            first_index = max(next_index, bisect_right(self._end_offsets, first_offset))
            next_index = bisect_left(self._end_offsets, last_offset + 1) + 1
            yield self._data[self._positions[first_index] : self._positions[next_index]]
