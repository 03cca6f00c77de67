"""Writes to the disk for the driver: log entries in one task, snapshots in another."""

import asyncio
from collections import deque
from collections.abc import Callable

from ottla.common.node_log import get_logger
from ottla.kraft.raft.messages import SnapshotMeta
from ottla.kraft.raft.ready import Persist
from ottla.kraft.store import RaftStore
from ottla.storage.errors import DiskFullError

log = get_logger("raft")

DISK_FULL_PAUSE_S = 0.5

OnSnapshotSaved = Callable[[SnapshotMeta], int]


class StoreWriter:
    """Runs one `persist` at a time, with everything that was queued in the meantime. The consensus core limits the
    queue.
    """

    def __init__(self, store: RaftStore, on_progress: Callable[[], None]) -> None:
        """`on_progress` is called when `persisted_sequence` or `shortages` has changed."""
        self.persisted_sequence = 0  # All Persists up to this one are durable.
        self.shortages = 0
        """The number of writes in a row that failed because the disk was full."""
        self.saving_snapshot = False  # From `save_snapshot` until the log is compacted, or the disk was too full.
        self._store = store
        self._on_progress = on_progress
        self._persists: deque[Persist] = deque()  # Queued, and not being written yet.
        self._compact_to: int | None = None  # The log's new first index, once the snapshot is durable.
        self._snapshot: tuple[SnapshotMeta, bytes, OnSnapshotSaved] | None = None  # Queued, and not being written yet.
        self._log_work = asyncio.Event()
        self._snapshot_work = asyncio.Event()
        self._stopping = False

    def persist(self, persist: Persist) -> None:
        """Queue a write."""
        self._persists.append(persist)
        self._log_work.set()

    def save_snapshot(self, snapshot: SnapshotMeta, data: bytes, on_saved: OnSnapshotSaved) -> None:
        """Write a snapshot; then ask `on_saved` for the log's new first index, and compact the log."""
        assert not self.saving_snapshot, "one snapshot at a time"
        self.saving_snapshot = True
        self._snapshot = (snapshot, data, on_saved)
        self._snapshot_work.set()

    def stop(self) -> None:
        """Let `run_writes` end when the queued work is done."""
        self._stopping = True
        self._log_work.set()
        self._snapshot_work.set()

    async def run_writes(self) -> None:
        """Work until stopped. Raises the store's errors; nothing more is durable after them."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._write_log())
            tasks.create_task(self._write_snapshots())

    async def _write_log(self) -> None:
        while True:
            await self._log_work.wait()
            self._log_work.clear()
            while self._persists:
                persists, self._persists = self._persists, deque()
                last = persists[-1].sequence
                await self._persist(persists)
                self.persisted_sequence = last
                self._on_progress()
            if self._compact_to is not None:
                first_index, self._compact_to = self._compact_to, None
                await self._compact(first_index)
                self.saving_snapshot = False
            if self._stopping and not self._persists:
                return

    async def _persist(self, persists: deque[Persist]) -> None:
        """Write, and wait while the disk is full: nothing is acknowledged in the meantime, and nothing is lost."""
        while True:
            try:
                await self._store.persist(persists)
            except DiskFullError as error:
                if not self.shortages:
                    log.warning("metadata log cannot grow: disk full", reason=str(error))
                if self._stopping:
                    raise
                self.shortages += 1
                self._on_progress()
                await asyncio.sleep(DISK_FULL_PAUSE_S)
            else:
                self.shortages = 0
                return

    async def _compact(self, first_index: int) -> None:
        try:
            await self._store.compact(first_index)
        except DiskFullError as error:
            log.warning("the metadata log was not shortened: the disk is full", reason=str(error))

    async def _write_snapshots(self) -> None:
        while True:
            await self._snapshot_work.wait()
            self._snapshot_work.clear()
            if self._snapshot is not None:
                (snapshot, data, on_saved), self._snapshot = self._snapshot, None
                await self._save(snapshot, data, on_saved)
            if self._stopping:
                return

    async def _save(self, snapshot: SnapshotMeta, data: bytes, on_saved: OnSnapshotSaved) -> None:
        try:
            await self._store.save_snapshot(snapshot, data)
        except DiskFullError as error:
            log.warning("no snapshot: the disk is full", reason=str(error))
            self.saving_snapshot = False
            return
        self._compact_to = on_saved(snapshot)
        self._log_work.set()
