"""Reserve disk space for the metadata log: partitions stop growing before the disk is full (bugs.md S7).

A node that cannot write its metadata log takes no part in the cluster and cannot even report that its disk is full.
While less than a reserve is free, neither producers nor replication can append to partitions. Reads continue, and
appends resume as soon as space is free. A disk with too few free inodes counts as full, too.

Half of the reserve is for the appends without which a full disk could never be worked off. Each `Purpose` stops at a
mark of its own, so that the larger ones cannot take the room of commits:

    16 MiB free     15            14                  10                  8                    0
        | the last  | copies for  | the other records | commits, and ends | metadata, indexes, |
        | records   | retries     | of retry logs     | of transactions   | compaction         |

Each copy needs further records until its job is finished, so these have more room.

Another program can still fill the disk. For that case the guard keeps the reserve file of `storage/disk_reserve`.
"""

import asyncio
import logging
from collections.abc import Hashable
from enum import Enum
from functools import partial

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.common.callbacks import Callbacks
from ottla.common.disk_space import FULL_DISK_REMEDY, disk_is_full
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


class Purpose(Enum):
    """What an append is for. The value is the share of the reserve that must stay free after it."""

    RECORDS = 15 / 16
    """These begin only on a disk that is not full."""
    RETRY_COPY = 14 / 16
    """A failed record moves to a retry log or to the dead letters."""
    RETRY_STATE = 10 / 16
    """A worker claims a partition, or notes what has become of a retry."""
    COMMIT = 8 / 16
    """A group commits, or a transaction ends: an open one keeps records from being uploaded or compacted."""


class DiskGuard:
    """Decides whether partitions may grow, from periodic checks of the free space and from appends that fail."""

    def __init__(self, disk: Disk, reserve_bytes: int = RESERVE_BYTES) -> None:
        self.on_change: Callbacks[bool] = Callbacks()
        """Runs when the disk becomes full, and when it has space again."""
        self._disk = disk
        self._reserve_bytes = reserve_bytes
        self._records_mark = int(Purpose.RECORDS.value * reserve_bytes)
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self.full = False
        self.full_peers: frozenset[int] = frozenset()
        """The other nodes whose disks are full, as the controller knows them."""
        self._reason = ""
        """Why the disk counts as full."""
        self._free_bytes = reserve_bytes
        """The free space at the last check, less what was written since."""
        self._needed_bytes = reserve_bytes
        """The disk is full with less. It is more than the reserve while a large batch waits for room."""
        self._written_bytes = 0  # Like `_written_logs`, it counts since the last `take_writes`.
        self._written_logs: set[Hashable] = set()

    def has_room(self, purpose: Purpose, size_bytes: int = 0) -> bool:
        """Return whether a log may grow."""
        return not self.full or (
            purpose is not Purpose.RECORDS and self._free_bytes - size_bytes >= purpose.value * self._reserve_bytes
        )

    @property
    def uses_reserve(self) -> bool:
        """Whether the disk is full for lack of space, and not only of inodes."""
        return self.full and self._free_bytes < self._reserve_bytes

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

    def require_room(self, what: str, node_id: int, purpose: Purpose, size_bytes: int) -> None:
        """Raise DiskFullError (retriable) unless a log on this node may grow."""
        if not self.full and self._free_bytes - size_bytes < self._records_mark:
            self._needed_bytes = max(self._reserve_bytes, self._records_mark + size_bytes)
            self.check_free_space()
        if self.full and not self.has_room(purpose, size_bytes):
            raise DiskFullError(f"{what} accepts no records: {disk_is_full([node_id])}: {self._reason}")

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
        if free_bytes >= self._needed_bytes:
            self._needed_bytes = self._reserve_bytes
        if free_bytes >= self._needed_bytes and free_inodes is not None and free_inodes < RESERVE_INODES:
            reason = (
                f"it has {free_inodes} free inodes (df -i) and needs {RESERVE_INODES}; delete topics or "
                "other programs' files, or enlarge the file system, and appends resume"
            )
            self._set_full(reason, full=True)
            return POLL_S
        reason = f"less than {self._needed_bytes >> 10} KiB are free; {FULL_DISK_REMEDY}"
        self._set_full(reason, full=free_bytes < self._needed_bytes)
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
            if 0 < missing_bytes <= self._free_bytes - self._needed_bytes:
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
