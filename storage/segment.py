"""A data file of a partition log, with its sparse indexes.

The file is a sequence of record batches, exactly as clients fetch them. It is the only source of truth: the offset,
time and transaction indexes can be rebuilt from it. A segment goes through these states:

- *Active*: the last segment of its log. `append` extends the file and the indexes in memory. It does not sync.
  The log's checkpoint saves them (`indexes/active_index.py`), and after a crash `rescan` continues from there.
- *Closed*: the log has rolled. Its *side files* get its indexes and the producers as of its base offset.
  `release_indexes` frees the memory of a segment that nobody reads. A later read loads the indexes again, or rebuilds
  them if they are missing or damaged.
- *Truncated*: `truncate` lowers `size` in memory, and the log continues in a new segment. So the first `size` bytes of
  a file never change, and threads can read them without a lock. Compaction and repairs also write new files.

`read` finds its position through the offset index, or continues where an earlier read has ended. It checks the CRC,
offset and leader epoch of each batch. A batch's own CRC cannot show that the batch belongs to this log, for example
after a misdirected write. So the index also has sums of the CRCs, with which a read compares its batches
(`read_evidence.py`).

If a check fails, the read raises an error, and `rescan` later finds the damaged ranges. The other batches stay
readable. These must never happen: a read returns a damaged batch, or skips offsets without an error because they are
damaged.
"""

import errno
from collections.abc import Callable, Hashable, Iterator, Mapping
from functools import partial
from itertools import pairwise
from struct import Struct
from typing import NamedTuple

from ottla.records.batch import (
    FLAGS_AT,
    HEADER_BYTES,
    TRANSACTIONAL_BIT,
    BatchHeader,
    batch_size,
    parse_header,
    whole_batches,
)
from ottla.records.buffer import Buffer
from ottla.records.errors import CorruptBatchError
from ottla.records.transactions import Marker, marker_at
from ottla.storage.batch_scan import LENGTH_END, seek
from ottla.storage.disk import Disk, DiskFile, ReadAt
from ottla.storage.disk_reads import BLOCKING, DiskReads
from ottla.storage.errors import SegmentDamagedError
from ottla.storage.indexes import index_files
from ottla.storage.indexes.active_index import Indexes
from ottla.storage.indexes.index_files import SavedIndexes
from ottla.storage.indexes.offset_index import CRC_MASK, UNKNOWN_CRC, CrcSum, OffsetIndex, summand_of
from ottla.storage.indexes.offset_index import ENTRY_BYTES as OFFSET_ENTRY_BYTES
from ottla.storage.indexes.time_index import TimeIndex
from ottla.storage.indexes.transaction_index import TransactionIndex
from ottla.storage.leader_epochs import LeaderEpochs
from ottla.storage.read_evidence import Crcs, Evidence, Sums
from ottla.storage.segment_check import (
    NO_BYTES,
    NO_COPY,
    SUM_STEP_BYTES,
    CheckResults,
    DamagedRange,
    EpochAt,
    Fingerprint,
    IntactBatch,
    SegmentCheck,
    Span,
    unknown_epoch,
    with_distrusted,
)
from ottla.storage.segment_name import SegmentName
from ottla.storage.work_steps import BATCHES_PER_STEP, Steps, run_steps

READ_BYTES_MAX, READ_BATCHES_MAX = 2 << 20, 2000
"""The limits of one read, except for a single larger batch. They bound its time on the event loop. Larger buffers would
also need fresh pages from the kernel, which cost more than the copy.
"""
_CURSORS_MAX = 16
_UNKNOWN_TOTAL = -(2**62)
"""It stays negative when the CRCs of a segment are added."""
_EMPTY = memoryview(b"")
_epoch_and_crc_in = Struct(f">{LENGTH_END}xIxI").unpack_from

Placed = tuple[int, int, int, int]
"""A batch in an appended buffer: (position in it, base offset, last offset, max timestamp)."""


class IndexedPrefix(NamedTuple):
    """The batches before `end_offset`, which a rescan need not read because a checkpoint has their indexes."""

    end_offset: int
    indexes: Indexes
    """They may go beyond that offset."""
    open_transactions: Mapping[int, int] | None = None
    """If they do, the first offsets of the transactions that are open there."""


class Segment:
    """A data file and its state. The caller keeps track of offsets, order and durability.

    `size` and `end_offset` are the segment's end according to the log. The file may be longer after a truncation that
    is not durable yet. Times are those of the wall clock.
    """

    __slots__ = (
        "_cursors",
        "_expected_sum",
        "_folder",
        "_index",
        "_indexed_position",
        "_interval",
        "_times",
        "_transactions",
        "base_offset",
        "crc_total",
        "created_ms",
        "damage",
        "disk",
        "end_offset",
        "file",
        "fingerprint",
        "has_durable_name",
        "has_side_files",
        "has_transactions",
        "index_bytes",
        "is_checked",
        "last_append_ms",
        "max_timestamp",
        "max_timestamp_offset",
        "name",
        "size",
        "snapshot",
        "was_read",
        "written_crcs",
    )

    def __init__(self, disk: Disk, folder: str, name: SegmentName, file: DiskFile, interval: int) -> None:
        self.disk = disk
        self._folder = folder
        self.name = name
        self.file = file
        self.base_offset = name.base_offset
        self.end_offset = name.base_offset
        self.size = 0
        self.max_timestamp = -1
        self.max_timestamp_offset = -1
        self.last_append_ms = 0
        self.created_ms = 0
        self.was_read = True
        """Whether it was read since the last checkpoint, which then keeps its indexes in memory."""
        self.has_durable_name = False
        self.has_side_files = False
        """Whether its indexes and its snapshot are on the disk and up to date."""
        self.snapshot: bytes | None = None
        """The producers as of the base offset, until they are written."""
        self.damage: list[DamagedRange] = []
        """What the last check has found. The indexes of a damaged segment lack these batches, and stay in memory."""
        self.is_checked = False
        """Whether a check has read up to its end since it was opened or truncated."""
        self.fingerprint: Fingerprint | None = None
        self.index_bytes = 0
        """The size of the offset index of a segment that grows. Each append reads it, so it is no property."""
        self.crc_total = 0
        """The sum of the CRCs of the batches that the index knows; negative while that is unknown."""
        self._expected_sum: CrcSum | None = None  # What the checkpoint had, or `crc_sum` before the last check.
        self.written_crcs: OffsetIndex | None = None
        """The offset index that the checkpoint has for a segment that was not read yet, or is damaged."""
        self._interval = interval
        self._indexed_position = 0  # That of the offset index's last entry, or 0.
        self._index: OffsetIndex | None = OffsetIndex(self.base_offset)
        """None while it is released, and so is `_times`."""
        self._times: TimeIndex | None = TimeIndex(self.base_offset)
        self.has_transactions = False
        self._transactions: TransactionIndex | None = None  # With transactions, it is None only while released.
        self._cursors: dict[int, tuple[int, int | None]] = {}
        """Where reads have ended: offset -> (position, the sum there if it is known). A truncation clears it."""

    @property
    def path(self) -> str:
        """The path of the data file, relative to the disk's root."""
        return f"{self._folder}/{self.name.file_name}"

    @property
    def stem(self) -> str:
        """The path of the side files without their suffix."""
        return f"{self._folder}/{self.name.stem}"

    @property
    def crc_sum(self) -> CrcSum | None:
        """Identifies the batches that the log has written, for the checkpoint and for checks.

        A damaged segment keeps the sum from before the damage, so that each check finds the damage again.
        """
        return (None if self.damage else self._end_sum) or self._expected_sum

    @property
    def _end_sum(self) -> CrcSum | None:
        """The sum that continues those of the offset index up to the segment's end."""
        return None if self.crc_total < 0 else CrcSum(self.size, self.crc_total & CRC_MASK)

    @property
    def can_grow(self) -> bool:
        """Whether the sums can continue with new batches: not in an index without CRCs, nor right after damage."""
        return self.crc_total >= 0 and not any(self.end_offset - 1 in damaged.offsets for damaged in self.damage)

    def expect(self, fingerprint: Fingerprint | None, crc_sum: CrcSum | None, crcs: OffsetIndex | None) -> None:
        """Note what the checkpoint knows about the segment, and forget what earlier scans have found."""
        self.fingerprint, self._expected_sum, self.crc_total = fingerprint, crc_sum, _UNKNOWN_TOTAL
        self.written_crcs, self._index, self.damage = crcs, OffsetIndex(self.base_offset), []

    @property
    def unusable(self) -> list[DamagedRange]:
        """The ranges that no reader gets: `damage`, and the distrusted batches in between."""
        return with_distrusted(self.damage)

    @property
    def _has_batches_after_damage(self) -> bool:
        is_damaged = any(damaged.reason != NO_COPY for damaged in self.damage)
        return is_damaged and self.damage[-1].end_offset < self.end_offset

    def _note_damage_after_end(self) -> None:
        """Add a range without offsets, so that the batches between earlier damage and the end are distrusted."""
        if self._has_batches_after_damage:
            self.damage.append(DamagedRange(self.end_offset, self.end_offset, self.size, self.size, "it was cut off"))

    def distrusted_span(self, offset: int) -> tuple[range, Span] | None:
        """Return the offsets between the damage before and after `offset`, and a span from which `offset` can be read.

        Returns None if `offset` is not between two damaged ranges.
        """
        for before, after in pairwise(self.damage):
            if offset in (offsets := range(before.end_offset, after.start_offset)):
                start, position = max(self.index.floor(offset), (offsets.start, before.stop))
                return offsets, Span(start, offsets.stop, position, after.position, self.name.gaps, self.index)
        return None

    def append(self, data: Buffer, batches: list[Placed]) -> None:
        """Append whole batches. Raises OSError, and nothing is appended then."""
        start = self.size
        assert self.file.size == start, "append after an unfinished truncation"
        self.file.append(data)
        for position, base, last, timestamp in batches:
            self._index_batch(start + position, base, last, timestamp, data, position)
            if data[position + FLAGS_AT] & TRANSACTIONAL_BIT:
                header = parse_header(data, position)
                self._index_transaction(header, marker_at(data, position, header))
        self.size = start + len(data)
        if not start or self.name.gaps:
            self._extend_fingerprint(start, data, sum(placed[1] for placed in batches))

    def _extend_fingerprint(self, position: int, data: Buffer, base_offsets: int) -> None:
        if not position:
            self.fingerprint = Fingerprint(parse_header(data).crc)
        if self.name.gaps and self.fingerprint is not None and self.fingerprint.size == position:
            self.fingerprint = self.fingerprint.with_batches(position + len(data), base_offsets)

    def _index_batch(self, position: int, base: int, last: int, timestamp: int, data: Buffer, at: int) -> None:
        """Note the batch at `position` of the file, which begins at `at` of `data`."""
        if timestamp > self.max_timestamp:
            self.max_timestamp = timestamp
            self.max_timestamp_offset = base
        epoch, crc = _epoch_and_crc_in(data, at)
        distance = position - self._indexed_position
        # The first batch gets an entry only in a segment with gaps (`OffsetIndex.knows_gaps`).
        is_due = distance >= self._interval if position else self.name.gaps
        if base != self.end_offset or is_due:
            self._indexed_position = position
            self.index.append(base, position, crc, self.crc_total)
            self.index_bytes += OFFSET_ENTRY_BYTES
            if self.max_timestamp >= 0:
                self.times.append(self.max_timestamp, self.max_timestamp_offset)
        self.crc_total += crc + epoch
        self.end_offset = last + 1

    def _index_transaction(self, header: BatchHeader, marker: Marker | None) -> None:
        if self._transactions is None:
            assert not self.has_transactions, f"{self.path} grows after its indexes were released"
            self._transactions, self.has_transactions = TransactionIndex(), True
        self._transactions.add(header, marker)

    def transactions(self, reads: DiskReads) -> TransactionIndex:
        """Return the transaction index. Raises LogDamagedError, OSError.

        Once it was released, each call reads its file, so that memory does not grow with the length of the log.
        """
        if not self.has_transactions:
            return TransactionIndex()
        if self._transactions is None:
            load = partial(index_files.load_transactions, self.disk, self.stem, self.size)
            if saved := reads.from_thread(self, "txnindex", load):
                return saved
            rebuilt = reads.from_thread(self, "transactions", partial(self._rebuilt, self.span()))
            self._transactions, self.has_side_files = rebuilt.transactions(reads=BLOCKING), False
        return self._transactions

    @property
    def index(self) -> OffsetIndex:
        """The offset index, which is loaded or rebuilt if it was released. Raises LogDamagedError, OSError."""
        if self._index is None:
            self.load_indexes(BLOCKING)
        assert self._index is not None
        return self._index

    @property
    def times(self) -> TimeIndex:
        """The time index, which is loaded or rebuilt if it was released. Raises LogDamagedError, OSError."""
        if self._times is None:
            self.load_indexes(BLOCKING)
        assert self._times is not None
        return self._times

    def read(
        self,
        offset: int,
        max_bytes: int,
        *,
        end_offset: int,
        min_one: bool,
        epochs: LeaderEpochs,
        reads: DiskReads,
        max_batches: int = READ_BATCHES_MAX,
    ) -> memoryview:
        """Read whole, undamaged batches from the one that contains `offset` or is the first after it.

        The result is empty only because of the limits. Raises LogDamagedError if the first batch is damaged, OSError.
        """
        self.was_read = True
        stop = self._intact_until(offset) if self.damage else self.size
        expected, (position, crc_sum) = offset, self._cursors.get(offset, (-1, None))
        if position < 0:
            expected, position = self.locate(offset, reads)
        length = max(0, min(max(max_bytes, HEADER_BYTES), READ_BYTES_MAX, stop - position))
        first_max = stop - position if min_one else min(max_bytes, stop - position)
        evidence = self._evidence(position, crc_sum, position + length, stop)
        chunk = self._from_cache(reads, position, partial(_read_chunk, position, length, first_max, evidence))
        used, following, damaged = whole_batches(
            chunk,
            end_offset=end_offset,
            expected=expected,
            epoch_span=epochs.span_at,
            after_gaps=self.index.offsets_from(position, len(chunk), max_batches) if self.name.gaps else None,
            max_batches=max_batches,
        )
        if not used:
            # A file that has shrunk returns less than was asked for.
            size = batch_size(chunk) if len(chunk) >= HEADER_BYTES else stop + 1
            if damaged or position + size > stop or (len(chunk) < size and (min_one or size <= max_bytes)):
                raise self._damaged(f"the batch at byte {position} is invalid")
            return _EMPTY
        if len(self._cursors) >= _CURSORS_MAX and following not in self._cursors:
            del self._cursors[next(iter(self._cursors))]
        crc_sum = evidence.sum_at(position + used, chunk, position) if isinstance(evidence, Sums) else None
        self._cursors[following] = position + used, crc_sum
        return chunk[:used]

    def _evidence(self, position: int, crc_sum: int | None, end: int, stop: int) -> Evidence:
        """Return what ties the bytes [position, end) to this log. Damage or the segment's end is at `stop`.

        `crc_sum` is the sum at `position`, if it is known. With a long index interval, the way to the next sums would
        cost each read too much.
        """
        index = self._index
        if index is not None and self.crc_total >= 0 and self._interval <= SUM_STEP_BYTES:
            last = index.sum_from(end) or (self.size, self.crc_total & CRC_MASK)
            if last[0] <= stop:
                return Sums(*(index.sum_until(position) if crc_sum is None else (position, crc_sum)), *last)
        crcs = [] if index is None else index.crcs_around(position, end)
        # An earlier entry ties the batches to this log, too. Known damage at the start explains another first CRC.
        has_entry = crcs and crcs[0][0] <= position and crcs[0][1] != UNKNOWN_CRC
        starts_damaged = self.damage and not self.damage[0].position
        return Crcs(crcs, None if has_entry or starts_damaged else self.fingerprint)

    def _from_cache[T](self, reads: DiskReads, key: Hashable, job: Callable[[ReadAt], T]) -> T:
        try:
            return reads.from_cache(self, key, job)
        except (CorruptBatchError, OSError) as error:
            if isinstance(error, OSError) and error.errno != errno.EIO:
                raise
            raise self._damaged(str(error)) from error

    def _damaged(self, reason: str) -> SegmentDamagedError:
        return SegmentDamagedError(f"{self.path} is damaged: {reason}", self.base_offset)

    def _intact_until(self, offset: int) -> int:
        """Return the position of the next damage. Raises LogDamagedError if `offset` is in a damaged range."""
        for damaged in self.unusable:
            if offset in damaged.offsets:
                self.require_intact(offset)
            if offset < damaged.start_offset:
                return damaged.position
        return self.size

    def require_intact(self, offset: int) -> None:
        """Raise LogDamagedError if the segment is known to be damaged at or after `offset`."""
        for first, end, _, _, reason in self.unusable:
            if offset < end:
                raise SegmentDamagedError(f"{self.path} is damaged at the offsets {first} to {end - 1}: {reason}")

    def locate(self, offset: int, reads: DiskReads) -> tuple[int, int]:
        """Return (base offset, position) of the batch or the damaged range that contains `offset` or is the first after
        it, or the segment's end.

        Raises LogDamagedError, OSError.
        """
        if offset >= self.end_offset:
            return self.end_offset, self.size
        for damaged in self.unusable:
            if offset in damaged.offsets:
                return damaged.start_offset, damaged.position
        self.load_indexes(reads)
        start, following = self.index.floor(offset), self.index.higher(offset)
        if start[0] == offset == self.index.offset_at(start[1], offset):
            return start
        stop = min(self._intact_until(offset), self.size if following is None else following[1])
        place = self._from_cache(reads, ("seek", offset), partial(seek, start=start, stop=stop, offset=offset))
        if place is None and (following is None or not self.name.gaps):
            raise self._damaged(f"it lacks offset {offset}")
        return place or following or start

    def span(self, epoch_at: EpochAt = unknown_epoch) -> Span:
        """Describe the segment's present content, for a check."""
        return Span(
            self.base_offset,
            self.end_offset,
            0,
            self.size,
            self.name.gaps,
            epoch_at=epoch_at,
            fingerprint=self.fingerprint,
            # The index of a damaged segment lacks the replaced batches.
            crc_index=self._index.copy() if self._index and not self.damage else self.written_crcs,
            crc_sum=self.crc_sum,
        )

    def check(self, read: ReadAt, span: Span) -> CheckResults:
        """Check the file, with the help of the saved offset index. This may run in a thread. Raises OSError."""
        saved = index_files.load(self.disk, self.stem, self.base_offset) if span.gaps else None
        if saved is not None and saved.end_offset >= (span.end_offset or 0) and saved.offsets.knows_gaps:
            span = span._replace(offset_index=saved.offsets)
        # No position of a file gets a second batch, so an index of a shorter or longer segment is right, too.
        load_crcs = partial(index_files.load_crcs, self.disk, self.stem, self.base_offset, span.crc_sum)
        if span.crc_index is None and (crcs := load_crcs()):
            sums = [known for known in (span.crc_sum, crcs.crc_sum) if known and known.position <= span.stop]
            span = span._replace(crc_index=crcs.offsets, crc_sum=max(sums, default=None))
        yield from SegmentCheck(read, span).results()

    def only_intact(self, results: CheckResults) -> Iterator[IntactBatch]:
        """Yield the batches of a check. Raises LogDamagedError at the first damage."""
        for result in results:
            if isinstance(result, DamagedRange):
                raise self._damaged(f"at byte {result.position}, {result.reason}")
            if result is not None:
                yield result

    def batches(self, offset: int, read: ReadAt | None = None) -> Iterator[IntactBatch | DamagedRange]:
        """Yield the batches and the known damage from `offset` on. Raises LogDamagedError for other damage, OSError."""
        offset, position = self.locate(offset, reads=BLOCKING)
        end = DamagedRange(self.end_offset, self.end_offset, self.size, self.size, "")
        # A thread has its own `read`, and the log may be truncated meanwhile.
        index, end_sum = self.index if read is None else self.index.copy(), self._end_sum
        for damaged in (*self.unusable, end):
            if damaged.start_offset >= offset:
                span = Span(offset, damaged.start_offset, position, damaged.position, self.name.gaps, index)
                span = span._replace(fingerprint=self.fingerprint, crc_index=index, crc_sum=end_sum)
                yield from self.only_intact(SegmentCheck(read or self.file.read, span).results())
                if damaged is not end:
                    yield damaged
                offset, position = damaged.end_offset, damaged.stop

    def truncation_point(self, offset: int) -> tuple[int, int]:
        """Return (end offset, position) after a truncation to `offset`: the end of the last batch that ends before
        `offset`, or `offset` itself in a damaged range.

        If compaction has left gaps, the end is that batch's, so that a segment always ends with a batch. Raises
        LogDamagedError, OSError.
        """
        return self._truncated(offset)[:2]

    def _truncated(self, offset: int) -> tuple[int, int, int]:
        """Return the truncation point, and the sum of the CRCs before it.

        This compares the batches with the index entries that a truncation removes, which may be the only sign that
        they were replaced.
        """
        # Start from a batch that certainly ends before `offset`, if there is one.
        end, total = self.index.floor(self.index.floor(offset)[0] - 1)[0], 0
        for result in self.batches(end):
            if isinstance(result, DamagedRange):
                if offset < result.end_offset:
                    return offset, result.stop if offset > result.start_offset else result.position, total
                end = result.end_offset
            elif result.header.last_offset >= offset:
                return end, result.position, total
            else:
                known = self.index.sum_until(result.position)
                total = (known.value if known.position == result.position else total) + summand_of(result.header)
                end = result.header.next_offset
        return end, self.size, total

    def rescan(self, read: ReadAt, span: Span, prefix: IndexedPrefix | None = None) -> Steps[DamagedRange | None]:
        """Rebuild end, indexes, timestamps and `damage` from the file. Raises OSError.

        If the span's end offset is unknown, the segment ends with its last intact batch. Damage after it is returned.
        Of a `prefix`, only the batches from its last index entry on are read, so `damage` may be incomplete.
        """
        self._index, self._times = OffsetIndex(self.base_offset), TimeIndex(self.base_offset)
        self._cursors.clear()
        self._transactions, self.has_transactions, self.damage, self.is_checked = None, False, [], True
        self.size, self.end_offset, self._indexed_position = 0, self.base_offset, 0
        self.max_timestamp = self.max_timestamp_offset = -1
        self.index_bytes, self.crc_total, self._expected_sum = 0, 0, span.crc_sum
        if prefix is not None:
            self._skip_to_last_entry(prefix)
            span = span._replace(start_offset=self.end_offset, position=self.size)
        for result in self.check(read, span):
            if isinstance(result, IntactBatch):
                position, header, data = result
                if header.is_transactional and (prefix is None or header.base_offset >= prefix.end_offset):
                    self._index_transaction(header, marker_at(data, 0, header))
                self._index_batch(position, header.base_offset, header.last_offset, header.max_timestamp, data, 0)
                self.size = position + len(data)
                self._extend_fingerprint(position, data, header.base_offset)
            elif result is not None and not result.offsets:
                self._note_damage_after_end()
                return result
            elif result is not None:
                self.damage.append(result)
                self.size = result.stop
            yield
        if self.damage:
            self.end_offset = max(self.end_offset, self.damage[-1].end_offset)
        # A damaged segment's file keeps the bytes that were truncated, because they may have its last damage.
        if self._has_batches_after_damage and (yield from self.find_truncated_damage(read, self.file.size)):
            self._note_damage_after_end()
        return None

    def _skip_to_last_entry(self, prefix: IndexedPrefix) -> None:
        """Take the state from before the batch that has the prefix's last index entry.

        Only that batch can have replaced the largest timestamp without an entry, and the rescan reads it next.
        """
        offsets, times, transactions = prefix.indexes
        self.end_offset, self.size = offsets.floor(prefix.end_offset - 1)
        self.crc_total = offsets.sum_until(self.size).value
        self._index, self._times = offsets.copy(), times.copy()
        self._truncate_indexes()
        self.index_bytes = len(self._index) * OFFSET_ENTRY_BYTES
        self.max_timestamp, self.max_timestamp_offset = self._times.last or (-1, -1)
        if transactions is not None:
            still_open = prefix.open_transactions
            still_open = transactions.open_transactions if still_open is None else still_open
            self._transactions, self.has_transactions = transactions.truncated(prefix.end_offset, still_open), True

    def find_truncated_damage(self, read: ReadAt, max_bytes: int) -> Steps[bool]:
        """Return whether damage begins within `max_bytes` after the segment's end in its file. Raises OSError."""
        truncated = Span(self.end_offset, None, self.size, self.file.size, self.name.gaps)
        for result in SegmentCheck(read, truncated).results():
            if result is not None and result.position > truncated.position + max_bytes:
                break
            if isinstance(result, DamagedRange) and result.reason not in (NO_BYTES, NO_COPY):
                return True
            yield
        return False

    def twin(self) -> Segment:
        """Return a second, empty object for the same files, which a thread can fill."""
        return Segment(self.disk, self._folder, self.name, self.file, self._interval)

    def take_over(self, twin: Segment) -> None:
        """Continue with the damage that a twin's `rescan` has found, and with its indexes."""
        assert twin.end_offset == self.end_offset, (self.path, twin.end_offset, self.end_offset)
        self._expected_sum, self.crc_total = self.crc_sum, twin.crc_total
        self._index, self._times, self._transactions = twin.index, twin.times, twin.transactions(reads=BLOCKING)
        self.size, self.damage, self.has_transactions = twin.size, twin.damage, twin.has_transactions
        self.max_timestamp, self.max_timestamp_offset = twin.max_timestamp, twin.max_timestamp_offset
        self._cursors.clear()
        self.has_side_files, self.is_checked = False, True
        self.written_crcs = self.written_crcs if self.damage else None

    def truncate(self, offset: int, newest: tuple[int, int], open_transactions: Mapping[int, int]) -> None:
        """Truncate the segment before the batch that contains `offset`, in memory only: the file keeps its bytes.

        `newest` is the result of `newest_before`, and `open_transactions` are the log's at the new end. Raises
        LogDamagedError, OSError.
        """
        transactions = self.transactions(reads=BLOCKING)
        self.end_offset, self.size, total = self._truncated(offset)
        self.crc_total = total if self.index.has_crcs else _UNKNOWN_TOTAL
        self.is_checked = self.has_side_files = False
        if self.has_transactions:
            self._transactions = transactions.truncated(self.end_offset, open_transactions)
        is_damage_cut = any(cut.start_offset >= self.end_offset and cut.reason != NO_COPY for cut in self.damage)
        self.damage = [
            damaged._replace(end_offset=min(damaged.end_offset, self.end_offset))
            for damaged in self.damage
            if damaged.start_offset < self.end_offset
        ]
        if is_damage_cut:
            self._note_damage_after_end()
        self._truncate_indexes()
        self.max_timestamp, self.max_timestamp_offset = newest

    def _truncate_indexes(self) -> None:
        self.index.truncate(self.end_offset)
        self.times.truncate(self.end_offset)
        self._cursors.clear()
        self._indexed_position = self.index.floor(self.end_offset)[1]

    def newest_before(self, offset: int) -> Steps[tuple[int, int]]:
        """Return (largest timestamp, its batch's base offset) of the batches that end at or before `offset`; -1, -1 if
        none.

        Raises LogDamagedError, OSError.
        """
        end, size = self.truncation_point(offset)
        newest = self.times.largest_before(end) or (-1, -1)
        # The time index has the largest timestamp up to each entry of the offset index.
        for count, result in enumerate(self.batches(self.index.floor(end - 1)[0]), 1):
            if result.position >= size:
                break
            if not count % BATCHES_PER_STEP:
                yield
            if isinstance(result, IntactBatch) and result.header.max_timestamp > newest[0]:
                newest = result.header.max_timestamp, result.header.base_offset
        return newest

    def indexes_to_save(self) -> Indexes:
        """Return the indexes, after adding the largest timestamp to them. Raises LogDamagedError, OSError."""
        if self.max_timestamp >= 0:
            self.times.append(self.max_timestamp, self.max_timestamp_offset)
        return Indexes(self.index, self.times, self.transactions(reads=BLOCKING) if self.has_transactions else None)

    async def save_indexes(self) -> None:
        """Write the index files, so that the next start need not scan the segment. Raises LogDamagedError, OSError."""
        if self.damage:
            return
        indexes = SavedIndexes(self.size, self.end_offset, self.last_append_ms, *self.indexes_to_save())
        await index_files.save(self.disk, self.stem, indexes._replace(crc_sum=self.crc_sum))

    def release_indexes(self) -> None:
        """Release the indexes from memory; they are loaded from their files when needed."""
        if not self.damage:
            self._index = self._times = self._transactions = None
            self._cursors.clear()

    def use_saved(self, saved: SavedIndexes) -> None:
        """Take end, size and indexes from the index files."""
        self.size, self.end_offset, self.last_append_ms, self._index, self._times, self._transactions = saved[:6]
        self.index_bytes = len(saved.offsets) * OFFSET_ENTRY_BYTES
        self.crc_total = _UNKNOWN_TOTAL if saved.crc_sum is None else saved.crc_sum.value
        self.has_transactions = saved.transactions is not None
        self.max_timestamp, self.max_timestamp_offset = saved.times.last or (-1, -1)
        self._indexed_position = saved.offsets.floor(self.end_offset)[1]

    def load_indexes(self, reads: DiskReads) -> None:
        """Load or rebuild the offset and time indexes if they were released. Raises LogDamagedError, OSError."""
        if self._index is None:
            load = partial(self._indexes, self.span())
            self._index, self._times, self.crc_total, are_saved = reads.from_thread(self, "index", load)
            self.has_side_files = self.has_side_files and are_saved

    def _indexes(self, span: Span) -> tuple[OffsetIndex, TimeIndex, int, bool]:
        saved = index_files.load(self.disk, self.stem, self.base_offset)
        expected = span.end_offset, span.stop, span.crc_sum
        is_current = saved is not None and (saved.end_offset, saved.size, saved.crc_sum) == expected
        if saved is not None and is_current and (saved.offsets.knows_gaps or not span.gaps):
            return saved.offsets, saved.times, self.crc_total, True
        rebuilt = self._rebuilt(span)
        return rebuilt.index, rebuilt.times, rebuilt.crc_total, False

    def _rebuilt(self, span: Span) -> Segment:
        twin = self.twin()
        run_steps(twin.rescan(self.file.read, span))
        if twin.damage:
            raise self._damaged(f"at byte {twin.damage[0].position}, {twin.damage[0].reason}")
        return twin


def _read_chunk(position: int, length: int, first_max: int, evidence: Evidence, read: ReadAt) -> memoryview:
    """Read `length` bytes, or a larger first batch of up to `first_max`. Raises CorruptBatchError, OSError."""
    chunk = read(position, length)
    first = batch_size(chunk) if len(chunk) >= HEADER_BYTES else 0
    if len(chunk) < first <= first_max:
        chunk = read(position, first)
    evidence.compare(read, chunk, position)
    return chunk
