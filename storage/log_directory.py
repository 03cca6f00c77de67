"""One node's data directory: its owner, its lock, and the partition logs in it.

    .lock                         held while a process uses the folder
    .reserve                      space for deleting records on a full disk (disk_reserve.py)
    node.meta                     node id, cluster id, and how the node was configured
    .clean-shutdown               the last process closed every log (clean_stop.py); removed before anything is loaded
    <topic name>-<partition>/     a log; `partition.meta` holds the topic's UUID, which is its identity (KAFKA-12257)
    <...>.<uuid>-<...>-delete/    a deleted log whose files are being removed
    <...>.<uuid>-<...>-stray/     a log that the metadata no longer contain, or truncated records (stray_logs.py)
    <...>.<uuid>-<...>-replaced/  the old log of a replica that is being copied again (replaced_logs.py)

A log that can't be read stays unchanged and is listed in `failed`: nothing is deleted because it is unreadable.
"""

import asyncio
import re
from collections.abc import AsyncIterable, Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import batched, count
from typing import NamedTuple

import msgspec

from ottla.common import formats
from ottla.errors import OttlaError
from ottla.records.buffer import Buffer
from ottla.storage import checkpoint, clean_stop
from ottla.storage.clean_stop import CleanStop
from ottla.storage.disk import Disk, DiskFile, DiskLock, shortage
from ottla.storage.disk_reserve import with_reserve
from ottla.storage.errors import DataDirectoryError, LogOfflineError, UnreadableFileError, write_permission_advice
from ottla.storage.log_config import LogConfig
from ottla.storage.log_recovery import RecoveryProgress
from ottla.storage.partition_log import PartitionLog
from ottla.storage.segment_files import SegmentFiles

LOCK_FILE = ".lock"
META_FILE = "node.meta"
IDENTITY_FILE = "partition.meta"
UNNAMED_FILE = f"{IDENTITY_FILE}.new"
METADATA_FOLDER = "__cluster_metadata-0"
DELETED_SUFFIX = "-delete"
STRAY_SUFFIX = "-stray"
TRUNCATED_SUFFIX = f"-truncated{STRAY_SUFFIX}"
META_VERSION = 1
MAX_CONCURRENT_CLOSES = 8
_NAME_MAX = 255
LOGS_PER_JOB = 100
_LOG_FOLDER = re.compile(r".+-\d+")


class LogIdentity(msgspec.Struct, frozen=True):
    """Identifies the partition of a log. `topic_id` is a UUID in its text form."""

    topic_name: str
    topic_id: str
    partition: int

    @property
    def folder(self) -> str:
        """The name of the log's folder."""
        return f"{self.topic_name}-{self.partition}"


class NodeMeta(msgspec.Struct, frozen=True, omit_defaults=True):
    """The owner of a data directory; the cluster is None until the first election has chosen its id."""

    node_id: int
    cluster_id: str | None
    is_translated: bool = False
    """Whether the directory was created with settings that were translated from Kafka's."""
    access_controls: tuple[str, ...] = ()
    """The means by which the node restricted its clients when it last ran."""


class LogKey(NamedTuple):
    """A log's identity as a key."""

    topic_id: str
    partition: int


class LogDirectory:
    """The partition logs of a node. Call `open`, then `load`, and `close` at the end."""

    def __init__(self, disk: Disk, lock: DiskLock, meta: NodeMeta, last_stop: CleanStop | None) -> None:
        """Use `open` instead."""
        self.disk = disk
        self.meta = meta
        self.was_clean = last_stop is not None
        self.clean_stop = last_stop or clean_stop.UNKNOWN
        """How the last process has left the logs. After `load`, it lists only those that still ended there."""
        self.logs: dict[LogKey, PartitionLog] = {}
        self.identities: dict[LogKey, LogIdentity] = {}
        self.failed: dict[str, OttlaError] = {}
        """Why a log could not be opened, closed or removed, by folder."""
        self.loaded_ms = 0
        """The wall-clock time at which the logs were opened, even if the clock was wrong."""
        self.recovery = RecoveryProgress()
        """What `load` has read so far."""
        self._lock = lock
        self._removals: dict[str, None] = {}
        """The folders of deleted logs, oldest first, until their removal has ended."""
        self._removal_requested = asyncio.Event()

    @classmethod
    async def open(
        cls, disk: Disk, *, node_id: int, cluster_id: str | None = None, is_translated: bool = False
    ) -> LogDirectory:
        """Lock the folder and check that it belongs to this node. This loads no logs.

        The folder must belong to the cluster `cluster_id` or to none. That id is not recorded, because it may be
        mistyped. `is_translated` is recorded only in a new folder.
        Raises DataDirectoryError (in use, not writable, another node's or cluster's), UnreadableFileError.
        """
        try:
            lock = with_reserve(disk, partial(disk.lock, LOCK_FILE))
        except OSError as error:
            raise DataDirectoryError(
                f"the data directory is not writable: {error}; {write_permission_advice()}"
            ) from error
        try:
            meta = await _claim(disk, NodeMeta(node_id, None, is_translated))
            if cluster_id is not None and meta.cluster_id not in (None, cluster_id):
                raise DataDirectoryError(
                    f"the data directory belongs to cluster {meta.cluster_id}, but cluster.id is {cluster_id}; check "
                    "cluster.id and log.dir"
                )
            last_stop = clean_stop.read(disk) if disk.exists(clean_stop.FILE) else None
            # Remove it durably before anything is loaded: a crash while loading is not a clean shutdown
            # (KAFKA-10471).
            await disk.remove(clean_stop.FILE)
        except OSError as error:
            lock.release_lock()
            raise DataDirectoryError(f"the data directory is not writable: {error}") from error
        except BaseException:
            lock.release_lock()
            raise
        return cls(disk, lock, meta, last_stop)

    async def set_cluster_id(self, cluster_id: str) -> None:
        """Record the cluster's id once it is known. Raises DataDirectoryError if the folder belongs to another cluster,
        OSError.
        """
        self.meta = await _claim(self.disk, msgspec.structs.replace(self.meta, cluster_id=cluster_id))

    async def set_access_controls(self, access_controls: tuple[str, ...]) -> None:
        """Record how the node restricts its clients. Raises OSError."""
        if access_controls != self.meta.access_controls:
            meta = msgspec.structs.replace(self.meta, access_controls=access_controls)
            await checkpoint.write(self.disk, META_FILE, msgspec.json.encode(meta), META_VERSION)
            self.meta = meta

    async def load(
        self,
        config_for: Callable[[LogIdentity], LogConfig],
        *,
        now_ms: int,
        high_watermarks: Mapping[tuple[str, int], int] | None = None,
    ) -> None:
        """Open every log in the folder, and sync what the last process left unsynced.

        `high_watermarks` are the stored ones, by topic id and partition: the records before them had been synced.
        Logs that can't be opened are listed in `failed`. Raises LogOfflineError when that sync fails, and
        UnknownFormatError: such a log is not damaged, and must not be replaced.
        """
        self.loaded_ms = now_ms
        folders = []
        for folder in self.disk.list(""):
            if folder.endswith(DELETED_SUFFIX):
                self._remove_later(folder)
            elif _LOG_FOLDER.fullmatch(folder) and folder != METADATA_FOLDER:
                folders.append(folder)
        self.recovery.remaining_logs = len(folders)
        # This needs a thread, because after a crash everything since the last checkpoint is read. Changing threads
        # costs more than opening a small log, so each job opens many.
        for group in batched(folders, LOGS_PER_JOB, strict=False):
            await self.disk.work(partial(self._open_logs, group, config_for, high_watermarks or {}))
        await self._flush(list(self.logs.values()))
        unchanged = self._log_ends().items() & self.clean_stop.ends.items()
        self.clean_stop = self.clean_stop._replace(ends=dict(unchanged))

    def _log_ends(self) -> dict[tuple[str, int], int]:
        return {key: log.log_end_offset for key, log in self.logs.items()}

    def identity_of(self, folder: str) -> LogIdentity | None:
        """Return the identity of the log in a folder; None if it is not a log, or one whose creation was interrupted
        before it had content.

        Raises UnreadableFileError.
        """
        path = f"{folder}/{IDENTITY_FILE}"
        payload = checkpoint.read_known(self.disk, path, formats.IDENTITY_FILE)
        if payload is not None:
            try:
                return msgspec.json.decode(payload, type=LogIdentity)
            except msgspec.DecodeError as error:
                raise UnreadableFileError(f"{path} is damaged: {error}") from error
        return None

    def _open_logs(
        self,
        folders: Sequence[str],
        config_for: Callable[[LogIdentity], LogConfig],
        high_watermarks: Mapping[tuple[str, int], int],
    ) -> None:
        for folder in folders:
            try:
                if identity := self.identity_of(folder):
                    synced_offset = high_watermarks.get((identity.topic_id, identity.partition), 0)
                    self._open_log(folder, identity, config_for(identity), synced_offset)
                elif SegmentFiles(self.disk, folder).were_used():
                    raise UnreadableFileError(f"{folder}/{IDENTITY_FILE} was removed by another program")
            except formats.UnknownFormatError as error:
                raise formats.UnknownFormatError(f"the log {folder} is from a newer release: {error}") from None
            except OttlaError as error:
                self.failed[folder] = error
            self.recovery.remaining_logs -= 1

    def _open_log(self, folder: str, identity: LogIdentity, config: LogConfig, synced_offset: int) -> None:
        key = LogKey(identity.topic_id, identity.partition)
        if key in self.logs:
            raise DataDirectoryError(
                f"{folder} and {self.logs[key].folder} both hold partition {identity.partition} of topic "
                f"{identity.topic_id}"
            )
        self.logs[key] = PartitionLog.open(
            self.disk,
            folder,
            config,
            clean=self.was_clean,
            now_ms=self.loaded_ms,
            repairable=True,
            synced_offset=synced_offset,
            progress=self.recovery,
        )
        self.identities[key] = identity

    async def _flush(self, logs: list[PartitionLog]) -> None:
        dirty = [log for log in logs if log.state.flush_state.dirty]
        while dirty:
            tickets = [(log, log.state.begin_flush()) for log in dirty]
            try:
                await self.disk.sync([file for _, ticket in tickets for file in ticket.files])
            except OSError as error:
                failures = [log.state.fail_flush(ticket, error) for log, ticket in tickets]
                raise LogOfflineError(f"the logs could not be synced: {error}") from failures[0]
            for log, ticket in tickets:
                log.state.complete_flush(ticket)
            dirty = [log for log in dirty if log.state.flush_state.dirty]

    def get(self, topic_id: str, partition: int) -> PartitionLog | None:
        """Return the log of a partition, if this node has it."""
        return self.logs.get(LogKey(topic_id, partition))

    async def create_logs(
        self, new_logs: Sequence[tuple[LogIdentity, LogConfig]], *, now_ms: int
    ) -> list[PartitionLog | OttlaError]:
        """Create empty logs and make them durable together. If one cannot be created, the result has its error
        instead: DataDirectoryError when its folder is in use, LogOfflineError or DiskFullError.
        """
        creations = [self._start_creation(identity, config, now_ms) for identity, config in new_logs]
        pending = [creation for creation in creations if isinstance(creation, _PendingLog)]
        try:
            await self.disk.sync([creation.file for creation in pending])
            for creation in pending:
                creation.publish_identity(self.disk)
            await self.disk.sync([creation.file for creation in pending])
        except OSError as error:
            for creation in pending:
                self._forget(creation.key)
                creation.log.state.fence("create", error)
        finally:
            for creation in pending:
                creation.file.close()
        return [_outcome(creation) for creation in creations]

    def _start_creation(self, identity: LogIdentity, config: LogConfig, now_ms: int) -> _PendingLog | OttlaError:
        key, folder = LogKey(identity.topic_id, identity.partition), identity.folder
        assert key not in self.logs, f"{folder} exists already"
        try:
            differs_in_case = self.disk.exists(folder) and folder not in self.disk.list("")
        except OSError as error:
            return shortage(f"create {folder}", error) or LogOfflineError(f"{folder} cannot be created: {error}")
        if differs_in_case:
            return DataDirectoryError(
                f"this file system ignores case, so {folder} is the folder of another topic; give the topic another "
                "name, or put log.dir on a case-sensitive volume"
            )
        # Also if that folder was moved away since: the replica is still eligible, so an empty log could lead.
        if folder in self.failed or self.disk.exists(f"{folder}/{IDENTITY_FILE}"):
            return DataDirectoryError(
                f"folder {folder} has a log that cannot be opened, or one of another topic than {identity.topic_id}"
            )
        try:
            log = PartitionLog.create(self.disk, folder, config, now_ms=now_ms)
        except OttlaError as error:
            return error
        try:
            file = self.disk.open(f"{folder}/{UNNAMED_FILE}", create=True)
            file.truncate(0)
            file.append(checkpoint.encode(msgspec.json.encode(identity), META_VERSION))
        except OSError as error:
            return log.state.fence("create", error)
        self.logs[key], self.identities[key] = log, identity
        return _PendingLog(key, log, file)

    async def delete_log(self, topic_id: str, partition: int) -> None:
        """Delete one log as `delete_logs` does. Raises LogOfflineError."""
        key = LogKey(topic_id, partition)
        if error := (await self.delete_logs([key])).get(key):
            raise error

    async def delete_logs(self, keys: Iterable[LogKey]) -> dict[LogKey, OttlaError]:
        """Close logs and rename their folders durably, with one sync. Their files are then removed in the background.

        Skips logs that do not exist. Returns the errors of those that could not be deleted.
        """
        errors: dict[LogKey, OttlaError] = {}
        renamed: dict[LogKey, str] = {}
        for key in keys:
            if (log := self.logs.get(key)) is None:
                continue
            self._forget(key)
            await log.close(clean=False)
            target = self._free_name(log.folder, key, DELETED_SUFFIX)
            try:
                self._start_rename(log.folder, target)
                renamed[key] = target
            except OSError as error:
                if not self.is_removed(log.folder):
                    errors[key] = self._rename_failed(log.folder, error)
        try:
            if renamed:
                await self.disk.sync_folder("")
        except OSError as error:
            return errors | {key: self._rename_failed(folder, error) for key, folder in renamed.items()}
        for folder in renamed.values():
            self._remove_later(folder)
        return errors

    def is_removed(self, folder: str) -> bool:
        """Return whether another program has removed a log's folder. False if the data directory itself has failed."""
        try:
            names = self.disk.list("")
        except OSError:
            return False
        return META_FILE in names and folder not in names

    async def set_aside_failed(self, identity: LogIdentity, suffix: str) -> str | None:
        """Allow a new log in place of one that is listed in `failed`. Returns the new name of the old one, or None if
        there is none. Raises LogOfflineError.
        """
        if identity.folder not in self.failed:
            return None
        if self.is_removed(identity.folder):
            del self.failed[identity.folder]
            return None
        return await self.rename_folder(identity.folder, LogKey(identity.topic_id, identity.partition), suffix)

    async def set_aside(self, topic_id: str, partition: int, suffix: str = STRAY_SUFFIX) -> str | None:
        """Close a log and keep it under another name, which is returned. Returns None if there is none.

        Raises LogOfflineError.
        """
        key = LogKey(topic_id, partition)
        log = self.logs.get(key)
        if log is None:
            return None
        self._forget(key)
        try:
            await log.close()
        except OttlaError as error:
            # For example, the disk is full. The log will be opened as after a crash.
            self.failed[log.folder] = error
        return await self.rename_folder(log.folder, key, suffix)

    async def create_stray(self, identity: LogIdentity, start_offset: int, batches: AsyncIterable[Buffer]) -> str:
        """Write a stray log durably and return its folder. Raises DiskFullError, LogOfflineError.

        It is written under the name of a deleted log, so that the next start removes an incomplete copy.
        """
        key = LogKey(identity.topic_id, identity.partition)
        folder = self._free_name(identity.folder, key, f"-copy{DELETED_SUFFIX}")
        try:
            log = PartitionLog.create(self.disk, folder, LogConfig(), start_offset)
            try:
                async for data in batches:
                    log.append_as_follower(data)
                await log.maintenance.checkpoint()
                await checkpoint.write(
                    self.disk, f"{folder}/{IDENTITY_FILE}", msgspec.json.encode(identity), META_VERSION
                )
            except OSError as error:
                raise log.state.fence("copy", error) from error
            finally:
                await log.close(clean=False)
            target = self._free_name(identity.folder, key, TRUNCATED_SUFFIX)
            return await self._rename(folder, target)
        except BaseException:
            self._remove_later(folder)
            raise

    async def delete_folder(self, folder: str, key: LogKey) -> None:
        """Delete a closed log permanently; its files are removed in the background. Raises LogOfflineError."""
        self._remove_later(await self.rename_folder(folder, key, DELETED_SUFFIX))

    async def rename_folder(self, folder: str, key: LogKey, suffix: str) -> str:
        """Rename a closed log's folder durably to a name that no log in use has. Raises LogOfflineError."""
        assert key not in self.logs or self.logs[key].folder != folder, f"{folder} is still open"
        return await self._rename(folder, self._free_name(folder, key, suffix))

    async def _rename(self, folder: str, target: str) -> str:
        try:
            self._start_rename(folder, target)
            folder = target
            await self.disk.sync_folder("")
        except OSError as error:
            raise self._rename_failed(folder, error) from error
        return target

    def _start_rename(self, folder: str, target: str) -> None:
        """Rename a folder. That is durable only after a sync of the data directory. Raises OSError."""
        with_reserve(self.disk, partial(self.disk.rename, folder, target))
        self.failed.pop(folder, None)

    def _rename_failed(self, folder: str, error: OSError) -> OttlaError:
        self.failed[folder] = LogOfflineError(f"{folder} could not be renamed: {error}")
        return self.failed[folder]

    def _free_name(self, folder: str, key: LogKey, suffix: str) -> str:
        """Return an unused name. It has a number because long names are truncated, and because a replica may be
        removed, come back and be removed again before its old files are gone.
        """
        for number in count():
            ending = f".{key.topic_id}-{key.partition}-{number}{suffix}"
            target = folder[: _NAME_MAX - len(ending)] + ending
            if target not in self._removals and not self.disk.exists(target):
                return target
        raise AssertionError("numbers do not end")

    def _forget(self, key: LogKey) -> None:
        self.logs.pop(key, None)
        self.identities.pop(key, None)

    def _remove_later(self, folder: str) -> None:
        assert folder.endswith(DELETED_SUFFIX), f"{folder} was not deleted"
        self._removals[folder] = None
        self._removal_requested.set()

    async def run_removals(self) -> None:
        """Remove deleted logs until cancelled; run this in one supervised task. Files that can't be removed are listed
        in `failed` and tried again at the next start.
        """
        while True:
            await self._removal_requested.wait()
            self._removal_requested.clear()
            while self._removals:
                folder = next(iter(self._removals))
                try:
                    await self.disk.remove(folder)
                except OSError as error:
                    self.failed[folder] = LogOfflineError(f"{folder} can't be removed: {error}")
                self._removals.pop(folder, None)

    async def close(self, *, clean: bool = True, broker_epoch: int = -1) -> None:
        """Close every log and, if all succeeded, mark the shutdown as clean, so that the next start needs no
        recovery. `broker_epoch` is that of this process; -1 if it has not registered, and so has changed no log.
        """
        try:
            slots = asyncio.Semaphore(MAX_CONCURRENT_CLOSES)
            async with asyncio.TaskGroup() as group:
                closing = [group.create_task(self._close_log(log, clean, slots)) for log in self.logs.values()]
            if clean and all(task.result() for task in closing):
                content = self.clean_stop if broker_epoch < 0 else CleanStop(broker_epoch, self._log_ends())
                await clean_stop.write(self.disk, content)
        except OSError as error:
            raise DataDirectoryError(f"the clean shutdown could not be recorded: {error}") from error
        finally:
            self._lock.release_lock()

    async def _close_log(self, log: PartitionLog, clean: bool, slots: asyncio.Semaphore) -> bool:
        """Close a log. Returns whether the next start may trust it."""
        is_clean = clean and log.state.offline is None
        async with slots:
            try:
                await log.close(clean=clean)
            except OttlaError as error:
                self.failed[log.folder] = error
                is_clean = False
        return is_clean


class _PendingLog(NamedTuple):
    """A log that is being created."""

    key: LogKey
    log: PartitionLog
    file: DiskFile
    """Its identity file. The log exists once that file has its final name on disk."""

    def publish_identity(self, disk: Disk) -> None:
        """Give the identity file its final name. Raises OSError."""
        disk.rename(self.file.path, f"{self.log.folder}/{IDENTITY_FILE}")


def _outcome(creation: _PendingLog | OttlaError) -> PartitionLog | OttlaError:
    if isinstance(creation, OttlaError):
        return creation
    return creation.log.state.offline or creation.log


def decode_meta(payload: bytes) -> NodeMeta:
    """Return the owner that the payload of `node.meta` names. Raises UnreadableFileError."""
    try:
        return msgspec.json.decode(payload, type=NodeMeta)
    except msgspec.DecodeError as error:
        raise UnreadableFileError(f"{META_FILE} is damaged: {error}") from error


def read_meta(disk: Disk) -> NodeMeta | None:
    """Return the owner of a data directory, or None if it is new. Raises UnreadableFileError."""
    payload = checkpoint.read_known(disk, META_FILE, formats.IDENTITY_FILE)
    return None if payload is None else decode_meta(payload)


async def _claim(disk: Disk, meta: NodeMeta) -> NodeMeta:
    """Check the folder's owner, or take ownership of a new folder. Raises DataDirectoryError, UnreadableFileError,
    OSError.
    """
    if stored := read_meta(disk):
        if stored.node_id != meta.node_id:
            raise DataDirectoryError(
                f"the data directory belongs to node {stored.node_id}, this is node {meta.node_id}; check node.id and "
                "log.dir"
            )
        if meta.cluster_id in (None, stored.cluster_id):
            return stored
        if stored.cluster_id is not None:
            raise DataDirectoryError(
                f"the data directory belongs to cluster {stored.cluster_id}, this is cluster {meta.cluster_id}; "
                "nothing was changed"
            )
    await checkpoint.write(disk, META_FILE, msgspec.json.encode(meta), META_VERSION)
    return meta
