"""Searches a partition's batches for the keys of a conditional publish. Pure."""

from collections.abc import Collection
from itertools import islice
from typing import NamedTuple

from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import HEADER_BYTES, BatchHeader, parse_header
from ottla.records.buffer import Buffer
from ottla.records.key_search import KeySearch
from ottla.records.record import UNREADABLE, keyed_records, unpacked

SCAN_RECORDS_MAX, SCAN_BYTES_MAX = 20_000, 16 << 20
"""These limit what one request can cost its leader. The bytes are counted after decompression."""


class CursorTooOldError(OttlaError):
    """The leader cannot check the condition from this cursor. An earlier attempt of the request may be stored."""

    code = ErrorCode.CURSOR_TOO_OLD

    def __init__(self, reason: str, remedy: str = "call Get again or catch up with Read") -> None:
        super().__init__(f"{reason}: {remedy}, and decide again. An earlier attempt may have been stored")


class Conflict(NamedTuple):
    """Another request's record with one of the keys."""

    offset: int
    key: bytes


class EarlierAttempt(NamedTuple):
    """The first offset of a batch that has the request's own id."""

    offset: int


class KeyScan:
    """Reads from a cursor's position on, until it finds a conflict or the request's own batch."""

    def __init__(self, partition_name: str, position: int, producer_id: int | None, keys: Collection[bytes]) -> None:
        """`partition_name` names the partition in messages, such as orders-0. `producer_id` is the request's own."""
        self._partition_name = partition_name
        self._position = position
        self._producer_id = producer_id
        self._keys = keys
        self._scanned_records = 0
        self.scanned_bytes = 0
        self.next_offset = position
        self.match: Conflict | EarlierAttempt | None = None
        self.has_gaps = False
        """Whether records are missing in what was scanned. One of them may have been an earlier attempt."""

    def scan_batches(self, batches: Buffer) -> None:
        """Continue with whole, intact batches from `next_offset` on. Raises CursorTooOldError."""
        search, position = KeySearch(batches, self._keys), 0
        while self.match is None:
            position = self._skip_batches(search, position)
            if position == len(batches):
                return
            header = parse_header(batches, position)
            self.has_gaps |= header.lacks_records_from(self.next_offset)
            if header.producer_id == self._producer_id:
                self.match = EarlierAttempt(header.base_offset)
            else:
                self.match = self._find_conflict(header, search, position)
            self.next_offset = header.next_offset
            position += header.size

    def require_within_limit(self, start_offset: int, end_offset: int) -> None:
        """Raise CursorTooOldError if the scan would have too many records, given that these offsets all have one."""
        if end_offset - max(start_offset, self._position) > SCAN_RECORDS_MAX:
            raise self._too_long()

    def bytes_until(self, end_offset: int) -> int:
        """Estimate how much is left to scan, from the size of the records so far."""
        return (end_offset - self.next_offset) * self.scanned_bytes // max(self.next_offset - self._position, 1)

    def _too_long(self) -> CursorTooOldError:
        return CursorTooOldError(
            f"{self._partition_name} has more than {SCAN_RECORDS_MAX:,} records or {SCAN_BYTES_MAX >> 20} MiB "
            f"after the cursor's offset {self._position}"
        )

    def _skip_batches(self, search: KeySearch, position: int) -> int:
        skipped = search.skip_batches(
            position, SCAN_BYTES_MAX - self.scanned_bytes, self.next_offset, self._producer_id
        )
        self._scanned_records += skipped.records
        self.scanned_bytes += skipped.end - position
        self.has_gaps |= skipped.has_gaps
        self.next_offset = skipped.next_offset
        if self._scanned_records > SCAN_RECORDS_MAX:
            raise self._too_long()
        return skipped.end

    def _find_conflict(self, header: BatchHeader, search: KeySearch, position: int) -> Conflict | None:
        self._scanned_records += max(header.records_count, 1)
        if self._scanned_records > SCAN_RECORDS_MAX or self.scanned_bytes > SCAN_BYTES_MAX:
            raise self._too_long()
        if header.is_control:
            if self.has_gaps:
                # They may have made another attempt of this request fail with ABORTED.
                raise CursorTooOldError(
                    f"compaction may have removed aborted records of {self._partition_name} after offset "
                    f"{self._position}"
                )
            return None
        try:
            data = unpacked(header, search.batches, position)
            self.scanned_bytes += HEADER_BYTES + len(data)
            if not search.may_have_key(data):
                return None
            for offset, key, *_ in keyed_records(header, data):
                if key is not None and key in self._keys and offset >= self._position:
                    return Conflict(offset, key)
        except UNREADABLE as error:
            raise CursorTooOldError(
                f"the batch at offset {header.base_offset} of {self._partition_name} cannot be decoded ({error})"
            ) from None
        return None


def keys_of(header: BatchHeader, batch: Buffer, records: int | None = None) -> set[bytes]:
    """Return the keys of one batch, or of its first `records`. Raises the errors of `keyed_records`."""
    return {key for _, key, *_ in islice(keyed_records(header, unpacked(header, batch)), records) if key is not None}
