"""The Disk interface: all disk access in Ottla goes through it, so that the simulator can replace it.

Appends and `read_cached` are synchronous (about 20 us for 64 KB). Operations that wait for the
device (`sync`, `write_atomic`, removals) are awaited and never run on the event loop. All paths are relative to the
disk's root, with `/` between names.
"""

import errno
from collections.abc import Callable, Sequence
from typing import Protocol

from ottla.records.buffer import Buffer
from ottla.storage.errors import DiskFullError, TooManyFilesError
from ottla.storage.work_steps import Steps

ReadAt = Callable[[int, int], memoryview]
"""`DiskFile.read` or `DiskFile.read_cached`."""


class DiskFile(Protocol):
    """An append-only file, open for reading and appending."""

    @property
    def path(self) -> str:
        """The path when the file was opened, relative to the disk's root; a later rename does not change it."""
        ...

    @property
    def size(self) -> int:
        """The size of the file in bytes, synced or not."""
        ...

    def append(self, data: Buffer) -> None:
        """Append all bytes, or none and raise OSError (a partial write is removed again)."""
        ...

    def read(self, position: int, length: int) -> memoryview:
        """Read up to `length` bytes from `position`; fewer at the end of the file. Raises OSError."""
        ...

    def read_cached(self, position: int, length: int) -> memoryview:
        """Do the same as `read`, but raise BlockingIOError instead of waiting for the device."""
        ...

    def read_uncached(self, position: int, length: int) -> memoryview:
        """Do the same as `read`, but from the device and without filling the page cache, where the system can.

        Nothing else may use this handle, now or later.
        """
        ...

    def truncate(self, size: int) -> None:
        """Truncate the file to `size` bytes. Raises OSError."""
        ...

    def skip(self, count: int) -> None:
        """Let the file begin after its first `count` bytes, for the size and all positions of this new handle."""
        ...

    def free_skipped(self, start: int, stop: int) -> None:
        """Give some of the skipped bytes back to the file system; they then read as zeros. This waits for the device.

        Raises OSError, with an errno of NO_HOLES if the file system cannot do it.
        """
        ...

    def close(self) -> None:
        """Close the file without a sync."""
        ...


class DiskLock(Protocol):
    """A lock on a data directory, held until it is closed or the process ends."""

    def release_lock(self) -> None:
        """Release the lock."""
        ...


class Disk(Protocol):
    """The disk of one data directory."""

    def open(self, path: str, *, create: bool = False) -> DiskFile:
        """Open a file; `create` creates it, but not its folders. Raises FileNotFoundError, OSError."""
        ...

    def list(self, path: str) -> Sequence[str]:
        """Return the sorted names in a folder; none if the folder does not exist."""
        ...

    def exists(self, path: str) -> bool:
        """Return whether a file or folder exists."""
        ...

    def make_folder(self, path: str) -> None:
        """Create a folder and its parents; durable with the first sync of a file in it."""
        ...

    def read_file(self, path: str) -> bytes:
        """Read a small file. Raises FileNotFoundError, OSError."""
        ...

    def rename(self, source: str, target: str) -> None:
        """Rename atomically; durable only after `sync_folder` of the parent."""
        ...

    async def sync(self, files: Sequence[DiskFile]) -> None:
        """Make durable what was appended to these files (or truncated) before the call, and their names.

        One call is one group commit: the implementation chooses the cheapest method. Raises OSError; after that,
        nothing is known about the bytes since the last successful sync (Rebello et al., ATC'20).
        """
        ...

    async def write_out(self, file: DiskFile) -> None:
        """Write a file's data to the device, so that a later sync, also of other files, takes less time.

        This makes nothing durable. Raises OSError as `sync` does.
        """
        ...

    async def sync_folder(self, path: str) -> None:
        """Make the names in a folder durable."""
        ...

    async def write_atomic(self, path: str, data: Buffer) -> None:
        """Replace a small file atomically: temporary file, fsync, rename, fsync of the folder."""
        ...

    async def remove(self, path: str) -> None:
        """Remove a file or a whole folder; no error if it does not exist. Durable on return."""
        ...

    async def work[T](self, job: Callable[[], T]) -> T:
        """Run long work on this disk's files in a thread; nothing else may use the same files in the meantime.

        If cancelled, it still waits for the work to end. Raises the errors of the work.
        """
        ...

    async def read_in_thread[T](self, file: DiskFile, job: Callable[[], T]) -> T:
        """Run a job that reads a file, without delaying syncs. Meanwhile the file may grow or be closed.

        Raises the errors of the job.
        """
        ...

    async def in_background[T](
        self, steps: Steps[T], is_valid: Callable[[], bool], is_urgent: Callable[[], bool] = lambda: False
    ) -> T | None:
        """Run work that may take minutes in the background, in steps as `run_steps_in_turn` does, without slowing down
        the event loop or the syncs. Nothing else may use the same files in the meantime. While `is_urgent` says so,
        the work gets up to half of the time instead of a fifth.
        """
        ...

    def lock(self, path: str) -> DiskLock:
        """Lock a file against other processes. Raises DataDirectoryError naming the owner, and OSError."""
        ...

    def free_bytes(self) -> int:
        """Return the free space available to this process."""
        ...

    def free_inodes(self) -> int | None:
        """Return how many more files and folders can be created; None if that is unknown. Raises OSError."""
        ...

    def reserved_bytes(self) -> int:
        """Return the size of the reserve file, which only occupies space (`disk_reserve`). Raises OSError."""
        ...

    def set_reserve(self, size: int) -> None:
        """Shrink the reserve file, or let it grow, which may wait for the device. Raises OSError."""
        ...

    def total_bytes(self) -> int:
        """Return the size of the volume, including other users' files."""
        ...


DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
NO_HOLES = (errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.ENOTTY, errno.EINVAL)
NO_DESCRIPTORS = (errno.EMFILE, errno.ENFILE)


class NoInodesError(OSError):
    """An ENOSPC from a file system that has free space, but cannot create any more files."""


def shortage(doing: str, error: OSError) -> DiskFullError | None:
    """Return the error to raise for a temporary shortage of disk space or file descriptors; None for any other error.

    Such a shortage does not damage a log. `doing` says what failed, as in "write x".
    """
    if error.errno in DISK_FULL_ERRNOS:
        solution = "delete files or topics, or enlarge it" if isinstance(error, NoInodesError) else "free some space"
        return DiskFullError(f"could not {doing}: {error.strerror}; {solution}, no data was lost")
    if error.errno == errno.EMFILE:
        # Not at the top, because commands that read log files also run on Windows.
        import resource

        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        return TooManyFilesError(
            f"could not {doing}: this process has reached its limit of {limit} open files and connections (ulimit "
            "-n); it will be retried, no data was lost"
        )
    if error.errno == errno.ENFILE:
        return TooManyFilesError(
            f"could not {doing}: the system has reached its limit of open files (fs.file-max); it will be retried, no "
            "data was lost"
        )
    return None
