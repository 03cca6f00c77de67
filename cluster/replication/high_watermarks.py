"""Stores high watermarks in a checkpoint file, as Kafka does in replication-offset-checkpoint.

A stored offset was both committed and durable here. So a log that ends before it has lost committed records.
"""

import asyncio
import logging
from collections.abc import Mapping
from uuid import UUID

import msgspec

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.common import formats
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.requests import LostLog
from ottla.storage import checkpoint
from ottla.storage.disk import Disk, shortage
from ottla.storage.errors import LogOfflineError, UnreadableFileError
from ottla.storage.log_directory import LogDirectory

log = get_logger("replicas")

FILE = "high-watermarks"
INTERVAL_S = 5.0
"""Kafka's replica.high.watermark.checkpoint.interval.ms."""

HighWatermarks = dict[tuple[str, int], int]
"""The offsets by topic id, as text, and partition."""


class StoredHighWatermarks:
    """Reads and writes the checkpoint file for `partitions`, which change while the node runs."""

    def __init__(
        self, directory: LogDirectory, incarnation: Incarnation, partitions: Mapping[TopicIdPartition, Partition]
    ) -> None:
        self._directory = directory
        self._incarnation = incarnation
        self._partitions = partitions
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._saving = asyncio.Lock()
        self._stored: HighWatermarks = {}  # What the file has. It changes only after a write.
        try:
            self._stored = read(directory.disk)
        except UnreadableFileError as error:
            log.warning("the stored high watermarks are ignored: leaders will send them again", error=str(error))

    def stored_offset(self, identity: TopicIdPartition) -> int:
        """Return the stored high watermark of a replica, or 0."""
        return self._stored.get((str(identity.topic_id), identity.partition), 0)

    def find_lost_logs(self) -> tuple[LostLog, ...]:
        """Return the logs that lack committed records at their end, or are not open. Call this at the start."""
        lost, limited_log = [], RateLimitedLogger(log)
        without_end: HighWatermarks = {key: 0 for key, opened in self._directory.logs.items() if opened.lost_end}
        for (topic_id, number), committed in {**without_end, **self._stored}.items():
            opened = self._directory.get(topic_id, number)
            if opened is None and committed:
                # The topic may also have been deleted just before the stop, or the log may be unreadable. The
                # controller knows which folder it has.
                lost.append(LostLog(UUID(topic_id), number, is_empty=True))
            elif opened is not None and (opened.log_end_offset < committed or opened.lost_end):
                lost.append(LostLog(UUID(topic_id), number))
                limited_log.write(
                    logging.ERROR,
                    "replica has lost committed records: it copies them from its leader",
                    partition=opened.folder,
                    log_end_offset=opened.log_end_offset,
                    high_watermark=committed,
                )
        return tuple(lost)

    def forget_lost_ends(self) -> None:
        """Let the logs forget their lost ends, because the registration has reported them."""
        for opened in self._directory.logs.values():
            try:
                opened.state.forget_lost_end()
            except LogOfflineError as error:
                self._limited_log.write(logging.WARNING, "the next start will report a loss again", error=str(error))

    async def run_checkpoints(self) -> None:
        """Save the high watermarks periodically, until cancelled."""
        while True:
            await asyncio.sleep(INTERVAL_S)
            await self.save_high_watermarks()

    async def save_high_watermarks(self) -> None:
        """Store the current high watermarks. An error is logged."""
        async with self._saving:
            # The evidence of a loss must stay until the registration has reported it. A log that cannot be opened may
            # show its loss only at a later start.
            is_reported = self._incarnation.broker_epoch >= 0 and not self._directory.failed
            current = {
                key: offset for key, offset in self._stored.items() if not is_reported or key in self._directory.logs
            }
            async for (topic_id, number), partition in in_slices(list(self._partitions.items())):
                current[str(topic_id), number] = min(partition.high_watermark, partition.log.flushed_offset)
            if current == self._stored:
                return
            try:
                await write(self._directory.disk, current, self._incarnation.metadata_level)
                self._stored = current
            except OSError as error:
                reason = shortage(f"write {FILE}", error) or error
                self._limited_log.write(logging.WARNING, "high watermarks not saved", error=str(reason))


def read(disk: Disk) -> HighWatermarks:
    """Return the stored high watermarks; empty on a new disk. Raises UnreadableFileError."""
    payload = checkpoint.read_known(disk, FILE, formats.HIGH_WATERMARKS)
    if payload is None:
        return {}
    try:
        rows = msgspec.msgpack.decode(payload, type=list[tuple[str, int, int]])
    except msgspec.MsgspecError as error:
        raise UnreadableFileError(f"{FILE} is damaged: {error}") from error
    return {(topic_id, partition): offset for topic_id, partition, offset in rows}


async def write(disk: Disk, high_watermarks: Mapping[tuple[str, int], int], metadata_level: int) -> None:
    """Replace the stored high watermarks. Raises OSError."""
    rows = [(topic_id, partition, offset) for (topic_id, partition), offset in high_watermarks.items()]
    await checkpoint.write(disk, FILE, msgspec.msgpack.encode(rows), formats.HIGH_WATERMARKS.version_at(metadata_level))
