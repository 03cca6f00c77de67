"""Sets records aside as a stray log before a follower truncates them, if they may have been acknowledged.

After an ordinary failover the new leader has all acknowledged records, so followers truncate without a copy
(decision 0025).
"""

import logging

from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.replication.partition import Partition
from ottla.common.node_log import get_logger
from ottla.storage.stray_logs import StrayLogs

log = get_logger("replicas")


class TruncationGuard:
    """Decides which truncations may remove acknowledged records, and copies these records first."""

    def __init__(self, stray_logs: StrayLogs, reserve_bytes: int) -> None:
        """Create a guard whose copies leave `reserve_bytes` of the disk free."""
        self._stray_logs = stray_logs
        self._reserve_bytes = reserve_bytes
        self._lines = RateLimitedLogger(log)

    async def before_truncation(self, partition: Partition, offset: int) -> None:
        """Return once the records from `offset` on may be truncated.

        Raises DiskFullError and the errors of reading and writing a log. The records must then stay.
        """
        reason = _reason_to_keep(partition, offset)
        if not reason:
            return
        topic_id, number = partition.identity
        stray = await self._stray_logs.copy_tail(str(topic_id), number, offset, self._reserve_bytes)
        if stray is not None:
            self._lines.write(
                logging.WARNING,
                "stray log kept: the leader lacks these records, which may have been acknowledged",
                partition=partition.name,
                from_offset=stray.start_offset,
                records=stray.end_offset - stray.start_offset,
                folder=stray.folder,
                reason=reason,
                to_restore_it=f"ottla stray-logs restore {partition.topic} --append",
            )


def _reason_to_keep(partition: Partition, offset: int) -> str:
    """Return why the records from `offset` on may have been acknowledged, or "" if none of them was."""
    if offset >= partition.log.log_end_offset:
        return ""
    if partition.unclean_epoch > max(partition.log.epoch_at(offset), 0):
        return "they were written before an unclean election or a recovery of the quorum"
    if offset < partition.unconfirmed_end:
        return "they were written before metadata was lost"
    if offset < partition.high_watermark:
        return "they were committed"
    return ""
