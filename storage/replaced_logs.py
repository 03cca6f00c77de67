"""The old logs of replicas that are being copied again. They are closed, and stay until the new copy is complete."""

import re
from typing import NamedTuple
from uuid import UUID

from ottla.storage.log_directory import TRUNCATED_SUFFIX, LogDirectory, LogIdentity, LogKey
from ottla.storage.stray_logs import StrayLogs

# The name says everything, because the files of a log may be unreadable.
_FOLDER = re.compile(r".+\.([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})-(\d+)-\d+-(\d+)-replaced")


class ReplacedLog(NamedTuple):
    """An old log."""

    folder: str
    topic_id: UUID
    partition: int
    leader_epoch: int
    """The partition's leader epoch when the log was replaced."""

    @property
    def key(self) -> LogKey:
        """The identity of its partition."""
        return LogKey(str(self.topic_id), self.partition)


class ReplacedLogs:
    """The old logs of one data directory, at most one for each partition. Its methods raise LogOfflineError."""

    def __init__(self, directory: LogDirectory, stray_logs: StrayLogs) -> None:
        self._directory = directory
        self._stray_logs = stray_logs
        self.logs: dict[LogKey, ReplacedLog] = {}
        for folder in directory.disk.list(""):
            self._add_folder(folder)

    def _add_folder(self, folder: str) -> None:
        if match := _FOLDER.fullmatch(folder):
            old = ReplacedLog(folder, UUID(match[1]), int(match[2]), int(match[3]))
            self.logs[old.key] = old

    async def replace_log(self, identity: LogIdentity, leader_epoch: int) -> None:
        """Make room for a new copy of a log, which may be open or unreadable.

        If the partition has an old log already, the present one is an unfinished copy, and is deleted.
        """
        directory, key = self._directory, LogKey(identity.topic_id, identity.partition)
        suffix = f"-{leader_epoch}-replaced"
        if key in directory.logs:
            folder = await directory.set_aside(*key, suffix)
        elif identity.folder in directory.failed:
            folder = await directory.rename_folder(identity.folder, key, suffix)
        else:
            return
        assert folder is not None, identity
        if key in self.logs:
            await directory.delete_folder(folder, key)
        else:
            self._add_folder(folder)

    async def delete_old(self, old: ReplacedLog) -> None:
        """Delete an old log permanently."""
        await self._directory.delete_folder(old.folder, old.key)
        del self.logs[old.key]

    async def keep_as_stray(self, old: ReplacedLog) -> str:
        """Turn an old log into a stray log, and return its folder."""
        folder = await self._directory.rename_folder(old.folder, old.key, TRUNCATED_SUFFIX)
        del self.logs[old.key]
        await self._stray_logs.add_folder(folder)
        return folder
