"""Durable Raft state on a partition log. Only this module translates between their terms:

    Raft's index is the log's offset, Raft's term is its leader epoch, and the first entry has offset 1.

An entry is one record batch with one record whose value is the entry's kind (one byte) and its data; so truncation
never splits a batch. Term and vote are one atomic record (bugs R1, R2). Snapshots are stored beside the log
(`kraft.snapshot_file`).
"""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import NamedTuple

import msgspec

from ottla.common import formats
from ottla.kraft import snapshot_file, synced_end
from ottla.kraft.raft.membership import NOBODY, Membership
from ottla.kraft.raft.messages import Entry, EntryKind, HardState, SnapshotMeta
from ottla.kraft.raft.ready import ChunkReceived, ChunkToSend, Persist, Restored
from ottla.kraft.snapshot_file import SnapshotFile
from ottla.migrations.data_directory import id_file
from ottla.records.batch import BatchHeader, iter_headers, iter_validated
from ottla.records.buffer import Buffer
from ottla.records.record import UNREADABLE, BatchBuilder, decode_batch
from ottla.storage import checkpoint, segment_name
from ottla.storage.disk import Disk, DiskFile, shortage
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.disk_reserve import await_with_reserve
from ottla.storage.errors import REPLACE_DIRECTORY, LogDamagedError, UnreadableFileError
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import METADATA_FOLDER
from ottla.storage.partition_log import PartitionLog

FOLDER = METADATA_FOLDER
HARD_STATE_FILE = "quorum-state"
HARD_STATE_VERSION = 1
ID_FILE = "directory.id"
ID_VERSION = 1
FIRST_INDEX = 1
_READ_BYTES = 1 << 20


class RaftStore:
    """One node's log, vote and snapshots. Only one caller at a time may be inside `persist` or `compact`."""

    def __init__(
        self,
        disk: Disk,
        folder: str,
        log: PartitionLog,
        hard_state: HardState,
        snapshot: SnapshotFile | None,
        metadata_directory_id: bytes = b"",
    ) -> None:
        """Use `open` instead."""
        self.metadata_directory_id = metadata_directory_id
        self._disk = disk
        self._folder = folder
        self._log = log
        self._synced_end = synced_end.SyncedEnd(disk, folder)
        self._hard_state = hard_state  # It changes only after the write is durable.
        self._snapshot = snapshot
        """The latest durable one. Outside of `_install`, no entry is missing between it and the log."""
        self._receiving: tuple[SnapshotMeta, DiskFile] | None = None  # The snapshot whose chunks are arriving.
        # Snapshots that were received completely and wait to be installed.
        self._received: dict[SnapshotMeta, DiskFile] = {}

    @classmethod
    async def open(
        cls, disk: Disk, folder: str = FOLDER, *, segment_bytes: int = 4 << 20, wall_ms: int = 0, new_id: bytes = b""
    ) -> RaftStore:
        """Open or create the store, finish what a crash interrupted, and make everything found durable.

        `new_id` becomes the id of a folder that has none yet. It is stored beside the vote and lost with it, so that a
        node that has lost its vote has another id than before (KIP-853).

        Raises UnreadableFileError, LogDamagedError, LogOfflineError, OSError. Unreadable files are never removed.
        """
        disk.make_folder(folder)
        hard_state = _read_hard_state(disk, folder)
        names = snapshot_file.find(disk, folder)
        snapshot = SnapshotFile(disk, f"{folder}/{names[-1]}") if names else None
        # No scrub reads this log, so a start checks it.
        config = LogConfig(
            segment_bytes=segment_bytes, retention_ms=-1, max_message_bytes=1 << 30, resumes_at_checkpoint=False
        )
        if any(name.endswith(".log") for name in disk.list(folder)):
            synced = synced_end.read_offset(disk, folder)
            log = await disk.work(
                lambda: PartitionLog.open(disk, folder, config, clean=False, now_ms=wall_ms, synced_offset=synced)
            )
        elif hard_state.term:
            # The log is durable before the first term is. A voter without it could elect a leader that lacks entries.
            raise LogDamagedError(
                f"{folder} has a vote but no log: its files were removed by another program. {REPLACE_DIRECTORY}"
            )
        else:
            start = snapshot.meta.index + 1 if snapshot else FIRST_INDEX
            log = PartitionLog.create(disk, folder, config, start, now_ms=wall_ms)
        metadata_directory_id = await _read_or_write_id(disk, folder, new_id)
        store = cls(disk, folder, log, hard_state, snapshot, metadata_directory_id)
        store._reconcile()
        store._require_synced_entries()
        await store._flush()
        await store._remove_leftovers(names)
        return store

    def require_hard_state(self) -> None:
        """Raise UnreadableFileError if there are entries but no term. The node could vote twice in one term."""
        if not self._hard_state.term and self._log.log_end_offset > FIRST_INDEX:
            raise UnreadableFileError(
                f"{self._folder}/{HARD_STATE_FILE} was removed by another program. {REPLACE_DIRECTORY}"
            )

    def _require_synced_entries(self) -> None:
        end, synced = self._log.log_end_offset, synced_end.read_offset(self._disk, self._folder)
        if end < synced:
            raise LogDamagedError(
                f"{self._log.state.segments[-1].path} ends at entry {end - 1}, but entry {synced - 1} had been synced. "
                f"{REPLACE_DIRECTORY}. If it is the only remaining node, delete {self._folder}/{synced_end.FILE_NAME} "
                "to continue without these entries"
            )

    def _reconcile(self) -> None:
        """Drop an old log that was left behind by a crash after the snapshot was renamed (bug R10)."""
        log, meta = self._log, self._snapshot.meta if self._snapshot else None
        first = FIRST_INDEX if meta is None else meta.index + 1
        if log.local_start_offset > first:
            raise LogDamagedError(
                f"{self._folder}: entries {first} to {log.local_start_offset - 1} are in no snapshot and not in the log"
            )
        if meta is None or log.local_start_offset == first:
            return
        if log.log_end_offset < first or log.state.epochs.epoch_at(meta.index) != meta.term:
            log.state.truncate_fully_and_start_at(first)

    async def _remove_leftovers(self, snapshots: Sequence[str]) -> None:
        for name in snapshots[:-1]:
            await self._disk.remove(f"{self._folder}/{name}")
        for name in self._disk.list(self._folder):
            if name.endswith(snapshot_file.PART_SUFFIX):
                await self._disk.remove(f"{self._folder}/{name}")

    @property
    def hard_state(self) -> HardState:
        """The term and vote on disk."""
        return self._hard_state

    @property
    def snapshot(self) -> SnapshotMeta | None:
        """The latest snapshot's metadata."""
        return self._snapshot.meta if self._snapshot else None

    def restored(self) -> Restored:
        """Return the state that the consensus core starts from. Raises LogDamagedError, LogOfflineError."""
        return Restored(hard_state=self._hard_state, snapshot=self.snapshot, entries=self._read_entries())

    def _read_entries(self) -> list[Entry]:
        log, entries = self._log, list[Entry]()
        offset = log.local_start_offset
        while offset < log.log_end_offset:
            data = log.read(offset, _READ_BYTES, end_offset=log.log_end_offset, reads=BLOCKING)
            entries += (_entry(data, position, header) for position, header in iter_headers(data))
            offset = entries[-1].index + 1
        return entries

    def snapshot_data(self) -> bytes:
        """Return the latest snapshot's data, verified. Raises UnreadableFileError, OSError."""
        assert self._snapshot is not None, "there is no snapshot"
        return self._snapshot.data()

    def read_chunk(self, chunk: ChunkToSend) -> bytes | None:
        """Read a part of a snapshot for a follower; None when that snapshot was replaced. Raises OSError."""
        if self._snapshot is None or self._snapshot.meta != chunk.snapshot:
            return None
        data = self._snapshot.read(chunk.offset, chunk.length)
        return data if len(data) == chunk.length else None

    async def persist(self, persists: deque[Persist]) -> None:
        """Write these in order and make them durable with one sync of the log. Removes the written ones from
        `persists`.

        After DiskFullError the same deque may be passed again. After any other error nothing may be acknowledged any
        more. Raises DiskFullError, LogOfflineError, OSError.
        """
        states = [persist.hard_state for persist in persists if persist.hard_state is not None]
        with _translate_shortage(self._folder):
            if states:
                await self._write_hard_state(states[-1])
            while persists:
                await await_with_reserve(self._disk, partial(self._write, persists[0]))
                persists.popleft()
            await self._flush()

    async def _write(self, persist: Persist) -> None:
        if persist.snapshot is not None or persist.truncate_from is not None:
            await self._synced_end.forget_offsets()
        if persist.snapshot is not None:
            await self._install(persist.snapshot)
        if persist.truncate_from is not None:
            self._log.truncate_to(persist.truncate_from)
        if persist.entries:
            self._append(persist.entries)

    async def _write_hard_state(self, state: HardState) -> None:
        path = f"{self._folder}/{HARD_STATE_FILE}"
        await checkpoint.write(self._disk, path, msgspec.msgpack.encode(state), HARD_STATE_VERSION)
        self._hard_state = state

    def _append(self, entries: Sequence[Entry]) -> None:
        assert entries[0].index == self._log.log_end_offset, (
            f"entry {entries[0].index} cannot be written at offset {self._log.log_end_offset}"
        )
        self._log.append_as_follower(b"".join(_batch(entry) for entry in entries))

    async def _flush(self) -> None:
        log = self._log
        while log.needs_flush:
            ticket = log.state.begin_flush()
            try:
                await self._disk.sync(ticket.files)
            except OSError as error:
                raise log.state.fail_flush(ticket, error) from error
            except BaseException:
                log.state.abandon_flush(ticket)
                raise
            log.state.complete_flush(ticket)
        self._synced_end.record_offset(log.state.flush_state.synced_offset)

    # Snapshots.

    def write_chunk(self, chunk: ChunkReceived) -> None:
        """Write a chunk of the leader's snapshot, not yet durably. Raises OSError."""
        if chunk.offset == 0:
            self._drop_receiving()
            file = self._disk.open(self._part_path(chunk.snapshot), create=True)
            file.truncate(0)
            file.append(snapshot_file.head(chunk.snapshot))
            self._receiving = (chunk.snapshot, file)
        assert self._receiving is not None
        snapshot, file = self._receiving
        assert snapshot == chunk.snapshot, f"chunk of {chunk.snapshot} while receiving {snapshot}"
        file.append(chunk.data)
        if chunk.offset + len(chunk.data) == snapshot.size_bytes:
            self._received[snapshot] = file
            self._receiving = None

    async def _install(self, snapshot: SnapshotMeta) -> None:
        """Rename the received snapshot durably, and only then delete the old log (bug R10)."""
        path = f"{self._folder}/{snapshot_file.file_name(snapshot)}"
        file = self._received.get(snapshot)
        if file is not None:
            await self._disk.sync([file])
            self._disk.rename(self._part_path(snapshot), path)
            file.close()
            del self._received[snapshot]
        await self._disk.sync_folder(self._folder)
        self._log.state.truncate_fully_and_start_at(snapshot.index + 1)
        await self._flush()
        await self._keep_later_snapshot(SnapshotFile(self._disk, path))

    async def save_snapshot(self, snapshot: SnapshotMeta, data: bytes) -> None:
        """Write a snapshot of this node durably; the log is not compacted yet. Raises DiskFullError, OSError."""
        path = f"{self._folder}/{snapshot_file.file_name(snapshot)}"
        with _translate_shortage(path):
            await self._disk.write_atomic(path, snapshot_file.head(snapshot) + data)
        await self._keep_later_snapshot(SnapshotFile(self._disk, path))

    async def _keep_later_snapshot(self, file: SnapshotFile) -> None:
        """Keep the later snapshot and delete the other one."""
        old = self._snapshot
        if old is not None and old.meta.index >= file.meta.index:
            old, file = file, old
        self._snapshot = file
        if old is not None and old.path != file.path:
            old.close()
            await self._disk.remove(old.path)

    async def compact(self, first_index: int) -> None:
        """Let the log begin at `first_index`; whole segments before it are deleted. Raises LogOfflineError."""
        log = self._log
        if not log.local_start_offset < first_index <= log.log_end_offset:
            return
        assert self._snapshot is not None and first_index <= self._snapshot.meta.index + 1, (  # noqa: PT018
            f"the log cannot begin at {first_index} with the snapshot {self.snapshot}"
        )
        log.state.advance_local_start(first_index)
        # Retention by time is off, so only segments before the log start are deleted.
        await log.maintenance.delete_expired(0, log.local_start_offset)

    async def close(self) -> None:
        """Close all files. Raises OttlaError when the last checkpoint fails."""
        self._drop_receiving()
        if self._snapshot is not None:
            self._snapshot.close()
        self._synced_end.close()
        await self._log.close()

    def _drop_receiving(self) -> None:
        """Abandon a partly received snapshot; the next start removes its file."""
        if self._receiving is not None:
            file = self._receiving[1]
            self._receiving = None
            file.truncate(0)
            file.close()

    def _part_path(self, snapshot: SnapshotMeta) -> str:
        name = snapshot_file.file_name(snapshot).removesuffix(snapshot_file.SUFFIX)
        return f"{self._folder}/{name}{snapshot_file.PART_SUFFIX}"


class StoreContent(NamedTuple):
    """What `peek` has found in the files of a store."""

    directory_id: bytes | None
    membership: Membership
    batches: list[bytes]
    """The snapshot's data and that of the commands after it, committed or not."""


def peek(disk: Disk) -> StoreContent:
    """Read a store without changing it, which `RaftStore.open` would do. A segment is read up to its first damage.

    Raises UnreadableFileError, OSError.
    """
    index, membership, batches, entries = 0, NOBODY, [], list[Entry]()
    if snapshots := snapshot_file.find(disk, FOLDER):
        with closing(SnapshotFile(disk, f"{FOLDER}/{snapshots[-1]}")) as latest:
            index, membership, batches = latest.meta.index, latest.meta.membership, [latest.data()]
    segments, _void = segment_name.resolve(filter(None, map(segment_name.parse, disk.list(FOLDER))))
    for segment in segments:
        # A truncation leaves its entries in the previous segment.
        entries = [entry for entry in entries if entry.index < segment.base_offset]
        with closing(disk.open(f"{FOLDER}/{segment.file_name}")) as file, suppress(*UNREADABLE):
            data = file.read(0, file.size)
            for position, header in iter_validated(data):
                if header.base_offset > index:
                    entries.append(_entry(data, position, header))
    batches += (entry.data for entry in entries if entry.kind is EntryKind.COMMAND)
    if changes := [entry.data for entry in entries if entry.kind is EntryKind.MEMBERSHIP]:
        membership = Membership.decode(changes[-1])
    id_path = f"{FOLDER}/{id_file(ID_FILE, disk.list(FOLDER))}"
    return StoreContent(checkpoint.read_known(disk, id_path, formats.IDENTITY_FILE), membership, batches)


@contextmanager
def _translate_shortage(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        disk_full = shortage(f"write {path}", error)
        if disk_full is None:
            raise
        raise disk_full from error


def _entry(data: Buffer, position: int, header: BatchHeader) -> Entry:
    value = next(decode_batch(data, position)).value or b""
    return Entry(header.base_offset, header.partition_leader_epoch, EntryKind(value[0]), value[1:])


def _batch(entry: Entry) -> bytes:
    builder = BatchBuilder()
    builder.append(0, None, bytes((entry.kind,)) + entry.data)
    return builder.build(base_offset=entry.index, leader_epoch=entry.term)


async def _read_or_write_id(disk: Disk, folder: str, new_id: bytes) -> bytes:
    """Return the folder's id, and write it first if there is none. Raises UnreadableFileError, OSError."""
    path = f"{folder}/{id_file(ID_FILE, disk.list(folder))}"
    stored_id = checkpoint.read_known(disk, path, formats.IDENTITY_FILE)
    if stored_id is not None:
        return stored_id
    if new_id:
        await checkpoint.write(disk, path, new_id, ID_VERSION)
    return new_id


def _read_hard_state(disk: Disk, folder: str) -> HardState:
    """Read term and vote. Raises UnreadableFileError: a lost vote is never guessed (bug R1)."""
    path = f"{folder}/{HARD_STATE_FILE}"
    payload = checkpoint.read_known(disk, path, formats.QUORUM_STATE)
    if payload is None:
        return HardState()
    try:
        return msgspec.msgpack.decode(payload, type=HardState)
    except msgspec.DecodeError as error:
        raise UnreadableFileError(f"{path} is damaged: {error}") from error
