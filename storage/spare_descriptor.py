"""Syncs folders while the process is at its limit of open files.

A folder must be opened to be synced. Waiting for a free descriptor is not enough: if logs hold them all, only a
deletion frees one, and that needs a sync too.
"""

import asyncio
import os

from ottla.common.fsync import sync_file
from ottla.storage.disk import NO_DESCRIPTORS
from ottla.storage.sync_threads import SyncThreads

RETRY_S = 0.05


class SpareDescriptor:
    """Holds one file descriptor, which it exchanges for that of a folder. It belongs to one event loop."""

    def __init__(self, root_fd: int, threads: SyncThreads) -> None:
        self._root_fd = root_fd
        self._threads = threads
        self._fd: int | None = os.dup(root_fd)  # Of the root or the last synced folder; None after a failed exchange.
        self._lock = asyncio.Lock()

    async def sync_folder(self, path: str) -> None:
        """Sync the names in a folder, unless it no longer exists. Raises OSError, but not for lack of descriptors."""
        async with self._lock:
            while True:
                try:
                    fd = self._exchange(path)
                    break
                except OSError as error:
                    if error.errno not in NO_DESCRIPTORS:
                        raise
                # Another thread was faster, or the limit was lowered.
                await asyncio.sleep(RETRY_S)
            if fd is not None:
                await self._threads.run_jobs([lambda: sync_file(fd)])

    def _exchange(self, path: str) -> int | None:
        """Open a folder in place of the spare descriptor; None if it does not exist. Raises OSError.

        The folder stays open as the next spare, so that no new connection or segment can take its place.
        """
        self.close()
        try:
            self._fd = os.open(path, os.O_RDONLY)
        except FileNotFoundError:
            self._fd = os.dup(self._root_fd)
            return None
        return self._fd

    def close(self) -> None:
        """Close the descriptor."""
        fd, self._fd = self._fd, None
        if fd is not None:
            os.close(fd)
