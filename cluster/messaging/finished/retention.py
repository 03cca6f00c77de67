"""Applies `retention.finished.ms`.

Every replica notes when its records were finished, and its node stores the notes. Otherwise each failover and each
restart would begin the retention again. Only the leader deletes.
"""

import asyncio
import logging
from uuid import UUID

import msgspec

from ottla.cluster.clocks.recorded_times import ClockLag
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.messaging.finished.finish_times import FinishNote, expired_offset, with_note
from ottla.cluster.messaging.finished.survey import GroupSurvey, finished_in
from ottla.cluster.replication.housekeeping import Housekeeping
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.services.delete_records import DeleteRecordsService, Hold
from ottla.common import formats
from ottla.common.concurrency import map_at_once
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import UnreadableFileError

log = get_logger("housekeeping")

FILE = "finish-times"
DELETIONS_AT_ONCE = 200
"""With an object store, each waits for the controller."""

FinishTimes = dict[tuple[UUID, int], list[FinishNote]]
"""By topic id and partition."""
_decoder = msgspec.msgpack.Decoder(FinishTimes)


class FinishedRetention:
    """Deletes finished records in the partitions that this node leads."""

    def __init__(
        self,
        replicas: ReplicaManager,
        survey: GroupSurvey,
        deletions: DeleteRecordsService,
        housekeeping: Housekeeping,
        disk: Disk,
    ) -> None:
        self._replicas = replicas
        self.survey = survey
        self._deletions = deletions
        self._housekeeping = housekeeping
        self._disk = disk
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._stored: FinishTimes = {}
        """What the file has."""
        try:
            self._stored = read(disk)
        except UnreadableFileError as error:
            log.warning("finished records count as finished from now on", error=str(error))
        self._times = self._stored
        """The latest notes. It is replaced, never changed, so `_apply` sees if the clock was corrected meanwhile."""
        housekeeping.on_clock_set.add(self._correct_times)

    async def run_retention(self, interval_ms: int) -> None:
        """Run until cancelled."""
        while True:
            await asyncio.sleep(interval_ms / 1000)
            try:
                await self._apply()
            except (OttlaError, OSError) as error:
                reason = str(error.__cause__ or "") or str(error)
                self._limited_log.write(logging.WARNING, "finished records are deleted later", reason=reason)

    async def _apply(self) -> None:
        replicas = [each for each in self._replicas.partitions.values() if each.log.config.expires_finished]
        if not replicas:
            return
        positions = await self.survey.positions({replica.topic for replica in replicas})
        wall_ms, may_delete = self._housekeeping.read_clock()
        if not may_delete:
            return
        before, times, due = self._times, FinishTimes(), list[tuple[Partition, int]]()
        async for replica in in_slices(replicas):
            finished, retention_ms = finished_in(replica, positions), replica.log.config.retention_finished_ms
            notes, is_leader = before.get(replica.identity, []), isinstance(replica.role, LeaderState)
            # A follower's log may be behind the commits, and a new leader's high watermark, too.
            if finished.hold is not Hold.BEYOND_END and replica.log.config.expires_finished:
                notes = with_note(notes, FinishNote(wall_ms, finished.offset), retention_ms)
                if is_leader and (offset := expired_offset(notes, wall_ms, retention_ms)) > replica.start_offset:
                    due.append((replica, offset))
            times[replica.identity] = notes
        if self._times is not before:
            return
        self._times = times
        await map_at_once(self._delete, due, DELETIONS_AT_ONCE)
        if times != self._stored:
            await write(self._disk, times, replicas[0].log.config.metadata_level)
            self._stored = times

    async def _delete(self, due: tuple[Partition, int]) -> None:
        partition, offset = due
        if isinstance(partition.role, LeaderState):
            await self._deletions.advance_start(partition, min(offset, partition.high_watermark))

    def _correct_times(self, lag: ClockLag) -> None:
        self._times = {
            identity: [note._replace(wall_ms=lag.corrected(note.wall_ms)) for note in notes]
            for identity, notes in self._times.items()
        }


def read(disk: Disk) -> FinishTimes:
    """Read the stored notes. Raises UnreadableFileError, UnknownFormatError."""
    payload = checkpoint.read_known(disk, FILE, formats.FINISH_TIMES)
    return {} if payload is None else _decoder.decode(payload)


async def write(disk: Disk, times: FinishTimes, level: int) -> None:
    """Replace the stored notes. Raises OSError."""
    await checkpoint.write(disk, FILE, msgspec.msgpack.encode(times), formats.FINISH_TIMES.version_at(level))
