"""Sets records aside as a stray log before a follower truncates them, if they may have been acknowledged.

After an ordinary failover the new leader has all acknowledged records, so followers truncate without a copy
(docs/design/consensus.md#lost-metadata). The same rule applies to the records after a hole, which a start has cut off
(`storage/log_recovery`).

Records may have been acknowledged in three cases:

- They are older than the partition's `unclean_epoch`, which a recovery or an unconfirmed election sets. The follower's
  high watermark is not enough here, because it lags and is stored only every few seconds.
- The node had them when it noticed that metadata was lost.
- They are below its high watermark.
"""

import asyncio
import logging

from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.replication.partition import Partition
from ottla.common.commands import command_line
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.storage.log_directory import LogIdentity
from ottla.storage.stray_logs import StrayLog, StrayLogs

log = get_logger("replicas")

RETRY_S = 10.0


class TruncationGuard:
    """Decides which truncations may remove acknowledged records, and copies these records first."""

    def __init__(self, stray_logs: StrayLogs, reserve_bytes: int) -> None:
        """Create a guard whose copies leave `reserve_bytes` of the disk free."""
        self._stray_logs = stray_logs
        self._reserve_bytes = reserve_bytes
        self._limited_log = RateLimitedLogger(log)
        self._holes: dict[Partition, bool] = {}
        """The replicas that have a leader again after a hole, and whether the records after it must be kept."""
        self._has_holes = asyncio.Event()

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
            self._log_stray(partition, stray, reason)

    def leader_elected(self, partition: Partition, registration: PartitionRegistration) -> None:
        """Decide about the records after the holes of a replica, now that its partition has a leader."""
        if (holes := partition.log.state.files.lost_end.unsynced) and partition not in self._holes:
            is_unconfirmed = registration.unclean_epoch > max(
                partition.log.state.epochs.epoch_at(min(holes.values()) - 1), 0
            )
            self._holes[partition] = is_unconfirmed or len(registration.replicas) == 1
            self._has_holes.set()

    async def resolve_holes(self) -> None:
        """Carry out the decisions of `leader_elected`, until cancelled."""
        while await self._has_holes.wait():
            self._has_holes.clear()
            for partition, must_keep in list(self._holes.items()):
                try:
                    await self._resolve_holes_of(partition, must_keep=must_keep)
                    del self._holes[partition]
                except (OttlaError, OSError) as error:
                    event = "the records after a hole cannot be kept as a stray log yet"
                    self._limited_log.write(logging.WARNING, event, partition=partition.name, error=str(error))
                    await asyncio.sleep(RETRY_S)
                    self._has_holes.set()

    async def _resolve_holes_of(self, partition: Partition, *, must_keep: bool) -> None:
        files, (topic_id, number) = partition.log.state.files.lost_end, partition.identity
        # The log is offline if it has failed, or was removed.
        while files.unsynced and partition.log.state.offline is None:
            name = next(iter(files.unsynced))
            if must_keep:
                stray = await self._stray_logs.keep_unsynced(
                    LogIdentity(partition.topic, str(topic_id), number), files, name
                )
                self._log_stray(partition, stray, "they follow a hole in the log, and no other log was compared")
            files.forget_unsynced(name)

    def _log_stray(self, partition: Partition, stray: StrayLog, reason: str) -> None:
        self._limited_log.write(
            logging.WARNING,
            "stray log kept: the leader lacks these records, which may have been acknowledged",
            partition=partition.name,
            from_offset=stray.start_offset,
            records=stray.end_offset - stray.start_offset,
            folder=stray.folder,
            reason=reason,
            to_restore_it=command_line("ottla stray-logs restore {} --append", partition.topic),
        )


def _reason_to_keep(partition: Partition, offset: int) -> str:
    """Return why the records from `offset` on may have been acknowledged, or "" if none of them was."""
    if offset >= partition.log.log_end_offset:
        return ""
    if partition.unclean_epoch > max(partition.log.state.epochs.epoch_at(offset), 0):
        return "they were written before an unclean or unconfirmed election, or a recovery of the quorum"
    if offset < partition.unconfirmed_end:
        return "they were written before metadata was lost"
    if offset < partition.high_watermark:
        return "they were committed"
    return ""
