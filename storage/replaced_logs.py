"""The old logs of replicas that are being copied again. They stay until the new copy is complete and verified.

Until then they may have the last intact copy of a record, so repairs read them.
"""

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from sys import maxsize
from typing import NamedTuple
from uuid import UUID

from ottla.common.concurrency import run_uncancelled
from ottla.storage.errors import LogChangedError, UnreadableFileError
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import TRUNCATED_SUFFIX, LogDirectory, LogIdentity, LogKey
from ottla.storage.partition_log import PartitionLog
from ottla.storage.stray_logs import StrayLogs

# The name says everything, because the files of a log may be unreadable.
_FOLDER = re.compile(r".+\.([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})-(\d+)-\d+-(\d+)-replaced")


class ReplacedLog(NamedTuple):
    """An old log."""

    folder: str
    topic_id: UUID
    partition: int
    leader_epoch: int
    """The partition's leader epoch when the log was replaced; 0 if it may have missed an unclean election."""

    @property
    def key(self) -> LogKey:
        """The identity of its partition."""
        return LogKey(str(self.topic_id), self.partition)


class ReplacedLogs:
    """The old logs of one data directory. Its methods raise LogOfflineError."""

    def __init__(self, directory: LogDirectory, stray_logs: StrayLogs) -> None:
        self._directory = directory
        self._stray_logs = stray_logs
        self.logs: list[ReplacedLog] = []
        """Oldest first. A partition has several if a finished copy was damaged before it could be verified."""
        self._opened: dict[ReplacedLog, PartitionLog] = {}  # A subset of `logs`. It changes only under `_lock`.
        self._lock = asyncio.Lock()
        for folder in directory.disk.list(""):
            self._add_folder(folder)

    def _add_folder(self, folder: str) -> None:
        if match := _FOLDER.fullmatch(folder):
            self.logs.append(ReplacedLog(folder, UUID(match[1]), int(match[2]), int(match[3])))

    def logs_of(self, topic_id: UUID, partition: int) -> list[ReplacedLog]:
        """Return the old logs of a partition, oldest first."""
        return [old for old in self.logs if (old.topic_id, old.partition) == (topic_id, partition)]

    async def replace_log(self, identity: LogIdentity, leader_epoch: int, *, may_be_finished: bool) -> None:
        """Make room for a new copy of a log, which may be open or unreadable.

        If the partition has an old log already, the present one is a copy. It is deleted unless it `may_be_finished`.
        """
        directory, key = self._directory, LogKey(identity.topic_id, identity.partition)
        suffix = f"-{leader_epoch}-replaced"
        if key in directory.logs and directory.is_removed(directory.logs[key].folder):
            await directory.delete_log(*key)
        folder = await directory.set_aside(*key, suffix) or await directory.set_aside_failed(identity, suffix)
        if folder is None:
            return
        if not may_be_finished and any(old.key == key for old in self.logs):
            await directory.delete_folder(folder, key)
        else:
            self._add_folder(folder)

    def has_identity(self, old: ReplacedLog) -> bool:
        """Return whether an old log says that it is of its partition. Otherwise it may be of a deleted topic."""
        try:
            identity = self._directory.identity_of(old.folder)
        except UnreadableFileError:
            return False
        return identity is not None and (identity.topic_id, identity.partition) == old.key

    @asynccontextmanager
    async def reading(self, old: ReplacedLog, reserve_bytes: int) -> AsyncIterator[PartitionLog]:
        """Open an old log for a repair, and check its suspect segments. Raises the errors of both, LogChangedError."""
        async with self._lock:
            if old not in self.logs:
                raise LogChangedError(f"{old.folder} was removed")
            # This may take longer than a request, and the next request needs the result.
            await run_uncancelled(self._open(old, reserve_bytes))
            yield self._opened[old]

    async def _open(self, old: ReplacedLog, reserve_bytes: int) -> None:
        disk = self._directory.disk
        if old not in self._opened:
            # A hole counts as damage, because the batches after it may be the last intact copies.
            open_log = partial(PartitionLog.open, clean=False, now_ms=0, repairable=True, synced_offset=maxsize)
            self._opened[old] = await disk.work(partial(open_log, disk, old.folder, LogConfig()))
        if not self._opened[old].damage.is_checked:
            await self._opened[old].repair.check_segments(reserve_bytes)

    async def close_logs(self) -> None:
        """Close the old logs that repairs have read."""
        async with self._lock:
            for old in list(self._opened):
                await self._close(old)

    async def _close(self, old: ReplacedLog) -> None:
        if (opened := self._opened.pop(old, None)) is not None:
            await opened.close(clean=False)

    async def delete_old(self, old: ReplacedLog) -> None:
        """Delete an old log permanently, unless it has become a stray log."""
        async with self._lock:
            if old in self.logs:
                await self._close(old)
                await self._directory.delete_folder(old.folder, old.key)
                self.logs.remove(old)

    async def keep_as_stray(self, old: ReplacedLog) -> str:
        """Turn an old log into a stray log, and return its folder. Also raises LogChangedError."""
        async with self._lock:
            if old not in self.logs:
                raise LogChangedError(f"{old.folder} was removed")
            await self._close(old)
            folder = await self._directory.rename_folder(old.folder, old.key, TRUNCATED_SUFFIX)
            self.logs.remove(old)
        await self._stray_logs.add_folder(folder)
        return folder
