"""How far the group may commit in the source.

Here, a record counts as finished once it is released: it was handled, or the retry log has its copy.
"""

from collections.abc import Sequence

from ottla.retries.core.finished_offsets import FinishedOffsets, decode, encode

SPANS_MAX = 300
"""This many ranges of finished records beyond the committed offset fit into a commit's metadata, with room to spare."""
SPANS_SURE = 500
"""More may not fit, if the offsets are far apart."""


class SourceProgress:
    """Counts the records that were fetched from the source, and decides which offset may be committed."""

    def __init__(self, committed: int, metadata: str) -> None:
        """`committed` and `metadata` are the last commit, as `position` returned it."""
        before = decode(committed, metadata)
        self._finished = FinishedOffsets(committed, before)
        self._known_to = before[-1].end if before else committed
        """The end of the last commit's ranges. No earlier owner has finished a later record."""
        self._next = committed  # The next offset to fetch. It only grows.
        self._after_record = committed  # It follows the last fetched record. Up to `_next` is a gap.
        self._gap_ends: dict[int, int] = {}
        """The end of each gap that follows an unfinished record, by its start. A gap is finished together with that
        record. As a range of its own, a marker after every record would fill the commit's metadata."""
        self.needed = 0
        """The number of fetched records that the group would have to read again after a crash."""

    def fetch(self, offset: int) -> bool:
        """Record that the next record was fetched. Returns False if it was finished before the last commit."""
        if offset > self._next:
            self.skip_to(offset)
        self._next = self._after_record = offset + 1
        if offset < self._known_to and offset in self._finished:
            return False
        self.needed += 1
        return True

    def fetch_consecutive(self, offsets: Sequence[int]) -> bool:
        """Do what `fetch` does for many records, unless some are missing or finished. Returns whether it did."""
        if offsets[0] != self._next or offsets[0] < self._known_to or offsets[-1] - offsets[0] >= len(offsets):
            return False
        self._next = self._after_record = offsets[-1] + 1
        self.needed += len(offsets)
        return True

    def skip_to(self, offset: int) -> None:
        """Record that no further record precedes an offset. Compaction, markers and aborted records leave such gaps."""
        start = self._next
        if offset <= start:
            return
        self._next = offset
        if self._finished.ends_at(start) or (start < self._known_to and start - 1 in self._finished):
            self._finish_gap(start, offset)
        else:
            self._gap_ends[self._after_record] = offset

    def _finish_gap(self, start: int, end: int) -> None:
        if start < self._known_to:
            self._finished.fill(start, end)
        else:
            self._finished.add(start, end)

    def release(self, offset: int, count: int = 1) -> None:
        """Record that the group need not read fetched records again, from `offset` on."""
        self.needed -= count
        end = offset + count
        self._finished.add(offset, end)
        if end in self._gap_ends:
            self._finish_gap(end, self._gap_ends.pop(end))

    @property
    def first_unfinished(self) -> int:
        """The first offset that the group would read again after a crash."""
        return self._finished.low

    def follows_finished(self, offset: int) -> bool:
        """Return whether the record before an unfinished one is finished."""
        return self._finished.ends_at(offset)

    def was_fetched(self, offset: int) -> bool:
        """Return whether the offset is before the next one to fetch."""
        return offset < self._next

    def was_finished_before(self, offset: int) -> bool:
        """Return whether an earlier owner has finished a record that may not be fetched yet."""
        return offset < self._known_to and offset in self._finished

    def count_unfinished(self, offsets: range) -> int:
        """Return how many of these offsets are not finished."""
        start, end = max(offsets.start, self._finished.low), offsets.stop
        finished = sum(len(range(max(span.start, start), min(span.end, end))) for span in self._finished.spans)
        return len(range(start, end)) - finished

    @property
    def passed(self) -> int:
        """The number of offsets beyond `first_unfinished` that need no more work, including those without a record."""
        unfetched = range(self._next, self._known_to)
        finished_before = len(unfetched) - self.count_unfinished(unfetched) if unfetched else 0
        return self._next + finished_before - self.needed - self._finished.low

    @property
    def is_full(self) -> bool:
        """Whether a commit may soon be unable to list all finished records."""
        return self._finished.count >= SPANS_MAX

    @property
    def may_overflow(self) -> bool:
        """Whether a commit may be unable to list all finished records now. Calls in progress can cause that."""
        return self._finished.count >= SPANS_SURE

    @property
    def finished_to(self) -> int:
        """The offset after the last finished record."""
        return self._finished.end

    def position(self) -> tuple[int, str]:
        """Return what to commit: the first unfinished offset, and as metadata the finished records beyond it."""
        finished = self._finished
        return finished.low, encode(finished.low, finished.spans if finished.count else ())
