"""Reads records from batches in small portions, because a small batch can contain a million records."""

from collections.abc import Iterator
from itertools import islice

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.records.batch import BatchHeader, iter_headers, validate_batch
from ottla.records.buffer import Buffer
from ottla.records.compression import Compression
from ottla.records.key_search import KeySearch
from ottla.records.placeholders import placeholder
from ottla.records.record import UNREADABLE, Record, decode_records, unpacked

MAX_RECORDS_PER_STEP = 500
"""Records per portion: two or three milliseconds on the event loop, including their processing."""
MAX_BATCHES_PER_STEP = 50
"""Batches per portion, for batches with a single record each."""
MAX_BYTES_PER_STEP = 1 << 20
"""A portion opens no further batch after this many decompressed bytes."""
SCAN_STEP_DIVISOR = 10
"""A scan for a key takes smaller steps. No client slows it down by reading responses, so it runs in every iteration of
the event loop, and a publish needs about twenty of them."""
MAX_SKIPPED_BYTES_PER_STEP = 64 << 10


class BatchUnpacker:
    """Decodes batches. One that cannot be decoded yields its placeholder."""

    def __init__(self, batches: Buffer, offset: int, partition_name: str, keys: frozenset[bytes] | None = None) -> None:
        """Skip the records before `offset`, and with `keys` also the batches that cannot contain any of them.

        `partition_name` names the partition in messages, such as orders-0.
        """
        self._search = None if keys is None else KeySearch(batches, keys)
        self._batches = memoryview(batches if self._search is None else self._search.batches)
        self._headers = iter_headers(self._batches)
        self._position = 0
        """Of the next batch."""
        self._offset = offset
        self._partition_name = partition_name
        self._records: Iterator[Record] = iter(())
        """The rest of the open batch."""
        self._open_batch: tuple[BatchHeader, memoryview] | None = None
        """The batch that `_records` come from, for its placeholder if one of them is unreadable."""
        self.unpacked_bytes = 0
        """The decompressed size of all batches that were opened."""

    async def next(self) -> list[Record]:
        """Return the next records, from as many batches as needed, or none at the end.

        Raises CorruptBatchError for a wrong checksum.
        """
        records: list[Record] = []
        divisor = 1 if self._search is None else SCAN_STEP_DIVISOR
        opened, yield_budget, max_bytes = 0, YieldBudget(1 / divisor), self.unpacked_bytes + MAX_BYTES_PER_STEP
        max_records = MAX_RECORDS_PER_STEP // divisor
        while len(records) < max_records and not (records and opened >= MAX_BATCHES_PER_STEP):
            # A reader that continues in the middle of a batch skips the records before its offset.
            await yield_budget.pause()
            portion = self._take_records(max_records - len(records))
            records += (record for record in portion if record.offset >= self._offset)
            if portion:
                continue
            if records and self.unpacked_bytes >= max_bytes:
                break
            following = self._next_batch()
            if following is None:
                # No budget counts the batches, and the reader may now pause for long.
                self._batches, self._open_batch, self._search = memoryview(b""), None, None
                break
            await self._open(*following)
            opened += 1
        return records

    def _next_batch(self) -> tuple[int, BatchHeader] | None:
        if self._search is not None:
            skipped = self._search.skip_batches(self._position, MAX_SKIPPED_BYTES_PER_STEP)
            self._headers = iter_headers(self._batches, skipped.end)
        return next(self._headers, None)

    def _take_records(self, max_records: int) -> list[Record]:
        """Return records of the open batch, or none at its end."""
        records: list[Record] = []
        try:
            for record in islice(self._records, max_records):
                records.append(record)  # noqa: PERF402 - records before an unreadable one are kept
        except UNREADABLE as error:
            assert self._open_batch is not None, "records come from an open batch"
            records.append(placeholder(self._partition_name, *self._open_batch, error))
            self._records = iter(())
        return records

    async def _open(self, position: int, header: BatchHeader) -> None:
        self._position = position + header.size
        if header.is_control or header.last_offset < self._offset:
            return
        batch = self._batches[position : position + header.size]
        self._open_batch = validate_batch(batch), batch
        try:
            if header.compression == Compression.NONE:
                data = unpacked(header, batch)
            else:
                data = await run_in_cpu_thread(unpacked, header, batch)
            if self._search is None or self._search.may_have_key(data):
                self._records = decode_records(header, data)
                self.unpacked_bytes += len(data)
        except UNREADABLE as error:
            self._records = iter((placeholder(self._partition_name, header, batch, error),))
