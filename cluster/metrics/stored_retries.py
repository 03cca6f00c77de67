"""Counts the jobs in retry logs that no owner works on.

The last commit cannot stand for them: retries become due, and dead letters are redriven, without a commit. A log's
leader does not know whether it has an owner. It reads the logs that rest, so a busy one costs it only the last batch.
"""

import asyncio
from array import array
from bisect import bisect_right
from functools import partial
from uuid import UUID

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.positions import HostedWork
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.records.record import Record
from ottla.records.stream import decode_batches
from ottla.retries import topic_names
from ottla.retries.core import retry_log_records
from ottla.retries.core.partition_work import PartitionWork
from ottla.retries.core.retry_log_records import RetryRecordType
from ottla.retries.core.retry_log_state import RetryLogState
from ottla.storage.disk_reads import read_without_blocking

READ_BYTES = 256 << 10
BYTES_PER_REPORT = 2 << 20
MIN_READ_BYTES = 4 << 10
"""A smaller read counts as this much."""
UNPACKED_BYTES_MAX = 16 << 20
REST_MS = 30_000
"""A log rests this long after its owner's last record, or as soon as the owner has left or a user has redriven."""


class _RetryLog:
    """What is known about a log that ends at one offset."""

    def __init__(self, partition: Partition) -> None:
        self.partition = partition
        self.end = partition.high_watermark
        self.next_offset = partition.log.local_start_offset
        self.rests_from_ms: int | None = None if self.next_offset < self.end else 0
        """None until the last record is read."""
        self.ready_ms: array[int] | None = None
        """When each job is ready, sorted. None until the whole log is read."""
        self.oldest: int | None = None
        self.source: UUID | None = None

    def needs_read(self, now_ms: int) -> bool:
        return self.ready_ms is None and (self.rests_from_ms or 0) <= now_ms


class StoredRetries:
    """Follows the retry logs that this node leads. It reads only when somebody asks, and one log at a time."""

    def __init__(self, replicas: ReplicaManager, metadata: Metadata) -> None:
        self._replicas = replicas
        self._metadata = metadata
        self._logs: dict[tuple[Partition, int, int], _RetryLog] = {}
        """By partition, leader epoch and end. The logs that have changed come last, so they cannot delay the others."""
        self._replay: tuple[_RetryLog, RetryLogState] | None = None
        self._bytes_left = 0
        self._reading = asyncio.Lock()

    async def stored_work(self, now_ms: int, group: str | None) -> list[HostedWork]:
        """Return the work in the logs of one group, or of all. A later call reads on where this one ends."""
        prefix = "" if group is None else topic_names.group_prefix(group)
        async with self._reading:
            led = {
                (partition, partition.leader_epoch, partition.high_watermark): None
                async for partition in in_slices(list(self._replicas.led()))
                if partition.topic.endswith(f".{topic_names.RETRY_LOG}")
            }
            self._logs = {key: self._logs.get(key) or _RetryLog(key[0]) for key in (self._logs | led) if key in led}
            if self._replay is not None and self._replay[0] not in self._logs.values():
                self._replay = None
            self._bytes_left = BYTES_PER_REPORT
            logs = [log for log in self._logs.values() if log.partition.topic.startswith(prefix)]
            async for log in in_slices(logs):
                while self._bytes_left > 0 and log.needs_read(now_ms):
                    await self._read_more(self._replay[0] if self._replay else log, now_ms)
            return [self._work(log, now_ms) async for log in in_slices(logs)]

    def _work(self, log: _RetryLog, now_ms: int) -> HostedWork:
        work = PartitionWork(0)
        if log.ready_ms is not None:
            # The jobs of a deleted topic become dead letters.
            jobs = log.ready_ms if log.source in self._metadata.image.topics_by_id else ()
            retrying = len(jobs) - bisect_right(jobs, now_ms)
            work = PartitionWork(0, in_retry_log=len(jobs), oldest=log.oldest if jobs else None, retrying=retrying)
        return HostedWork(log.partition.topic, log.partition.identity.partition, work, is_stored=True)

    async def _read_more(self, log: _RetryLog, now_ms: int) -> None:
        try:
            if log.rests_from_ms is None:
                records, _ = await self._read(log, log.end - 1, 1)
                log.rests_from_ms = _rests_from_ms(records[-1], now_ms) if records else 0
            else:
                await self._replay_more(log)
        except OttlaError, ValueError, OverflowError:
            # The count is unknown until a later try. `ottla retries list` reads the log itself, and shows the error.
            log.rests_from_ms, log.next_offset = now_ms + REST_MS, log.partition.log.local_start_offset
            self._replay = None

    async def _replay_more(self, log: _RetryLog) -> None:
        _, state = self._replay = self._replay or (log, RetryLogState())
        if log.next_offset < log.end:
            records, log.next_offset = await self._read(log, log.next_offset, READ_BYTES)
            async for record in in_slices(records):
                if (mark := retry_log_records.read(record.headers)) is not None:
                    state.read(record.offset, record.key, mark, record.value)
        if log.next_offset >= log.end:
            jobs = [job async for job in in_slices(state.waiting())]
            if jobs:
                log.source, log.oldest = UUID(state.source), jobs[0].offset
            times = [job.tries.due_ms async for job in in_slices(jobs)]
            log.ready_ms, self._replay = array("q", sorted(times)), None

    async def _read(self, log: _RetryLog, offset: int, max_bytes: int) -> tuple[list[Record], int]:
        """Return the records from an offset on, and the offset after them."""
        self._bytes_left -= MIN_READ_BYTES
        fetched = await read_without_blocking(partial(log.partition.read_to_high_watermark, offset, max_bytes))
        self._bytes_left -= max(len(fetched.batches) - MIN_READ_BYTES, 0)
        records = decode_batches(bytes(fetched.batches), max_bytes=UNPACKED_BYTES_MAX)
        return [record async for record in in_slices(records) if record.offset >= offset], fetched.next_offset


def _rests_from_ms(last: Record, now_ms: int) -> int:
    mark = retry_log_records.read(last.headers)
    if mark is not None and mark.kind in (RetryRecordType.LEFT, RetryRecordType.REDRIVE):
        return 0
    return min(last.timestamp_ms, now_ms) + REST_MS
