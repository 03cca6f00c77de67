"""System calls that wait for the device; they run in RealDisk's threads."""

import ctypes
import os
import sys
from contextlib import suppress
from functools import cache

from ottla.common.fsync import sync_file, sync_folder

_SYNCFS_REPORTS_ERRORS_SINCE = (5, 8)
WRITE_AND_WAIT = 7
"""All three flags of sync_file_range(2)."""


@cache
def _libc() -> ctypes.CDLL | None:
    try:
        library = ctypes.CDLL(None, use_errno=True)
        return library if hasattr(library, "syncfs") else None
    except OSError:
        return None


def have_syncfs() -> bool:
    """Return whether `syncfs` exists and reports write errors, as Linux does since 5.8."""
    system = os.uname()
    if system.sysname != "Linux" or _libc() is None:
        return False
    digits = system.release.replace("-", ".").split(".")[:2]
    if not all(digit.isdigit() for digit in digits):
        return False
    return tuple(map(int, digits)) >= _SYNCFS_REPORTS_ERRORS_SINCE


def sync_file_system(fd: int) -> None:
    """Sync the whole file system that `fd` is on. Raises OSError."""
    library = _libc()
    assert library is not None, "have_syncfs was not called"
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
