"""Keeps the index of one partition's keys level with the log, for one leader epoch.

One task reads the log, including its uncommitted end, and answers the lookups that wait between two reads. A leader
never truncates its log, so the index stays true for as long as the epoch lasts, and must never outlive it.

Compaction may run ahead of the index. If it removes a record in favour of a later one, a lookup waits until the index
has that one. If it purges a tombstone or a marker that the index has not seen, the index starts again.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.keys.key_index import KeyIndex, LatestRecord
from ottla.cluster.messaging.log_access.decoding import decode_in_time, run_for_bytes
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import has_remote_part
from ottla.common.concurrency import wait_for_event
from ottla.errors import OttlaError
from ottla.kraft.waiting import fail
from ottla.records.batch import BatchHeader, iter_headers
from ottla.records.record import UNREADABLE, unpacked
from ottla.records.transactions import marker_at
from ottla.storage.compaction.latest_offsets import digest_of
from ottla.storage.disk_reads import read_without_blocking
from ottla.storage.errors import OffsetOutOfRangeError
from ottla.storage.work_steps import Steps

READ_BYTES = 256 << 10
FOLLOW_S = 5.0
"""Without lookups, the index reads the new records this often, so that the next lookup finds it nearly level."""
FORGET_S = 60.0
"""At most this often, a pass over all keys forgets those that the log has lost."""
IDLE_S = 3600.0
EMPTY_BYTES = 4 << 10


class KeyFound(NamedTuple):
    """The answer to a lookup. The other offsets are -1 if there is no such record."""

    latest: LatestRecord
    misplaced_offset: int
    """Of a live key that belongs in another partition."""
    unreadable_offset: int


class _Lookup(NamedTuple):
    digest: bytes
    end_offset: int
    """The end of the log when it began."""


class PartitionIndex:
    """The index of one partition on its leader. It serves lookups while `follow_log` runs."""

    def __init__(self, partition: Partition, partitions: int, on_resize: Callable[[int], None]) -> None:
        """`partitions` is the topic's number. `on_resize` gets each change of `size_bytes`, and may close the index."""
        self.partition = partition
        self.size_bytes = 0
        self._log, self._leader_epoch = partition.log, partition.leader_epoch
        self._partitions = partitions
        self._on_resize = on_resize
        self._loop = asyncio.get_running_loop()
        self._index = self._new_index()
        self._purges = self._log.state.purges, self._log.state.purged_offset
        """As of the last read."""
        self._removed = partition.local_start_offset, self._log.state.purged_offset
        """The index has forgotten what the log has lost before these offsets."""
        self._used_s = self._forgot_s = self._loop.time()
        self._lookups: dict[asyncio.Future[KeyFound], _Lookup] = {}
        self._is_needed = asyncio.Event()
        self._why_closed: OttlaError | None = None

    def _new_index(self) -> KeyIndex:
        return KeyIndex(self.partition.local_start_offset, self.partition.identity.partition, self._partitions)

    @property
    def is_current(self) -> bool:
        """Whether it is open, and the log is still the one that it has read."""
        partition = self.partition
        return self._why_closed is None and partition.log is self._log and partition.leader_epoch == self._leader_epoch

    @property
    def idle_s(self) -> float:
        """The time since the last lookup."""
        return self._loop.time() - self._used_s

    @property
    def why_waiting(self) -> str:
        """Why a lookup has no answer yet."""
        read, end = self._index.next_offset, self._log.log_end_offset
        if read < end:
            return f"its leader is building the index of its keys, and has reached offset {read} of {end}"
        return "an open transaction has written the key: `ottla transactions list` shows it"

    async def find_key(self, key: bytes) -> KeyFound:
        """Wait until the key's state is known as of the log's present end. Raises OttlaError."""
        self._require_current()
        self._used_s = self._loop.time()
        answer: asyncio.Future[KeyFound] = self._loop.create_future()
        self._lookups[answer] = _Lookup(digest_of(key), self._log.log_end_offset)
        self._is_needed.set()
        try:
            return await answer
        finally:
            del self._lookups[answer]

    def close(self, reason: OttlaError | None = None) -> None:
        """Fail the lookups, and let `follow_log` end."""
        if self._why_closed is None:
            self._why_closed = reason or OffsetNotAvailableError(f"{self.partition.name} has just changed: try again")
            self._fail_lookups(self._why_closed)
            self._is_needed.set()
            self._resize(0)

    async def follow_log(self) -> None:
        """Answer lookups until the index is closed, is idle, or its leader epoch ends."""
        self.partition.on_append.add(self._wake_for_lookups)
        try:
            while self.is_current and self.idle_s < IDLE_S:
                self._is_needed.clear()
                try:
                    await self._catch_up(YieldBudget())
                except OttlaError as error:
                    # The batch that has failed is read again for the next lookup.
                    self._fail_lookups(error)
                await wait_for_event(self._is_needed, FOLLOW_S)
        finally:
            self.partition.on_append.discard(self._wake_for_lookups)
            self.close()

    def _wake_for_lookups(self) -> None:
        if self._lookups:
            self._is_needed.set()

    def _fail_lookups(self, error: OttlaError) -> None:
        for answer in self._lookups:
            fail(answer, error)

    def _require_current(self) -> None:
        if not self.is_current:
            self.close()
        if self._why_closed is not None:
            raise self._why_closed.with_traceback(None)

    def _resize(self, size_bytes: int) -> None:
        if growth := size_bytes - self.size_bytes:
            self.size_bytes = size_bytes
            self._on_resize(growth)

    async def _catch_up(self, yield_budget: YieldBudget) -> None:
        while True:
            if self._index.next_offset >= self._log.log_end_offset:
                await self._end_unmarked(yield_budget)
            await self._answer_lookups(yield_budget)
            await self._forget_removed(yield_budget)
            if self._index.next_offset >= self._log.log_end_offset:
                return
            # Retention may pass the index while it waits for the disk.
            with suppress(OffsetOutOfRangeError):
                await self._read_next(yield_budget)

    async def _read_next(self, yield_budget: YieldBudget) -> None:
        if self._index.next_offset < self.partition.local_start_offset:
            self._index = self._new_index()
        index, state, end_offset = self._index, self._log.state, self._log.log_end_offset
        read = await read_without_blocking(
            partial(self.partition.read, index.next_offset, READ_BYTES, end_offset=end_offset)
        )
        self._require_current()
        seen, self._purges = self._purges, (state.purges, state.purged_offset)
        if seen != self._purges and index.next_offset < state.purged_offset:
            self._index = self._new_index()
            return
        for position, header in iter_headers(read.batches):
            await self._add_batch(header, read.batches[position : position + header.size], yield_budget)
            index.next_offset = header.next_offset
            await yield_budget.pause()
        if not read.batches:
            # Compaction has removed the rest.
            index.next_offset = end_offset

    async def _add_batch(self, header: BatchHeader, batch: memoryview, yield_budget: YieldBudget) -> None:
        if (marker := marker_at(batch, 0, header)) is not None:
            await self._run(self._index.end_transaction(header.producer_id, commit=marker.commit), yield_budget)
        elif not header.is_control:
            try:
                unpack = partial(unpacked, header)
                data = await decode_in_time(unpack, batch) if header.compression else unpack(batch)
                decode = partial(next, self._index.decode_entries(header, data), None)
                while (entries := await run_for_bytes(len(data), decode)) is not None:
                    await self._run(self._index.add_entries(header, entries), yield_budget)
            except UNREADABLE:
                self._index.unreadable_offset = header.last_offset

    async def _end_unmarked(self, yield_budget: YieldBudget) -> None:
        """End the transactions whose markers the log has lost, as readers do. The index must be at the log's end."""
        log = self._log
        for producer_id, first_offset in self._index.open_besides(log.open_transactions):
            first = max(first_offset, log.local_start_offset)
            aborted = await read_without_blocking(partial(log.aborted_transactions, first, first + 1))
            commit = all(each.producer_id != producer_id for each in aborted)
            await self._run(self._index.end_transaction(producer_id, commit=commit), yield_budget)

    async def _answer_lookups(self, yield_budget: YieldBudget) -> None:
        index, log = self._index, self._log
        misplaced = await self._run(index.find_misplaced(self.partition.local_start_offset), yield_budget)
        for answer, (digest, end_offset) in tuple(self._lookups.items()):
            self._require_current()
            needed = max(end_offset, min(log.state.superseding_end.end_offset, log.log_end_offset))
            if not answer.done() and needed <= index.next_offset and (latest := index.find_latest(digest, needed)):
                answer.set_result(KeyFound(latest, -1 if misplaced is None else misplaced, index.unreadable_offset))
            await yield_budget.pause()

    async def _forget_removed(self, yield_budget: YieldBudget) -> None:
        if self._loop.time() < self._forgot_s + FORGET_S:
            return
        # With older records in an object store, only its tombstone says that a key is deleted.
        purged_offset = 0 if has_remote_part(self.partition) else self._log.state.purged_offset
        removed = self.partition.local_start_offset, purged_offset
        if removed != self._removed:
            self._removed = removed
            await self._run(self._index.forget_removed(*removed), yield_budget)
        self._forgot_s = self._loop.time()

    async def _run[T](self, steps: Steps[T], yield_budget: YieldBudget) -> T:
        """Run the steps of a change to the index, and count its memory after each."""
        while True:
            self._require_current()
            try:
                next(steps)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            finally:
                self._resize(EMPTY_BYTES + self._index.size_bytes)
            await yield_budget.pause()
