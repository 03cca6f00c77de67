"""Stray logs: partition logs that the metadata no longer contain although they were not deleted (`-stray` in Kafka),
and copies of records that a replica has truncated although they may have been acknowledged.

They are closed and not written to. They stay until an operator deletes them.
"""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from sys import maxsize
from typing import NamedTuple

from ottla.common.rounds import yield_to_loop
from ottla.errors import ErrorCode, OttlaError
from ottla.records import stream
from ottla.storage.disk import shortage
from ottla.storage.disk_reads import BLOCKING, DiskReads, read_without_blocking
from ottla.storage.errors import DiskFullError, LogChangedError
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import STRAY_SUFFIX, TRUNCATED_SUFFIX, LogDirectory, LogIdentity, LogKey
from ottla.storage.lost_end import LostEnd
from ottla.storage.partition_log import PartitionLog

READ_BYTES = 1 << 20


class NoStrayLogError(OttlaError):
    """This node has no stray log of that name."""

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class StrayLog(NamedTuple):
    """Describes a stray log."""

    folder: str
    identity: LogIdentity
    start_offset: int = 0
    end_offset: int = 0
    latest_epoch: int = -1
    size_bytes: int = 0
    error: str = ""
    """Why it cannot be read; its offsets and size are then 0."""

    @property
    def truncated(self) -> bool:
        """Whether these are the records of a truncation, and not a whole log."""
        return self.folder.endswith(TRUNCATED_SUFFIX)


class StrayLogs:
    """The stray logs of one data directory."""

    def __init__(self, directory: LogDirectory) -> None:
        self._directory = directory
        self._disk = directory.disk
        self._known: dict[str, StrayLog] | None = None  # By folder; None until the disk was read.
        self._lock = asyncio.Lock()
        # A copy may take minutes, in which the stray logs can still be listed.
        self._copy_lock = asyncio.Lock()

    @property
    def known(self) -> list[StrayLog]:
        """The stray logs that were read or made so far. Unlike `all`, this never reads the disk."""
        return list((self._known or {}).values())

    async def all(self) -> list[StrayLog]:
        """Return all stray logs, by their folders."""
        async with self._lock:
            return list((await self._all_logs()).values())

    async def _all_logs(self) -> dict[str, StrayLog]:
        """Return all stray logs by folder. Those from earlier runs of this node are read once."""
        if self._known is None:
            names = [name for name in self._disk.list("") if name.endswith(STRAY_SUFFIX)]
            strays = [await self._describe_folder(name) for name in names]
            self._known = {stray.folder: stray for stray in strays if stray is not None}
        return self._known

    async def _describe_folder(self, folder: str) -> StrayLog | None:
        """Describe the stray log in a folder; returns None if the folder does not say which partition it is."""
        try:
            identity = self._directory.identity_of(folder)
        except OttlaError as error:
            return StrayLog(folder, LogIdentity("", "", -1), error=str(error))
        if identity is None:
            return None
        try:
            log = await self._opened(folder)
        except OttlaError as error:
            return StrayLog(folder, identity, error=str(error))
        try:
            return _described(folder, identity, log)
        finally:
            await log.close(clean=False)

    async def _opened(self, folder: str) -> PartitionLog:
        return await self._disk.work(
            partial(PartitionLog.open, self._disk, folder, LogConfig(), clean=False, now_ms=0, synced_offset=maxsize)
        )

    async def add(self, topic_id: str, partition: int) -> StrayLog | None:
        """Turn a log that is in use into a stray log. Returns None if there is no such log. Raises LogOfflineError."""
        async with self._lock:
            known = await self._all_logs()
            log = self._directory.get(topic_id, partition)
            if log is None:
                return None
            identity = self._directory.identities[LogKey(topic_id, partition)]
            folder = await self._directory.set_aside(topic_id, partition)
            assert folder is not None, identity
            known[folder] = _described(folder, identity, log)
            return known[folder]

    async def add_folder(self, folder: str) -> None:
        """List a closed log that has just got the name of a stray log."""
        async with self._lock:
            known = await self._all_logs()
            if stray := await self._describe_folder(folder):
                known[folder] = stray

    async def copy_tail(
        self, topic_id: str, partition: int, offset: int, reserve_bytes: int, end_offset: int | None = None
    ) -> StrayLog | None:
        """Copy the batches from `offset` to `end_offset`, or to the log's end, into a stray log, durably.

        Returns None if there are none, or if an earlier call has copied them. Raises DiskFullError if less than
        `reserve_bytes` would stay free, and the errors of reading and writing a log.
        """
        async with self._copy_lock:
            known = await self.all()
            log = self._directory.get(topic_id, partition)
            if log is None or max(offset, log.local_start_offset) >= log.log_end_offset:
                return None
            identity = self._directory.identities[LogKey(topic_id, partition)]
            start, end = max(offset, log.local_start_offset), min(end_offset or log.log_end_offset, log.log_end_offset)
            epoch = log.state.epochs.epoch_at(end - 1)
            for stray in known:
                same_end = (stray.identity, stray.end_offset, stray.latest_epoch) == (identity, end, epoch)
                if same_end and stray.start_offset <= start:
                    return None
            size_bytes = self._require_room(log, start, end, reserve_bytes)
            folder = await self._directory.create_stray(identity, start, _batches(log, start, end))
            stray = StrayLog(folder, identity, start, end, epoch, size_bytes)
            async with self._lock:
                (await self._all_logs())[folder] = stray
            return stray

    async def keep_unsynced(self, identity: LogIdentity, files: LostEnd, name: str) -> StrayLog:
        """Copy the intact batches after a hole into a stray log, durably. `name` is one of `files.unsynced`.

        Raises DiskFullError, LogOfflineError.
        """

        async def batches() -> AsyncIterator[memoryview]:
            for batch in files.unsynced_batches(name):
                yield batch
                await yield_to_loop()

        async with self._copy_lock:
            folder = await self._directory.create_stray(identity, files.unsynced[name], batches())
            await self.add_folder(folder)
            return (await self._all_logs())[folder]

    def _require_room(self, log: PartitionLog, offset: int, end_offset: int, reserve_bytes: int) -> int:
        """Return the size of the batches at these offsets. Raises DiskFullError, LogDamagedError, LogOfflineError."""
        try:
            size_bytes = sum(
                segment.locate(end_offset, reads=BLOCKING)[1]
                - segment.locate(max(offset, segment.base_offset), reads=BLOCKING)[1]
                for segment in log.state.segments
                if segment.end_offset > offset and segment.base_offset < end_offset
            )
            missing_bytes = size_bytes + reserve_bytes - self._disk.free_bytes()
        except OSError as error:
            raise shortage(f"read {log.folder}", error) or log.state.fence("read", error) from error
        if missing_bytes > 0:
            raise DiskFullError(
                f"{log.folder} must copy {size_bytes} bytes of records to a stray log, because its leader lacks "
                f"them: free {missing_bytes} more bytes on this disk"
            )
        return size_bytes

    async def delete(self, folder: str) -> StrayLog:
        """Delete a stray log permanently and return its description. Raises NoStrayLogError, LogOfflineError."""
        async with self._lock:
            stray = await self._find(folder)
            await self._directory.delete_folder(folder, LogKey(stray.identity.topic_id, stray.identity.partition))
            del (await self._all_logs())[folder]
            return stray

    async def read(self, folder: str, offset: int) -> bytes:
        """Read record batches from the one that contains `offset` on, about a mebibyte; none at the end.

        Raises NoStrayLogError, and the errors of opening and reading a log.
        """
        async with self._lock:
            await self._find(folder)
            log = await self._opened(folder)
            try:
                start = max(offset, log.local_start_offset)
                if start >= log.log_end_offset:
                    return b""
                return bytes(
                    await read_without_blocking(partial(log.read, start, READ_BYTES, end_offset=log.log_end_offset))
                )
            finally:
                await log.close(clean=False)

    async def _find(self, folder: str) -> StrayLog:
        stray = (await self._all_logs()).get(folder)
        if stray is None:
            raise NoStrayLogError(f"there is no stray log {folder!r} on this node; `ottla stray-logs list` lists them")
        return stray


async def _batches(log: PartitionLog, offset: int, end_offset: int) -> AsyncIterator[memoryview]:
    """Read a log in pieces, between which other tasks run."""
    unchanged = log.state.unchanged()

    def read(reads: DiskReads) -> memoryview:
        if log.state.offline is not None or not unchanged():
            raise LogChangedError(f"{log.folder} was closed or changed while its records were copied")
        start = offset
        for damaged in log.damage.ranges() if log.damage.is_checked else ():
            # They cannot be repaired, because the other replicas have another history.
            start = damaged.stop if start in damaged else start
        return log.read(start, READ_BYTES, end_offset=end_offset, reads=reads)

    while batches := await read_without_blocking(read):
        yield batches
        offset = stream.end_offset(batches)
        await yield_to_loop()


def _described(folder: str, identity: LogIdentity, log: PartitionLog) -> StrayLog:
    return StrayLog(
        folder, identity, log.local_start_offset, log.log_end_offset, log.state.epochs.latest_epoch, log.size_bytes
    )
