"""Periodic retention, compaction and checkpoints of partition logs, a few logs at a time."""

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

from ottla.cluster.clocks.recorded_times import ClockLag, RecordedTimes
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.replication.checkpoint_choice import logs_to_checkpoint
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import has_remote_part, uploaded_offset, uses_object_store
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.settings.dynamic_config import DynamicConfig
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.topic_roles import INTERNAL_TOPICS
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.compaction.compactor import CompactionLimits
from ottla.storage.compaction.latest_offsets import KEYS_MAX
from ottla.storage.errors import NoHolesError

log = get_logger("housekeeping")

CHECKPOINT_ROUND_S = 1.0
REQUESTS_MAX = 1_000_000
"""The maximum number of produce requests that a node remembers, over all partitions. They take 64 MB."""
BACKLOG_CHECK_S = 5.0
"""How often a node measures the backlog of the compacted logs that are not internal."""
INTERNAL_CHECK_S = 1.0
"""How often it looks for closed segments in the internal topics. A restarted node then has time to compact them before
it gets its groups back.
"""
FULL_DISK_SEGMENT_BYTES = 64 << 10
"""On a full disk, the segments of internal topics are closed and compacted at this size. At their usual size, a few of
them would take all the room that commits have.
"""
INTERNAL_LIMITS = CompactionLimits(keys_max=KEYS_MAX // 8, is_urgent=lambda: True)
"""A new coordinator reads everything that is not compacted yet, so this work is urgent. It runs beside the compaction
of other logs, so each topic gets a table of only 3 MB for its keys.
"""


class CheckedClock(Clock, Protocol):
    """A clock that is compared with those of the other brokers."""

    @property
    def agrees(self) -> bool:
        """Whether it counts as correct. After a jump, `may_delete` follows only later."""
        ...


class _Backlog:
    """Tracks whether some logs have more bytes to compact than at the first measurement."""

    def __init__(self, partitions: Sequence[Partition]) -> None:
        self._partitions = partitions
        self.has_grown = False

    async def run_measurements(self) -> None:
        """Update `has_grown` until cancelled."""
        first_bytes = await self._dirty_bytes()
        while True:
            await asyncio.sleep(BACKLOG_CHECK_S)
            self.has_grown = await self._dirty_bytes() > first_bytes

    async def _dirty_bytes(self) -> int:
        return sum([partition.log.dirty_bytes async for partition in in_slices(self._partitions)])


class Housekeeping:
    """Runs retention and compaction on every replica, in separate tasks because a compaction may take minutes.
    For the same reason, each internal topic is compacted by a task of its own.

    `loaded_ms` is the uncorrected wall clock at the time the logs were opened.
    """

    def __init__(
        self,
        replicas: ReplicaManager,
        clock: CheckedClock,
        config: DynamicConfig,
        metadata: Metadata,
        interval_ms: int = 30_000,
        loaded_ms: int | None = None,
    ) -> None:
        self.on_clock_set: Callbacks[ClockLag] = Callbacks()
        self._config = config
        self._metadata = metadata
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._replicas = replicas
        self._clock = clock
        self._interval_s = interval_ms / 1000
        self._recorded_times = RecordedTimes(clock.now_ms(), clock.wall_ms() if loaded_ms is None else loaded_ms)

    async def run_housekeeping(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._run_compaction())
            for topic in INTERNAL_TOPICS:
                tasks.create_task(self._run_internal_compaction(topic))
            while True:
                await asyncio.sleep(self._interval_s)
                await self.apply_retention()

    async def _run_compaction(self) -> None:
        """Begin a round in each interval, or as soon as the previous round has ended."""
        await asyncio.sleep(self._interval_s)
        while True:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self.compact())
                await asyncio.sleep(self._interval_s)

    async def _run_internal_compaction(self, topic: str) -> None:
        while True:
            await asyncio.sleep(min(self._interval_s, INTERNAL_CHECK_S))
            replicas = [partition for partition in self._replicas.partitions.values() if partition.topic == topic]
            replicas = [partition for partition in replicas if partition.log.config.compacts]
            if self._replicas.disk_guard.uses_reserve:
                for partition in replicas:
                    if self._is_online(partition) and partition.log.state.active.size >= FULL_DISK_SEGMENT_BYTES:
                        with self._reporting_errors(partition):
                            partition.log.state.roll(self.read_clock()[0])
            await self._compact_all((partition for partition in replicas if partition.log.dirty_bytes), INTERNAL_LIMITS)

    async def apply_retention(self) -> None:
        """Apply retention to every healthy replica once."""
        async for partition in in_slices(list(self._replicas.partitions.values())):
            with self._reporting_errors(partition):
                await self._clean_log(partition)
        self._bound_requests()

    def _bound_requests(self) -> None:
        """Limit the remembered produce requests of each partition when there are too many on this node."""
        logs = [partition.log for partition in self._replicas.partitions.values() if partition.offline is None]
        tables = [table for partition_log in logs if (table := partition_log.state.producers.requests)]
        if sum(map(len, tables)) > REQUESTS_MAX:
            for table in tables:
                table.forget_beyond(REQUESTS_MAX // len(tables))

    async def compact(self) -> None:
        """Compact every healthy compacted log that is not internal once, `log.cleaner.threads` of them at a time.

        The work is urgent while these logs have more to compact than at the beginning.
        """
        partitions = in_slices(list(self._replicas.partitions.values()))
        compacted = [
            partition
            async for partition in partitions
            if partition.log.config.compacts and partition.topic not in INTERNAL_TOPICS
        ]
        waiting, backlog = iter(compacted), _Backlog(compacted)
        limits = CompactionLimits(is_urgent=lambda: backlog.has_grown)
        async with asyncio.TaskGroup() as tasks:
            measurements = tasks.create_task(backlog.run_measurements())
            async with asyncio.TaskGroup() as cleaners:
                for _ in range(int(self._config.value("log.cleaner.threads"))):
                    cleaners.create_task(self._compact_all(waiting, limits))
            measurements.cancel()

    async def _compact_all(self, waiting: Iterator[Partition], limits: CompactionLimits) -> None:
        async for partition in in_slices(waiting):
            now_ms, may_delete = self.read_clock()
            if may_delete and self._is_online(partition):
                with self._reporting_errors(partition):
                    await self._compact(partition, now_ms, limits)

    async def run_checkpoints(self, recovery_cost_max: int, is_clock_compared: Callable[[], bool]) -> None:
        """Take checkpoints of the busiest logs whenever a start would have too much to read, until cancelled."""
        while True:
            await asyncio.sleep(CHECKPOINT_ROUND_S)
            # After a crash, the start has dated the last records by a clock that may be wrong.
            if not is_clock_compared():
                continue
            costs = {
                partition: cost
                for partition in self._replicas.partitions.values()
                if (cost := partition.log.state.recovery_cost) and partition.offline is None
            }
            for partition in logs_to_checkpoint(costs, recovery_cost_max):
                if self._is_online(partition):
                    with self._reporting_errors(partition):
                        # This closes a segment with gaps, which a start would have to read as a whole.
                        partition.log.maintenance.roll_if_due(self.read_clock()[0])
                        await partition.log.maintenance.checkpoint()

    def read_clock(self) -> tuple[int, bool]:
        """Return the wall clock, and whether it is reliable enough to delete records by age."""
        now_ms, may_delete = self._clock.wall_ms(), self._clock.may_delete
        if self._clock.agrees:
            self.correct_times()
        return now_ms, may_delete

    def correct_times(self) -> None:
        """Correct the recorded times after the clock was set, so that nothing counts as older than it is."""
        lag = self._recorded_times.behind(self._clock.now_ms(), self._clock.wall_ms())
        if lag is not None:
            log.info("the clock was behind", seconds=lag.by_ms // 1000)
            for opened in self._replicas.open_logs:
                opened.maintenance.correct_times(*lag)
            self.on_clock_set.run(lag)

    @contextmanager
    def _reporting_errors(self, partition: Partition) -> Iterator[None]:
        """Log an error in one partition and continue with the others."""
        try:
            yield
        except OttlaError as error:
            if self._is_online(partition):
                self._limited_log.write(
                    logging.ERROR, "housekeeping failed", partition=partition.name, error=str(error)
                )

    def _is_online(self, partition: Partition) -> bool:
        """Return whether the replica is still on this node; otherwise its log is closed."""
        current = self._replicas.partitions.get(partition.identity)
        return current is partition and partition.offline is None

    async def _clean_log(self, partition: Partition) -> None:
        now_ms, may_delete = self.read_clock()
        if self._is_online(partition):
            if may_delete:
                partition.log.expire_producers(now_ms)
            partition.log.maintenance.roll_if_due(now_ms)
            # Without a trusted clock nothing counts as old, and only the size limit applies.
            await self._delete_expired(partition, now_ms if may_delete else 0)
        if self._is_online(partition):
            await self._cut(partition)
        if self._is_online(partition) and partition.log.maintenance.checkpoint_is_due(now_ms):
            await partition.log.maintenance.checkpoint()

    async def _delete_expired(self, partition: Partition, now_ms: int) -> None:
        end_offset = partition.log.local_start_offset if uses_object_store(partition) else partition.high_watermark
        if deleted := await partition.delete_expired(now_ms, end_offset):
            log.info(
                "old records deleted",
                partition=partition.name,
                segments=deleted,
                log_start_offset=partition.log.local_start_offset,
            )

    async def _cut(self, partition: Partition) -> None:
        """Apply `retention.bytes` within the first segment, and free the space of its deleted records."""
        cutter = partition.log.cutter
        if not uses_object_store(partition):
            partition.advance_local_start(await cutter.start_within_size(lambda: partition.high_watermark))
        try:
            if freed_bytes := await cutter.free_deleted():
                log.info("space of deleted records freed", partition=partition.name, bytes=freed_bytes)
        except NoHolesError as error:
            self._limited_log.write(logging.WARNING, "space is freed later", partition=partition.name, error=str(error))

    async def _compact(self, partition: Partition, now_ms: int, limits: CompactionLimits) -> None:
        end_offset = partition.high_watermark
        if partition.compaction.is_paused or partition.remote.is_downloading:
            return
        if uses_object_store(partition):
            # Otherwise the backup could miss a tombstone, or the value that a key has at a restore point.
            end_offset = min(end_offset, uploaded_offset(partition))
        registration = self._metadata.image.partition(*partition.identity)
        all_in_sync = registration is not None and len(registration.isr) == len(registration.replicas)
        result = await partition.log.compact(
            high_watermark=end_offset,
            now_ms=now_ms,
            may_purge=all_in_sync,
            is_whole=not has_remote_part(partition),
            limits=limits,
        )
        if result.unreadable:
            log.warning(
                "compaction skipped batches that cannot be read",
                partition=partition.name,
                count=len(result.unreadable),
                offset=min(result.unreadable),
                reason=result.unreadable[min(result.unreadable)],
            )
        if result.segments:
            log.info(
                "compacted",
                partition=partition.name,
                segments=result.segments,
                bytes_before=result.bytes_before,
                bytes_after=result.bytes_after,
            )
