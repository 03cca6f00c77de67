"""The Disk of a running node: a folder in the operating system's file system."""

import asyncio
import ctypes
import errno
import fcntl
import mmap
import os
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import TypeVar

from ottla.common.concurrency import run_uncancelled, wait_for_futures
from ottla.common.fsync import sync_file
from ottla.records.buffer import Buffer
from ottla.storage.background import BackgroundThread
from ottla.storage.disk import DISK_FULL_ERRNOS, NO_DESCRIPTORS, DiskFile, DiskLock, NoInodesError
from ottla.storage.errors import DataDirectoryError, write_permission_advice
from ottla.storage.file_removal import remove_path
from ottla.storage.file_sync import is_syncfs_reliable, sync_data, sync_file_system, sync_path, write_data
from ottla.storage.spare_descriptor import SpareDescriptor
from ottla.storage.sync_threads import SyncThreads
from ottla.storage.work_steps import Steps

T = TypeVar("T")

FOLDER_MODE, FILE_MODE = 0o750, 0o640
"""Owner and group only: the logs hold records and SCRAM keys."""
RESERVE_FILE = ".reserve"
SYNC_THREADS = WORK_THREADS = 4
SYNC_THREADS_WITHOUT_SYNCFS = 64
"""Each file then needs its own sync, which mostly waits for the device. Threads start only when they are needed."""
READ_THREADS = 8
RECENT_BYTES = 8 << 20
"""Where the file system cannot tell what is cached, this much at the end of a file counts as cached."""
NO_WAIT = getattr(os, "RWF_NOWAIT", 0)
SYNCFS_FROM_FILES = 9
"""From this many dirty files on, one `syncfs` is cheaper than an `fdatasync` for each (measured)."""
_new_bytearray = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_char_p, ctypes.c_ssize_t)(
    ("PyByteArray_FromStringAndSize", ctypes.pythonapi)
)
"""With None, it leaves the bytes uninitialized. Filling them with zeros would take a tenth of the time of a fetch."""


class RealFile:
    """An open file; its descriptor stays open while a thread uses it."""

    __slots__ = ("_closing", "_fd", "_no_wait", "_path", "_pins", "_size", "device")

    def __init__(self, path: str, fd: int) -> None:
        self._path = path
        self._fd = fd
        status = os.fstat(fd)
        self._size = status.st_size
        self.device = status.st_dev
        self._no_wait = NO_WAIT
        self._pins = 0
        self._closing = False

    @property
    def path(self) -> str:
        """The path when the file was opened, relative to the disk's root."""
        return self._path

    @property
    def size(self) -> int:
        """The size of the file in bytes."""
        return self._size

    def append(self, data: Buffer) -> None:
        """Append all bytes or none. Raises OSError."""
        length = len(data)
        written = os.write(self._open_fd(), data)
        if written != length:
            self._append_rest(memoryview(data)[written:])
        self._size += length

    def _append_rest(self, rest: memoryview) -> None:
        try:
            while rest:
                written = os.write(self._fd, rest)
                if not written:
                    raise OSError(errno.EIO, "the system wrote nothing", self._path)
                rest = rest[written:]
        except OSError as error:
            self._undo_partial_write(error)
            raise

    def _undo_partial_write(self, cause: OSError) -> None:
        try:
            os.ftruncate(self._fd, self._size)
        except OSError as error:
            raise OSError(errno.EIO, f"a partial write could not be undone: {error}", self._path) from cause

    def read(self, position: int, length: int) -> memoryview:
        """Read up to `length` bytes from `position`. Raises OSError."""
        data = os.pread(self._open_fd(), length, position)
        if len(data) == length or position + len(data) >= self._size:
            return memoryview(data)
        return self._read_rest(data, position, length)

    def read_cached(self, position: int, length: int) -> memoryview:
        """Read from the page cache. Raises BlockingIOError if a part is not there, and OSError."""
        if self._no_wait:
            data = _new_bytearray(None, max(0, min(length, self._size - position)))
            try:
                if os.preadv(self._open_fd(), (data,), position, self._no_wait) == len(data):
                    return memoryview(data)
            except OSError as error:
                if error.errno not in (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL):
                    raise
                self._no_wait = 0
        if not self._no_wait and position >= self._size - RECENT_BYTES:
            return self.read(position, length)
        raise BlockingIOError(errno.EAGAIN, "not in the page cache", self._path)

    def read_uncached(self, position: int, length: int) -> memoryview:
        """Read from the device, or as `read` does if the file system cannot. Raises OSError."""
        fd, skipped = self._open_fd(), position % mmap.PAGESIZE
        if sys.platform == "darwin":
            fcntl.fcntl(fd, fcntl.F_NOCACHE, 1)
            return self.read(position, length)
        flags = fcntl.fcntl(fd, fcntl.F_GETFL)
        try:
            fcntl.fcntl(fd, fcntl.F_SETFL, flags | os.O_DIRECT)
            # The position, the length and the memory must be aligned.
            pages = mmap.mmap(-1, (skipped + length) // -mmap.PAGESIZE * -mmap.PAGESIZE or mmap.PAGESIZE)
            count = os.preadv(fd, (pages,), position - skipped)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            fcntl.fcntl(fd, fcntl.F_SETFL, flags & ~os.O_DIRECT)
            return self.read(position, length)
        return memoryview(pages)[skipped : min(count, skipped + length)]

    def _read_rest(self, data: bytes, position: int, length: int) -> memoryview:
        parts = [data]
        read_bytes = len(data)
        while read_bytes < length:
            parts.append(os.pread(self._fd, length - read_bytes, position + read_bytes))
            read_bytes += len(parts[-1])
            if not parts[-1]:
                break
        return memoryview(b"".join(parts))

    def truncate(self, size: int) -> None:
        """Truncate the file to `size` bytes. Raises OSError."""
        os.ftruncate(self._open_fd(), size)
        self._size = size

    def close(self) -> None:
        """Close the descriptor, after the threads that are using it."""
        self._closing = True
        self._close_if_free()

    def pin(self) -> int | None:
        """Keep the descriptor open for a thread; returns None if the file is closed."""
        if self._closing:
            return None
        self._pins += 1
        return self._fd

    def unpin(self) -> None:
        """Release the descriptor after `pin`."""
        self._pins -= 1
        self._close_if_free()

    def _close_if_free(self) -> None:
        if self._closing and not self._pins and self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _open_fd(self) -> int:
        if self._closing:
            raise OSError(errno.EBADF, "the file is closed", self._path)
        return self._fd


class RealLock:
    """An flock on a file."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def release_lock(self) -> None:
        """Release the lock."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class RealDisk:
    """A Disk in the folder `root`, which is created if it does not exist. Raises DataDirectoryError.

    Syncs run in its own threads. It belongs to one event loop.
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
        self._syncfs = is_syncfs_reliable(self._root_fd)
        self._sync_threads = SyncThreads(SYNC_THREADS if self._syncfs else SYNC_THREADS_WITHOUT_SYNCFS)
        self._spare = SpareDescriptor(self._root_fd, self._sync_threads)
        self._threads = ThreadPoolExecutor(WORK_THREADS, thread_name_prefix="disk")
        self._read_threads = ThreadPoolExecutor(READ_THREADS, thread_name_prefix="read")
        self._read_slots = asyncio.Semaphore(READ_THREADS)
        self._background = BackgroundThread()
        self._name_changes: dict[str, int] = {}
        """The number of each folder's last change. Numbers never repeat, also if a folder is removed and recreated."""
        self._change_numbers = count()
        self._names_synced: dict[str, int] = {}
        self._temporary = count()
        self._device = os.fstat(self._root_fd).st_dev
        self._syncfs_error: OSError | None = None
        self._counts_inodes = False
        """Some file systems always report 0 free inodes. So 0 is believed only after a higher number, or an error."""

    def close(self) -> None:
        """Wait for running syncs and end the threads. Open files stay open."""
        self._sync_threads.close()
        self._spare.close()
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
        with self._needing_inode():
            file = RealFile(path, os.open(full, flags | os.O_CREAT, FILE_MODE))
        self._names_changed(path)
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
        if _parent(path) != path:
            self.make_folder(_parent(path))
        with self._needing_inode():
            os.mkdir(full, FOLDER_MODE)
        self._names_changed(path)

    def read_file(self, path: str) -> bytes:
        """Read a small file. Raises FileNotFoundError, OSError."""
        with open(self._full(path), "rb") as file:  # noqa: PTH123 - one small cold file
            return file.read()

    def rename(self, source: str, target: str) -> None:
        """Rename atomically. Raises OSError."""
        os.rename(self._full(source), self._full(target))
        self._names_changed(source)
        self._names_changed(target)
        self._forget_folder(source)
        self._forget_folder(target)

    async def sync(self, files: Sequence[DiskFile]) -> None:
        """Do one group commit, as Disk.sync describes. Raises OSError."""
        pinned: list[tuple[RealFile, int]] = []
        folders: dict[str, int] = {}
        for file in files:
            assert isinstance(file, RealFile)
            fd = file.pin()
            if fd is not None:
                pinned.append((file, fd))
            folders |= self._dirty_folders(file.path)
        # A folder may be a link to another file system, or a mount point.
        may_use_syncfs = self._syncfs and all(file.device == self._device for file, _ in pinned)
        try:
            await self._sync_all([fd for _, fd in pinned], sorted(folders), may_use_syncfs=may_use_syncfs)
        finally:
            for file, _ in pinned:
                file.unpin()
        self._note_synced(folders)

    async def write_out(self, file: DiskFile) -> None:
        """Write a file's data to the device without making it durable. Raises OSError."""
        assert isinstance(file, RealFile)
        fd = file.pin()
        if fd is None:
            return
        try:
            await self._sync_threads.run_jobs([partial(write_data, fd)])
        finally:
            file.unpin()

    def _names_changed(self, path: str) -> None:
        self._name_changes[_parent(path)] = next(self._change_numbers)

    def _note_synced(self, folders: Mapping[str, int]) -> None:
        # A folder may have been removed during its sync.
        self._names_synced |= {folder: number for folder, number in folders.items() if folder in self._name_changes}

    def _forget_folder(self, path: str) -> None:
        self._name_changes.pop(path, None)
        self._names_synced.pop(path, None)

    def _dirty_folders(self, path: str) -> dict[str, int]:
        """Return the folders above `path` whose names may not be durable, with the number of their last change.

        This includes every folder that this process has not synced yet: the previous process may have died before its
        sync.
        """
        dirty: dict[str, int] = {}
        while path:
            path = _parent(path)
            if path not in self._name_changes:
                self._name_changes[path] = next(self._change_numbers)
            if self._names_synced.get(path, -1) < self._name_changes[path]:
                dirty[path] = self._name_changes[path]
        return dirty

    async def _sync_all(self, fds: Sequence[int], folders: Sequence[str], *, may_use_syncfs: bool) -> None:
        if len(fds) + len(folders) >= SYNCFS_FROM_FILES and may_use_syncfs:
            await self._sync_file_system()
            return
        await self._sync_threads.run_jobs([partial(sync_data, fd) for fd in fds])
        unopened: list[str] = []
        await self._sync_threads.run_jobs([partial(_try_sync_folder, self._full(name), unopened) for name in folders])
        for full in unopened:
            await self._spare.sync_folder(full)

    async def _sync_file_system(self) -> None:
        """Linux reports a write error to only one call, maybe not that of the file's owner. So all later ones fail."""
        try:
            await self._sync_threads.run_jobs([partial(sync_file_system, self._root_fd)])
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                self._syncfs_error = error
            raise
        if self._syncfs_error is not None:
            raise OSError(self._syncfs_error.errno, self._syncfs_error.strerror, "an earlier syncfs")

    async def work(self, job: Callable[[], T]) -> T:
        """Run long work in a thread."""
        return await run_uncancelled(asyncio.get_running_loop().run_in_executor(self._threads, job))

    async def read_in_thread(self, file: DiskFile, job: Callable[[], T]) -> T:
        """Run a job that reads a file. It can be cancelled until it has a thread."""
        assert isinstance(file, RealFile)
        async with self._read_slots:
            if file.pin() is None:
                raise OSError(errno.EBADF, "the file is closed", file.path)
            try:
                return await run_uncancelled(asyncio.get_running_loop().run_in_executor(self._read_threads, job))
            finally:
                file.unpin()

    async def in_background(
        self, steps: Steps[T], is_valid: Callable[[], bool], is_urgent: Callable[[], bool] = lambda: False
    ) -> T | None:
        """Run work that may take minutes in the background thread."""
        return await self._background.run_steps_in_thread(steps, is_valid, is_urgent)

    async def sync_folder(self, path: str) -> None:
        """Make the names in a folder durable. Raises OSError."""
        folders = self._dirty_folders(f"{path}/")
        await self._sync_all([], sorted(folders | {path: 0}), may_use_syncfs=self._syncfs)
        self._note_synced(folders)

    async def write_atomic(self, path: str, data: Buffer) -> None:
        """Replace a small file. Raises OSError and keeps the old content."""
        temporary = f"{self._full(path)}.{next(self._temporary)}.tmp"
        try:
            # This is a single job: a cancellation between two jobs would leave the file open.
            with self._needing_inode():
                await self._sync_threads.run_jobs([partial(_write_synced, temporary, data)])
            os.replace(temporary, self._full(path))
            self._names_changed(path)
        except BaseException:
            with suppress(OSError):
                os.unlink(temporary)
            raise
        await self.sync_folder(_parent(path))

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
        self._names_changed(path)
        self._forget_folder(path)
        await self.sync_folder(_parent(path))

    def lock(self, path: str) -> DiskLock:
        """Lock a file against other processes. Raises DataDirectoryError naming the owner, and OSError."""
        with self._needing_inode():
            fd = os.open(self._full(path), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, FILE_MODE)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.ftruncate(fd, 0)
            os.write(fd, b"%d\n" % os.getpid())
        except BlockingIOError:
            holder = os.pread(fd, 32, 0).decode(errors="replace").strip() or "unknown"
            os.close(fd)
            raise DataDirectoryError(
                f"data directory {self.root} is in use by the process with pid {holder}; stop it, or give this node a "
                "folder of its own"
            ) from None
        except OSError:
            os.close(fd)
            raise
        return RealLock(fd)

    def free_bytes(self) -> int:
        """Return the free space available to this process. Raises OSError."""
        volume = os.statvfs(self.root)
        return volume.f_bavail * volume.f_frsize

    def free_inodes(self) -> int | None:
        """Return how many more files and folders can be created; None if that is unknown. Raises OSError."""
        volume = os.statvfs(self.root)
        self._counts_inodes |= volume.f_files > 0 and volume.f_favail > 0
        return volume.f_favail if self._counts_inodes else None

    def reserved_bytes(self) -> int:
        """Return the size of the reserve file; 0 if there is none. Raises OSError."""
        try:
            return (self.root / RESERVE_FILE).stat().st_size
        except FileNotFoundError:
            return 0

    def set_reserve(self, size: int) -> None:
        """Shrink the reserve file, or let it grow. Raises OSError."""
        if size <= self.reserved_bytes():
            os.truncate(self._full(RESERVE_FILE), size)
            return
        with self._needing_inode():
            fd = os.open(self._full(RESERVE_FILE), os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, FILE_MODE)
        try:
            _allocate(fd, size)
        finally:
            os.close(fd)

    def total_bytes(self) -> int:
        """Return the size of the volume. Raises OSError."""
        volume = os.statvfs(self.root)
        return volume.f_blocks * volume.f_frsize

    @contextmanager
    def _needing_inode(self) -> Iterator[None]:
        """Raise NoInodesError if a file or folder cannot be created for that reason. The system blames the space."""
        try:
            yield
        except OSError as error:
            if error.errno == errno.ENOSPC:
                volume = os.statvfs(self.root)
                # Some file systems do not count inodes, and some create them from the free space.
                if volume.f_files and not volume.f_favail and volume.f_bavail:
                    self._counts_inodes = True
                    reason = f"all {volume.f_files} inodes of the file system are in use (df -i)"
                    raise NoInodesError(error.errno, reason, error.filename) from error
            raise

    def _full(self, path: str) -> str:
        return f"{self.root}/{path}" if path else str(self.root)


def _parent(path: str) -> str:
    return path.rpartition("/")[0]


def _try_sync_folder(full: str, unopened: list[str]) -> None:
    """Sync a folder, or add it to `unopened` if there is no descriptor to open it with. Raises OSError."""
    try:
        sync_path(full)
    except OSError as error:
        # An error without a file name is from the fsync, which must never be repeated.
        if error.errno not in NO_DESCRIPTORS or error.filename is None:
            raise
        unopened.append(full)


def _allocate(fd: int, size: int) -> None:
    """Make a file occupy `size` bytes of the disk."""
    if sys.platform == "linux":
        try:
            os.posix_fallocate(fd, 0, size)
        except OSError as error:
            # Without fallocate, glibc would write zeros, but refuses with EBADF because of O_APPEND.
            if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.EBADF):
                raise
    # Zeros would occupy nothing on a file system that compresses.
    while (missing := size - os.fstat(fd).st_size) > 0:
        os.write(fd, os.urandom(missing))


def _write_synced(full: str, data: Buffer) -> None:
    with Path(full).open("wb") as file:
        file.write(data)
        file.flush()
        sync_file(file.fileno())
