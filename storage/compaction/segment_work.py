"""The part of compaction that reads and writes whole segments, in steps, for a thread. Nothing else uses these files in
the meantime.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ottla.records.batch import BatchHeader, parse_header
from ottla.records.record import UNREADABLE
from ottla.records.transactions import AbortedBatches
from ottla.storage.compaction.latest_offsets import LatestOffsets
from ottla.storage.compaction.rewriting import Rules, expire_marker, rewrite
from ottla.storage.disk import DiskFile
from ottla.storage.segment import Segment
from ottla.storage.segment_check import Span
from ottla.storage.work_steps import Steps

PART_BYTES = 1 << 20
"""The data is written to the device after this many bytes, so that no acknowledgement waits for a whole segment."""


class SourceBatch(NamedTuple):
    """A batch of a segment."""

    position: int
    header: BatchHeader
    data: bytes
    is_obsolete: bool
    """Whether it is aborted, or is the marker of a transaction without records."""


class SegmentSource(NamedTuple):
    """A closed segment, read through a separate file handle."""

    segment: Segment
    file: DiskFile
    span: Span
    aborted: AbortedBatches
    begun_before: frozenset[int]
    """The producers that have records of an unfinished transaction in earlier segments."""

    def batches(self) -> Iterator[SourceBatch]:
        """Yield the batches, which are checked. Raises LogDamagedError, OSError."""
        begun = set(self.begun_before)
        for position, header, data in self.segment.only_intact(self.segment.check(self.file.read, self.span)):
            is_obsolete = False
            if header.is_marker:
                is_obsolete = header.producer_id not in begun
                begun.discard(header.producer_id)
            elif header.is_transactional and header.records_count:
                is_obsolete = header in self.aborted
                begun.add(header.producer_id)
            yield SourceBatch(position, header, bytes(data), is_obsolete)


def note_keys(source: SegmentSource, latest: LatestOffsets, unreadable: dict[int, str]) -> Steps[bool]:
    """Add all keys of a segment; returns whether there was space for them. Adds undecodable batches to `unreadable`,
    with the reason.

    Raises LogDamagedError, OSError.
    """
    for _, header, batch, is_obsolete in source.batches():
        if header.next_offset <= latest.end_offset:
            continue
        try:
            if is_obsolete:
                latest.skip(header)
            elif not (yield from latest.note(header, batch)):
                return False
        except UNREADABLE as error:
            unreadable[header.base_offset] = str(error)
            latest.skip(header)
        yield
    return True


def unchanged_bytes(source: SegmentSource, rules: Rules) -> Steps[int]:
    """Return how many bytes at the beginning of a segment stay unchanged. Raises LogDamagedError, OSError."""
    for batch in source.batches():
        if (yield from _rewritten(batch, rules)) is not batch.data:
            return batch.position
        yield
    return source.span.stop


class Copying:
    """Copies the kept records of one segment to another; the first `unchanged` bytes are copied as they are."""

    def __init__(self, source: SegmentSource, unchanged: int, rules: Rules, target: Segment) -> None:
        self._batches = source.batches()  # Each `part` continues where the last one has stopped.
        self._unchanged = unchanged
        self._rules = rules
        self._target = target
        self.purged_offset = 0
        """A log that is compacted up to here has applied the tombstones and markers that were removed so far."""

    def part(self) -> Steps[bool]:
        """Copy until PART_BYTES more are written; returns whether everything was copied. Raises LogDamagedError,
        OSError.
        """
        target = self._target
        part_end = target.size + PART_BYTES
        for batch in self._batches:
            retained: bytes | None = batch.data
            if batch.position >= self._unchanged:
                retained = yield from _rewritten(batch, self._rules)
            if retained is not batch.data and self._rules.may_purge(batch.header):
                # The records of a marker's transaction may have been replaced by any record that this run has noted.
                applied_offset = self._rules.latest.end_offset if batch.header.is_marker else batch.header.next_offset
                self.purged_offset = max(self.purged_offset, applied_offset)
            if retained is not None:
                header = parse_header(retained)
                target.append(retained, [(0, header.base_offset, header.last_offset, header.max_timestamp)])
            yield
            if target.size >= part_end:
                return False
        return True


def _rewritten(source: SourceBatch, rules: Rules) -> Steps[bytes | None]:
    """Return what remains of a batch. An unreadable batch stays unchanged."""
    _, header, batch, is_obsolete = source
    if header.base_offset >= rules.latest.end_offset:
        # Beyond the superseding end, all replicas must have the same batches.
        return batch
    if is_obsolete and header.is_marker:
        return (yield from expire_marker(header, batch, rules))
    if is_obsolete:
        return rules.without_records(header, batch)
    try:
        return (yield from rewrite(header, batch, rules))
    except UNREADABLE:
        return batch
