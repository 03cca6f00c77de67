"""Makes the files of a `RealDisk` durable, and their names.

A name is durable only after a sync of its folder. A folder is *dirty* if a name in it has changed since its last sync,
or if this process has not synced it yet: the previous process may have died before its sync.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import count

from ottla.storage.disk import DISK_FULL_ERRNOS, NO_DESCRIPTORS, DiskFile
from ottla.storage.file_sync import is_syncfs_reliable, sync_data, sync_file_system, sync_path, write_data
from ottla.storage.real_file import RealFile
from ottla.storage.spare_descriptor import SpareDescriptor
from ottla.storage.sync_threads import SyncThreads

SYNC_THREADS = 4
SYNC_THREADS_WITHOUT_SYNCFS = 64
"""Each file then needs its own sync, which mostly waits for the device. Threads start only when they are needed."""
SYNCFS_FROM_FILES = 9
"""From this many dirty files on, one `syncfs` is cheaper than an `fdatasync` for each (measured)."""


class RealSyncs:
    """The syncs of the folder that is open as `root_fd`. `full` turns a path in it into one for the system."""

    def __init__(self, root_fd: int, full: Callable[[str], str]) -> None:
        self._root_fd = root_fd
        self._full = full
        self._device = os.fstat(root_fd).st_dev
        self._syncfs = is_syncfs_reliable(root_fd)
        self._syncfs_error: OSError | None = None  # The last failure, except for a full disk. It is never cleared.
        self.threads = SyncThreads(SYNC_THREADS if self._syncfs else SYNC_THREADS_WITHOUT_SYNCFS)
        self._spare = SpareDescriptor(root_fd, self.threads)
        self._change_numbers = count()
        self._name_changes: dict[str, int] = {}
        """The number of each folder's last change. Numbers never repeat, also if a folder is removed and recreated."""
        self._names_synced: dict[str, int] = {}
        """The change that a sync of the folder has covered. Each folder is also in `_name_changes`."""

    def close(self) -> None:
        """Wait for running syncs and end the threads."""
        self.threads.close()
        self._spare.close()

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
            await self.threads.run_jobs([partial(write_data, fd)])
        finally:
            file.unpin()

    async def sync_folder(self, path: str) -> None:
        """Make the names in a folder durable. Raises OSError."""
        folders = self._dirty_folders(f"{path}/")
        await self._sync_all([], sorted(folders | {path: 0}), may_use_syncfs=self._syncfs)
        self._note_synced(folders)

    def name_changed(self, path: str) -> None:
        """Record that a file or folder was created, renamed or removed."""
        self._name_changes[parent_of(path)] = next(self._change_numbers)

    def _note_synced(self, folders: Mapping[str, int]) -> None:
        # A folder may have been removed during its sync.
        self._names_synced |= {folder: number for folder, number in folders.items() if folder in self._name_changes}

    def forget_folder(self, path: str) -> None:
        """Record that the folder at `path`, if there was one, is gone or replaced."""
        self._name_changes.pop(path, None)
        self._names_synced.pop(path, None)

    def _dirty_folders(self, path: str) -> dict[str, int]:
        """Return the dirty folders above `path`, with the number of their last change."""
        dirty: dict[str, int] = {}
        while path:
            path = parent_of(path)
            if path not in self._name_changes:
                self._name_changes[path] = next(self._change_numbers)
            if self._names_synced.get(path, -1) < self._name_changes[path]:
                dirty[path] = self._name_changes[path]
        return dirty

    async def _sync_all(self, fds: Sequence[int], folders: Sequence[str], *, may_use_syncfs: bool) -> None:
        if len(fds) + len(folders) >= SYNCFS_FROM_FILES and may_use_syncfs:
            await self._sync_file_system()
            return
        await self.threads.run_jobs([partial(sync_data, fd) for fd in fds])
        unopened: list[str] = []
        await self.threads.run_jobs([partial(_try_sync_folder, self._full(name), unopened) for name in folders])
        for full in unopened:
            await self._spare.sync_folder(full)

    async def _sync_file_system(self) -> None:
        """Linux reports a write error to only one call, maybe not that of the file's owner. So all later ones fail."""
        try:
            await self.threads.run_jobs([partial(sync_file_system, self._root_fd)])
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                self._syncfs_error = error
            raise
        if self._syncfs_error is not None:
            raise OSError(self._syncfs_error.errno, self._syncfs_error.strerror, "an earlier syncfs")


def parent_of(path: str) -> str:
    """Return the folder that contains `path`; "" is the disk's root."""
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
