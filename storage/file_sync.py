"""System calls that wait for the device; they run in RealDisk's threads."""

import ctypes
import os
import sys
from contextlib import suppress
from functools import cache

from ottla.common.fsync import sync_file, sync_folder

_SYNCFS_REPORTS_ERRORS_SINCE = (5, 8)
_SYNCFS_FILE_SYSTEMS = {0xEF53: "ext4", 0x58465342: "XFS", 0x9123683E: "Btrfs", 0x01021994: "tmpfs"}
"""The file systems on which `syncfs` is known to do as much as an fsync of every file, by their type in statfs(2).

FUSE does not pass the call on to its daemon. overlayfs does not report the write errors of the file system below it.
"""
_STATFS_WORDS = 32
"""More than the size of `struct statfs`, which begins with the type."""
WRITE_AND_WAIT = 7
"""All three flags of sync_file_range(2)."""


@cache
def _libc() -> ctypes.CDLL | None:
    try:
        library = ctypes.CDLL(None, use_errno=True)
        return library if hasattr(library, "syncfs") else None
    except OSError:
        return None


def is_syncfs_reliable(fd: int) -> bool:
    """Return whether `syncfs` is known to make the file system of `fd` durable, and to report write errors."""
    system, library = os.uname(), _libc()
    if system.sysname != "Linux" or library is None:
        return False
    statfs = (ctypes.c_ulong * _STATFS_WORDS)()
    if library.fstatfs(fd, statfs) or statfs[0] not in _SYNCFS_FILE_SYSTEMS:
        return False
    digits = system.release.replace("-", ".").split(".")[:2]
    if not all(digit.isdigit() for digit in digits):
        return False
    return tuple(map(int, digits)) >= _SYNCFS_REPORTS_ERRORS_SINCE


def sync_file_system(fd: int) -> None:
    """Sync the whole file system that `fd` is on. Raises OSError."""
    library = _libc()
    assert library is not None, "is_syncfs_reliable was not called"
    if library.syncfs(fd):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), "syncfs")


def sync_data(fd: int) -> None:
    """Sync a file's data and its length. Raises OSError."""
    if sys.platform == "linux":
        os.fdatasync(fd)
    else:
        sync_file(fd)


def write_data(fd: int) -> None:
    """Write a file's data to the device, without waiting for the journal and the device's cache.

    If the system cannot do that, sync the data. Raises OSError.
    """
    library = _libc()
    if library is None or not hasattr(library, "sync_file_range"):
        sync_data(fd)
        return
    whole = (ctypes.c_int64(0), ctypes.c_int64(0))
    if library.sync_file_range(fd, *whole, WRITE_AND_WAIT):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), "sync_file_range")


def sync_path(path: str) -> None:
    """Sync the names in a folder; does nothing if the folder no longer exists. Raises OSError."""
    with suppress(FileNotFoundError):
        sync_folder(path)
