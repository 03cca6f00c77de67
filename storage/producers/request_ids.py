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
REQUESTS_MAX = 100_000
"""The maximum number of requests per partition. Each is kept for KEPT_MS after its append; beyond the maximum, the
oldest are removed.
"""
BLOCK_REQUESTS_MAX = 5000
BLOCK_MS = KEPT_MS // 5

# A row of ProducerStates.encode as valid msgpack, with all numbers in full width: producer id, epoch 0, time, and one
# batch: first sequence 0, last sequence, first offset, last offset.
_ROW = Struct(">2sQ2sq4sIsQsQ")
_NUMBERS = Struct(">2xQ2xq9xQxQ")  # Of a row: producer id, time, first offset, last offset.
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


class RequestEntry(NamedTuple):
    """The offsets of a request's records, [first_offset, last_offset], and when the log received them."""

    first_offset: int
    last_offset: int
    append_ms: int


class _Block:
    """Requests that were appended consecutively, in packed form: 54 bytes each, instead of 250 in a dictionary."""

    __slots__ = ("_ids", "first_offset", "last_ms", "last_offset", "rows")

    def __init__(self, rows: Iterable[bytes]) -> None:
        """Pack the encoded rows of requests, which may come in any order."""
        # The order of the encoded rows is that of their ids.
        self.rows = b"".join(sorted(rows))
        ids, times_ms, first_offsets, last_offsets = zip(*_NUMBERS.iter_unpack(self.rows), strict=True)
        self._ids = array("Q", ids)  # Sorted: the id of each row.
        self.last_ms: int = max(times_ms)
        self.first_offset: int = min(first_offsets)
        self.last_offset: int = max(last_offsets)

    def __len__(self) -> int:
        return len(self._ids)

    def get(self, request: int) -> RequestEntry | None:
        """Return a request, or None."""
        place = bisect_left(self._ids, request)
        if place == len(self._ids) or self._ids[place] != request:
            return None
        return _entry(self.rows, place * _ROW.size)


class RequestTable:
    """The requests of one partition: the newest in a dictionary, the others in packed blocks, which are removed as a
    whole.
    """

    __slots__ = ("_blocks", "_newest", "_since_ms")

    def __init__(self) -> None:
        self._blocks: deque[_Block] = deque()  # Oldest first. A block never changes, so copies of the table share it.
        self._newest: dict[int, bytes] = {}  # The rows that are in no block yet. The garbage collector skips bytes.
        self._since_ms = 0  # When the first of `_newest` was appended.

    def __len__(self) -> int:
        return sum(map(len, self._blocks)) + len(self._newest)

    def __iter__(self) -> Iterator[tuple[int, RequestEntry]]:
        """Iterate from the oldest block on."""
        for request, append_ms, first_offset, last_offset in _NUMBERS.iter_unpack(self.encode()):
            yield request, RequestEntry(first_offset, last_offset, append_ms)

    def get(self, request: int) -> RequestEntry | None:
        """Return a request by its `id_of`, or None."""
        if row := self._newest.get(request):
            return _entry(row)
        for block in reversed(self._blocks):
            entry = block.get(request)
            if entry is not None:
                return entry
        return None

    def add(self, request: int, first_offset: int, last_offset: int, append_ms: int) -> None:
        """Add a request; beyond REQUESTS_MAX, the oldest are removed."""
        if not self._newest:
            self._since_ms = append_ms
        self._newest[request] = _ROW.pack(
            b"\x94\xcf", request, b"\x00\xd3", append_ms,
            b"\x91\x94\x00\xce", last_offset - first_offset, b"\xcf", first_offset, b"\xcf", last_offset,
        )  # fmt: skip
        if len(self._newest) >= BLOCK_REQUESTS_MAX:
            self._end_block()

    def _end_block(self) -> None:
        self._blocks.append(_Block(self._newest.values()))
        self._newest = {}
        self.forget_beyond(REQUESTS_MAX)

    def forget_beyond(self, limit: int) -> None:
        """Keep only the newest `limit` requests, or somewhat more."""
        while self._blocks and len(self) - len(self._blocks[0]) >= limit:
            self._blocks.popleft()

    def before(self, offset: int) -> RequestTable:
        """Return the requests that end before an offset. Only the block that spans the offset is decoded."""
        copy = RequestTable()
        spanning = []
        for block in self._blocks:
            if block.last_offset < offset:
                copy._blocks.append(block)
            elif block.first_offset < offset:
                spanning += _split(memoryview(block.rows))
        for row in (*spanning, *self._newest.values()):
            request, _, _, last_offset = _NUMBERS.unpack(row)
            if last_offset < offset:
                copy._newest[request] = row
        copy._since_ms = self._since_ms
        if spanning and copy._newest:
            copy._end_block()
        return copy

    def expire(self, now_ms: int) -> int:
        """Remove the requests that are older than KEPT_MS, some of them up to BLOCK_MS later. Returns how many."""
        before = len(self)
        if self._newest and now_ms - self._since_ms >= BLOCK_MS:
            self._end_block()
        while self._blocks and now_ms - self._blocks[0].last_ms >= KEPT_MS:
            self._blocks.popleft()
        return before - len(self)

    def correct_times(self, first_ms: int, last_ms: int, by_ms: int) -> None:
        """Shift append times that were taken while the clock was wrong."""
        if not any(first_ms <= entry.append_ms <= last_ms for _, entry in self):
            return
        corrected = RequestTable()
        for request, entry in self:
            if first_ms <= entry.append_ms <= last_ms:
                entry = entry._replace(append_ms=entry.append_ms + by_ms)
            corrected.add(request, *entry)
        self._blocks, self._newest = corrected._blocks, corrected._newest
        self._since_ms = corrected._since_ms

    def load_rows(self, rows: memoryview) -> None:
        """Fill an empty table from the result of `encode`, block by block, since there may be 100,000 requests."""
        size = BLOCK_REQUESTS_MAX * _ROW.size
        whole = len(rows) - len(rows) % size
        for start in range(0, whole, size):
            self._blocks.append(_Block(_split(rows[start : start + size])))
        for request, append_ms, first_offset, last_offset in _NUMBERS.iter_unpack(rows[whole:]):
            self.add(request, first_offset, last_offset, append_ms)

    def encode(self) -> bytes:
        """Encode all requests as consecutive rows of `ProducerStates.encode`."""
        return b"".join((*(block.rows for block in self._blocks), *self._newest.values()))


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


def _entry(rows: bytes, position: int = 0) -> RequestEntry:
    _, append_ms, first_offset, last_offset = _NUMBERS.unpack_from(rows, position)
    return RequestEntry(first_offset, last_offset, append_ms)
