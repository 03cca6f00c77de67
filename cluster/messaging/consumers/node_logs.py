"""Gives dispatchers access to all partitions of the cluster."""

from collections.abc import Awaitable, Generator, Sequence
from functools import partial
from typing import Any

from ottla.cluster.messaging.consumers.batch_unpacker import BatchUnpacker
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.lost_records import LostRecords
from ottla.cluster.messaging.consumers.node_log_reader import NodeLogReader
from ottla.cluster.messaging.consumers.partition_leader_client import DeleteRecordsBefore, GetOffsetRange, ReadBatches
from ottla.cluster.messaging.publishing.rounds import MAX_WAIT_S, Outcome, PublishOrder
from ottla.cluster.security.caller import THIS_BROKER
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, Record
from ottla.retries.ports import NewRecord, RecordGoneError
from ottla.storage.log_config import MAX_BATCH_BYTES
from ottla.storage.producers.request_ids import FIRST_ID


class _AppendedOffset:
    """An awaitable for the offset of a batch, which raises its error. Unlike a coroutine, it need not be awaited."""

    def __init__(self, outcome: Outcome) -> None:
        self._outcome = outcome

    def __await__(self) -> Generator[Any, None, int]:
        result = yield from self._outcome.__await__()
        if isinstance(result, OttlaError):
            raise result
        return result


class NodeLogs:
    """Reads and writes any partition; implements `Logs`. Each client has its own instance."""

    def __init__(self, dependencies: ConsumerDependencies, lost: LostRecords | None = None) -> None:
        """With `lost`, a read of lost records waits instead of failing."""
        self._lost = lost
        self._node = dependencies
        self._orders: dict[tuple[str, int], PublishOrder] = {}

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
        order = self._orders.get((topic, partition))
        if order is None or order.error is not None:
            order = self._orders[topic, partition] = PublishOrder()
        return _AppendedOffset(
            self._node.publish.submit(THIS_BROKER, topic, partition, batch, MAX_WAIT_S, order, record.topic_id)
        )

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 1 << 20) -> Sequence[Record]:
        """Return records from `offset` on.

        They come from the leader: a follower may not know yet that a record is committed.
        """
        while True:
            if self._lost is not None:
                await self._lost.until_readable(topic, partition, offset)
            try:
                reply = await self._node.leaders.call(ReadBatches(topic, partition, offset, max_bytes))
            except OttlaError as error:
                if error.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                    raise RecordGoneError(str(error)) from error
                raise
            where = f"{topic}-{partition}"
            records = await BatchUnpacker(reply.batches, offset, where).next()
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

    async def stable_end(self, topic: str, partition: int) -> int:
        """Return the last stable offset."""
        return (await self._node.leaders.call(GetOffsetRange(topic, partition, stable=True))).end

    def follow(self, topic: str, partition: int, start: int | None = None) -> NodeLogReader:
        """Return a reader that starts at an offset, or at the first record."""
        return NodeLogReader(self._node, topic, partition, start, self._lost)

    async def delete_before(self, topic: str, partition: int, offset: int) -> None:
        """Delete the records before an offset."""
        await self._node.leaders.call(DeleteRecordsBefore(topic, partition, offset))

    def stop_senders(self) -> None:
        """Stop sending."""
        for order in self._orders.values():
            order.stop_sending()
