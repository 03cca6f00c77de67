"""Lets a node delete records on a disk that another program has filled.

A deletion first writes a little: a metadata entry, a checkpoint, the name of a segment or folder. Such writes may use
the disk's reserve file. They release it in small parts, because the other program may take whatever is left over.
"""

from collections.abc import Awaitable, Callable

from ottla.storage.disk import DISK_FULL_ERRNOS, Disk
from ottla.storage.errors import DiskFullError

RESERVE_FILE_BYTES = 4 << 20
RELEASE_BYTES = 32 << 10


def with_reserve[T](disk: Disk, write: Callable[[], T]) -> T:
    """Call `write`, and again with more of the reserve while the disk is full. Raises its last error, OSError."""
    while True:
        try:
            return write()
        except (OSError, DiskFullError) as error:
            if not _release_part(disk, error):
                raise


async def await_with_reserve[T](disk: Disk, write: Callable[[], Awaitable[T]]) -> T:
    """Do the same as `with_reserve` for a write that is awaited."""
    while True:
        try:
            return await write()
        except (OSError, DiskFullError) as error:
            if not _release_part(disk, error):
                raise


def _release_part(disk: Disk, error: OSError | DiskFullError) -> bool:
    """Release a part of the reserve if the error is about space, and return whether there was one."""
    cause = error if isinstance(error, OSError) else error.__cause__
    if not isinstance(cause, OSError) or cause.errno not in DISK_FULL_ERRNOS or not (size := disk.reserved_bytes()):
        return False
    disk.set_reserve(max(0, size - RELEASE_BYTES))
    return True
