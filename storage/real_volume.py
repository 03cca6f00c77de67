"""What a `RealDisk` shares with other programs: the volume's space and inodes, and the lock that keeps them out."""

import errno
import fcntl
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ottla.storage.disk import DiskLock, NoInodesError
from ottla.storage.errors import DataDirectoryError

RESERVE_FILE = ".reserve"


class RealLock:
    """An flock on a file."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def release_lock(self) -> None:
        """Release the lock."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class RealVolume:
    """The volume of the folder `root`. It creates files with `file_mode`."""

    def __init__(self, root: Path, file_mode: int) -> None:
        self._root = root
        self._file_mode = file_mode
        self._reserve_path = f"{root}/{RESERVE_FILE}"
        self._counts_inodes = False
        """Some file systems always report 0 free inodes. So 0 is believed only after a higher number, or an error."""

    def lock(self, path: str) -> DiskLock:
        """Lock a file against other processes. Raises DataDirectoryError naming the owner, and OSError."""
        with self.needing_inode():
            fd = os.open(f"{self._root}/{path}", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, self._file_mode)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.ftruncate(fd, 0)
            os.write(fd, b"%d\n" % os.getpid())
        except BlockingIOError:
            holder = os.pread(fd, 32, 0).decode(errors="replace").strip() or "unknown"
            os.close(fd)
            raise DataDirectoryError(
                f"data directory {self._root} is in use by the process with pid {holder}; stop it, or give this node a "
                "folder of its own"
            ) from None
        except OSError:
            os.close(fd)
            raise
        return RealLock(fd)

    def free_bytes(self) -> int:
        """Return the free space available to this process. Raises OSError."""
        volume = os.statvfs(self._root)
        return volume.f_bavail * volume.f_frsize

    def free_inodes(self) -> int | None:
        """Return how many more files and folders can be created; None if that is unknown. Raises OSError."""
        volume = os.statvfs(self._root)
        self._counts_inodes |= volume.f_files > 0 and volume.f_favail > 0
        return volume.f_favail if self._counts_inodes else None

    def reserved_bytes(self) -> int:
        """Return the size of the reserve file; 0 if there is none. Raises OSError."""
        try:
            return os.stat(self._reserve_path).st_size
        except FileNotFoundError:
            return 0

    def set_reserve(self, size: int) -> None:
        """Shrink the reserve file, or let it grow. Raises OSError."""
        if size <= self.reserved_bytes():
            os.truncate(self._reserve_path, size)
            return
        with self.needing_inode():
            fd = os.open(self._reserve_path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, self._file_mode)
        try:
            _allocate(fd, size)
        finally:
            os.close(fd)

    def total_bytes(self) -> int:
        """Return the size of the volume. Raises OSError."""
        volume = os.statvfs(self._root)
        return volume.f_blocks * volume.f_frsize

    @contextmanager
    def needing_inode(self) -> Iterator[None]:
        """Raise NoInodesError if a file or folder cannot be created for that reason. The system blames the space."""
        try:
            yield
        except OSError as error:
            if error.errno == errno.ENOSPC:
                volume = os.statvfs(self._root)
                # Some file systems do not count inodes, and some create them from the free space.
                if volume.f_files and not volume.f_favail and volume.f_bavail:
                    self._counts_inodes = True
                    reason = f"all {volume.f_files} inodes of the file system are in use (df -i)"
                    raise NoInodesError(error.errno, reason, error.filename) from error
            raise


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
