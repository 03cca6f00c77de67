"""Deduplicates requests in a partition: a retry has the same request id, and is not appended again. Pure.

A request is treated as an idempotent producer with a single batch and a producer id derived from the request id. There
are many more requests than real producers, they are not needed after some minutes, and they must not displace real
producers, so they have their own table.
"""

import hashlib
from array import array
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator
from struct import Struct
from typing import NamedTuple

from ottla.records.batch import HEADER_BYTES
from ottla.records.buffer import Buffer

FIRST_ID = 2**62
"""Producer ids from here on belong to requests; the controller never allocates them."""
KEPT_MS = 5 * 60_000
KEPT_MAX = 100_000
"""The maximum number of requests per partition. Each is kept for KEPT_MS after its append; beyond the maximum, the
oldest are removed.
"""
CHAPTER_MAX = 5000
CHAPTER_MS = KEPT_MS // 5

# A row of ProducerStates.encode as valid msgpack, with all numbers in full width: producer id, epoch 0, time, and one
# mark: first sequence 0, last sequence, first offset, last offset.
_ROW = Struct(">2sQ2sq4sIsQsQ")
# Of a batch's header: the length after the first 12 bytes, the magic number and the producer id.
_HEADER = Struct(">8xi4xb26xq")


def id_of(request_id: str) -> int:
    """Return the producer id of a request: 62 bits of SHA-256."""
    return FIRST_ID | int.from_bytes(hashlib.sha256(request_id.encode()).digest()[:8]) >> 2


def has_request_id(batches: Buffer) -> bool:
    """Return whether one of these batches, which are not validated yet, has the producer id of a request."""
    at = 0
    while at + HEADER_BYTES <= len(batches):
        length, magic, producer_id = _HEADER.unpack_from(batches, at)
        if magic == 2 and producer_id >= FIRST_ID:
            return True
        at += max(12 + length, HEADER_BYTES)
    return False


class KeptRequest(NamedTuple):
    """The offsets of a request's records, [first_offset, last_offset], and when the log received them."""

    first_offset: int
    last_offset: int
    append_ms: int


class _Block:
    """Requests that were appended consecutively, in packed form: 54 bytes each, instead of 250 in a dictionary."""

    __slots__ = ("_ids", "first_offset", "last_ms", "last_offset", "rows")

    def __init__(self, rows: Iterable[bytes]) -> None:
        """rows: one per request, in any order."""
        # The order of the encoded rows is that of their ids.
        self.rows = b"".join(sorted(rows))
        found = list(_ROW.iter_unpack(self.rows))
        self._ids = array("Q", [each[1] for each in found])
        self.last_ms = max(each[3] for each in found)
        self.first_offset = min(each[7] for each in found)
        self.last_offset = max(each[9] for each in found)

    def __len__(self) -> int:
        return len(self._ids)

    def __iter__(self) -> Iterator[tuple[int, KeptRequest]]:
        for row in _ROW.iter_unpack(self.rows):
            yield row[1], KeptRequest(row[7], row[9], row[3])

    def get(self, request: int) -> KeptRequest | None:
        """Return a request, or None."""
        place = bisect_left(self._ids, request)
        if place == len(self._ids) or self._ids[place] != request:
            return None
        row = _ROW.unpack_from(self.rows, place * _ROW.size)
        return KeptRequest(row[7], row[9], row[3])


class RequestTable:
    """The requests of one partition: the newest in a dictionary, the others in packed chapters, which are removed as a
    whole.
    """

    __slots__ = ("_chapters", "_newest", "_since_ms")

    def __init__(self) -> None:
        self._chapters: deque[_Block] = deque()
        self._newest: dict[int, KeptRequest] = {}
        self._since_ms = 0

    def __len__(self) -> int:
        return sum(map(len, self._chapters)) + len(self._newest)

    def __iter__(self) -> Iterator[tuple[int, KeptRequest]]:
        """Iterate from the oldest chapter on."""
        for chapter in self._chapters:
            yield from chapter
        yield from self._newest.items()

    def get(self, request: int) -> KeptRequest | None:
        """Return a request by its `id_of`, or None."""
        found = self._newest.get(request)
        if found is not None:
            return found
        for chapter in reversed(self._chapters):
            found = chapter.get(request)
            if found is not None:
                return found
        return None

    def add(self, request: int, kept: KeptRequest) -> None:
        """Add a request; beyond KEPT_MAX, the oldest are removed."""
        if not self._newest:
            self._since_ms = kept.append_ms
        self._newest[request] = kept
        if len(self._newest) >= CHAPTER_MAX:
            self._end_chapter()

    def _end_chapter(self) -> None:
        self._chapters.append(_Block(_row(*each) for each in self._newest.items()))
        self._newest = {}
        self.forget_beyond(KEPT_MAX)

    def forget_beyond(self, most: int) -> None:
        """Keep only the newest `most` requests, or somewhat more."""
        while self._chapters and len(self) - len(self._chapters[0]) >= most:
            self._chapters.popleft()

    def before(self, offset: int) -> "RequestTable":
        """Return the requests that end before an offset. Only the chapter that spans the offset is decoded."""
        other = RequestTable()
        cut = []
        for chapter in self._chapters:
            if chapter.last_offset < offset:
                other._chapters.append(chapter)
            elif chapter.first_offset < offset:
                cut += list(chapter)
        for request, kept in (*cut, *self._newest.items()):
            if kept.last_offset < offset:
                other.add(request, kept)
        return other

    def expire(self, now_ms: int) -> int:
        """Remove requests that were appended more than KEPT_MS ago, some of them up to CHAPTER_MS later; returns how
        many.
        """
        before = len(self)
        if self._newest and now_ms - self._since_ms >= CHAPTER_MS:
            self._end_chapter()
        while self._chapters and now_ms - self._chapters[0].last_ms >= KEPT_MS:
            self._chapters.popleft()
        return before - len(self)

    def correct_times(self, first_ms: int, last_ms: int, by_ms: int) -> None:
        """Shift append times that were taken while the clock was wrong."""
        if not any(first_ms <= each.append_ms <= last_ms for _, each in self):
            return
        corrected = RequestTable()
        for request, kept in self:
            if first_ms <= kept.append_ms <= last_ms:
                kept = kept._replace(append_ms=kept.append_ms + by_ms)
            corrected.add(request, kept)
        self._chapters, self._newest = corrected._chapters, corrected._newest
        self._since_ms = corrected._since_ms

    def load_rows(self, rows: memoryview) -> None:
        """Fill an empty table from the result of `encode`, chapter by chapter, since there may be 100,000 requests."""
        size = CHAPTER_MAX * _ROW.size
        whole = len(rows) - len(rows) % size
        for start in range(0, whole, size):
            self._chapters.append(_Block(_split(rows[start : start + size])))
        for row in _ROW.iter_unpack(rows[whole:]):
            self.add(row[1], KeptRequest(row[7], row[9], row[3]))

    def encode(self) -> bytes:
        """Encode all requests as consecutive rows of `ProducerStates.encode`."""
        newest = b"".join(_row(request, kept) for request, kept in self._newest.items())
        return b"".join((*(each.rows for each in self._chapters), newest))


def rows_at_end(data: bytes) -> int:
    """Return where the rows of requests begin, at the end of a snapshot. No other producer's row looks like
    one of them.
    """
    low, high = 0, len(data) // _ROW.size
    while low < high:
        middle = (low + high + 1) // 2
        if _are_rows(data, middle):
            low = middle
        else:
            high = middle - 1
    return len(data) - low * _ROW.size


def _are_rows(data: bytes, count: int) -> bool:
    """Return whether the last `count` rows are requests, by the bytes that all of these share."""
    start = len(data) - count * _ROW.size
    return (
        all(
            data[start + place :: _ROW.size] == bytes((value,)) * count
            for place, value in ((0, 0x94), (1, 0xCF), (10, 0), (11, 0xD3), (20, 0x91), (21, 0x94))
        )
        and min(data[start + 2 :: _ROW.size]) >= FIRST_ID >> 56
    )


def _split(rows: memoryview) -> list[bytes]:
    return [bytes(rows[at : at + _ROW.size]) for at in range(0, len(rows), _ROW.size)]


def _row(request: int, kept: KeptRequest) -> bytes:
    first, last, append_ms = kept
    return _ROW.pack(
        b"\x94\xcf", request, b"\x00\xd3", append_ms,
        b"\x91\x94\x00\xce", last - first, b"\xcf", first, b"\xcf", last,
    )  # fmt: skip
