"""The producer: batches records, partitions by key like Kafka, and is idempotent by default."""

import random
from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial
from types import TracebackType
from typing import Literal, Self

from ottla.client.at_exit import EXIT_S, LastRecords, open_producers
from ottla.client.batches import Delivery, RecordMetadata
from ottla.client.channels import BrokerChannels, process_channels
from ottla.client.cluster_view import ClusterView
from ottla.client.delayed.due import DeliveryTime
from ottla.client.errors import ClientError, ClosedError
from ottla.client.randomness import new_random
from ottla.client.record_accumulator import OUTDATED, RecordAccumulator
from ottla.client.records import copied_parts
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.sender import SenderSettings
from ottla.client.tracing.context import RECEIVED, tracing
from ottla.client.transactions.coordinator_client import TransactionCoordinatorClient
from ottla.client.transactions.manager import TransactionManager
from ottla.client.transactions.transaction import GroupConsumer, Transaction, outside_transaction
from ottla.common.durations import Duration
from ottla.records.compression import Compression
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Header
from ottla.v1 import log_pb2 as pb

CompressionName = Literal["none", "gzip", "snappy", "lz4", "zstd"]
_ACKS = {"all": pb.ACKS_ALL, "leader": pb.ACKS_LEADER, "none": pb.ACKS_NONE}
_CODECS = {codec.name.lower(): codec for codec in Compression}


class Producer(RecordAccumulator):
    """Sends records, by default with acknowledgement by all in-sync replicas.

    Use it as `async with Producer("host:port") as producer`, or call `start` and `stop`. If the program or its
    `asyncio.run` ends without `stop`, the pending records get ten seconds, and standard error counts those that fail.

    Args:
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        acks: Who must have a record before it counts as delivered: all in-sync replicas, the leader, or nobody.
        idempotent: Whether brokers discard the duplicates of retries. It is on by default with acks "all".
        transactional_id: Enables `transaction`, and fences earlier producers with this id.
        transaction_timeout_ms: The coordinator aborts a transaction that is open for longer.
        compression: The codec for batches.
        linger_ms: How long a batch waits for more records. By default, an idle producer sends at once, and otherwise a
            batch waits up to 2 ms.
        batch_size: The size of a full batch, in bytes before compression.
        buffer_memory: The bytes of unacknowledged records at which `send` waits.
        max_block_s: How long a call waits for the cluster or for buffer space.
        delivery_timeout_s: How long a record is retried before its delivery fails.
        request_timeout_s: How long one request waits for its response.
        partitioner: Returns the partition for a key and the number of partitions. The default is Kafka's.
        keep_ottla_headers: Whether `send` keeps the outbox id and a request's expiry in forwarded headers. Set it only
            to relay records one to one: an inbox takes records with the same id for one message.
        rng: The source of random choices, for reproducible tests.

    Raises:
        ClientError: A setting is invalid.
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
        linger_ms: float | None = None,
        batch_size: int = 128 * 1024,
        buffer_memory: int = 64 * 1024 * 1024,
        max_block_s: float = 60,
        delivery_timeout_s: float = 120,
        request_timeout_s: float = 30,
        partitioner: Callable[[bytes, int], int] = partition_for_key,
        keep_ottla_headers: bool = False,
        rng: random.Random | None = None,
    ) -> None:
        _check_settings(acks, compression, idempotent, transactional_id)
        rng = rng or new_random()
        settings = SenderSettings(
            linger_s=None if linger_ms is None else linger_ms / 1000,
            batch_size=batch_size,
            max_request_size=1024 * 1024,
            delivery_timeout_s=delivery_timeout_s,
            request_timeout_s=min(request_timeout_s, delivery_timeout_s),
            compression=_CODECS[compression],
            acks=_ACKS[acks],
            idempotent=acks == "all" if idempotent is None else idempotent,
            transactional_id=transactional_id or "",
        )
        super().__init__(
            ClusterView(bootstrap),
            settings,
            buffer_memory=buffer_memory,
            max_block_s=max_block_s,
            partitioner=partitioner,
            rng=rng,
        )
        self._transactions: TransactionManager | None = None
        if transactional_id is not None:
            client = TransactionCoordinatorClient(
                self._view, transactional_id, transaction_timeout_ms, max_block_s, rng
            )
            self._transactions = TransactionManager(client, self._sender)
            # The commit reports failed records.
            self.unreported.end()
        self.last_records = LastRecords(self._sender, self._delayed, self.unreported, self._settled)
        """Internal: what is pending if the program ends without `stop`."""
        self.keep_ottla_headers = keep_ottla_headers
        """Internal: the argument."""
        self.is_traced = True
        """Whether `send` adds the current trace context."""
        self.stores_large_values = bool(self.values.url)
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
        """Connect to the cluster.

        Raises:
            NoBrokerError: No bootstrap address responds within `max_block_s`.
        """
        if self._background.is_running:
            return self
        tracing.start()
        await self._background.start()
        process_channels.started(self)
        try:
            await self._retry_until_max_block(lambda: self._view.refresh([]))
            await self._retry_until_max_block(self._sender.start)
            if self._transactions is not None:
                await self._transactions.coordinator.init_producer()
        except BaseException:
            await self.stop()
            raise
        self._background.on_cancelled = self._end_with_loop
        if self._view.uses_network:
            open_producers.add(self.last_records)
        return self

    async def stop(self) -> None:
        """Deliver pending records within the delivery timeout, and close.

        If this is cancelled, undelivered records fail with ClosedError.

        Raises:
            UndeliveredError: Records have failed whose futures were discarded.
        """
        try:
            if not self._closed:
                await self.flush()
        finally:
            self._mark_closed()
            await self._background.stop()
            # Otherwise tasks that await them would wait forever.
            self._abandon(ClosedError("this producer was stopped before the record was acknowledged"))
            await self._view.close()

    def _mark_closed(self) -> None:
        self._closed = True
        process_channels.stopped(self)
        open_producers.discard(self.last_records)

    async def _end_with_loop(self) -> None:
        """Deliver the pending records although the end of the event loop has cancelled the tasks that send them."""
        try:
            if not self.idle:
                self._sender.resume()
                self._delayed.resume()
            await self.last_records.send(EXIT_S)
        finally:
            self._mark_closed()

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

        After TransactionAbortedError, run the transaction again. After ProducerFencedError or UnknownCommitError, close
        the producer. Any other error has aborted the transaction, and would occur again.

        Args:
            consumer: The transaction also commits its positions, after all records that it has returned. An abort
                rewinds it, so that it returns them again.

        Raises:
            ClientError: The producer has no `transactional_id`, or the consumer no `group_id`.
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
        """Queue a record and return its future. Buffers such as a `bytearray` are copied, so they can be reused.

        This waits only for the topic's metadata, for buffer space, and for the upload of a value that is too large for
        the topic, if `claim.check.url` is set. After an error the record is not queued; others are not affected.

        Args:
            topic: The name of the topic.
            value: The value as bytes; None is a tombstone.
            key: Records with the same key go to the same partition, in order.
            partition: The partition, instead of the one that the key selects.
            headers: Pairs of a name and a value, which is bytes or None.
            timestamp_ms: The record's time in milliseconds since the epoch; by default now.
            deliver_at: A time with a time zone, before which no consumer gets the record.
            delay: The same as a duration: seconds, a timedelta, or text such as "5m".

        Returns:
            The record's future. That of a delayed record completes when the cluster has stored it, with the offset -1.

        Raises:
            BrokerError: The topic does not exist.
            NoPartitionError: The topic has no such partition.
            BufferFullError: The buffer was full for `max_block_s`.
            RecordTooLargeError: The record exceeds the topic's `max.message.bytes`.
            ClaimCheckError: A large value cannot be stored.
            ClosedError: The producer was stopped.
            TypeError: The key, the value or a header's value is not bytes.
        """
        if self._transactions is not None:
            raise outside_transaction(topic)
        due = DeliveryTime.of(deliver_at, delay)
        key, value, headers = copied_parts(key, value, headers, self.keep_ottla_headers)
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
        key, value, headers = copied_parts(key, value, headers, self.keep_ottla_headers)
        size = self.checked_size(key, value, headers)
        if self.is_traced and tracing.is_active:
            headers = tracing.headers(topic, headers)
            size = self.checked_size(key, value, headers)
        if self.stores_large_values and self.may_be_too_large(topic, size):
            value, headers = await self.store_if_large(topic, key, value, headers)
            size = self.checked_size(key, value, headers)
        await self._wait_until_fits(topic, partition, size)
        return partial(self._append, topic, size, key, value, partition, headers, timestamp_ms, None)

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
        """Send a record and wait for its acknowledgement. It also raises the errors of `send`.

        Args:
            topic: The name of the topic.
            value: The value as bytes; None is a tombstone.
            key: Records with the same key go to the same partition, in order.
            partition: The partition, instead of the one that the key selects.
            headers: Pairs of a name and a value, which is bytes or None.
            timestamp_ms: The record's time in milliseconds since the epoch; by default now.
            deliver_at: A time with a time zone, before which no consumer gets the record.
            delay: The same as a duration: seconds, a timedelta, or text such as "5m".

        Returns:
            The record's partition, offset and timestamp.

        Raises:
            DeliveryTimeoutError: There was no acknowledgement within `delivery_timeout_s`.
            UnknownOutcomeError: The record may or may not be in the log.
        """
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

        Raises:
            UndeliveredError: Records have failed whose futures were discarded.
        """
        with self._sender.flushing():
            while not self.idle:
                self._background.check()
                self._settled.clear()
                await self._settled.wait()
        self.unreported.raise_failures()

    @property
    def trouble(self) -> Exception | None:
        """The reason why records are not being acknowledged, or None."""
        return self._sender.trouble


def _check_settings(acks: str, compression: str, idempotent: bool | None, transactional_id: str | None) -> None:
    if acks not in _ACKS:
        raise ClientError(f"acks={acks!r} is invalid; use one of {', '.join(_ACKS)}")
    if compression not in _CODECS:
        raise ClientError(f"compression={compression!r} is invalid; use one of {', '.join(_CODECS)}")
    if idempotent and acks != "all":
        raise ClientError(f"an idempotent producer needs acks='all', not {acks!r}")
    if transactional_id is not None and (acks != "all" or idempotent is False):
        raise ClientError(f"transactions do not work with acks={acks!r} and idempotent={idempotent}; omit both")
