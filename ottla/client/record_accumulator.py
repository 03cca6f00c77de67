"""The way of a record from `send` into a batch: checks, metadata, buffer space and the choice of its partition."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence

from ottla.client.background import Background
from ottla.client.batches import Batch, Delivery
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.cluster_view import ClusterView
from ottla.client.delayed.due import DeliveryTime
from ottla.client.delayed.sender import DelayedSender, NewDelayed
from ottla.client.errors import (
    BufferFullError,
    ClientError,
    ClosedError,
    NoBrokerError,
    NoPartitionError,
    RecordTooLargeError,
)
from ottla.client.forks import process
from ottla.client.partitioner import StickyPartitioner
from ottla.client.record_limits import may_exceed, too_large
from ottla.client.records import BYTES, checked_headers_size, no_bytes
from ottla.client.sender import Sender, SenderSettings
from ottla.client.unreported_failures import UnreportedFailures
from ottla.common.backoff import Backoff
from ottla.common.clock import wall_ms
from ottla.common.wording import counted
from ottla.records.batch import HEADER_BYTES
from ottla.records.compression import Compression
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Header

METADATA_PAUSE_S = 0.05

OUTDATED = (NoPartitionError, RecordTooLargeError)
"""Errors that may be based on old metadata: the topic may have more partitions or a higher limit by now."""


class RecordAccumulator:
    """The base of `Producer` that puts records into the sender's queues, and limits their memory.

    The blocking producer and the outbox call these steps one by one. They are not meant for programs.
    """

    def __init__(
        self,
        view: ClusterView,
        settings: SenderSettings,
        *,
        buffer_memory: int,
        max_block_s: float,
        partitioner: Callable[[bytes, int], int],
        rng: random.Random,
    ) -> None:
        self._view = view
        self._background = Background("ottla producer", self._on_background_failure)
        self._batch_size = settings.batch_size
        self._partitioner = partitioner
        self.unreported = UnreportedFailures()
        self.buffer_memory = buffer_memory
        self.max_block_s = max_block_s
        self.used_memory = 0
        self._room = asyncio.Event()
        self._settled = asyncio.Event()
        self._closed = False
        self._is_uncompressed = settings.compression is Compression.NONE
        self._sender = Sender(view, settings, self._background, self._finished, self.unreported, rng)
        self._delayed = DelayedSender(view, self._background, self.unreported, settings.delivery_timeout_s)
        self._delayed.on_finished.add(self._finished)
        self._sticky = StickyPartitioner(self._sender, rng)
        self.values = ValueStore(view.config)
        """Internal: where large values are stored."""

    def largest_value(self, topic: str) -> int:
        """Internal: return the size in bytes that an uncompressed value of a known topic can have."""
        return max(self._view.topics[topic].max_message_bytes, self.values.max_bytes if self.values.url else 0)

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
            return await self.values.upload(topic, value, headers)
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
        """Queue a record without waiting.

        The caller has already waited for the topic (`partitions_for`) and for buffer space. Raises the same errors as
        `send`.

        Args:
            size: From `checked_size`.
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
                f"{topic} has {counted(len(view.leaders), 'partition')}, numbered from 0; there is no partition "
                f"{partition}"
            )
        limit = view.max_message_bytes
        if limit and self._is_uncompressed and size + HEADER_BYTES > limit:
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
            record = NewDelayed(topic, key, value, partition, headers, timestamp_ms, due)
            delivery = self._delayed.send(record, len(view.leaders))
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
        delivery, added_bytes, full = queue.append(
            asyncio.get_running_loop().time(),
            limit if 0 < limit < self._batch_size else self._batch_size,
            size,
            timestamp_ms if timestamp_ms is not None else wall_ms(),
            key,
            value,
            headers,
        )
        self.used_memory += added_bytes
        delivery.batch.memory += added_bytes
        if sticky:
            self._sticky.took(topic, added_bytes, full=full)
        if full or was_empty:
            self._sender.notify(queue)
        return delivery

    def knows(self, topic: str) -> bool:
        """Return whether the topic's metadata is known."""
        return topic in self._view.topics

    async def partitions_for(self, topic: str) -> int:
        """Return the number of partitions of a topic.

        Args:
            topic: The name of the topic.

        Raises:
            BrokerError: The topic does not exist.
        """
        if topic not in self._view.topics:
            await self.learn_of(topic)
        return len(self._view.topics[topic].leaders)

    async def learn_of(self, topic: str) -> None:
        """Update the metadata of a topic. Raises BrokerError if it does not exist, NoBrokerError."""
        # Every first record of a topic comes here.
        self._background.check_started()
        await self._retry_until_max_block(lambda: self._view.require(topic))

    async def _retry_until_max_block(self, attempt: Callable[[], Awaitable[object]]) -> None:
        await Backoff(METADATA_PAUSE_S).retry(attempt, self.max_block_s)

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

    def _on_background_failure(self, error: BaseException) -> None:
        self._abandon(ClientError(f"the producer stopped working: {error!r}"))
        self._settled.set()
        self._room.set()
