"""Copies the committed records of a topic to an empty one.

Records keep their partitions where they can, because the copy does not know the partitioner of the producers. It places
keys by Kafka's hash if the number of partitions differs, or if the source has grown, so that keys have moved already.

The copy is exact because the source stands still, fetches continue at their offsets, and the producer is idempotent.
The first is checked before and afterwards. Partitions have no order among each other, so they are merged by the
timestamp of their next record, which matters only for a key that lies in several.
"""

import asyncio
import heapq
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.bulk_sender import BulkSender
from ottla.client.claim_checks.claim_check import has_claim_check
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, ClientError, UnreadableRecordsError, suppress_codes
from ottla.client.fetching.single_fetch import fetch_batches
from ottla.client.maintenance.scheduled_counts import list_command
from ottla.client.offsets import IsolationLevel, OffsetSpec, find_offsets
from ottla.client.producer import CompressionName, Producer
from ottla.client.records import TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.table.state import MIN_DELETE_RETENTION_MS
from ottla.common.backoff import Backoff
from ottla.common.commands import command_line
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import iter_headers
from ottla.records.compression import Compression
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Header, Record
from ottla.records.stream import UnreadableBatchError, decode_batches
from ottla.v1 import admin_pb2 as pb

log = logging.getLogger("ottla")

OUTAGE_S, PAUSE_S = 120.0, 2.0
"""A request is repeated for as long as the producer's records are."""
PAGES_BYTES, PAGE_BYTES_MAX = 16 << 20, 1 << 20
"""What is fetched ahead of all partitions, and of one."""
STEP_RECORDS, STEP_BYTES = 2000, 1 << 20
KEEPS_TIMESTAMPS = {
    "message.timestamp.type": "CreateTime",
    "message.timestamp.before.max.ms": str(2**63 - 1),
    "message.timestamp.after.max.ms": str(2**63 - 1),
}
"""The settings of a new target until it is filled."""
CODECS: Mapping[int, CompressionName] = {
    Compression.NONE: "none",
    Compression.GZIP: "gzip",
    Compression.SNAPPY: "snappy",
    Compression.LZ4: "lz4",
    Compression.ZSTD: "zstd",
}


class CopyResult(NamedTuple):
    """misplaced: the records that lay outside their key's partition. Unless `is_by_key`, they still do."""

    records: int
    partitions: int
    misplaced: int
    is_created: bool
    is_by_key: bool


class _Snapshot(NamedTuple):
    topic: pb.Topic
    offsets: list[range]
    """By partition, from the log's start to its high watermark."""

    @property
    def identity(self) -> tuple[str, list[int]]:
        return self.topic.topic_id, [offsets.stop for offsets in self.offsets]


class TopicCopy:
    """One copy. `on_progress` gets each share of the source that was read, `on_slow` the reason of a wait."""

    def __init__(
        self,
        bootstrap: BootstrapOrConfig,
        source: str,
        target: str,
        on_progress: Callable[[float], None],
        on_slow: Callable[[str], None],
    ) -> None:
        self._bootstrap = bootstrap
        self._source = source
        self._target = target
        self._on_progress = on_progress
        self._on_slow = on_slow
        self._view = ClusterView(bootstrap)
        self._admin = Admin(bootstrap)

    async def run(self, partitions: int | None, *, by_key: bool = False, leave_scheduled: bool = False) -> CopyResult:
        """Copy. partitions: None for those of the source, or of an existing target. Raises ClientError."""
        if self._source == self._target:
            raise ClientError(f"{self._source} cannot be copied to itself: choose another name for the target")
        if self._target.startswith("__"):
            raise ClientError(
                f"{self._target} is the name of an internal topic: choose one that does not begin with __"
            )
        advice = (
            f"The copy is not whole: run `{command_line('ottla topics delete {}', self._target)}` before you copy again"
        )
        try:
            async with self._admin:
                await self._refuse_scheduled(is_allowed=leave_scheduled)
                source = await self._snapshot(self._source)
                is_created = await self._prepare_target(source.topic, partitions)
                try:
                    result = await self._fill(source, is_created=is_created, by_key=by_key)
                    await self._refuse_scheduled(is_allowed=leave_scheduled)
                except OttlaError as error:
                    raise ClientError(f"{error}. {advice}") from error
                except asyncio.CancelledError:
                    log.warning("%s", advice)
                    raise
                return result
        finally:
            await self._view.close()

    async def _refuse_scheduled(self, *, is_allowed: bool) -> None:
        """Raise ClientError if records wait for the source: they would reach neither the copy nor its readers."""
        if is_allowed:
            return
        try:
            counts = await self._through_outages(lambda: self._admin.count_scheduled([self._source]))
        except BrokerError as error:
            raise ClientError(
                f"the records that are scheduled for {self._source} cannot be counted ({error}): --leave-scheduled "
                "copies without them"
            ) from error
        for count in counts:
            raise ClientError(
                f"{counted(count.records, 'scheduled record waits', 'scheduled records wait')} for {self._source}, and "
                f"would not reach the copy: `{list_command(self._source)}` shows which. Wait for them, cancel them, or "
                "copy with --leave-scheduled"
            )

    async def _snapshot(self, name: str) -> _Snapshot:
        """Raises ClientError if the topic has an open transaction."""

        async def ask() -> _Snapshot:
            (topic,) = await self._admin.topics([name], catch_up=True)
            await self._view.refresh([name])
            # In this order, a difference between the last two is a transaction or a new record.
            starts = await offsets(topic, OffsetSpec.EARLIEST, "read_uncommitted")
            ends = await offsets(topic, OffsetSpec.LATEST, "read_uncommitted")
            stable = await offsets(topic, OffsetSpec.LATEST, "read_committed")
            if any(map(int.__lt__, stable, ends, strict=True)):
                raise ClientError(
                    f"{name} has an open transaction: stop its producers, and wait until `ottla transactions list` "
                    "shows that it has ended"
                )
            return _Snapshot(topic, list(map(range, starts, ends, strict=True)))

        async def offsets(topic: pb.Topic, spec: OffsetSpec, level: IsolationLevel) -> list[int]:
            queries: dict[tuple[str, int], OffsetSpec | int] = {(name, n): spec for n in range(len(topic.partitions))}
            found = await find_offsets(self._view, queries, level)
            return [found[partition].offset for partition in queries]

        return await self._through_outages(ask)

    async def _through_outages[T](self, ask: Callable[[], Awaitable[T]]) -> T:
        def is_outage(error: OttlaError) -> bool:
            return error.retriable and error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

        async def report(error: OttlaError) -> None:
            self._on_slow(str(error))

        return await Backoff(PAUSE_S).retry(ask, OUTAGE_S, is_outage, report)

    async def _settings(self, topic: str) -> dict[str, str]:
        return {
            entry.name: entry.value for entry in await self._through_outages(lambda: self._admin.topic_configs(topic))
        }

    async def _prepare_target(self, source: pb.Topic, partitions: int | None) -> bool:
        """Return whether the target is new."""
        name, is_created = self._target, False
        try:
            target = await self._snapshot(name)
        except BrokerError as error:
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            # Throttles name the replicas of the source.
            settings = {key: value for key, value in source.configs.items() if ".throttled." not in key}
            # The request is repeated after a lost answer, and then finds its own topic.
            with suppress_codes(ErrorCode.TOPIC_ALREADY_EXISTS):
                await self._admin.create_topic(
                    name,
                    partitions=partitions or len(source.partitions),
                    replication_factor=min(len(partition.replicas) for partition in source.partitions),
                    configs=settings | KEEPS_TIMESTAMPS,
                )
                return True
            target = await self._snapshot(name)
            is_created = KEEPS_TIMESTAMPS.items() <= dict(target.topic.configs).items()
        if any(target.offsets):
            raise ClientError(f"{name} already has records: delete it, or choose another name for the target")
        if partitions not in (None, len(target.offsets)):
            has = counted(len(target.offsets), "partition")
            raise ClientError(f"{name} exists with {has}, not {partitions}: delete it, or omit --partitions")
        if (await self._settings(name))["message.timestamp.type"] != "CreateTime":
            raise ClientError(
                f"{name} would replace the timestamps (LogAppendTime): delete it, so that the copy creates it"
            )
        return is_created

    async def _fill(self, source: _Snapshot, *, is_created: bool, by_key: bool) -> CopyResult:
        now, settings = asyncio.get_running_loop().time, await self._settings(self._source)
        began_s, empty = now(), await self._snapshot(self._target)
        # The writers of a grown topic may have kept its original number of partitions, as a table does.
        counts = {len(source.offsets), source.topic.original_partitions or len(source.offsets)}
        misplaced, by_key = dict.fromkeys(counts, 0), by_key or counts != {len(empty.offsets)}
        async with Producer(self._bootstrap, compression=await self._codec(source)) as producer:
            await producer.partitions_for(self._target)
            sender = BulkSender(producer, self._target, self._on_slow)
            async with aclosing(self._merged(source)) as steps:
                async for step in steps:
                    await self._send(step, producer, sender, len(empty.offsets), by_key=by_key)
                    for count in misplaced:
                        misplaced[count] += sum(
                            partition_for_key(record.key, count) != partition
                            for partition, record in step
                            if record.key is not None
                        )
            await sender.flush()
        if (await self._snapshot(self._source)).identity != source.identity:
            raise ClientError(f"{self._source} has changed during the copy: stop its producers")
        ends = (await self._snapshot(self._target)).identity[1]
        if sum(ends) - sum(empty.identity[1]) != sender.count:
            raise ClientError(f"{self._target} has got other records during the copy: stop its producers")
        limit_ms = max(int(settings["delete.retention.ms"]), MIN_DELETE_RETENTION_MS)
        if "compact" in settings["cleanup.policy"] and 1000 * (now() - began_s) > limit_ms:
            raise ClientError(
                f"the copy has taken longer than the delete.retention.ms of {self._source}, {limit_ms}, so it may lack "
                "tombstones: raise that setting"
            )
        if is_created:
            own = {key: value for key, value in source.topic.configs.items() if key in KEEPS_TIMESTAMPS}
            unset = [key for key in KEEPS_TIMESTAMPS if key not in own]
            await self._through_outages(lambda: self._admin.alter_topic_configs(self._target, set_=own, unset=unset))
        return CopyResult(sender.count, len(ends), min(misplaced.values()), is_created, by_key)

    async def _send(
        self,
        step: Sequence[tuple[int, Record]],
        producer: Producer,
        sender: BulkSender,
        partitions: int,
        *,
        by_key: bool,
    ) -> None:
        for partition, record in step:
            headers: Sequence[Header]
            _, timestamp_ms, key, value, headers = record
            if headers and has_claim_check(record):
                value, headers = await producer.values.download(self._source, record)
            if producer.stores_large_values:
                value, headers = await producer.store_if_large(self._target, key, value, headers)
            # Records without a key keep the order of their partition.
            place = None if by_key and key is not None else partition % partitions
            sender.send(sender.count + 1, key, value, place, headers, timestamp_ms)
        await sender.wait_for_room()

    async def _fetch(self, source: _Snapshot, partition: int, offset: int, max_bytes: int) -> tuple[bytes, int]:
        """Return batches, and the offset after them."""

        async def ask() -> tuple[bytes, int]:
            # A new topic may lack the partition, which would look like an outage.
            if self._view.topic_id(self._source) not in ("", source.topic.topic_id):
                raise ClientError(f"{self._source} was deleted and created again during the copy")
            where = TopicPartition(self._source, partition)
            fetched = await fetch_batches(self._view, where, offset, max_bytes, "read_committed")
            return fetched.batches, fetched.next_offset

        return await self._through_outages(ask)

    async def _codec(self, source: _Snapshot) -> CompressionName:
        """Return the codec of the first batches. Without it, the copy would be larger, and a record might not fit."""
        partition, offsets = max(enumerate(source.offsets), key=lambda each: len(each[1]))
        batches, _ = await self._fetch(source, partition, offsets.start, PAGE_BYTES_MAX)
        return CODECS.get(max((header.compression for _, header in iter_headers(batches)), default=0), "none")

    async def _merged(self, source: _Snapshot) -> AsyncGenerator[list[tuple[int, Record]]]:
        """Yield all records with their partitions, in bounded steps."""
        left, pages = list(source.offsets), [iter(list[Record]()) for _ in source.offsets]
        page_bytes, total = min(PAGES_BYTES // len(left), PAGE_BYTES_MAX), sum(map(len, left))

        async def next_page(partition: int) -> Record | None:
            while offsets := left[partition]:
                batches, next_offset = await self._fetch(source, partition, offsets.start, page_bytes)
                if next_offset <= offsets.start:
                    raise ClientError(f"{self._source}-{partition} has no records from offset {offsets.start} on")
                left[partition] = range(next_offset, offsets.stop)
                self._on_progress((len(offsets) - len(left[partition])) / total)
                pages[partition] = self._decoded(partition, batches, offsets.start)
                if (record := next(pages[partition], None)) is not None:
                    return record
            return None

        heads = [(record.timestamp_ms, n, record) for n in range(len(left)) if (record := await next_page(n))]
        heapq.heapify(heads)
        step, size = list[tuple[int, Record]](), 0
        while heads:
            _, partition, record = heads[0]
            step.append((partition, record))
            size += len(record.value or b"") + len(record.key or b"")
            if following := next(pages[partition], None) or await next_page(partition):
                heapq.heapreplace(heads, (following.timestamp_ms, partition, following))
            else:
                heapq.heappop(heads)
            if len(step) == STEP_RECORDS or size > STEP_BYTES or not heads:
                yield step
                step, size = [], 0

    def _decoded(self, partition: int, batches: bytes, offset: int) -> Iterator[Record]:
        try:
            yield from (record for record in decode_batches(batches) if record.offset >= offset)
        except UnreadableBatchError as error:
            first, stop = error.first_offset, error.next_offset
            raise UnreadableRecordsError(self._source, partition, first, stop, str(error)) from error
