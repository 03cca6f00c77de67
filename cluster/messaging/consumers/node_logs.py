"""Gives dispatchers access to all partitions of the cluster."""

import asyncio
from collections.abc import Awaitable, Callable, Generator, Sequence
from functools import partial
from typing import Any, NamedTuple
from uuid import UUID

from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.node_log_reader import NodeLogReader
from ottla.cluster.messaging.log_access.batch_unpacker import BatchUnpacker
from ottla.cluster.messaging.log_access.lost_records import LostRecords
from ottla.cluster.messaging.log_access.partition_leader_client import DeleteRecordsBefore, GetOffsetRange, ReadBatches
from ottla.cluster.messaging.publishing.rounds import MAX_WAIT_S, Outcome, PublishOrder
from ottla.cluster.security.caller import THIS_BROKER
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.common.rounds import SMALL_SHARE, yield_to_loop
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, Record
from ottla.retries.ports import NewRecord, RecordGoneError
from ottla.storage.log_config import MAX_BATCH_BYTES
from ottla.storage.producers.request_ids import FIRST_ID

SHARED_BATCH_BYTES = 16 << 10
"""Small records share batches up to this size. All replicas remember each batch's request id for minutes, so with a
batch for each record, a storm of nacks would fill their memory."""
RETRY_LOG_READ_BYTES = 32 << 10
"""A node may load hundreds of retry logs at once, and their decoded records take five times as much memory."""


class _Destination(NamedTuple):
    """What the records of one batch have in common. A task that is cancelled also cancels the wait for its batch."""

    topic: str
    partition: int
    topic_id: str
    sender: asyncio.Task[Any] | None


class _Batch:
    """Records that are appended together. `outcome` is set once they are sent."""

    def __init__(self, destination: _Destination, order: PublishOrder) -> None:
        self.destination = destination
        self.order = order
        self.outcome: Outcome | None = None


class _OpenBatch(NamedTuple):
    batch: _Batch
    builder: BatchBuilder


class _AppendedOffset:
    """An awaitable for the offset of a record, which raises its error. Unlike a coroutine, it need not be awaited."""

    __slots__ = ("_batch", "_flush", "_index")

    def __init__(self, batch: _Batch, index: int, flush: Callable[[], None]) -> None:
        self._batch = batch
        self._index = index
        self._flush = flush

    def __await__(self) -> Generator[Any, None, int]:
        if self._batch.outcome is None:
            self._flush()
        assert self._batch.outcome is not None, "only the open batch has no outcome"
        result = yield from self._batch.outcome.__await__()
        if isinstance(result, OttlaError):
            raise result
        return result + self._index


class NodeLogs:
    """Reads and writes any partition; implements `Logs`. Each client has its own instance."""

    def __init__(self, dependencies: ConsumerDependencies, lost: LostRecords | None = None) -> None:
        """With `lost`, a read of lost records waits instead of failing."""
        self._lost = lost
        self._node = dependencies
        self._orders: dict[tuple[str, int], PublishOrder] = {}
        """Keeps the batches of each partition in order. After an error, the next batch begins a new one."""
        self._open: _OpenBatch | None = None
        """The batch that still accepts records, until its sender yields to the event loop."""

    async def send(self, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        """Begin to append a record. The returned awaitable gives its offset."""
        destination = _Destination(topic, partition, record.topic_id, asyncio.current_task())
        size = _size_of(record)
        if self._open is not None and self._open.builder.size + size > SHARED_BATCH_BYTES:
            self._flush()
            # Hundreds of partitions may each have hundreds of records to write.
            await yield_to_loop()
        if self._open is not None and self._open.batch.destination != destination:
            self._flush()
        batch, builder = self._open or (_Batch(destination, self._order(topic, partition)), BatchBuilder())
        timestamp_ms = self._node.clock.wall_ms() if record.timestamp_ms is None else record.timestamp_ms
        index = builder.append(timestamp_ms, record.key, record.value, record.headers)
        if builder.size > MAX_BATCH_BYTES:
            # The record came in a compressed batch, and no topic accepts it uncompressed.
            self._submit(batch, await run_in_cpu_thread(self._encoder(builder), compression=Compression.GZIP))
        elif self._open is None:
            self._open = _OpenBatch(batch, builder)
            asyncio.get_running_loop().call_soon(self._flush)
        return _AppendedOffset(batch, index, self._flush)

    def _order(self, topic: str, partition: int) -> PublishOrder:
        order = self._orders.get((topic, partition))
        if order is None or order.error is not None:
            order = self._orders[topic, partition] = PublishOrder()
        return order

    def _flush(self) -> None:
        if self._open is not None:
            (batch, builder), self._open = self._open, None
            self._submit(batch, self._encoder(builder)())

    def _encoder(self, builder: BatchBuilder) -> Callable[..., bytes]:
        request_id = FIRST_ID | self._node.rng.getrandbits(62)
        return partial(builder.build, producer_id=request_id, producer_epoch=0, base_sequence=0)

    def _submit(self, batch: _Batch, data: bytes) -> None:
        topic, partition, topic_id, _ = batch.destination
        batch.outcome = self._node.publish.submit(
            THIS_BROKER, topic, partition, data, MAX_WAIT_S, batch.order, topic_id
        )

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 1 << 20) -> Sequence[Record]:
        """Return records from `offset` on.

        They come from the leader: a follower may not know yet that a record is committed.
        """
        while True:
            # A cached log on this node answers at once, and hundreds of partitions may have retries that are due.
            await yield_to_loop(SMALL_SHARE)
            if self._lost is not None:
                await self._lost.until_readable(topic, partition, offset)
            try:
                reply = await self._node.leaders.call(ReadBatches(topic, partition, offset, max_bytes))
            except OttlaError as error:
                if error.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                    raise RecordGoneError(str(error)) from error
                raise
            partition_name = f"{topic}-{partition}"
            records = await BatchUnpacker(reply.batches, offset, partition_name).next()
            if records or not reply.batches:
                return records
            offset = reply.next_offset

    async def topic_id(self, topic: str) -> str:
        """Return a topic's id. Raises UnknownTopicError."""
        topic_image = self._node.metadata_view.image.topics_by_name.get(topic)
        if topic_image is None:
            raise UnknownTopicError(f"there is no topic {topic!r} any more")
        return str(topic_image.topic_id)

    async def start(self, topic: str, partition: int) -> int:
        """Return the log start offset."""
        return (await self._node.leaders.call(GetOffsetRange(topic, partition))).start

    async def end(self, topic: str, partition: int) -> int:
        """Return the offset of the next record."""
        return (await self._node.leaders.call(GetOffsetRange(topic, partition))).end

    async def offset_range(self, topic: str, partition: int, closed_at: int = -1) -> tuple[int, int]:
        """Return `start` and `end` with one request. `closed_at` is as in `GetOffsetRange`."""
        answer = await self._node.leaders.call(GetOffsetRange(topic, partition, closed_at=closed_at))
        return answer.start, answer.end

    def follow(self, topic: str, partition: int, start: int | None = None) -> NodeLogReader:
        """Return a reader for a retry log that starts at an offset, or at the first record."""
        return NodeLogReader(self._node, topic, partition, start, self._lost, RETRY_LOG_READ_BYTES)

    def follow_source(
        self, topic: str, topic_id: UUID, partition: int, start: int, on_deleted: Callable[[range], None]
    ) -> NodeLogReader:
        """Return a reader for a partition that a group consumes."""
        return NodeLogReader(self._node, topic, partition, start, self._lost, topic_id=topic_id, on_deleted=on_deleted)

    async def delete_before(self, topic: str, partition: int, offset: int) -> None:
        """Delete the records before an offset."""
        await self._node.leaders.call(DeleteRecordsBefore(topic, partition, offset))

    def stop_senders(self) -> None:
        """Stop sending."""
        for order in self._orders.values():
            order.stop_sending()


def _size_of(record: NewRecord) -> int:
    headers = sum(len(name) + len(value or b"") for name, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers
