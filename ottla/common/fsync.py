"""Makes files and folders durable, with the system call that each operating system needs for it."""

import os
import sys
from pathlib import Path

if sys.platform == "darwin":
    import fcntl


def sync_file(fd: int) -> None:
    """Wait until a file would survive a power loss. Raises OSError."""
    if sys.platform == "darwin":
        # fsync leaves the data in the drive's cache there, so it is no substitute if this call fails.
        fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
    else:
        os.fsync(fd)  # noqa: TID251 - the only caller


def sync_folder(path: Path | str) -> None:
    """Wait until the names in a folder would survive a power loss. Python cannot on Windows. Raises OSError."""
    if sys.platform != "win32":
        fd = os.open(path, os.O_RDONLY)
        try:
            sync_file(fd)
        finally:
            os.close(fd)
