"""A data file of a partition log, with its sparse indexes."""

from collections.abc import Mapping
from functools import partial
from sys import maxsize

import msgspec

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
from ottla.records.transactions import Marker, marker_at
from ottla.storage import checkpoint
from ottla.storage.batch_scan import Damage, DamageError, read_marker, scan_batches, seek
from ottla.storage.disk import Disk, DiskFile, ReadAt
from ottla.storage.disk_reads import BLOCKING, DiskReads
from ottla.storage.errors import LogDamagedError, UnreadableFileError
from ottla.storage.indexes.offset_index import ENTRY_BYTES as OFFSET_ENTRY_BYTES
from ottla.storage.indexes.offset_index import OffsetIndex
from ottla.storage.indexes.time_index import TimeIndex
from ottla.storage.indexes.transaction_index import TransactionIndex
from ottla.storage.segment_name import SegmentName
from ottla.storage.verified_bytes import VerifiedBytes
from ottla.storage.work_steps import BATCHES_PER_STEP, Steps, run_steps

INDEX_VERSION = 1
WITH_TRANSACTIONS = 2
"""The version of the offset index of a segment that also needs a transaction index."""
RELATIVE_OFFSET_MAX = 2**31 - 1
READ_BYTES_MAX, READ_BATCHES_MAX = 2 << 20, 2000
"""The limits of one read, except for a single larger batch. They bound its time on the event loop. Larger buffers would
also need fresh pages from the kernel, which cost more than the copy.
"""
_CURSORS_MAX = 16
_EMPTY = memoryview(b"")
_transactions_decoder = msgspec.msgpack.Decoder(tuple[int, TransactionIndex])

Placed = tuple[int, int, int, int]
"""A batch in an appended buffer: (position in it, base offset, last offset, max timestamp)."""


class Segment:
    """A data file and its state. The caller keeps track of offsets, order and durability.

    `size` and `end_offset` are the segment's end according to the log; the file may be longer after a truncation that
    is not durable yet. `last_append_ms` is the wall-clock time of the last append. `named`: the final file name is
    durable. `snapshot`: the producers as of the base offset, until it is written. `verified`: the bytes whose
    checksums need not be verified again; None if this process has written all of them.
    """

    __slots__ = (
        "_cursors",
        "_folder",
        "_index",
        "_interval",
        "_since_index",
        "_times",
        "_transactions",
        "base_offset",
        "created_ms",
        "disk",
        "end_offset",
        "file",
        "has_transactions",
        "last_append_ms",
        "max_timestamp",
        "max_timestamp_offset",
        "name",
        "named",
        "settled",
        "size",
        "snapshot",
        "touched",
        "verified",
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
        self.touched = True
        self.named = False
        self.settled = False
        self.snapshot: bytes | None = None
        self.verified: VerifiedBytes | None = None
        self._interval = interval
        self._since_index = 0
        self._index: OffsetIndex | None = OffsetIndex(self.base_offset)
        self._times: TimeIndex | None = TimeIndex(self.base_offset)
        self.has_transactions = False
        self._transactions: TransactionIndex | None = None
        self._cursors: dict[int, int] = {}

    @property
    def path(self) -> str:
        """The path of the data file, relative to the disk's root."""
        return f"{self._folder}/{self.name.file_name}"

    def side_path(self, suffix: str) -> str:
        """Return the path of a side file: `index`, `timeindex`, `txnindex`, `snapshot`."""
        return f"{self._folder}/{self.name.stem}.{suffix}"

    def append(self, data: Buffer, batches: list[Placed]) -> None:
        """Append whole batches. Raises OSError, and nothing is appended then."""
        start = self.size
        assert self.file.size == start, "append after an unfinished truncation"
        self.file.append(data)
        for position, base, last, timestamp in batches:
            self._index_batch(start + position, base, last, timestamp)
            if data[position + FLAGS_AT] & TRANSACTIONAL_BIT:
                header = parse_header(data, position)
                self._index_transaction(header, marker_at(data, position, header))
        self._since_index += len(data)
        self.size = start + len(data)

    def _index_batch(self, position: int, base: int, last: int, timestamp: int) -> None:
        if timestamp > self.max_timestamp:
            self.max_timestamp = timestamp
            self.max_timestamp_offset = base
        if self._since_index >= self._interval and position:
            self._since_index = 0
            self.index.append(base, position)
            if self.max_timestamp >= 0:
                self.times.append(self.max_timestamp, self.max_timestamp_offset)
        self.end_offset = last + 1

    def _index_transaction(self, header: BatchHeader, marker: Marker | None) -> None:
        if self._transactions is None:
            assert not self.has_transactions, f"{self.path} grows after its indexes were released"
            self._transactions, self.has_transactions = TransactionIndex(), True
        self._transactions.add(header, marker)

    def transactions(self, reads: DiskReads = BLOCKING) -> TransactionIndex:
        """Return the transaction index. Raises LogDamagedError, OSError.

        Once it was released, each call reads its file, so that memory does not grow with the length of the log.
        """
        if not self.has_transactions:
            return TransactionIndex()
        if self._transactions is None:
            if saved := reads.from_thread(self, "txnindex", partial(self._saved_transactions, self.size)):
                return saved
            self._transactions = reads.from_thread(self, "transactions", partial(self._scan_transactions, self.size))
            self.settled = False
        return self._transactions

    def _saved_transactions(self, size: int) -> TransactionIndex | None:
        """Read the transaction index; None if it is missing, damaged or for another size of the segment."""
        try:
            saved = checkpoint.read(self.disk, self.side_path("txnindex"))
        except UnreadableFileError:
            return None
        if saved is None or saved[0] != INDEX_VERSION:
            return None
        saved_size, index = _transactions_decoder.decode(saved[1])
        return index if saved_size == size else None

    def _scan_transactions(self, size: int) -> TransactionIndex:
        index = TransactionIndex()
        try:
            for position, header in scan_batches(self.file.read, 0, size, verify=True):
                if header.is_transactional:
                    index.add(header, read_marker(self.file, position, header))
        except DamageError as error:
            raise self._damaged(error.damage) from error
        return index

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

    @property
    def index_bytes(self) -> int:
        """The size of the offset index; 0 while it is not in memory, as for closed segments."""
        return 0 if self._index is None else len(self._index) * OFFSET_ENTRY_BYTES

    def read(
        self, offset: int, max_bytes: int, *, end_offset: int, min_one: bool, epochs: tuple[int, int], reads: DiskReads
    ) -> memoryview:
        """Read whole, undamaged batches from the one that contains `offset` or is the first after it; may be empty.

        Raises LogDamagedError when the first of them is damaged, OSError.
        """
        self.touched = True
        position = self._cursors.get(offset, -1)
        expected: int | None = offset
        if position < 0:
            found = self._seek(offset, reads)
            if found is None:
                return _EMPTY
            expected, position = found
        chunk = reads.from_cache(self, position, partial(_read_chunk, position, self.size, max_bytes, min_one))
        verified = maxsize if self.verified is None else self.verified.after(position)
        used, following, damaged = whole_batches(
            chunk,
            end_offset=end_offset,
            expected=None if self.name.gaps else expected,
            epochs=epochs,
            verified=verified,
            max_batches=READ_BATCHES_MAX,
        )
        if used > verified and self.verified is not None:
            self.verified.add(position, position + used)
        if not used:
            cut_off = len(chunk) < HEADER_BYTES or position + batch_size(chunk) > self.size
            if damaged or cut_off:
                raise self._damaged(Damage(position, "a batch is damaged"))
            return _EMPTY
        if len(self._cursors) >= _CURSORS_MAX and following not in self._cursors:
            del self._cursors[next(iter(self._cursors))]
        self._cursors[following] = position + used
        return chunk[:used]

    def locate(self, offset: int, reads: DiskReads = BLOCKING) -> tuple[int, int]:
        """Return (base offset, position) of the batch that contains `offset` or is the first after it, or the segment's
        end.

        Raises LogDamagedError, OSError.
        """
        return self._seek(offset, reads) or (self.end_offset, self.size)

    def cut_point(self, offset: int) -> tuple[int, int]:
        """Return (end offset, position) after a truncation to `offset`: the end of the last batch that ends before
        `offset`.

        If compaction has left gaps, the end is that batch's, so that a segment always ends with a batch. Raises
        LogDamagedError, OSError.
        """
        if not self.name.gaps:
            return self.locate(offset)
        end = self.base_offset
        # Start from a batch that certainly ends before `offset`, if there is one.
        start = self.index.floor(self.index.floor(offset)[0] - 1)[1]
        try:
            for position, header in scan_batches(self.file.read, start, self.size, verify=True):
                if header.last_offset >= offset:
                    return end, position
                end = header.next_offset
        except DamageError as error:
            raise self._damaged(error.damage) from error
        return end, self.size

    def _seek(self, offset: int, reads: DiskReads) -> tuple[int, int] | None:
        self.load_indexes(reads)
        start = self.index.floor(offset)
        if start[0] == offset:
            return start
        job = partial(seek, start=start, stop=self.size, offset=offset, contiguous=not self.name.gaps)
        try:
            return reads.from_cache(self, ("seek", offset), job)
        except DamageError as error:
            raise self._damaged(error.damage) from error

    def _damaged(self, damage: Damage) -> LogDamagedError:
        return LogDamagedError(
            f"{self.path} is damaged at byte {damage.position}: {damage.reason}; the other replicas have these records"
        )

    def rescan(self, verify_from: int, end_there: int | None = None) -> Damage | None:
        """Rebuild end, indexes and timestamps from the file, checking CRCs from `verify_from` on.

        end_there: the offset that is known to be at that position. Stops at damage and returns it: `size` and
        `end_offset` are then those of the undamaged part. Raises OSError.
        """
        self._forget()
        epoch, stop = -1, self.file.size
        try:
            for verify, begin, end in ((False, 0, verify_from), (True, verify_from, stop)):
                for position, header in scan_batches(self.file.read, begin, end, verify=verify):
                    if self._misplaced(header) or header.partition_leader_epoch < epoch:
                        return Damage(position, f"offset {header.base_offset} is out of place")
                    epoch = header.partition_leader_epoch
                    if header.is_transactional:
                        self._index_transaction(header, read_marker(self.file, position, header))
                    self._index_batch(position, header.base_offset, header.last_offset, header.max_timestamp)
                    self._since_index += header.size
                    self.size = position + header.size
                if not verify and end_there not in (None, self.end_offset):
                    return Damage(begin, f"{self.end_offset} is the end, not {end_there}")
        except DamageError as error:
            return error.damage
        return None

    def _misplaced(self, header: BatchHeader) -> bool:
        if header.last_offset - self.base_offset > RELATIVE_OFFSET_MAX:
            return True
        if self.name.gaps:
            return header.base_offset < self.end_offset
        return header.base_offset != self.end_offset

    def _forget(self) -> None:
        self._index, self._times = OffsetIndex(self.base_offset), TimeIndex(self.base_offset)
        self._cursors.clear()
        self._transactions, self.has_transactions = None, False
        self.size, self.end_offset, self._since_index = 0, self.base_offset, 0
        self.max_timestamp = self.max_timestamp_offset = -1

    def cut(
        self, offset: int, newest: tuple[int, int] | None = None, open_transactions: Mapping[int, int] | None = None
    ) -> None:
        """Truncate the segment before the batch that contains `offset`, in memory only: the file keeps its bytes.

        newest: the result of `newest_before`. open_transactions: the log's at the new end. Without them, this reads the
        segment. Raises LogDamagedError, OSError.
        """
        newest = newest or run_steps(self.newest_before(offset))
        transactions = self.transactions()
        self.end_offset, self.size = self.cut_point(offset)
        if self.has_transactions:
            self.settled = False
            if open_transactions is None:
                self._transactions = self._scan_transactions(self.size)
            else:
                self._transactions = transactions.truncated(self.end_offset, open_transactions)
        self.index.truncate(self.end_offset)
        self.times.truncate(self.end_offset)
        self._cursors.clear()
        self._since_index = self.size - self.index.floor(self.end_offset)[1]
        self.max_timestamp, self.max_timestamp_offset = newest

    def newest_before(self, offset: int) -> Steps[tuple[int, int]]:
        """Return (largest timestamp, its batch's base offset) of the batches that end at or before `offset`; -1, -1 if
        none.

        Raises LogDamagedError, OSError.
        """
        end, size = self.cut_point(offset)
        known = self.times.largest_before(end)
        newest = known or (-1, -1)
        start = self.index.floor(newest[1])[1] if known else 0
        batches = scan_batches(self.file.read, start, size, verify=False)
        for count, (_, header) in enumerate(batches, 1):
            if not count % BATCHES_PER_STEP:
                yield
            if header.max_timestamp > newest[0]:
                newest = header.max_timestamp, header.base_offset
        return newest

    async def save_indexes(self) -> None:
        """Write the index files, so that the next start need not scan the segment. Raises LogDamagedError, OSError."""
        offsets, timestamps = self.index, self.times
        if self.max_timestamp >= 0:
            timestamps.append(self.max_timestamp, self.max_timestamp_offset)
        size = self.size.to_bytes(8, "big") + self.end_offset.to_bytes(8, "big")
        append_ms = self.last_append_ms.to_bytes(8, "big")
        index, times = size + offsets.encode(), append_ms + timestamps.encode()
        version = WITH_TRANSACTIONS if self.has_transactions else INDEX_VERSION
        if self.has_transactions:
            transactions = msgspec.msgpack.encode((self.size, self.transactions()))
            await checkpoint.write(self.disk, self.side_path("txnindex"), transactions, INDEX_VERSION)
        await checkpoint.write(self.disk, self.side_path("index"), index, version)
        await checkpoint.write(self.disk, self.side_path("timeindex"), times, INDEX_VERSION)

    def release_indexes(self) -> None:
        """Release the indexes from memory; they are loaded from their files when needed."""
        self._index = self._times = self._transactions = None
        self._cursors.clear()

    def load_saved(self) -> bool:
        """Load end, size and indexes from the index files; returns False if they are missing, damaged or of another
        size.

        Indexes can be rebuilt from the data, so a damaged one is not an error.
        """
        try:
            offsets = checkpoint.read(self.disk, self.side_path("index"))
            times = checkpoint.read(self.disk, self.side_path("timeindex"))
            if offsets is None or times is None or len(offsets[1]) < 16 or len(times[1]) < 8:
                return False
            size = int.from_bytes(offsets[1][:8], "big")
            transactions = self._saved_transactions(size) if offsets[0] == WITH_TRANSACTIONS else None
            if size > self.file.size or times[0] != INDEX_VERSION or not (offsets[0] == INDEX_VERSION or transactions):
                return False
            index = OffsetIndex.decode(self.base_offset, offsets[1][16:], size)
            time_index = TimeIndex.decode(self.base_offset, times[1][8:])
        except UnreadableFileError:
            return False
        self.size, self.end_offset = size, int.from_bytes(offsets[1][8:16], "big")
        self.last_append_ms = int.from_bytes(times[1][:8], "big")
        self._index, self._times = index, time_index
        self._transactions, self.has_transactions = transactions, transactions is not None
        self.max_timestamp, self.max_timestamp_offset = time_index.last or (-1, -1)
        self._since_index = size - index.floor(self.end_offset)[1]
        return True

    def load_indexes(self, reads: DiskReads) -> None:
        """Load or rebuild the offset and time indexes if they were released. Raises LogDamagedError, OSError."""
        if self._index is None:
            job = partial(self._read_indexes, self.end_offset, self.size)
            self._index, self._times = reads.from_thread(self, "index", job)

    def _read_indexes(self, end_offset: int, size: int) -> tuple[OffsetIndex, TimeIndex]:
        # A second object for the same files, because this may run in a thread.
        segment = Segment(self.disk, self._folder, self.name, self.file, self._interval)
        if not segment.load_saved() or (segment.end_offset, segment.size) != (end_offset, size):
            damage = segment.rescan(size)
            if damage is not None and segment.size < size:
                raise self._damaged(damage)
            # The file may still have batches that were truncated.
            segment.index.truncate(end_offset)
            segment.times.truncate(end_offset)
        return segment.index, segment.times


def _read_chunk(position: int, size: int, max_bytes: int, min_one: bool, read: ReadAt) -> memoryview:
    """Read at least a header, and with `min_one` the first batch, from a file of `size` bytes."""
    chunk = read(position, min(max(max_bytes, HEADER_BYTES), READ_BYTES_MAX, size - position))
    first = batch_size(chunk) if len(chunk) >= HEADER_BYTES else 0
    if len(chunk) < first <= size - position and (min_one or first <= max_bytes):
        return read(position, first)
    return chunk
