"""Runs one job at a time for each partition that this node leads.

The next job follows from the log and the metadata alone, so a crash loses no pending work (redpanda#8959), and an idle
partition causes no request.
"""

import asyncio
import logging
from collections.abc import Awaitable, Iterator
from contextlib import suppress
from enum import Enum
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders import uploads
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.cuts import LeaderCuts
from ottla.cluster.object_storage.leaders.downloads import Downloader
from ottla.cluster.object_storage.leaders.lost_objects import intact_chains
from ottla.cluster.object_storage.leaders.retention import Retention
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.node_log import get_logger

log = get_logger("object_storage")

SWEEP_S = 1.0
RETRY_MS, RETRY_MS_MAX = 1000, 15_000
COPIES_MAX = 2
PROBLEMS_MAX = 5
OBJECT_COST_BYTES, WASTE_BYTES_MIN = 256 << 10, 4 << 20
"""A restore downloads the objects of a compacted topic one by one, so each counts as this much. A backup is replaced
when it exceeds twice the log by the minimum."""
ERASED_MS = 7 * 24 * 3_600_000
"""At this age, a backup is replaced if it is larger than the log at all, so that erased values do not stay forever."""


class Job(Enum):
    """The jobs, as error messages name them."""

    DOWNLOAD = "download"
    CLOSE_GAP = "find its objects"
    FORGET = "leave the previous store"
    REPLACE = "replace its backup"
    REPAIR = "repair its backup"
    CUT = "upload for a restore point"
    FREE = "free its disk"
    EXPIRE = "delete remote records"
    UPLOAD = "upload"
    COPY = "copy from the source"


class _Failure(NamedTuple):
    reason: str
    pause_ms: int
    retry_ms: int


class _Progress:
    """Of one partition. uploaded_ms: when it last had nothing to upload. failures: of jobs that are still due."""

    __slots__ = ("failures", "is_busy", "retention_ms", "suspect_offset", "uploaded_ms")

    def __init__(self, now_ms: int) -> None:
        self.is_busy = False
        self.suspect_offset: int | None = None
        """An object from here on may be lost."""
        self.uploaded_ms = self.retention_ms = now_ms
        self.failures: dict[Job, _Failure] = {}


class LeaderScheduler:
    """Looks for due jobs every second, and when `wake` is set."""

    def __init__(
        self,
        node: StorageDependencies,
        chains: ChainStore,
        commits: RemoteLogCommits,
        cuts: LeaderCuts,
        retention: Retention,
    ) -> None:
        self.wake = asyncio.Event()
        self._node = node
        self._cuts = cuts
        self._stores = chains.stores
        self._commits = commits
        self._retention = retention
        self._uploader = uploads.Uploader(node, chains, commits)
        self._downloader = Downloader(node, chains, commits)
        self._progress: dict[Partition, _Progress] = {}
        self._copies = self._interval_ms = 0
        self._lines = RateLimitedLogger(log, LASTING_S)

    async def run_jobs(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                self.wake.clear()
                self._interval_ms, now_ms = self._node.setting("backup.interval.ms"), self._node.clock.now_ms()
                for partition in self._node.replicas.led():
                    if partition not in self._progress:
                        self._progress[partition] = _Progress(now_ms)
                async for partition, progress in in_slices(list(self._progress.items())):
                    if progress.is_busy:
                        continue
                    if not isinstance(partition.role, LeaderState):
                        del self._progress[partition]
                    elif self._next_job(partition, progress):
                        progress.is_busy = True
                        tasks.create_task(self._work(partition, progress))
                with suppress(TimeoutError):
                    async with asyncio.timeout(SWEEP_S):
                        await self.wake.wait()

    async def _work(self, partition: Partition, progress: _Progress) -> None:
        while isinstance(state := partition.role, LeaderState) and (job := self._next_job(partition, progress)):
            cut = self._cuts.current
            try:
                await self._run(job, partition, state.leader_epoch)
                progress.failures.pop(job, None)
            except OttlaError as error:
                if partition.role is state:
                    self._note_failure(partition, progress, job, error)
                    if job in (Job.CUT, Job.CLOSE_GAP) and partition in cut.pending:
                        cut.report(partition, error)
            await asyncio.sleep(0)
        progress.is_busy = False

    def _note_failure(self, partition: Partition, progress: _Progress, job: Job, error: OttlaError) -> None:
        pause_ms = min(2 * progress.failures[job].pause_ms, RETRY_MS_MAX) if job in progress.failures else RETRY_MS
        progress.failures[job] = _Failure(
            f"cannot {job.value}: {error}", pause_ms, self._node.clock.now_ms() + pause_ms
        )
        self._lines.write(logging.WARNING, f"partition cannot {job.value}", partition=partition.name, error=str(error))

    def _next_job(self, partition: Partition, progress: _Progress) -> Job | None:
        due, now_ms = list(self._due_jobs(partition, progress)), self._node.clock.now_ms()
        progress.failures = {job: failure for job, failure in progress.failures.items() if job in due}
        for job in due:
            is_paused = job in progress.failures and now_ms < progress.failures[job].retry_ms
            if not is_paused and not (job is Job.COPY and self._copies >= COPIES_MAX):
                return job
        return None

    def _due_jobs(self, partition: Partition, progress: _Progress) -> Iterator[Job]:
        """Yield the most urgent first."""
        if job := self._precondition(partition):
            yield job
            return
        if progress.suspect_offset is not None:
            yield Job.REPAIR
        if partition in self._cuts.current.pending:
            yield Job.CUT
            return
        yield from self._retention_jobs(partition, progress)
        if not partition.log.config.is_backed_up:
            return
        if self._is_upload_due(partition, progress):
            yield Job.UPLOAD
        if not all(map(self._node.owns, partition.remote.chains)):
            yield Job.COPY

    def _precondition(self, partition: Partition) -> Job | None:
        """Return a job that must come before all others."""
        remote, local = partition.remote, partition.log
        if remote.is_downloading:
            return Job.DOWNLOAD
        if not remote.chains:
            return None
        if partition.has_remote_part:
            return Job.CLOSE_GAP if local.local_start_offset > remote.end_offset else None
        if remote.chains[0].url != self._node.url:
            return Job.FORGET
        registration = self._node.metadata.image.partition(*partition.identity)
        if registration is not None and remote.leader_epoch < registration.unclean_epoch and partition.stays_local:
            return Job.REPLACE
        return None

    def _retention_jobs(self, partition: Partition, progress: _Progress) -> list[Job]:
        now_ms, local, remote = self._node.clock.now_ms(), partition.log, partition.remote
        if now_ms < progress.retention_ms or self._cuts.is_pinned(partition):
            return []
        jobs = []
        if self._retention.freeable_offset(partition, remote.end_offset) > local.local_start_offset:
            jobs.append(Job.FREE)
        if self._retention.has_expired_chunks(partition):
            jobs.append(Job.EXPIRE)
        expired = self._retention.freeable_offset(partition, partition.last_stable_offset)
        if expired > partition.uploaded_offset:
            jobs.append(Job.UPLOAD)
        if local.config.compacts and not partition.has_remote_part and self._is_outdated(partition):
            jobs.append(Job.REPLACE)
        if not jobs:
            progress.retention_ms = now_ms + self._node.config.log_retention_check_interval_ms
        return jobs

    def _is_outdated(self, partition: Partition) -> bool:
        """Return whether the backup of a compacted log should be replaced."""
        local, remote = partition.log, partition.remote
        if (
            remote.size_bytes > local.size_bytes
            and self._node.clock.wall_ms() - remote.chains[0].created_ms > ERASED_MS
        ):
            return True
        surplus = sum(chain.objects for chain in remote.chains) - len(local.segments) // uploads.OBJECT_CHUNKS_MAX
        return remote.size_bytes + OBJECT_COST_BYTES * surplus > 2 * local.size_bytes + WASTE_BYTES_MIN

    def _is_upload_due(self, partition: Partition, progress: _Progress) -> bool:
        start, end, now_ms = partition.uploaded_offset, partition.last_stable_offset, self._node.clock.now_ms()
        if start >= end:
            progress.uploaded_ms = now_ms
            return False
        return (
            now_ms - progress.uploaded_ms > self._interval_ms
            or uploads.bytes_between(partition, start, end) >= uploads.OBJECT_BYTES
        )

    def _run(self, job: Job, partition: Partition, epoch: int) -> Awaitable[None]:
        return {
            Job.DOWNLOAD: self._downloader.download,
            Job.CLOSE_GAP: self._uploader.close_gap,
            Job.FORGET: self._uploader.forget_chains,
            Job.REPLACE: self._replace,
            Job.CUT: self._upload_cut,
            Job.FREE: self._free,
            Job.REPAIR: self._repair,
            Job.EXPIRE: self._retention.expire_chunks,
            Job.UPLOAD: self._upload,
            Job.COPY: self._copy,
        }[job](partition, epoch)

    def suspect(self, partition: Partition, offset: int) -> None:
        """Look for a lost object from an offset on, if this node leads the partition and has these records."""
        progress = self._progress.get(partition)
        if progress is not None and progress.suspect_offset is None and offset >= partition.log.local_start_offset:
            progress.suspect_offset = offset

    async def _repair(self, partition: Partition, epoch: int) -> None:
        progress, remote = self._progress[partition], partition.remote
        chains = await intact_chains(self._stores, partition, max(progress.suspect_offset or 0, remote.start_offset))
        if chains != remote.chains:
            await self._commits.commit_log(partition, epoch, replace(remote, chains=chains, last_epoch=-1))
        progress.suspect_offset = None

    async def _free(self, partition: Partition, epoch: int) -> None:
        try:
            await self._retention.free_disk(partition, epoch)
        except LOST:
            self.suspect(partition, partition.log.local_start_offset)
            raise

    async def _upload(self, partition: Partition, epoch: int) -> None:
        end_offset, now_ms = partition.last_stable_offset, self._node.clock.now_ms()
        await self._uploader.upload(partition, epoch, end_offset)
        if partition.uploaded_offset >= end_offset:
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

    async def _copy(self, partition: Partition, epoch: int) -> None:
        self._copies += 1
        try:
            await self._uploader.copy(partition, epoch)
        finally:
            self._copies -= 1
        if all(map(self._node.owns, partition.remote.chains)):
            self.wake.set()

    def problems(self) -> list[str]:
        """Return the first failures of this node's partitions."""
        failures = (
            f"{partition.name} {failure.reason}"
            for partition, progress in self._progress.items()
            for failure in progress.failures.values()
        )
        return list(islice(failures, PROBLEMS_MAX))

    def obstacle(self, partition: Partition) -> str:
        """Return why a partition does not upload or does not free its disk, or ""."""
        progress, local = self._progress.get(partition), partition.log
        if progress is None or not partition.uses_object_store:
            return ""
        for failure in progress.failures.values():
            return failure.reason
        if partition.remote.is_downloading:
            return f"is being restored: offset {local.log_end_offset} of {partition.remote.end_offset}"
        if not local.config.is_backed_up:
            return f"does not upload: {URL_KEY} is not set"
        if local.config.compacts and partition.has_remote_part:
            return f"compaction keeps all tombstones, and the remote records before offset {local.local_start_offset}"
        if partition.uploaded_offset >= partition.last_stable_offset < partition.high_watermark:
            return f"uploads wait for the open transaction at offset {partition.last_stable_offset}"
        if 0 <= local.config.local_retention_bytes < local.size_bytes // 2:
            return "frees its disk in whole segments, once they are uploaded: a lower segment.bytes frees it sooner"
        return ""
