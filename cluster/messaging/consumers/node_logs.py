"""Gives dispatchers access to all partitions of the cluster."""

import asyncio
from collections.abc import Awaitable, Sequence
from functools import partial
from typing import NamedTuple

from ottla.cluster.messaging.consumers.batch_unpacker import BatchUnpacker
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.node_log_reader import NodeLogReader
from ottla.cluster.messaging.consumers.partition_leader_client import DeleteRecordsBefore, GetOffsetRange, ReadBatches
from ottla.cluster.messaging.publishing.ordered_sender import AppendedOffset, OrderedSender
from ottla.cluster.messaging.publishing.publish_service import Published, PublishService
from ottla.cluster.security.caller import THIS_BROKER, Caller
from ottla.cpu_threads import run_in_cpu_thread
from ottla.errors import ErrorCode, OttlaError
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, Record
from ottla.retries.ports import NewRecord, RecordGoneError
from ottla.storage.log_config import MAX_BATCH_BYTES
from ottla.storage.producers.request_ids import FIRST_ID


class _OutgoingBatch(NamedTuple):
    topic: str
    partition: int
    batch: bytes


class _LeaderSender:
    """Sends batches through the publish service."""

    def __init__(self, publish: PublishService) -> None:
        self._publish = publish

    async def send(self, caller: Caller, parcels: Sequence[_OutgoingBatch], max_wait_s: float) -> Published:
        """Publish batches for one partition in their order."""
        topic, partition, _ = parcels[0]
        batches = [each.batch for each in parcels]
        return await self._publish.publish(caller, topic, partition, batches, max_wait_s)


class NodeLogs:
    """Reads and writes any partition; implements `Logs`.

    Each client has its own instance, which sends in the client's tasks.
    """

    def __init__(self, dependencies: ConsumerDependencies, tasks: asyncio.TaskGroup) -> None:
        self._node = dependencies
        self._way = _LeaderSender(dependencies.publish)
        self._tasks = tasks
        self._lanes: dict[tuple[str, int], OrderedSender[_OutgoingBatch]] = {}

    async def send(self, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        """Begin to append a record. The returned awaitable gives its offset."""
        builder = BatchBuilder()
        timestamp_ms = record.timestamp_ms
        if timestamp_ms is None:
            timestamp_ms = self._node.clock.wall_ms()
        builder.append(timestamp_ms, record.key, record.value, record.headers)
        build = partial(
            builder.build, producer_id=FIRST_ID | self._node.rng.getrandbits(62), producer_epoch=0, base_sequence=0
        )
        batch = build()
        if len(batch) > MAX_BATCH_BYTES:
            # The record came in a compressed batch, and no topic accepts it uncompressed.
            batch = await run_in_cpu_thread(build, compression=Compression.GZIP)
        key = topic, partition
        lane = self._lanes.get(key)
        if lane is None or lane.refusal is not None:
            lane = self._lanes[key] = OrderedSender(self._way, THIS_BROKER, self._tasks)
        return AppendedOffset(lane.put(_OutgoingBatch(topic, partition, batch)))

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 1 << 20) -> Sequence[Record]:
        """Return records from `offset` on.

        They come from the leader: a follower may not know yet that a record is committed.
        """
        while True:
            try:
                reply = await self._node.leaders.call(ReadBatches(topic, partition, offset, max_bytes))
            except OttlaError as error:
                if error.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                    raise RecordGoneError(str(error)) from error
                raise
            where = f"{topic}-{partition}"
            found = await BatchUnpacker(reply.batches, offset, where).next()
            if found or not reply.batches:
                return found
            offset = reply.next_offset

    async def start(self, topic: str, partition: int) -> int:
        """Return the log start offset."""
        return (await self._node.leaders.call(GetOffsetRange(topic, partition))).start

    async def end(self, topic: str, partition: int) -> int:
        """Return the offset of the next record."""
        return (await self._node.leaders.call(GetOffsetRange(topic, partition))).end

    async def stable_end(self, topic: str, partition: int) -> int:
        """Return the last stable offset."""
        return (await self._node.leaders.call(GetOffsetRange(topic, partition, stable=True))).end

    def follow(self, topic: str, partition: int, start: int | None = None) -> NodeLogReader:
        """Return a reader that starts at an offset, or at the first record."""
        return NodeLogReader(self._node, topic, partition, start)

    async def delete_before(self, topic: str, partition: int, offset: int) -> None:
        """Delete the records before an offset."""
        await self._node.leaders.call(DeleteRecordsBefore(topic, partition, offset))

    def stop_senders(self) -> None:
        """Stop sending."""
        for lane in self._lanes.values():
            lane.stop_sending()
