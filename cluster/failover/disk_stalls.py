"""Takes a node out of service while a sync of its disk does not return.

Such a node still sends heartbeats, so the controller would keep it as a leader, although it commits nothing.
"""

import asyncio

from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.health_monitor import HealthMonitor
from ottla.common.node_log import get_logger
from ottla.kraft.driver import RaftDriver
from ottla.storage.group_commit import GroupCommit

log = get_logger("lease")

CHECK_S = 1.0
STALL_S = 10.0
STALL_PER_LOG_S = 0.01
"""A working disk needs longer for a sync that covers many logs."""
SYNCS_PER_WRITE = 4
"""One write may need several syncs in a row, of files and of folders. A disk that completes each is only slow."""


class _SyncTimer:
    """Measures for how long one sync has been in progress. A pause of the whole process does not count."""

    def __init__(self) -> None:
        self._number: int | None = None
        self._seconds = 0.0

    def elapsed_s(self, number: int | None) -> float:
        """Call this every CHECK_S with the number of the sync in progress, or None."""
        self._seconds = self._seconds + CHECK_S if number is not None and number == self._number else 0.0
        self._number = number
        return self._seconds


class DiskStallDetector:
    """Watches the syncs of the metadata log and of the partition logs."""

    def __init__(self, driver: RaftDriver, commit: GroupCommit, lease: BrokerLease, monitor: HealthMonitor) -> None:
        self._monitor = monitor
        self._driver = driver
        self._commit = commit
        self._lease = lease

    async def watch_syncs(self) -> None:
        """Ask to be fenced whenever a sync stalls, until cancelled."""
        metadata, partitions = _SyncTimer(), _SyncTimer()
        while True:
            await asyncio.sleep(CHECK_S)
            logs = self._commit.syncing_logs
            partitions_s = partitions.elapsed_s(self._commit.syncs if logs else None) - logs * STALL_PER_LOG_S
            sync_s = self._monitor.last_sync_s(within_s=STALL_S)
            limit_s = STALL_S + (SYNCS_PER_WRITE * sync_s if sync_s < STALL_S else 0)
            is_stalled = max(partitions_s, metadata.elapsed_s(self._driver.write_in_progress)) >= limit_s
            if is_stalled:
                self._driver.give_up_leadership()
            if is_stalled == self._lease.is_disk_stalled:
                continue
            if is_stalled:
                log.error("asking to be fenced: the disk does not complete a sync; check it", after_s=int(limit_s))
            else:
                log.info("the disk completes syncs again")
            self._lease.disk_stalled(is_stalled)
