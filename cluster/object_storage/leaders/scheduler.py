"""Runs one job at a time for each partition that this node leads.

The next job follows from the log and the metadata alone, so a crash loses no pending work (redpanda#8959), and an idle
partition causes no request.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Iterator
from enum import Enum
from itertools import islice
from typing import NamedTuple

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders import uploads
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.compacted import has_erased_records
from ottla.cluster.object_storage.leaders.cuts import LeaderCuts
from ottla.cluster.object_storage.leaders.downloads import Downloader
from ottla.cluster.object_storage.leaders.elections import Elections, has_lost_metadata
from ottla.cluster.object_storage.leaders.outcomes import Outcomes, needs_outcomes
from ottla.cluster.object_storage.leaders.repairs import Repairs, repairable_offsets
from ottla.cluster.object_storage.leaders.retention import Retention
from ottla.cluster.object_storage.stores import StoreCheck
from ottla.cluster.object_storage.unexpected_errors import UnexpectedErrors
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import ElectedState, LeaderState
from ottla.cluster.replication.remote_part import has_remote_part, uploaded_offset, uses_object_store
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.common.rounds import SMALL_SHARE, yield_to_loop
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.kraft.metadata.remote_log import RemoteState
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS

log = get_logger("object_storage")

SWEEP_S = 1.0
RETRY_MS, RETRY_MS_MAX = 1000, 15_000
PROBLEMS_MAX = 5


class Job(Enum):
    """The jobs, as error messages name them."""

    SEARCH = "look for its objects"
    NOTE_GAP = "continue after its uploaded records"
    END_TRANSACTIONS = "end the transactions whose markers it lacks"
    DOWNLOAD = "download"
    FORGET = "leave the previous store"
    REPLACE = "replace its backup"
    CHECK = "check lost objects"
    REPAIR = "upload lost objects again"
    NOTE_CLOCK = "note a change of the clock"
    CUT = "upload for a restore point"
    FREE = "free its disk"
    EXPIRE = "delete remote records"
    UPLOAD = "upload"
    COPY = "copy from the source"
    SCRUB = "scrub its objects"


RUNNING_MAX = {Job.COPY: 4, Job.CHECK: 4, Job.END_TRANSACTIONS: 4, Job.SEARCH: 8, Job.SCRUB: 1}
"""How many of these jobs a node runs at a time. The other jobs wait for their own slots."""


class _Pause(NamedTuple):
    """The backoff of a job."""

    reason: str
    """Why the job has failed, or empty if it has not."""
    pause_ms: int
    retry_ms: int


class _Progress:
    """What the scheduler remembers about one partition."""

    __slots__ = ("checked", "is_busy", "pauses", "retention_check_ms", "uploaded_ms")

    def __init__(self, now_ms: int) -> None:
        self.is_busy = False
        self.checked = 0, 0
        """A leader epoch, and the offset up to which it has read back the records that are about to leave the disk."""
        self.uploaded_ms = now_ms
        """When it last had nothing to upload."""
        self.retention_check_ms = now_ms
        self.pauses: dict[Job, _Pause] = {}
        """The backoffs of the jobs that are still due."""


class LeaderScheduler:
    """Looks for due jobs every second, and when `wake` is set."""

    def __init__(
        self,
        node: StorageDependencies,
        chains: ChainStore,
        commits: RemoteLogCommits,
        cuts: LeaderCuts,
        retention: Retention,
        store_check: StoreCheck,
        errors: UnexpectedErrors,
    ) -> None:
        self.wake = asyncio.Event()
        self._node = node
        self._cuts = cuts
        self._retention = retention
        self._errors = errors
        self._uploader = uploads.Uploader(node, chains, commits)
        self._downloader = Downloader(node, chains, commits)
        self._repairs = Repairs(node, chains, commits, self._uploader, store_check)
        self._elections = Elections(node, chains.stores, commits)
        self._outcomes = Outcomes(node, chains, commits)
        self._progress: dict[Partition, _Progress] = {}
        self._running = Counter[Job]()
        self._interval_ms = 0
        self._limited_log = RateLimitedLogger(log, LASTING_S)

    async def run_jobs(self) -> None:
        """Run until cancelled."""
        self._progress.clear()
        async with asyncio.TaskGroup() as tasks:
            while True:
                self.wake.clear()
                self._interval_ms, now_ms = self._node.setting("backup.interval.ms"), self._node.clock.now_ms()
                self._repairs.read_settings()
                for partition in self._node.replicas.partitions.values():
                    if _is_elected(partition) and partition not in self._progress:
                        self._progress[partition] = _Progress(now_ms)
                async for partition, progress in in_slices(list(self._progress.items())):
                    if progress.is_busy:
                        continue
                    if not _is_elected(partition):
                        del self._progress[partition]
                    elif self._next_job(partition, progress):
                        progress.is_busy = True
                        tasks.create_task(self._work(partition, progress))
                await wait_for_event(self.wake, SWEEP_S)

    async def _work(self, partition: Partition, progress: _Progress) -> None:
        while _is_elected(partition) and (job := self._next_job(partition, progress)):
            cut, role = self._cuts.current, partition.role
            self._running[job] += 1
            try:
                with self._errors.as_job_failure():
                    await self._run(job, partition, role.leader_epoch)
                if job is Job.CHECK:
                    # A loss that lasts is checked again and again, because its objects may come back.
                    self._pause(progress, job, "")
                else:
                    progress.pauses.pop(job, None)
            except OttlaError as error:
                if partition.role is role:
                    self._pause(progress, job, f"cannot {job.value}: {error}")
                    event = f"partition cannot {job.value}"
                    self._limited_log.write(logging.WARNING, event, partition=partition.name, error=str(error))
                    if job in (Job.CUT, self._precondition(partition)) and partition in cut.pending:
                        cut.report(partition, error)
            finally:
                self._running[job] -= 1
            if job in (Job.COPY, Job.SEARCH) and job not in progress.pauses and not self._next_job(partition, progress):
                # Other partitions may wait for this one.
                self.wake.set()
            await yield_to_loop(SMALL_SHARE)
        progress.is_busy = False

    def _pause(self, progress: _Progress, job: Job, reason: str) -> None:
        pause_ms = min(2 * progress.pauses[job].pause_ms, RETRY_MS_MAX) if job in progress.pauses else RETRY_MS
        progress.pauses[job] = _Pause(reason, pause_ms, self._node.clock.now_ms() + pause_ms)

    def _next_job(self, partition: Partition, progress: _Progress) -> Job | None:
        due, now_ms = list(self._due_jobs(partition, progress)), self._node.clock.now_ms()
        if partition not in self._cuts.current.pending:
            progress.pauses = {job: pause for job, pause in progress.pauses.items() if job in due}
        for job in due:
            retry_ms = progress.pauses[job].retry_ms if job in progress.pauses else 0
            if job is Job.SCRUB:
                retry_ms = max(retry_ms, self._repairs.next_scrub_ms)
            if now_ms >= retry_ms and (job not in RUNNING_MAX or self._running[job] < RUNNING_MAX[job]):
                return job
        return None

    def _due_jobs(self, partition: Partition, progress: _Progress) -> Iterator[Job]:
        """Yield the most urgent first."""
        remote, precondition = partition.remote, self._precondition(partition)
        if precondition not in (None, Job.DOWNLOAD):
            yield precondition
            return
        if needs_outcomes(partition):
            yield Job.END_TRANSACTIONS
        if partition in self._cuts.current.pending and not precondition:
            yield Job.CUT
            return
        if remote.losses:
            repairable = list(repairable_offsets(partition))
            if len(repairable) < len(remote.losses):
                yield Job.CHECK
            if repairable:
                yield Job.REPAIR
        if precondition:
            yield precondition
            return
        if self._retention.has_clock_lag(partition):
            yield Job.NOTE_CLOCK
        yield from self._retention_jobs(partition, progress)
        if partition.log.config.is_backed_up and self._is_upload_due(partition, progress):
            yield Job.UPLOAD
        if partition.log.config.is_backed_up and self._repairs.next_copy(partition):
            yield Job.COPY
        if self._repairs.is_scrub_due(remote):
            yield Job.SCRUB

    def _precondition(self, partition: Partition) -> Job | None:
        """Return a job that must come before all others."""
        remote, local = partition.remote, partition.log
        if isinstance(partition.role, ElectedState):
            return Job.SEARCH if remote.state is RemoteState.SEARCHING else Job.NOTE_GAP
        if remote.is_downloading:
            return Job.DOWNLOAD
        if local.local_start_offset > remote.end_offset and self._node.url:
            is_tiered = max(local.config.local_retention_ms, local.config.local_retention_bytes) >= 0
            if remote.chains or (is_tiered and has_lost_metadata(partition)):
                return Job.SEARCH
        if remote.chains and not self._node.url and not has_remote_part(partition):
            return Job.FORGET
        if remote.chains and partition.topic in RESERVED_TOPICS and remote.leader_epoch < partition.unclean_epoch:
            return Job.REPLACE
        return None

    def _retention_jobs(self, partition: Partition, progress: _Progress) -> list[Job]:
        now_ms, local, remote = self._node.clock.now_ms(), partition.log, partition.remote
        if now_ms < progress.retention_check_ms or not uses_object_store(partition) or self._cuts.is_pinned(partition):
            return []
        jobs = []
        if self._retention.freeable_offset(partition, remote.end_offset) > local.local_start_offset:
            # The topic was compacted before it became a tiered one.
            jobs.append(Job.REPLACE if has_erased_records(partition) else Job.FREE)
        else:
            progress.checked = 0, 0
        if self._retention.has_expired_chunks(partition):
            jobs.append(Job.EXPIRE)
        expired = self._retention.freeable_offset(partition, partition.last_stable_offset)
        if expired > uploaded_offset(partition):
            jobs.append(Job.UPLOAD)
        if not jobs:
            progress.retention_check_ms = now_ms + self._node.config.log_retention_check_interval_ms
        return jobs

    def _is_upload_due(self, partition: Partition, progress: _Progress) -> bool:
        start, end, now_ms = uploaded_offset(partition), partition.last_stable_offset, self._node.clock.now_ms()
        if start >= end:
            progress.uploaded_ms = now_ms
            return False
        return (
            now_ms - progress.uploaded_ms > self._interval_ms
            or uploads.bytes_between(partition, start, end) >= uploads.OBJECT_BYTES
        )

    def _run(self, job: Job, partition: Partition, epoch: int) -> Awaitable[None]:
        return {
            Job.SEARCH: self._elections.search,
            Job.NOTE_GAP: self._elections.note_gap,
            Job.END_TRANSACTIONS: self._outcomes.end_transactions,
            Job.DOWNLOAD: self._downloader.download,
            Job.FORGET: self._uploader.forget_chains,
            Job.REPLACE: self._replace,
            Job.CHECK: self._repairs.check_losses,
            Job.REPAIR: self._repairs.repair,
            Job.NOTE_CLOCK: self._retention.commit_clock_lag,
            Job.CUT: self._upload_cut,
            Job.FREE: self._free,
            Job.EXPIRE: self._retention.expire_chunks,
            Job.UPLOAD: self._upload,
            Job.COPY: self._repairs.copy,
            Job.SCRUB: self._repairs.scrub,
        }[job](partition, epoch)

    async def _free(self, partition: Partition, epoch: int) -> None:
        progress = self._progress[partition]
        checked_epoch, checked_offset = progress.checked
        if checked_epoch != epoch:
            checked_offset = 0
        progress.checked = epoch, await self._retention.free_disk(partition, epoch, checked_offset)

    async def _upload(self, partition: Partition, epoch: int) -> None:
        end_offset, now_ms = partition.last_stable_offset, self._node.clock.now_ms()
        await self._uploader.upload(partition, epoch, end_offset)
        if uploaded_offset(partition) >= end_offset:
            self._progress[partition].uploaded_ms = now_ms

    async def _replace(self, partition: Partition, epoch: int) -> None:
        cut = self._cuts.current.pending.get(partition)
        await self._uploader.replace_backup(
            partition, epoch, cut.stable_offset if cut else partition.last_stable_offset
        )

    async def _upload_cut(self, partition: Partition, _epoch: int) -> None:
        cut = self._cuts.current
        cut.report(partition, await self._uploader.upload_cut(partition, cut.pending[partition]))
        self._progress[partition].uploaded_ms = self._node.clock.now_ms()

    def problems(self) -> list[str]:
        """Return the first failures of this node's partitions."""
        failures = (
            f"{partition.name} {pause.reason}"
            for partition, progress in self._progress.items()
            for pause in progress.pauses.values()
            if pause.reason
        )
        return list(islice(failures, PROBLEMS_MAX))

    def obstacle(self, partition: Partition) -> str:
        """Return why a partition does not upload or does not free its disk, or ""."""
        progress, local = self._progress.get(partition), partition.log
        if progress is None or not uses_object_store(partition):
            return ""
        for reason in filter(None, (pause.reason for pause in progress.pauses.values())):
            return reason
        if partition.remote.is_downloading:
            return f"is being restored: offset {local.log_end_offset} of {partition.remote.end_offset}"
        if not local.config.is_backed_up:
            return f"does not upload: {URL_KEY} is not set"
        if local.config.compacts and has_remote_part(partition):
            return "compaction keeps all tombstones, because some records are only in the object store"
        if uploaded_offset(partition) >= partition.last_stable_offset < partition.high_watermark:
            return f"uploads wait for the open transaction at offset {partition.last_stable_offset}"
        if 0 <= local.config.local_retention_bytes < local.size_bytes // 2:
            return "frees its disk in whole segments, once they are uploaded: a lower segment.bytes frees it sooner"
        return ""


def _is_elected(partition: Partition) -> bool:
    return isinstance(partition.role, LeaderState | ElectedState)
