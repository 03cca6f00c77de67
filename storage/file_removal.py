"""Removes files without delaying the syncs of others. It runs in a thread.

While a file system frees a large file, and above all while it discards its blocks, a sync may wait for hundreds of
milliseconds. So a large file first loses its name, and is then truncated in steps, with pauses.
"""

import errno
import fcntl
import os
import shutil
import sys
from contextlib import suppress
from pathlib import Path
from threading import Event

from ottla.common.clock import real_time
from ottla.storage.disk import NO_DESCRIPTORS
from ottla.storage.file_sync import sync_path

STEP_BYTES = 4 << 20
LARGE_BYTES = 4 * STEP_BYTES
PAUSE_MAX_S = 0.02
FREE_SHARE_MIN = 0.1
"""With less free space, files are freed at once."""


def remove_path(path: Path, cancelled: Event) -> None:
    """Remove a file or folder; no error if it does not exist. `cancelled` ends the pauses. Raises OSError."""
    with suppress(FileNotFoundError):
        is_folder = path.is_dir() and not path.is_symlink()
        for file in list(path.iterdir()) if is_folder else [path]:
            try:
                if file.lstat().st_size >= LARGE_BYTES and file.is_file():
                    _remove_in_steps(file, cancelled)
            except OSError as error:
                # A file that cannot be opened can still be removed at once.
                if error.errno not in (errno.ENOENT, errno.EACCES, *NO_DESCRIPTORS):
                    raise
        if is_folder:
            shutil.rmtree(path)
        else:
            path.unlink()


def _remove_in_steps(path: Path, cancelled: Event) -> None:
    with path.open("r+b", buffering=0) as file:
        path.unlink()
        # After a power loss, the name must not return with a part of the content.
        sync_path(str(path.parent))
        fd = file.fileno()
        if not _is_last_reference(fd):
            return
        for size in reversed(range(0, os.fstat(fd).st_size, STEP_BYTES)):
            volume = os.fstatvfs(fd)
            if cancelled.is_set() or volume.f_bavail < FREE_SHARE_MIN * volume.f_blocks:
                return
            began_s = real_time.perf_counter()
            os.ftruncate(fd, size)
            cancelled.wait(min(real_time.perf_counter() - began_s, PAUSE_MAX_S))


def _is_last_reference(fd: int) -> bool:
    """Return whether nothing else can read the file: no hard link, no compaction and no backup program."""
    if sys.platform != "linux" or os.fstat(fd).st_nlink:
        return False
    try:
        # Linux grants a write lease only if there is no other open file description.
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    except OSError:
        return False
    fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    return True
