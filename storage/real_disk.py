"""The Disk of a running node: a folder in the operating system's file system.

This module has the names of files and folders; `real_file`, `real_syncs` and `real_volume` have the rest. Syncs, reads,
long work and background work each have their own threads, so that none of them waits for a thread of another.
"""

import asyncio
import errno
import os
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

from ottla.common.concurrency import run_uncancelled, wait_for_futures
from ottla.common.fsync import sync_file
from ottla.records.buffer import Buffer
from ottla.storage.background import BackgroundThread
from ottla.storage.disk import DiskFile
from ottla.storage.errors import DataDirectoryError, write_permission_advice
from ottla.storage.file_removal import remove_path
from ottla.storage.real_file import RealFile
from ottla.storage.real_syncs import RealSyncs, parent_of
from ottla.storage.real_volume import RealVolume
from ottla.storage.work_steps import Steps

FOLDER_MODE, FILE_MODE = 0o750, 0o640
"""Owner and group only: the logs hold records and SCRAM keys."""
WORK_THREADS = 4
READ_THREADS = 8


class RealDisk:
    """A Disk in the folder `root`, which is created if it does not exist. Raises DataDirectoryError.

    It belongs to one event loop.
    """

    def __init__(self, root: Path | str) -> None:
        self.root = Path(root)
        try:
            self.root.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
            self._root_fd = os.open(self.root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except OSError as error:
            raise DataDirectoryError(
                f"data directory {self.root} can't be used: {error.strerror}; {write_permission_advice()}"
            ) from error
        self._threads = ThreadPoolExecutor(WORK_THREADS, thread_name_prefix="disk")
        self._read_threads = ThreadPoolExecutor(READ_THREADS, thread_name_prefix="read")
        self._read_slots = asyncio.Semaphore(READ_THREADS)
        self._background = BackgroundThread()
        self._temporary_numbers = count()
        self._full = partial(_full_path, self.root)
        # The methods of the two parts are this disk's own, so that no sync needs a call that only passes it on.
        self._syncs = syncs = RealSyncs(self._root_fd, self._full)
        self.sync, self.sync_folder, self.write_out = syncs.sync, syncs.sync_folder, syncs.write_out
        self._volume = volume = RealVolume(self.root, FILE_MODE)
        self.free_bytes, self.total_bytes, self.free_inodes = volume.free_bytes, volume.total_bytes, volume.free_inodes
        self.reserved_bytes, self.set_reserve, self.lock = volume.reserved_bytes, volume.set_reserve, volume.lock

    def close(self) -> None:
        """Wait for running syncs and end the threads. Open files stay open."""
        self._syncs.close()
        self._threads.shutdown(wait=True)
        self._read_threads.shutdown(wait=True)
        self._background.close()
        if self._root_fd >= 0:
            os.close(self._root_fd)
            self._root_fd = -1

    def open(self, path: str, *, create: bool = False) -> RealFile:
        """Open a file for reading and appending. Raises FileNotFoundError, OSError."""
        flags = os.O_RDWR | os.O_APPEND | os.O_CLOEXEC
        full = self._full(path)
        try:
            return RealFile(path, os.open(full, flags))
        except FileNotFoundError:
            if not create:
                raise
        with self._volume.needing_inode():
            file = RealFile(path, os.open(full, flags | os.O_CREAT, FILE_MODE))
        self._syncs.name_changed(path)
        return file

    def list(self, path: str) -> Sequence[str]:
        """Return the sorted names in a folder; none if the folder does not exist. Raises OSError."""
        try:
            return sorted(os.listdir(self._full(path)))
        except FileNotFoundError:
            return []

    def exists(self, path: str) -> bool:
        """Return whether a file or folder exists."""
        return os.path.exists(self._full(path))

    def make_folder(self, path: str) -> None:
        """Create a folder and its parents. Raises OSError."""
        full = self._full(path)
        if os.path.isdir(full):
            return
        if parent_of(path) != path:
            self.make_folder(parent_of(path))
        with self._volume.needing_inode():
            os.mkdir(full, FOLDER_MODE)
        self._syncs.name_changed(path)

    def read_file(self, path: str) -> bytes:
        """Read a small file. Raises FileNotFoundError, OSError."""
        with open(self._full(path), "rb") as file:  # noqa: PTH123 - one small cold file
            return file.read()

    def rename(self, source: str, target: str) -> None:
        """Rename atomically. Raises OSError."""
        os.rename(self._full(source), self._full(target))
        self._syncs.name_changed(source)
        self._syncs.name_changed(target)
        self._syncs.forget_folder(source)
        self._syncs.forget_folder(target)

    async def work[T](self, job: Callable[[], T]) -> T:
        """Run long work in a thread."""
        return await run_uncancelled(asyncio.get_running_loop().run_in_executor(self._threads, job))

    async def read_in_thread[T](self, file: DiskFile, job: Callable[[], T]) -> T:
        """Run a job that reads a file. It can be cancelled until it has a thread."""
        assert isinstance(file, RealFile)
        async with self._read_slots:
            if file.pin() is None:
                raise OSError(errno.EBADF, "the file is closed", file.path)
            try:
                return await run_uncancelled(asyncio.get_running_loop().run_in_executor(self._read_threads, job))
            finally:
                file.unpin()

    async def in_background[T](
        self, steps: Steps[T], is_valid: Callable[[], bool], is_urgent: Callable[[], bool] = lambda: False
    ) -> T | None:
        """Run work that may take minutes in the background thread."""
        return await self._background.run_steps_in_thread(steps, is_valid, is_urgent)

    async def write_atomic(self, path: str, data: Buffer) -> None:
        """Replace a small file. Raises OSError and keeps the old content."""
        temporary = f"{self._full(path)}.{next(self._temporary_numbers)}.tmp"
        try:
            # This is a single job: a cancellation between two jobs would leave the file open.
            with self._volume.needing_inode():
                await self._syncs.threads.run_jobs([partial(_write_synced, temporary, data)])
            os.replace(temporary, self._full(path))
            self._syncs.name_changed(path)
        except BaseException:
            with suppress(OSError):
                os.unlink(temporary)
            raise
        await self.sync_folder(parent_of(path))

    async def remove(self, path: str) -> None:
        """Remove a file or folder durably; no error if it does not exist. Raises OSError."""
        cancelled = threading.Event()
        job = partial(remove_path, Path(self._full(path)), cancelled)
        removal = asyncio.get_running_loop().run_in_executor(self._threads, job)
        try:
            await wait_for_futures([removal])
        finally:
            cancelled.set()
            await run_uncancelled(removal)
        self._syncs.name_changed(path)
        self._syncs.forget_folder(path)
        await self.sync_folder(parent_of(path))


def _full_path(root: Path, path: str) -> str:
    return f"{root}/{path}" if path else str(root)


def _write_synced(full: str, data: Buffer) -> None:
    with Path(full).open("wb") as file:
        file.write(data)
        file.flush()
        sync_file(file.fileno())
