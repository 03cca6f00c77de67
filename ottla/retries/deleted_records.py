"""Keeps records that a trim or a retention has deleted from being handled, although they were read before.

A reader only learns of a deletion with its next fetch, and it may have read minutes of work ahead. So the source's
start offset is looked up regularly while records are in memory.

Only records without another copy are dropped, as they would be after a crash. One in the retry log stays: the group has
committed an offset beyond it, so whoever deletes the finished records of the source takes it for one of them. A call
that has begun is not interrupted.
"""

import asyncio
import logging
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Sequence
from itertools import batched
from operator import attrgetter

from ottla.records.record import Record
from ottla.retries.action_writer import ClaimedPartition
from ottla.retries.outage import is_outage
from ottla.retries.record_log_lines import RecordLogLines

CHECK_S = 1.5
"""With the time for the answer, a deletion is known within two seconds."""
MAX_DROPS_PER_STEP = 1000

FindStart = Callable[[int], Awaitable[int]]
"""Returns the source's start offset. If that is not above the given offset, it may return a lower one."""


class DeletedRecords:
    """Watches the start of the source during one claim of its partition."""

    def __init__(
        self,
        partition: ClaimedPartition,
        find_start: FindStart,
        limited_log: RecordLogLines,
        on_dropped: Callable[[int], None],
    ) -> None:
        """`on_dropped` gets the number of unfinished records, whenever some were dropped."""
        self._engine, self._buffered = partition.engine, partition.buffered
        self._find_start = find_start
        self._limited_log = limited_log
        self._on_dropped = on_dropped
        self.start = 0
        """The source has no record before this offset. It only grows."""
        self._failed: asyncio.Future[None] | None = None
        self._next_step: asyncio.TimerHandle | asyncio.Task[None] | None = None
        """The wait for a check, or the check. None while no record is in memory."""

    def existing(self, records: Sequence[Record]) -> Sequence[Record]:
        """Return those of the next records that the engine should get. The reader's buffer may have deleted ones."""
        self._check_later()
        if not records or records[0].offset >= self.start:
            return records
        count = bisect_left(records, self.start, key=attrgetter("offset"))
        deleted = range(records[0].offset, records[count - 1].offset + 1)
        unfinished = self._engine.count_unfinished(deleted)
        self._engine.skip_to(deleted.stop)
        self.note_dropped(unfinished)
        return records[count:]

    def note_dropped(self, count: int) -> None:
        """Report that unfinished records will not be handled."""
        if count:
            self._limited_log.write(logging.WARNING, "%d records were deleted before the group finished them", count)
            self._on_dropped(count)

    def start_checks(self, failed: asyncio.Future[None]) -> None:
        """Check until `stop_checks`. `failed` gets the errors that are no outage."""
        self._failed = failed
        self._check_later()

    def stop_checks(self) -> None:
        """End the present check, and begin no other."""
        self._failed = None
        if self._next_step is not None:
            self._next_step.cancel()

    def _check_later(self) -> None:
        if self._next_step is None and self._failed is not None:
            self._next_step = asyncio.get_running_loop().call_later(CHECK_S, self._begin_check)

    def _begin_check(self) -> None:
        self._next_step = None
        # Without room, the reader's buffer may be all that has records.
        if self._buffered.by_offset or not self._engine.room:
            # No task group: a node has thousands of idle partitions, which should not each keep a task for this.
            self._next_step = asyncio.create_task(self._check())  # noqa: TID251
            self._next_step.add_done_callback(self._on_checked)

    def _on_checked(self, task: asyncio.Task[None]) -> None:
        self._next_step = None
        error = None if task.cancelled() else task.exception()
        # The reader reports an outage. The records in memory are handled meanwhile.
        if error is None or is_outage(error):
            self._check_later()
        elif self._failed is not None and not self._failed.done():
            self._failed.set_exception(error)

    async def _check(self) -> None:
        start = await self._find_start(max(self.start, self._engine.first_unfinished))
        if start > max(self.start, self._engine.first_unfinished):
            offsets = [offset for offset in self._buffered.by_offset if offset < start]
            for portion in batched(offsets, MAX_DROPS_PER_STEP, strict=False):
                dropped = self._engine.drop_deleted(portion)
                self._buffered.release(dropped)
                self.note_dropped(len(dropped))
                await asyncio.sleep(0)
        # Only now, or the next `Dispatcher.begin_call` would drop all of them without yielding.
        self.start = max(self.start, start)
