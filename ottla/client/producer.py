"""The producer: batches records, partitions by key like Kafka, and is idempotent by default."""

import asyncio
import random
from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial
from types import TracebackType
from typing import Literal, Self

from ottla.client.background import Background
from ottla.client.batches import Batch, Delivery, RecordMetadata
from ottla.client.channels import BrokerChannels, process_channels
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.cluster_view import ClusterView
from ottla.client.delayed.due import DeliveryTime
from ottla.client.delayed.sender import DelayedSender, NewDelayed
from ottla.client.errors import (
    BrokerError,
    BufferFullError,
    ClientError,
    ClosedError,
    NoBrokerError,
    NoPartitionError,
    RecordTooLargeError,
)
from ottla.client.forks import process
from ottla.client.partitioner import StickyPartitioner
from ottla.client.randomness import new_random
from ottla.client.record_limits import may_exceed, too_large
from ottla.client.records import BYTES, checked_headers_size, no_bytes
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.sender import Sender, SenderSettings
from ottla.client.tracing.context import RECEIVED, tracing
from ottla.client.transactions.coordinator_client import TransactionCoordinatorClient
from ottla.client.transactions.manager import TransactionManager
from ottla.client.transactions.transaction import GroupConsumer, Transaction, outside_transaction
from ottla.client.unreported_failures import UnreportedFailures
from ottla.common.clock import wall_ms
from ottla.common.durations import Duration
from ottla.records.batch import HEADER_BYTES
from ottla.records.compression import Compression
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Header
from ottla.v1 import log_pb2 as pb

CompressionName = Literal["none", "gzip", "snappy", "lz4", "zstd"]
METADATA_PAUSE_S = 0.05

OUTDATED = (NoPartitionError, RecordTooLargeError)
"""Errors that may be based on old metadata: the topic may have more partitions or a higher limit by now."""

_ACKS = {"all": pb.ACKS_ALL, "leader": pb.ACKS_LEADER, "none": pb.ACKS_NONE}
_CODECS = {each.name.lower(): each for each in Compression}


class Producer:
    """Sends records, by default with acknowledgement by all in-sync replicas.

    Use it as `async with Producer("host:port") as producer`, or call `start` and `stop`.
    """

    def __init__(
        self,
        bootstrap: BootstrapOrConfig = None,
        *,
        acks: Literal["all", "leader", "none"] = "all",
        idempotent: bool | None = None,
        transactional_id: str | None = None,
        transaction_timeout_ms: int = 60_000,
        compression: CompressionName = "none",
        linger_ms: float = 2,
        batch_size: int = 128 * 1024,
        buffer_memory: int = 64 * 1024 * 1024,
        max_block_s: float = 60,
        delivery_timeout_s: float = 120,
        request_timeout_s: float = 30,
        partitioner: Callable[[bytes, int], int] = partition_for_key,
        rng: random.Random | None = None,
    ) -> None:
        """`idempotent`: on by default with acks "all". `linger_ms`: how long to wait for a full batch. `batch_size`,
        `buffer_memory`: in bytes. `partitioner`: (key, number of partitions) -> partition. `transactional_id`: enables
        `transaction`, and fences earlier producers with this id. Raises ClientError for invalid settings.
        """
        _check_settings(acks, compression, idempotent, transactional_id)
        rng = rng or new_random()
        self._view = ClusterView(bootstrap)
        self._background = Background("ottla producer", self._died)
        self._batch_size = batch_size
        self._partitioner = partitioner
        self.unreported = UnreportedFailures()
        self.buffer_memory = buffer_memory
        self.max_block_s = max_block_s
        self.used_memory = 0
        self._room = asyncio.Event()
        self._settled = asyncio.Event()
        self._closed = False
        settings = SenderSettings(
            linger_s=linger_ms / 1000,
            batch_size=batch_size,
            max_request_size=1024 * 1024,
            delivery_timeout_s=delivery_timeout_s,
            request_timeout_s=min(request_timeout_s, delivery_timeout_s),
            compression=_CODECS[compression],
            acks=_ACKS[acks],
            idempotent=acks == "all" if idempotent is None else idempotent,
            transactional_id=transactional_id or "",
        )
        self._plain = settings.compression is Compression.NONE
        self._sender = Sender(self._view, settings, self._background, self._finished, self.unreported, rng)
        self._delayed = DelayedSender(self._view, self._background, self.unreported, delivery_timeout_s)
        self._delayed.on_finished.add(self._finished)
        self._sticky = StickyPartitioner(self._sender, rng)
        self._transactions: TransactionManager | None = None
        if transactional_id is not None:
            client = TransactionCoordinatorClient(
                self._view, transactional_id, transaction_timeout_ms, max_block_s, rng
            )
            self._transactions = TransactionManager(client, self._sender)
            # The commit reports failed records.
            self.unreported.end()
        self.is_traced = True
        """Whether `send` adds the current trace context."""
        self._values = ValueStore(self._view.config)
        self.stores_large_values = bool(self._values.url)
        """Whether `send` replaces a value that is too large for its topic with a claim check."""

    @property
    def channels(self) -> BrokerChannels | None:
        """Return what the producer is connected with."""
        return self._view.channels

    @property
    def idle(self) -> bool:
        """Return whether every record was delivered or has failed."""
        return self._sender.idle and self._delayed.idle

    async def start(self) -> Self:
        """Connect to the cluster. Raises NoBrokerError if no bootstrap address responds within `max_block_s`."""
        tracing.start()
        await self._background.start()
        process_channels.started(self)
        try:
            await self._until_answered(lambda: self._view.refresh([]))
            await self._until_answered(self._sender.start)
            if self._transactions is not None:
                await self._transactions.coordinator.init_producer()
        except BaseException:
            await self.stop()
            raise
        return self

    async def stop(self) -> None:
        """Deliver pending records within the delivery timeout, and close. Raises UndeliveredError, as `flush` does.

        If this is cancelled, undelivered records fail with ClosedError.
        """
        try:
            if not self._closed:
                await self.flush()
        finally:
            self._closed = True
            process_channels.stopped(self)
            await self._background.stop()
            # Otherwise tasks that await them would wait forever.
            self._abandon(ClosedError("this producer was stopped before the record was acknowledged"))
            await self._view.close_channels()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is not None:
            # The exception in the block is the cause; an error of `stop` must not replace it.
            self.unreported.end()
        await self.stop()

    def transaction(self, consumer: GroupConsumer | None = None) -> Transaction:
        """Return a transaction for `async with`. The end of the block commits; an exception or cancellation aborts.

        The transaction also commits the positions of `consumer`, after all records that it has returned. An abort
        rewinds the consumer, so that it returns them again.

        After TransactionAbortedError, run the transaction again. After ProducerFencedError or UnknownCommitError, close
        the producer. Any other error has aborted the transaction, and would occur again.
        """
        if self._transactions is None:
            raise ClientError("this producer has no transactions; create it with Producer(..., transactional_id=...)")
        return Transaction(self._transactions, None if consumer is None else consumer.group_session, self._prepare)

    async def send(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
        timestamp_ms: int | None = None,
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
    ) -> Delivery:
        """Queue a record and return its future. Waits only for the topic's metadata, for buffer space, and for the
        upload of a value that is too large for the topic, if `claim.check.url` is set.

        `deliver_at`, a time with a time zone, or `delay`, in seconds, a timedelta or text such as "5m": no consumer
        sees the record before then. Its future completes when the cluster has stored the record, with the offset -1.

        Raises BrokerError (unknown topic), BufferFullError, RecordTooLargeError, NoPartitionError, ClosedError,
        ClaimCheckError, and TypeError for anything but bytes. The record is then not queued; others are not affected.
        """
        if self._transactions is not None:
            raise outside_transaction(topic)
        due = DeliveryTime.of(deliver_at, delay)
        size = self.checked_size(key, value, headers)
        # This is `is_active` without a call.
        if self.is_traced and (tracing.spans is not None or RECEIVED.get()):
            headers = tracing.headers(topic, headers)
            size = self.checked_size(key, value, headers)
        if self.stores_large_values and self.may_be_too_large(topic, size):
            value, headers = await self.store_if_large(topic, key, value, headers)
            size = self.checked_size(key, value, headers)
        # Most records need not wait, and a coroutine for each of them would cost processor time.
        if topic in self._view.topics and self.used_memory < self.buffer_memory:
            try:
                self.check_fits(topic, partition, size)
            except OUTDATED:
                await self._wait_until_fits(topic, partition, size)
        else:
            await self._wait_until_fits(topic, partition, size)
        return self._append(topic, size, key, value, partition, headers, timestamp_ms, due)

    async def _prepare(
        self,
        topic: str,
        key: bytes | None,
        value: bytes | None,
        partition: int | None,
        headers: Sequence[Header],
        timestamp_ms: int | None,
    ) -> Callable[[], Delivery]:
        size = self.checked_size(key, value, headers)
        if self.is_traced and tracing.is_active:
            headers = tracing.headers(topic, headers)
            size = self.checked_size(key, value, headers)
        if self.stores_large_values and self.may_be_too_large(topic, size):
            value, headers = await self.store_if_large(topic, key, value, headers)
            size = self.checked_size(key, value, headers)
        await self._wait_until_fits(topic, partition, size)
        return partial(self._append, topic, size, key, value, partition, headers, timestamp_ms, None)

    def may_be_too_large(self, topic: str, size: int) -> bool:
        """Internal: return False if a record is known to fit into its topic."""
        view = self._view.topics.get(topic)
        return view is None or may_exceed(view.max_message_bytes, size)

    async def store_if_large(
        self, topic: str, key: bytes | None, value: bytes | None, headers: Sequence[Header]
    ) -> tuple[bytes | None, Sequence[Header]]:
        """Internal: return the value and headers to send, with a claim check if they need one. Raises like `send`."""
        await self.partitions_for(topic)
        if value and self.may_be_too_large(topic, self.checked_size(key, value, headers)):
            return await self._values.upload(topic, value, headers)
        return value, headers

    async def _wait_until_fits(self, topic: str, partition: int | None, size: int) -> None:
        if topic not in self._view.topics:
            await self.learn_of(topic)
        try:
            self.check_fits(topic, partition, size)
        except OUTDATED:
            await self.learn_of(topic)
            self.check_fits(topic, partition, size)
        if self.used_memory >= self.buffer_memory:
            await self._await_room()

    def send_now(
        self,
        topic: str,
        size: int,
        key: bytes | None,
        value: bytes | None,
        partition: int | None,
        headers: Sequence[Header],
        timestamp_ms: int | None,
        due: DeliveryTime | None,
    ) -> Delivery:
        """Queue a record without waiting. The caller has already waited for the topic (`partitions_for`) and for buffer
        space. size: from `checked_size`. Raises the same errors as `send`.
        """
        self._check_open()
        self.check_fits(topic, partition, size)
        return self._append(topic, size, key, value, partition, headers, timestamp_ms, due)

    def checked_size(self, key: bytes | None, value: bytes | None, headers: Sequence[Header]) -> int:
        """Return the size of a record in bytes. Raises TypeError, ForkedError, and ClosedError or the error that
        stopped the producer.
        """
        process.check()
        self._view.check_cluster()
        if not (value is None or isinstance(value, BYTES)):
            raise no_bytes("value", value)
        if not (key is None or isinstance(key, BYTES)):
            raise no_bytes("key", key)
        size = (len(value) if value else 0) + (len(key) if key else 0)
        if headers:
            size += checked_headers_size(headers)
        self._check_open()
        return size

    def _check_open(self) -> None:
        if self._closed:
            raise ClosedError("this producer was stopped")
        self._background.check()

    def check_fits(self, topic: str, partition: int | None, size: int) -> None:
        """Check a record against the last known state of the topic. Raises NoPartitionError, RecordTooLargeError, and
        ClientError if the topic was deleted.
        """
        view = self._view.topics.get(topic)
        if view is None:
            raise self._view.errors.get(topic) or NoBrokerError(f"topic {topic} was deleted")
        if partition is not None and not 0 <= partition < len(view.leaders):
            raise NoPartitionError(
                f"{topic} has partitions 0 to {len(view.leaders) - 1}; there is no partition {partition}"
            )
        limit = view.max_message_bytes
        if limit and self._plain and size + HEADER_BYTES > limit:
            raise too_large(topic, limit, size)

    def _append(
        self,
        topic: str,
        size: int,
        key: bytes | None,
        value: bytes | None,
        partition: int | None,
        headers: Sequence[Header],
        timestamp_ms: int | None,
        due: DeliveryTime | None,
    ) -> Delivery:
        view = self._view.topics[topic]
        if due is not None:
            if partition is None and key is not None and self._partitioner is not partition_for_key:
                partition = self._partitioner(key, len(view.leaders))
            delivery = self._delayed.send(NewDelayed(topic, key, value, partition, headers, timestamp_ms, due))
            self.used_memory += delivery.batch.memory
            return delivery
        sticky = partition is None and key is None
        if partition is None:
            if key is None:
                partition = self._sticky.partition(topic, view)
            else:
                partition = self._partitioner(key, len(view.leaders))
        limit = view.max_message_bytes
        queue = self._sender.queue(topic, partition)
        was_empty = not queue.waiting
        delivery, taken, full = queue.append(
            asyncio.get_running_loop().time(),
            min(self._batch_size, limit) if limit else self._batch_size,
            size,
            timestamp_ms if timestamp_ms is not None else wall_ms(),
            key,
            value,
            headers,
        )
        self.used_memory += taken
        delivery.batch.memory += taken
        if sticky:
            self._sticky.took(topic, taken, full=full)
        if full or was_empty:
            self._sender.notify(queue)
        return delivery

    async def send_and_wait(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
        timestamp_ms: int | None = None,
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
    ) -> RecordMetadata:
        """Send a record and wait for its acknowledgement."""
        delivery = await self.send(
            topic,
            value,
            key=key,
            partition=partition,
            headers=headers,
            timestamp_ms=timestamp_ms,
            deliver_at=deliver_at,
            delay=delay,
        )
        return await delivery

    async def flush(self) -> None:
        """Wait until every record sent so far is delivered or has failed.

        Raises UndeliveredError for failed records whose futures were discarded.
        """
        while not self.idle:
            self._background.check()
            self._settled.clear()
            await self._settled.wait()
        self.unreported.raise_failures()

    @property
    def trouble(self) -> Exception | None:
        """The reason why records are not being acknowledged, or None."""
        return self._sender.trouble

    def knows(self, topic: str) -> bool:
        """Return whether the topic's metadata is known."""
        return topic in self._view.topics

    async def partitions_for(self, topic: str) -> int:
        """Return the number of partitions of a topic. Raises BrokerError if the topic does not exist."""
        if topic not in self._view.topics:
            await self.learn_of(topic)
        return len(self._view.topics[topic].leaders)

    async def learn_of(self, topic: str) -> None:
        """Update the metadata of a topic. Raises BrokerError if it does not exist, NoBrokerError."""

        async def refresh() -> None:
            await self._view.refresh([topic])
            if topic not in self._view.topics:
                raise self._view.errors.get(topic) or NoBrokerError(f"the metadata of topic {topic} is not known yet")

        await self._until_answered(refresh)

    async def _until_answered(self, attempt: Callable[[], "asyncio.Future[None] | object"]) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self.max_block_s
        while True:
            try:
                await attempt()  # type: ignore[misc]
            except (NoBrokerError, BrokerError) as error:
                lasting = isinstance(error, BrokerError) and not error.retriable
                if lasting or loop.time() > deadline_s:
                    raise
                await asyncio.sleep(METADATA_PAUSE_S)
            else:
                return

    async def _await_room(self) -> None:
        try:
            async with asyncio.timeout(self.max_block_s):
                while self.used_memory >= self.buffer_memory:
                    self._room.clear()
                    await self._room.wait()
        except TimeoutError:
            raise self.buffer_full() from None

    def buffer_full(self) -> BufferFullError:
        """Return the error for a full buffer."""
        return BufferFullError(
            f"{self.used_memory} bytes await acknowledgement, and buffer_memory is {self.buffer_memory}: the program "
            f"sends records faster than the cluster accepts them"
        )

    def _finished(self, batch: Batch) -> None:
        self.used_memory -= batch.memory
        batch.memory = 0
        self._room.set()
        self._settled.set()

    def _abandon(self, error: Exception) -> None:
        self._sender.abandon(error)
        self._delayed.abandon(error)

    def _died(self, error: BaseException) -> None:
        self._abandon(ClientError(f"the producer stopped working: {error!r}"))
        self._settled.set()
        self._room.set()


def _check_settings(acks: str, compression: str, idempotent: bool | None, transactional_id: str | None) -> None:
    if acks not in _ACKS:
        raise ClientError(f"acks={acks!r} is invalid; use one of {', '.join(_ACKS)}")
    if compression not in _CODECS:
        raise ClientError(f"compression={compression!r} is invalid; use one of {', '.join(_CODECS)}")
    if idempotent and acks != "all":
        raise ClientError(f"an idempotent producer needs acks='all', not {acks!r}")
    if transactional_id is not None and (acks != "all" or idempotent is False):
        raise ClientError(f"transactions do not work with acks={acks!r} and idempotent={idempotent}; omit both")
