"""Reads records from batches in small portions, because a small batch can contain a million records."""

import logging
from collections.abc import Iterator
from itertools import islice

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cpu_threads import run_in_cpu_thread
from ottla.records.batch import BatchHeader, iter_headers
from ottla.records.buffer import Buffer
from ottla.records.compression import Compression
from ottla.records.record import UNREADABLE, Record, decode_batch

MAX_RECORDS_PER_STEP = 500
"""Records per portion: two or three milliseconds on the event loop, including their processing."""
MAX_BATCHES_PER_STEP = 50
"""Batches per portion, for batches with a single record each."""


class BatchUnpacker:
    """Decodes batches. Unreadable ones are skipped, because they contain nothing to deliver."""

    def __init__(self, batches: Buffer, offset: int, where: str, lines: RateLimitedLogger) -> None:
        """offset: earlier records are skipped. where: the partition, for messages written to `lines`."""
        self._batches = memoryview(batches)
        self._headers = iter_headers(self._batches)
        self._offset = offset
        self._where = where
        self._lines = lines
        self._records: Iterator[Record] = iter(())
        self._header: BatchHeader | None = None

    async def next(self) -> list[Record]:
        """Return the next records, from as many batches as needed, or none at the end."""
        found: list[Record] = []
        opened, yield_budget = 0, YieldBudget()
        while len(found) < MAX_RECORDS_PER_STEP and not (found and opened >= MAX_BATCHES_PER_STEP):
            # A reader that continues in the middle of a batch skips the records before its offset.
            await yield_budget.pause()
            taken = self._take_records(MAX_RECORDS_PER_STEP - len(found))
            found += (each for each in taken if each.offset >= self._offset)
            if taken:
                continue
            following = next(self._headers, None)
            if following is None:
                # No budget counts the batches, and the reader may now pause for long.
                self._batches = memoryview(b"")
                break
            await self._open(*following)
            opened += 1
        return found

    def _take_records(self, most: int) -> list[Record]:
        """Return records of the open batch, or none at its end."""
        taken: list[Record] = []
        try:
            for each in islice(self._records, most):
                taken.append(each)  # noqa: PERF402 - records before an unreadable one are kept
        except UNREADABLE as error:
            self._log_skipped(error)
            self._records = iter(())
        return taken

    async def _open(self, position: int, header: BatchHeader) -> None:
        self._header = header
        if header.is_control or header.last_offset < self._offset:
            return
        try:
            if header.compression == Compression.NONE:
                self._records = decode_batch(self._batches, position)
            else:
                self._records = await run_in_cpu_thread(decode_batch, self._batches, position)
        except UNREADABLE as error:
            self._log_skipped(error)

    def _log_skipped(self, error: Exception) -> None:
        assert self._header is not None
        # Every consumer that reads the batch reports it, so `lines` limits the repetitions.
        self._lines.write(
            logging.WARNING,
            "records cannot be read and are skipped",
            partition=self._where,
            first_offset=self._header.base_offset,
            next_offset=self._header.next_offset,
            reason=str(error),
        )
