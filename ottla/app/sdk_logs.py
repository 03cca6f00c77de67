"""Reads and writes partitions through the SDK's clients."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Generator, Mapping, Sequence
from typing import Any

from ottla.client.admin import Admin
from ottla.client.batches import Delivery
from ottla.client.cluster_view import ClusterView
from ottla.client.consumer import Consumer
from ottla.client.errors import BrokerError, RecordTooLargeError, raise_error
from ottla.client.fetching.partition_reader import Start
from ottla.client.fetching.single_fetch import fetch_once
from ottla.client.offsets import OffsetSpec, find_offsets
from ottla.client.producer import CompressionName, Producer
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.common.concurrency import wait_for_futures
from ottla.errors import ErrorCode
from ottla.records.record import Record
from ottla.retries.outage import Outage, is_outage
from ottla.retries.ports import NewRecord, RecordGoneError
from ottla.v1 import admin_pb2

FOLLOW_POLL_S = 1.0
FOLLOW_BUFFER_BYTES = 1 << 20
POLL_FAILURES_MAX = 3
"""After this many failed polls in a row, a new consumer is used."""


class _SentOffset:
    """Awaits a delivery and returns the record's offset."""

    def __init__(self, delivery: Delivery) -> None:
        self._delivery = delivery

    def __await__(self) -> Generator[Any, None, int]:
        return (yield from self._delivery.__await__()).offset


class SdkLogReader:
    """Follows one partition."""

    def __init__(self, logs: SdkLogs, topic_partition: TopicPartition, start: Start) -> None:
        self._logs = logs
        self.topic_partition = topic_partition
        self.next: Start = start
        """Where to continue."""
        self._records: deque[Record] = deque()
        self._arrived = asyncio.Event()
        self._error: BaseException | None = None

    def take(self, record: ConsumerRecord) -> None:
        """Add a record."""
        self._records.append(Record(*record[2:7]))
        self.next = record.offset + 1
        self._arrived.set()

    def fail(self, error: BaseException) -> None:
        """Let the next `read` raise an error."""
        self._error = error
        self._arrived.set()

    async def read(self) -> Sequence[Record]:
        """Wait for records and return them."""
        while not self._records:
            self._arrived.clear()
            if self._error is not None:
                raise self._error
            await self._arrived.wait()
        records, self._records = self._records, deque()
        return records

    def close(self) -> None:
        """Stop following the partition."""
        self._logs.forget(self)


class SdkLogs:
    """Reads and writes partitions. One consumer follows all partitions that have a reader."""

    def __init__(self, bootstrap: BootstrapOrConfig, admin: Admin) -> None:
        self._bootstrap = bootstrap
        self._compressing: Producer | None = None
        self._admin = admin
        self._view = ClusterView(bootstrap)
        self.config = self._view.config
        self._producer: Producer | None = None
        self._starting = asyncio.Lock()
        self._consumer = self._new_consumer()
        self._readers: dict[TopicPartition, SdkLogReader] = {}
        self._has_readers = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def _new_producer(self, compression: CompressionName = "none") -> Producer:
        # Callers wait for each record, so it should not wait for a larger batch.
        producer = Producer(self._bootstrap, linger_ms=0, compression=compression, keep_ottla_headers=True)
        # The retry log and the dead letters keep the trace context of their records.
        producer.is_traced = False
        # Readers would refuse a value that is stored under the name of a copy's topic.
        producer.stores_large_values = False
        return producer

    def _new_consumer(self) -> Consumer:
        consumer = Consumer(self._bootstrap, max_buffer_bytes=FOLLOW_BUFFER_BYTES, resolve_claim_checks=False)
        return consumer.with_placeholders()

    async def connect(self, *, will_write: bool = False) -> None:
        """Connect for all but `follow`. Only `send` and `will_write` need the right to write. Raises NoBrokerError."""
        # This fails sooner than a client that starts.
        await self._view.refresh([])
        if will_write:
            await self.producer()

    async def open(self) -> None:
        """Connect, and start the producer and the consumer. May be called again after it has raised an error."""
        await self.connect(will_write=True)
        self._consumer = self._new_consumer()
        try:
            await self._consumer.start()
        except BaseException:
            producer, self._producer = await self.producer(), None
            await producer.stop()
            raise
        # No task group: the task outlives this call, and gives its errors to the readers. `close` awaits it.
        self._task = asyncio.create_task(self._follow())  # noqa: TID251

    async def producer(self) -> Producer:
        """Return the producer. The first call starts it, which needs the right to write."""
        if self._producer is not None:
            return self._producer
        async with self._starting:
            self._producer = self._producer or await self._new_producer().start()
            return self._producer

    async def close(self) -> None:
        """Deliver pending records, and disconnect."""
        try:
            if self._task is not None:
                self._task.cancel()
                await wait_for_futures([self._task])
                await self._consumer.stop()
            if self._producer is not None:
                await self._producer.stop()
            if self._compressing is not None:
                await self._compressing.stop()
        finally:
            await self._view.close()

    async def send(self, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        """Queue a record for a partition; the result is its offset."""
        producer = await self.producer()
        try:
            return await _send(producer, topic, partition, record)
        except RecordTooLargeError:
            # The source may have it in a compressed batch, which is smaller.
            if self._compressing is None:
                self._compressing = await self._new_producer("zstd").start()
            return await _send(self._compressing, topic, partition, record)

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 1 << 20) -> Sequence[Record]:
        """Read records from an offset on."""
        try:
            return await fetch_once(self._view, TopicPartition(topic, partition), offset, max_bytes)
        except BrokerError as error:
            if error.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                raise RecordGoneError(str(error)) from error
            raise

    async def topic_id(self, topic: str) -> str:
        """Return a topic's id. Raises BrokerError if there is no such topic."""
        request = admin_pb2.GetMetadataRequest(topics=[topic])
        reply = await self._view.call(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout))
        raise_error(reply.topics[0])
        return reply.topics[0].topic_id

    async def start(self, topic: str, partition: int) -> int:
        """Return the first offset."""
        return await self._offset(topic, partition, OffsetSpec.EARLIEST)

    async def end(self, topic: str, partition: int) -> int:
        """Return the offset after the last record."""
        return await self._offset(topic, partition, OffsetSpec.LATEST)

    async def stable_end(self, topic: str, partition: int) -> int:
        """Return the last stable offset."""
        topic_partition = TopicPartition(topic, partition)
        return (await find_offsets(self._view, {topic_partition: OffsetSpec.LATEST}, "read_committed"))[
            topic_partition
        ].offset

    async def ends(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, int]:
        """Return the offsets after the last records of several partitions."""
        offsets = await find_offsets(self._view, dict.fromkeys(partitions, OffsetSpec.LATEST))
        return {topic_partition: offsets[topic_partition].offset for topic_partition in partitions}

    async def _offset(self, topic: str, partition: int, spec: OffsetSpec) -> int:
        topic_partition = TopicPartition(topic, partition)
        return (await find_offsets(self._view, {topic_partition: spec}))[topic_partition].offset

    def follow(self, topic: str, partition: int, start: int | None = None) -> SdkLogReader:
        """Return a reader for new records, from an offset on."""
        topic_partition = TopicPartition(topic, partition)
        reader = self._readers[topic_partition] = SdkLogReader(
            self, topic_partition, "earliest" if start is None else start
        )
        self._assign(reader.next)
        return reader

    def forget(self, reader: SdkLogReader) -> None:
        """Remove a closed reader."""
        if self._readers.get(reader.topic_partition) is reader:
            del self._readers[reader.topic_partition]
            self._assign()

    async def delete_before(self, topic: str, partition: int, offset: int) -> None:
        """Delete the records before an offset."""
        await self._admin.delete_records(topic, partition, offset)

    def _assign(self, start: Start = "earliest") -> None:
        self._consumer.assign(self._readers, start=start)
        if self._readers:
            self._has_readers.set()
        else:
            self._has_readers.clear()

    async def _follow(self) -> None:
        loop, outage, failures = asyncio.get_running_loop(), Outage("the retry logs cannot be read"), 0
        while True:
            await self._has_readers.wait()
            try:
                if failures == POLL_FAILURES_MAX:
                    await self._replace_consumer()
                # The last reader may have closed meanwhile.
                records = await self._consumer.poll(FOLLOW_POLL_S) if self._readers else []
                failures = 0
            except BaseException as error:
                if not is_outage(error):
                    for reader in self._readers.values():
                        reader.fail(error)
                    if isinstance(error, asyncio.CancelledError):
                        raise
                failures = min(failures + 1, POLL_FAILURES_MAX)
                await asyncio.sleep(outage.on_failure(error, loop.time()))
            else:
                for record in records:
                    follower = self._readers.get(TopicPartition(record.topic, record.partition))
                    if follower is not None:
                        follower.take(record)

    async def _replace_consumer(self) -> None:
        """Continue with a new consumer, because the old one may have stopped working."""
        await self._consumer.stop()
        self._consumer = self._new_consumer()
        for count, reader in enumerate(self._readers.values(), 1):
            self._consumer.assign(list(self._readers)[:count], start=reader.next)
        await self._consumer.start()


async def _send(producer: Producer, topic: str, partition: int, record: NewRecord) -> _SentOffset:
    key, value, headers, timestamp_ms, topic_id = record
    delivery = await producer.send(
        topic, value, key=key, partition=partition, headers=headers, timestamp_ms=timestamp_ms
    )
    if topic_id:
        delivery.batch.require_topic_id(topic_id)
    return _SentOffset(delivery)
