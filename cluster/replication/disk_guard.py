"""Reserve disk space for the metadata log: partitions stop growing before the disk is full (bugs.md S7).

A node that cannot write its metadata log takes no part in the cluster and cannot even report that its disk is full.
While less than a reserve is free, neither producers nor replication can append to partitions. Reads continue, and
appends resume as soon as space is free. Transactions may use half of the reserve to end: an open one keeps records from
being uploaded or compacted, so the disk could not free itself. A disk with too few free inodes counts as full, too.

Another program can still fill the disk. For that case the guard keeps the reserve file of `storage/disk_reserve`.
"""

import asyncio
import logging
from collections.abc import Hashable
from functools import partial

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.storage.disk import Disk
from ottla.storage.disk_reserve import RESERVE_FILE_BYTES
from ottla.storage.errors import DiskFullError, LogOfflineError

log = get_logger("disk")

RESERVE_BYTES = 16 << 20
RESERVE_INODES = 64
"""Enough for several new logs or segments, and for the checkpoints that are written when records are deleted."""
POLL_S = 0.5
POLL_MAX_S = 5.0
MAX_FILL_BYTES_PER_S = 2 << 30
"""No disk fills faster than this, so a disk with much free space is checked less often."""


class DiskGuard:
    """Decides whether partitions may grow, from periodic checks of the free space and from appends that fail."""

    def __init__(self, disk: Disk, reserve_bytes: int = RESERVE_BYTES) -> None:
        self.on_change: Callbacks[bool] = Callbacks()
        """Runs when the disk becomes full, and when it has space again."""
        self._disk = disk
        self._reserve_bytes = reserve_bytes
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self.full = False
        self._reason = ""
        """Why the disk counts as full."""
        self._free_bytes = reserve_bytes
        """The free space at the last check, less what was written since."""
        self._written_bytes = 0  # Like `_written_logs`, it counts since the last `take_writes`.
        self._written_logs: set[Hashable] = set()

    def has_room(self, *, ends_transaction: bool) -> bool:
        """Return whether a log may grow."""
        return not self.full or (ends_transaction and self._free_bytes >= self._reserve_bytes // 2)

    def note_write(self, partition: Hashable, size_bytes: int) -> None:
        """Count an append. A fast writer would use up the reserve between two periodic checks."""
        self._written_bytes += size_bytes
        self._written_logs.add(partition)
        self._free_bytes -= size_bytes
        if self._free_bytes < self._reserve_bytes and not self.full:
            self.check_free_space()

    def take_writes(self) -> tuple[int, int]:
        """Return how many bytes were appended since the last call, and to how many logs."""
        writes = self._written_bytes, len(self._written_logs)
        self._written_bytes = 0
        self._written_logs.clear()
        return writes

    def require_room(self, what: str, *, ends_transaction: bool = False) -> None:
        """Raise DiskFullError (retriable) unless a log may grow."""
        if not self.has_room(ends_transaction=ends_transaction):
            raise DiskFullError(f"{what} accepts no records: {self._reason}")

    def mark_full(self, error: LogOfflineError) -> None:
        """Record that an append failed on a full disk. Appends are refused until a check finds free space."""
        self._free_bytes = 0
        self._set_full(str(error), full=True)

    def check_free_space(self) -> float:
        """Check the free space and inodes, and return the seconds until the next check.

        A disk that cannot report its free space does not count as full: appends will fail if it is.
        """
        try:
            free_bytes = self._free_bytes = self._disk.free_bytes()
            free_inodes = self._disk.free_inodes()
        except OSError as error:
            self._limited_log.write(logging.WARNING, "free disk space is unknown", error=str(error))
            return POLL_S
        # Space comes first, because some file systems create their inodes from it.
        if free_bytes >= self._reserve_bytes and free_inodes is not None and free_inodes < RESERVE_INODES:
            reason = (
                f"this node's disk has {free_inodes} free inodes (df -i) and needs {RESERVE_INODES}; delete topics or "
                "other programs' files, or enlarge the file system, and appends resume"
            )
            self._set_full(reason, full=True)
            return POLL_S
        reason = (
            f"less than {self._reserve_bytes >> 10} KiB are free on this node's disk; free some space (shorter "
            "retention, fewer files) and appends resume"
        )
        self._set_full(reason, full=free_bytes < self._reserve_bytes)
        until_full_s = (free_bytes - self._reserve_bytes) / MAX_FILL_BYTES_PER_S
        return min(max(until_full_s, POLL_S), POLL_MAX_S)

    async def run_disk_checks(self) -> None:
        """Check the disk until cancelled."""
        while True:
            pause_s = self.check_free_space()
            await self._refill_reserve_file()
            await asyncio.sleep(pause_s)

    async def _refill_reserve_file(self) -> None:
        """Give the reserve file its size, unless that would stop the partitions."""
        try:
            missing_bytes = RESERVE_FILE_BYTES - self._disk.reserved_bytes()
            if 0 < missing_bytes <= self._free_bytes - self._reserve_bytes:
                await self._disk.work(partial(self._disk.set_reserve, RESERVE_FILE_BYTES))
                self._free_bytes -= missing_bytes
        except OSError as error:
            self._limited_log.write(logging.WARNING, "no space is reserved for deletions", error=str(error))

    def _set_full(self, reason: str, *, full: bool) -> None:
        self._reason = reason
        if full and not self.full:
            log.error("disk full: partitions accept no records", reason=reason)
        elif self.full and not full:
            log.info("disk space is available again: partitions accept records")
        has_changed, self.full = full is not self.full, full
        if has_changed:
            self.on_change.run(full)
