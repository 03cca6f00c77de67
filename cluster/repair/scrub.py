"""Reads all partition logs of this node from the device at a bounded rate, to find damage before a reader needs the
records. It also compares the batches with those of the other replicas. The file `scrub-position` lets it continue after
a restart, and keeps the contested offsets, which the logs' own files cannot show.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Iterator, Sequence
from uuid import UUID

import msgspec
from msgspec.structs import replace

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.repair.repairs import DamageReport
from ottla.cluster.repair.replica_comparison import ComparisonResult, ReplicaComparison
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.settings.dynamic_config import DynamicConfig
from ottla.common.clock import Clock
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.records.batch import BatchHeader
from ottla.storage import checkpoint
from ottla.storage.errors import UnreadableFileError
from ottla.storage.log_directory import LogDirectory, LogKey
from ottla.storage.partition_log import PartitionLog

log = get_logger("scrub")

FILE = "scrub-position"
VERSION = 1
IDLE_S = 60.0
SAVE_EVERY_MS = 30_000
RETRY_S = 1.0
ATTEMPTS_MAX = 3
RESOLVE_EVERY_S = 2.0
READ_BYTES_MIN = 64 << 10
"""Each read counts as at least this much, so that thousands of small segments are read slowly, too."""


class ScrubPosition(msgspec.Struct, frozen=True):
    """The state of the current or the last scrub. Times are those of the wall clock."""

    began_ms: int
    """When the scrub began. Before the first one, this is the time of the node's first start."""
    completed_ms: int = 0
    """When the last scrub that could read every log ended; 0 if none has."""
    next_log: tuple[str, int] | None = None
    """The logs are read in the order of their topic ids and partitions. None between two scrubs."""
    next_offset: int = 0
    skipped_logs: int = 0
    """The logs that could not be compared, or not be read to their end for another reason than damage."""
    contested: dict[LogKey, tuple[int, int]] = {}
    """The start and end of the logs' contested offsets, for the next start."""


class Scrub:
    """Runs one scrub at a time. The logs report the damage that it finds."""

    def __init__(
        self,
        directory: LogDirectory,
        replicas: ReplicaManager,
        comparison: ReplicaComparison,
        config: DynamicConfig,
        clock: Clock,
        unfenced: asyncio.Event,
    ) -> None:
        self._directory = directory
        self._replicas = replicas
        self._comparison = comparison
        self._obstacles: dict[LogKey, str] = {}
        """Why each contested batch is not replaced yet."""
        self._has_contested = asyncio.Event()
        self._save_lock = asyncio.Lock()
        self._config = config
        self._clock = clock
        self._unfenced = unfenced
        """Until then the node may know neither its partitions nor the other nodes."""
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._wake = asyncio.Event()
        self._saved: ScrubPosition | None = None
        self._saved_ms = 0
        self._starts = 0
        self._busy_since_ms = 0
        self.position = self._load() or ScrubPosition(clock.wall_ms())
        for key, bounds in self.position.contested.items():
            if (opened := directory.logs.get(key)) is not None:
                opened.damage.contest(range(*bounds))
                self._has_contested.set()
        self.read_bytes = 0
        """The bytes that scrubs have read since the node has started."""
        self.remaining_bytes = 0
        """An estimate of what the current scrub still has to read."""

    def _load(self) -> ScrubPosition | None:
        try:
            if content := checkpoint.read(self._directory.disk, FILE):
                self._saved = msgspec.msgpack.decode(content[1], type=ScrubPosition)
        except (UnreadableFileError, msgspec.DecodeError) as error:
            log.warning("the scrub begins again", error=str(error))
            return ScrubPosition(0)
        return self._saved

    @property
    def is_running(self) -> bool:
        """Whether a scrub has begun and not ended."""
        return self.position.next_log is not None

    def start_now(self) -> None:
        """Begin a scrub. One that is running begins again, so that every record is read after this call."""
        self.position = replace(
            self.position, began_ms=self._clock.wall_ms(), next_log=("", 0), next_offset=0, skipped_logs=0
        )
        self._starts += 1
        self._wake.set()

    def has_contested_batches(self) -> bool:
        """Return whether a log on this node has any. This is cheap enough for each heartbeat."""
        return self._has_contested.is_set()

    def reports(self) -> Iterator[DamageReport]:
        """Yield the contested batches."""
        for key in self._contested():
            if (partition := self._partition(key)) is not None:
                yield DamageReport(partition, partition.log.damage.contested, False, self._obstacles.get(key, ""))

    async def run_scrubs(self) -> None:
        """Scrub at the configured interval and on request, and resolve contested batches, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._resolve_contested())
            await self._unfenced.wait()
            tasks.create_task(self._add_checksums())
            await self._scrub_when_due()

    def _partition(self, key: LogKey) -> Partition | None:
        return self._replicas.partitions.get(TopicIdPartition(UUID(key.topic_id), key.partition))

    def _contested(self) -> dict[LogKey, tuple[int, int]]:
        contested = ((key, opened.damage.contested) for key, opened in self._directory.logs.items())
        return {key: (offsets.start, offsets.stop) for key, offsets in contested if offsets}

    async def _add_checksums(self) -> None:
        """Give checksums to the segments that were stored without them, at the rate of a scrub."""
        remaining = deque(self._directory.logs)
        while remaining:
            if (opened := self._directory.logs.get(key := remaining.popleft())) is None:
                continue
            try:
                async for read_bytes in opened.repair.add_checksums(RESERVE_BYTES):
                    await asyncio.sleep(self._allowed_s(read_bytes))
            except OttlaError as error:
                self._limited_log.write(
                    logging.WARNING, "adding checksums failed; will retry", folder=opened.folder, error=str(error)
                )
                remaining.append(key)
                await asyncio.sleep(IDLE_S)

    async def _resolve_contested(self) -> None:
        while await self._has_contested.wait():
            # A restarted node has its logs before it has its partitions.
            self._obstacles = {
                key: obstacle
                for key in self._contested()
                if (partition := self._partition(key)) and (obstacle := await self._comparison.resolve(partition))
            }
            if not self._contested():
                self._has_contested.clear()
            await self._save()
            await asyncio.sleep(RESOLVE_EVERY_S)

    async def _scrub_when_due(self) -> None:
        while True:
            while self.position.next_log is not None:
                await self._save()
                await self._scrub_from(LogKey(*self.position.next_log))
                await self._save()
            self._wake.clear()
            if not self.is_running:
                await wait_for_event(self._wake, IDLE_S)
            interval_ms = self._config.value("log.scrub.interval.ms")
            # The clock may have been set back.
            if not self.is_running and 0 <= interval_ms <= abs(self._clock.wall_ms() - self.position.began_ms):
                self.start_now()
            await self._save()

    async def _scrub_from(self, first: LogKey) -> None:
        """Read the remaining logs, unless `start_now` is called meanwhile."""
        starts, logs = self._starts, self._directory.logs
        keys = sorted(key for key in logs if key >= first)
        self.remaining_bytes = sum(logs[key].size_bytes for key in keys)
        for key in keys:
            if key != first:
                self.position = replace(self.position, next_log=key, next_offset=0)
            if (opened := logs.get(key)) is not None:
                await self._scrub_log(key, opened, starts)
            if self._starts != starts:
                return
        completed_ms = self.position.completed_ms if self.position.skipped_logs else self._clock.wall_ms()
        self.position, self.remaining_bytes = replace(self.position, next_log=None, completed_ms=completed_ms), 0
        log.info("scrub ended", logs=len(keys), skipped_logs=self.position.skipped_logs)

    async def _scrub_log(self, key: LogKey, opened: PartitionLog, starts: int) -> None:
        offset, end_offset, attempts = self.position.next_offset, opened.log_end_offset, 0
        skipped_before = self.position.skipped_logs

        def skip(reason: str) -> None:
            if self._starts == starts:
                self._limited_log.write(logging.WARNING, "scrub skips a log", folder=opened.folder, error=reason)
                self.position = replace(self.position, skipped_logs=skipped_before + 1)

        async def on_part(read_bytes: int, headers: list[BatchHeader]) -> None:
            if (partition := self._partition(key)) is None or not (await self._compare(partition, headers)).is_complete:
                skip("it is read but not compared, because another replica is silent")
            await self._pace(read_bytes)

        while (offset := max(offset, opened.local_start_offset)) < min(end_offset, opened.log_end_offset):
            self._busy_since_ms = self._clock.now_ms()
            try:
                offset, attempts = await opened.repair.scrub_segment(offset, on_part), 0
            except OttlaError as error:
                attempts += 1
                if self._directory.logs.get(key) is not opened:
                    return
                if attempts == ATTEMPTS_MAX:
                    skip(str(error))
                    return
                await asyncio.sleep(RETRY_S)
            if self._starts != starts:
                return
            self.position = replace(self.position, next_offset=offset)
            if self._clock.now_ms() - self._saved_ms >= SAVE_EVERY_MS:
                await self._save()

    async def _compare(self, partition: Partition, headers: Sequence[BatchHeader]) -> ComparisonResult:
        """Compare batches, and note the contested ones."""
        result = await self._comparison.compare(partition, headers)
        if offsets := result.contested:
            self._limited_log.write(logging.ERROR, "replicas differ", partition=partition.name, offset=offsets.start)
            partition.log.damage.contest(offsets)
            self._has_contested.set()
            # After a crash, nothing else would find these batches before the next scrub.
            await self._save()
        return result

    def _allowed_s(self, read_bytes: int) -> float:
        bytes_per_s: int = self._config.value("log.scrub.max.bytes.per.second")
        return max(read_bytes, READ_BYTES_MIN) / bytes_per_s

    async def _pace(self, read_bytes: int) -> None:
        self.read_bytes += read_bytes
        self.remaining_bytes = max(0, self.remaining_bytes - read_bytes)
        await asyncio.sleep(max(0, self._allowed_s(read_bytes) - (self._clock.now_ms() - self._busy_since_ms) / 1000))
        self._busy_since_ms = self._clock.now_ms()

    async def _save(self) -> None:
        async with self._save_lock:
            self._saved_ms = self._clock.now_ms()
            position = self.position = replace(
                self.position, contested=self._of_unopened_logs(self.position.contested) | self._contested()
            )
            if position != self._saved:
                try:
                    await checkpoint.write(self._directory.disk, FILE, msgspec.msgpack.encode(position), VERSION)
                    self._saved = position
                except OSError as error:
                    self._limited_log.write(logging.WARNING, "the scrub's position is not saved", error=str(error))

    def _of_unopened_logs(self, saved: dict[LogKey, tuple[int, int]]) -> dict[LogKey, tuple[int, int]]:
        """Return what the next start needs to know about the logs that this one may have failed to open."""
        directory = self._directory
        return {key: offsets for key, offsets in saved.items() if directory.failed and key not in directory.logs}
