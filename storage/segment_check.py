"""Reads the batches of a segment's file, and tells the intact ones from the damaged bytes between them.

The CRC of a batch covers neither its length, nor its base offset, nor its leader epoch. A wrong length fails the CRC.
A base offset follows from the batch before it, or after a gap from the offset index. An epoch follows from the log's
leader epochs. Where the index or the epochs are unknown, only the order can be checked. A `Fingerprint` shows whether a
file of valid batches is the one that the log has written.

A misdirected write puts valid batches of another log into the file. If it replaces a batch whose CRC is in the offset
index, the batches around that one are damaged, up to the next damage or the next entry that matches. The same holds for
valid batches that do not add up to the next `CrcSum`. Such a write may also tear a batch at each end. So the batches
between the first and the last damage of a segment are *distrusted*: they count as damaged.
"""

import errno
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import NamedTuple

from crc32c import crc32c

from ottla.records.batch import CRC_AT, CRC_FROM, HEADER_BYTES, MAGIC, BatchHeader, batch_without_records, parse_header
from ottla.records.errors import CorruptBatchError
from ottla.storage.batch_scan import MAGIC_AT, SCAN_BYTES, sum_crcs
from ottla.storage.disk import ReadAt
from ottla.storage.indexes.offset_index import (
    CRC_MASK,
    RELATIVE_OFFSET_MAX,
    UNKNOWN_CRC,
    CrcSum,
    OffsetIndex,
    summand_of,
)
from ottla.storage.leader_epochs import UNDEFINED_EPOCH

PAGE_BYTES = 4096
MISDIRECTED_BYTES_MAX = 4 << 20
"""The assumed limit of one write to a device, and so of the distance between the two batches that it tears."""
SUM_STEP_BYTES = 16 << 10
"""The CRCs in this many bytes are summed at once."""
UNREADABLE = "the disk cannot read it"
NO_BYTES = "the file ends too early"
REPLACED = "it was replaced with other records"
NO_COPY = "a repair has found no copy"

EpochAt = Callable[[int], int]
"""Returns the leader epoch of an offset, or -1 if it is unknown."""


def unknown_epoch(_offset: int) -> int:
    """Return -1: the `EpochAt` of a log whose epochs are not known."""
    return UNDEFINED_EPOCH


class Fingerprint(NamedTuple):
    """Identifies a segment's content. The log's checkpoint stores it, so it does not depend on the segment's files."""

    first_crc: int
    """The CRC of the first batch. It differs if the file was replaced, for example with a segment of another topic."""
    size: int = 0
    offset_sum: int = 0
    """With gaps, the sum of the base offsets in the first `size` bytes. It checks them if the offset index is lost."""

    def with_batches(self, size: int, base_offsets: int) -> Fingerprint:
        """Return the fingerprint after batches were added, given the new size and the sum of their base offsets."""
        return Fingerprint(self.first_crc, size, (self.offset_sum + base_offsets) % 2**63)

    def matches_start(self, read: ReadAt) -> bool:
        """Return whether the file begins with the right CRC. Raises OSError."""
        return int.from_bytes(read(CRC_AT, CRC_FROM - CRC_AT), "big") == self.first_crc


class Span(NamedTuple):
    """The bytes [position, stop) of a file, and what is known about their batches."""

    start_offset: int
    end_offset: int | None
    """None if it is unknown. Bytes after the batch that ends here are ignored: they were truncated."""
    position: int
    stop: int
    gaps: bool
    """Whether offsets may be missing."""
    offset_index: OffsetIndex | None = None
    """An index with an entry for each batch after a gap."""
    epoch_at: EpochAt = unknown_epoch
    checkpoint: tuple[int, int] = (-1, -1)
    """A position at which a batch ends, and the offset that follows that batch."""
    fingerprint: Fingerprint | None = None
    crc_index: OffsetIndex | None = None
    """An index with the CRCs that the log has written."""
    crc_sum: CrcSum | None = None
    """The sum of the CRCs that the log has written up to some position."""


class IntactBatch(NamedTuple):
    """A batch that has passed all checks."""

    position: int
    header: BatchHeader
    data: memoryview

    @property
    def end(self) -> tuple[int, int]:
        """The offset and the position after it."""
        return self.header.next_offset, self.position + len(self.data)


class DamagedRange(NamedTuple):
    """The bytes [position, stop) of a file should have the offsets [start_offset, end_offset), but do not.

    At the end of a span whose end offset is unknown, both offsets are equal.
    """

    start_offset: int
    end_offset: int
    position: int
    stop: int
    reason: str

    @property
    def offsets(self) -> range:
        """The offsets that are affected."""
        return range(self.start_offset, self.end_offset)

    @property
    def end(self) -> tuple[int, int]:
        """The offset and the position after it."""
        return self.end_offset, self.stop


def has_other_batch(read: ReadAt, position: int, crc: int) -> bool:
    """Return whether a valid batch is at `position`, but not the one with this CRC. Raises OSError, except for EIO.

    Invalid bytes there say nothing about the batches around them.
    """
    try:
        if crc == UNKNOWN_CRC or crc == int.from_bytes(read(position + CRC_AT, CRC_FROM - CRC_AT), "big"):
            return False
        header = parse_header(read(position, HEADER_BYTES))
        return header.size <= MISDIRECTED_BYTES_MAX and crc32c(read(position, header.size)[CRC_FROM:]) == header.crc
    except CorruptBatchError:
        return False
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return False


def with_distrusted(damage: Sequence[DamagedRange]) -> list[DamagedRange]:
    """Join the ranges from a segment's first damage to its last. A repair's placeholders cast no doubt on others."""
    numbers = [number for number, damaged in enumerate(damage) if damaged.reason != NO_COPY]
    if len(numbers) < 2:
        return list(damage)
    first, last = numbers[0], numbers[-1]
    joined = damage[first]._replace(end_offset=damage[last].end_offset, stop=damage[last].stop)
    return [*damage[:first], joined, *damage[last + 1 :]]


def placeholder(offsets: range, epoch: int) -> bytes:
    """Return an invalid batch that takes the offsets for which a repair has no copy, so that they are not a gap."""
    data = bytearray(batch_without_records(offsets.start, epoch, len(offsets)))
    data[-1] ^= 0xFF
    return bytes(data)


CheckResults = Iterator[IntactBatch | DamagedRange | None]
"""In the order of the file. None only ends a step of a long search."""


class _Place(NamedTuple):
    """Where a batch should begin, its lowest possible base offset, and its lowest possible epoch."""

    position: int
    offset: int
    epoch: int


class SegmentCheck:
    """Checks one span. Its methods raise OSError, except for EIO, which is damage."""

    def __init__(self, read: ReadAt, span: Span, chunk_bytes: int = SCAN_BYTES) -> None:
        self._read = read
        self._span = span
        self._chunk_bytes = chunk_bytes
        self._chunk, self._origin = memoryview(b""), 0  # The last read: the file's bytes from `_origin` on.
        self._unreadable_before = 0
        """A read up to this position has failed. So nothing is read ahead there."""

    def results(self) -> CheckResults:
        """Yield the batches and the damage. A batch is yielded when the next one has not contradicted it."""
        span = self._span
        if reason := (yield from self._compare_fingerprint()):
            end_offset = span.start_offset if span.end_offset is None else span.end_offset
            yield DamagedRange(span.start_offset, end_offset, span.position, span.stop, reason)
        elif span.crc_index is not None and span.crc_index.has_crcs:
            yield from self._without_replaced(span.crc_index)
        elif span.crc_sum is not None:
            yield from self._without_replaced(OffsetIndex(span.start_offset))
        else:
            yield from self._batches()

    def _without_replaced(self, index: OffsetIndex) -> CheckResults:
        """Hold batches back until damage, or an index entry that matches, separates them from any replaced batch."""
        span, held = self._span, deque[IntactBatch]()
        is_replaced = False  # Whether a batch since `done` was replaced, so that all of `held` is damaged.
        done = span.start_offset, span.position  # Where the yielded results end.
        first_crc = UNKNOWN_CRC if span.fingerprint is None else span.fingerprint.first_crc
        reached = done  # Where the checked results end.
        has_other_sum = False  # Whether the batches from the last index entry on miss the next known sum.
        for result in self._batches():
            if result is None:
                yield None
                continue
            crc, reached = index.crc_at(result.position) if result.position else first_crc, result.end
            if isinstance(result, DamagedRange):
                has_other_sum = False
            elif crc != UNKNOWN_CRC or not result.position:
                has_other_sum = yield from self._has_other_sum(index, result)
            if isinstance(result, IntactBatch) and crc != result.header.crc:
                is_replaced = is_replaced or has_other_sum or crc != UNKNOWN_CRC
                if not is_replaced:
                    held.append(result)
                    while held[0].position < result.position - MISDIRECTED_BYTES_MAX:
                        done = held[0].end
                        yield held.popleft()
                yield None
            else:
                start = result.header.base_offset if isinstance(result, IntactBatch) else result.start_offset
                yield from [DamagedRange(done[0], start, done[1], result.position, REPLACED)] if is_replaced else held
                # The entry confirms the CRC of its batch, but the other sum may be due to its leader epoch.
                held, is_replaced = deque(), has_other_sum and span.epoch_at(start) == UNDEFINED_EPOCH
                done = (start, result.position) if is_replaced else result.end
                if not is_replaced:
                    yield result
        if held and not is_replaced:
            is_replaced = yield from self._is_followed_by_replaced(index, *held[-1].end)
        end_offset = reached[0] if span.end_offset is None else span.end_offset
        yield from [DamagedRange(done[0], end_offset, done[1], span.stop, REPLACED)] if is_replaced else held

    def _has_other_sum(self, index: OffsetIndex, first: IntactBatch) -> Generator[None, None, bool]:
        """Return whether the batches from `first` to the next known sum are valid, but not those that the log wrote."""
        span, start = self._span, index.sum_until(first.position)
        later = (index.sum_from(first.position + 1), span.crc_sum)
        end = next((known for known in later if known and first.position < known.position <= span.stop), None)
        if end is None or start.position != first.position:
            return False
        position, total = first.end[1], start.value + summand_of(first.header)
        while position < end.position:
            chunk = self._bytes(position, min(end.position - position, SUM_STEP_BYTES))
            reached, crcs = sum_crcs(chunk or memoryview(b""), position, position, end.position)
            if reached == position:
                return False
            position, total = reached, total + crcs
            yield
        if position != end.position or total & CRC_MASK == end.value:
            return False
        # An invalid batch explains the difference, and casts no doubt on its neighbours.
        between = Span(
            first.header.base_offset, None, first.position, end.position, span.gaps, span.offset_index, span.epoch_at
        )
        for result in SegmentCheck(self._read, between).results():
            if isinstance(result, DamagedRange):
                return False
            yield
        return True

    def _is_followed_by_replaced(self, index: OffsetIndex, offset: int, position: int) -> Generator[None, None, bool]:
        """Return whether truncated batches continue the span without damage up to an index entry that was replaced."""
        if index.higher(offset - 1) is not None:
            truncated = Span(offset, None, position, position + MISDIRECTED_BYTES_MAX, self._span.gaps)
            for result in SegmentCheck(self._read, truncated, PAGE_BYTES).results():
                if not isinstance(result, IntactBatch):
                    break
                if (crc := index.crc_at(result.position)) != UNKNOWN_CRC:
                    return crc != result.header.crc
                yield
        return False

    def _compare_fingerprint(self) -> Generator[None, None, str]:
        """Return why no batch can be trusted, or "". A difference that damaged bytes explain does not count."""
        span, expected = self._span, self._span.fingerprint
        if expected is None or span.start_offset == span.end_offset:
            return ""
        header = self._header_at(0)
        if isinstance(header, BatchHeader) and header.crc != expected.first_crc:
            return REPLACED if isinstance(self._batch_at(0), IntactBatch) else ""
        if not span.gaps or span.offset_index is not None:
            return ""
        actual = Fingerprint(expected.first_crc)
        for result in self._batches():
            if isinstance(result, DamagedRange) or actual.size >= expected.size:
                break
            if result is not None:
                actual = actual.with_batches(result.position + len(result.data), result.header.base_offset)
            yield
        return "an offset has changed" if actual.size == expected.size and actual != expected else ""

    def _batches(self) -> CheckResults:
        span = self._span
        before = place = _Place(span.position, span.start_offset, UNDEFINED_EPOCH)
        previous: IntactBatch | None = None  # It fits at `before`, ends at `place`, and is not yielded yet.
        while place.offset != span.end_offset and (place.position < span.stop or span.end_offset is not None):
            batch = self._batch_at(place.position)
            if isinstance(batch, IntactBatch) and self._fits(batch, place):
                if previous is not None:
                    yield previous
                previous, before, header = batch, place, batch.header
                place = _Place(place.position + len(batch.data), header.next_offset, header.partition_leader_epoch)
                continue
            first = place
            if previous is not None and self._may_be_wrong(previous.header, before, batch, place):
                first = before
            elif previous is not None:
                yield previous
            previous = None
            reason = batch if isinstance(batch, str) else "a batch has a wrong offset or leader epoch"
            following = yield from self._search(place.position, first)
            if self._has_only_placeholders(first.position, span.stop if following is None else following.position):
                reason = NO_COPY
            if following is None:
                end_offset = first.offset if span.end_offset is None else span.end_offset
                yield DamagedRange(first.offset, end_offset, first.position, span.stop, reason)
                return
            place = _Place(following.position, following.header.base_offset, first.epoch)
            yield DamagedRange(first.offset, place.offset, first.position, place.position, reason)
        if previous is not None:
            yield previous

    def _has_only_placeholders(self, start: int, stop: int) -> bool:
        for position in range(start, stop, HEADER_BYTES):
            header = self._header_at(position)
            if isinstance(header, str) or not 0 <= header.last_offset_delta < RELATIVE_OFFSET_MAX:
                return False
            offsets = range(header.base_offset, header.next_offset)
            if bytes(self._bytes(position, HEADER_BYTES) or b"") != placeholder(offsets, header.partition_leader_epoch):
                return False
        return start < stop

    def _bytes(self, position: int, length: int) -> memoryview | None:
        """Return the bytes, fewer at the end of the span; None if the disk cannot read them."""
        at, left = position - self._origin, self._span.stop - position
        length = min(length, left)
        if length <= 0:
            return memoryview(b"")
        if at >= 0 and at + length <= len(self._chunk):
            return self._chunk[at : at + length]
        reads_ahead = position >= max(self._span.position, self._unreadable_before)
        ahead = min(max(length, self._chunk_bytes), left) if reads_ahead else length
        try:
            self._chunk, self._origin = self._read(position, ahead), position
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            self._unreadable_before = max(self._unreadable_before, position + ahead)
            return None if ahead == length else self._bytes(position, length)
        return self._chunk[:length]

    def _header_at(self, position: int) -> BatchHeader | str:
        data = self._bytes(position, HEADER_BYTES)
        try:
            return UNREADABLE if data is None else parse_header(data)
        except CorruptBatchError as error:
            return str(error) if data else NO_BYTES

    def _batch_at(self, position: int) -> IntactBatch | str:
        """Return the batch if its CRC matches, otherwise the reason."""
        header = self._header_at(position)
        if isinstance(header, str):
            return header
        size = header.size
        if position + size > self._span.stop:
            return f"a batch of {size} bytes is cut off"
        data = self._bytes(position, size)
        if data is None:
            return UNREADABLE
        if crc32c(data[CRC_FROM:]) != header.crc or header.last_offset_delta < 0:
            return "CRC-32C does not match"
        return IntactBatch(position, header, data)

    def _fits(self, batch: IntactBatch, place: _Place) -> bool:
        span, base_offset = self._span, batch.header.base_offset
        if not span.gaps:
            has_offset = base_offset == place.offset
        elif span.offset_index is None:
            has_offset = base_offset >= place.offset
        else:
            has_offset = base_offset == span.offset_index.offset_at(batch.position, place.offset)
        return has_offset and self._is_within_bounds(batch, place.epoch)

    def _is_within_bounds(self, batch: IntactBatch, min_epoch: int) -> bool:
        span, next_offset, epoch = self._span, batch.header.next_offset, batch.header.partition_leader_epoch
        end_offset = span.start_offset + RELATIVE_OFFSET_MAX + 1 if span.end_offset is None else span.end_offset
        return (
            next_offset <= end_offset
            and epoch >= min_epoch
            and span.epoch_at(next_offset - 1) in (UNDEFINED_EPOCH, epoch)
            and (batch.position + len(batch.data) != span.checkpoint[0] or next_offset == span.checkpoint[1])
        )

    def _may_be_wrong(self, previous: BatchHeader, before: _Place, batch: IntactBatch | str, place: _Place) -> bool:
        """Return whether the previous batch, which only its order has confirmed, may be the damaged one."""
        has_unknown_offset = self._span.gaps and self._span.offset_index is None
        if isinstance(batch, str):
            return has_unknown_offset and place.position == self._span.stop
        if has_unknown_offset and before.offset < batch.header.base_offset < place.offset:
            return previous.base_offset > before.offset
        has_unknown_epoch = self._span.epoch_at(previous.last_offset) == UNDEFINED_EPOCH
        return has_unknown_epoch and before.epoch <= batch.header.partition_leader_epoch < place.epoch

    def _search(self, position: int, first: _Place) -> Generator[None, None, IntactBatch | None]:
        """Return the first batch after the damage at `position`. The damaged range begins at `first`.

        Records may contain batches. So the length of the damaged batch is tried first, and a batch counts only if its
        neighbour confirms its offset.
        """
        header = self._header_at(position)
        if isinstance(header, BatchHeader):
            batch = self._candidate(position + header.size, first)
            implied_offset = first.offset + header.last_offset_delta + 1
            if batch is not None and (batch.header.base_offset == implied_offset or self._is_confirmed(batch)):
                return batch
        for page in range(position + 1 + MAGIC_AT, self._span.stop, PAGE_BYTES):
            data = bytes(self._bytes(page, PAGE_BYTES) or b"")
            at = -1
            while (at := data.find(MAGIC, at + 1)) >= 0:
                batch = self._candidate(page + at - MAGIC_AT, first)
                if batch is not None and self._is_confirmed(batch):
                    return batch
            yield
        return None

    def _candidate(self, position: int, first: _Place) -> IntactBatch | None:
        header = self._header_at(position)
        if isinstance(header, str) or not 0 < header.base_offset - first.offset <= RELATIVE_OFFSET_MAX:
            return None
        batch = self._batch_at(position)
        place = _Place(position, header.base_offset, first.epoch)
        return batch if isinstance(batch, IntactBatch) and self._fits(batch, place) else None

    def _is_confirmed(self, batch: IntactBatch) -> bool:
        span, stop, next_offset = self._span, batch.position + len(batch.data), batch.header.next_offset
        if stop == span.stop or next_offset == span.end_offset:
            return True
        following = self._header_at(stop)
        if isinstance(following, str):
            return False
        return following.base_offset == next_offset or (span.gaps and following.base_offset > next_offset)
