"""Batches of the producer: records of a partition, their order, and their futures."""

import asyncio
from collections import deque
from collections.abc import Generator, Sequence
from typing import Any, NamedTuple

from ottla.client.unreported_failures import UnreportedFailures
from ottla.common.concurrency import shielded
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, Header

# The maximum number of batches in flight per partition, which a broker's duplicate check remembers (KIP-98).
MAX_IN_FLIGHT = 5
SEQUENCE_WRAP = 2**31
EPOCH_MAX = 2**15 - 1
NO_TOPIC_ID = "00000000-0000-0000-0000-000000000000"
RECORD_OVERHEAD = 32
"""The maximum overhead of a record for lengths, time and offset, in bytes."""


class RecordMetadata(NamedTuple):
    """The position of a record."""

    topic: str
    partition: int
    offset: int
    """It is -1 with acks="none", and for a delayed record."""
    timestamp_ms: int
    """It is the broker's time if the topic uses LogAppendTime."""


class Batch:
    """Records of one partition that are sent together. Times are the event loop's, in seconds."""

    __slots__ = (
        "awaited", "base_offset", "builder", "cause", "created_s", "done", "error", "forgotten",
        "identity", "in_doubt", "log_append_time_ms", "memory", "number", "partition", "refused", "sequence", "topic",
        "topic_id", "unreported",
    )  # fmt: skip

    def __init__(self, topic: str, partition: int, created_s: float, unreported: UnreportedFailures) -> None:
        self.topic = topic
        self.topic_id = ""
        self.partition = partition
        self.created_s = created_s
        self.builder = BatchBuilder()
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        # The size that this batch occupies in the producer's buffer.
        self.memory = 0
        self.base_offset = -1
        self.log_append_time_ms = -1
        self.error: Exception | None = None
        # Whether any delivery's outcome was requested, and how many deliveries were discarded without a request.
        self.awaited = False
        self.forgotten = 0
        self.unreported = unreported
        # (producer id, epoch) and first sequence, assigned when the batch is first sent.
        self.identity: tuple[int, int] | None = None
        self.sequence = -1
        # How many batches of the partition got a sequence before this one.
        self.number = -1
        # Why the last attempt failed. `refused`: the broker rejected it while other batches of the queue were still in
        # flight.
        self.cause: Exception | None = None
        self.refused = False
        # Whether an attempt may have appended the batch, or may still do so. It then keeps its identity and sequence.
        self.in_doubt = False

    @property
    def size(self) -> int:
        """The uncompressed size in bytes."""
        return self.builder.size

    @property
    def count(self) -> int:
        """The number of records."""
        return self.builder.count

    def require_topic_id(self, topic_id: str) -> None:
        """Have the leader refuse the batch if the topic has another id. Call it before the batch is sent."""
        # No topic satisfies the records of a batch that require different ids.
        self.topic_id = topic_id if self.topic_id in ("", topic_id) else NO_TOPIC_ID

    def sealed(self, compression: Compression, *, transactional: bool = False) -> bytes:
        """Return the encoded batch, with its producer identity if it has one."""
        if self.identity is None:
            return self.builder.build(compression=compression)
        producer_id, epoch = self.identity
        return self.builder.build(
            producer_id=producer_id,
            producer_epoch=epoch,
            base_sequence=self.sequence,
            compression=compression,
            transactional=transactional,
        )

    def acknowledged(self, base_offset: int, log_append_time_ms: int) -> None:
        """Complete the batch after the broker's acknowledgement."""
        self.base_offset = base_offset
        self.log_append_time_ms = log_append_time_ms
        if not self.done.done():
            self.done.set_result(None)

    def failed(self, error: Exception) -> None:
        """Fail the batch permanently."""
        if self.done.done():
            return
        self.error = error
        self.done.set_exception(error)
        # `unreported` reports failures that nobody awaits; asyncio need not.
        self.done.exception()
        if self.forgotten and not self.awaited:
            self.unreported.add(self.forgotten, error)

    def forget(self) -> None:
        """Count a delivery that was discarded without a request for its outcome."""
        self.forgotten += 1
        if self.error is not None and not self.awaited:
            self.unreported.add(1, self.error)


class Delivery:
    """The future of a sent record: `await` returns its RecordMetadata or raises its error."""

    __slots__ = ("_index", "_is_observed", "_timestamp_ms", "batch")

    def __init__(self, batch: Batch, index: int, timestamp_ms: int) -> None:
        self.batch = batch
        self._is_observed = False
        self._index = index
        self._timestamp_ms = timestamp_ms

    def __del__(self) -> None:
        """Report the delivery as discarded: the program cannot know its outcome any more."""
        if not self._is_observed:
            self.batch.forget()

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        """Wait for the acknowledgement. Raises DeliveryTimeoutError, UnknownOutcomeError or the broker's error."""
        self._is_observed = self.batch.awaited = True
        if not self.batch.done.done():
            yield from shielded(self.batch.done).__await__()
        return self.result()

    def done(self) -> bool:
        """Return whether the outcome is known."""
        return self.batch.done.done()

    def result(self) -> RecordMetadata:
        """Return the outcome. Only when `done`."""
        self._is_observed = self.batch.awaited = True
        self.batch.done.result()
        batch = self.batch
        offset = batch.base_offset + self._index if batch.base_offset >= 0 else -1
        stamped = batch.log_append_time_ms
        return RecordMetadata(batch.topic, batch.partition, offset, stamped if stamped >= 0 else self._timestamp_ms)

    def exception(self) -> BaseException | None:
        """Return the error, or None after a successful delivery. Only when `done`."""
        self._is_observed = self.batch.awaited = True
        return self.batch.done.exception()


class PartitionQueue:
    """The batches of a partition, in order: `in_flight` were sent and not yet answered, `waiting` follow them."""

    def __init__(self, topic: str, partition: int, unreported: UnreportedFailures) -> None:
        self.topic = topic
        self.partition = partition
        self.unreported = unreported
        self.waiting: deque[Batch] = deque()
        self.in_flight: deque[Batch] = deque()
        self.identity: tuple[int, int] | None = None
        self.next_sequence = 0
        self._next_number = 0
        # After a failure, wait until this time, unless a newer leader epoch than sent_epoch becomes known.
        self.not_before_s = 0.0
        self.sent_epoch = -1
        self.failures = 0
        # Whether a new producer id is being requested.
        self.on_hold = False
        # Whether a batch with a sequence was given up, and no later one acknowledged. The leader may lack it.
        self.may_have_gap = False

    def append(
        self,
        now_s: float,
        batch_size: int,
        payload: int,
        timestamp_ms: int,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[Header],
    ) -> tuple[Delivery, int, bool]:
        """Add a record.

        Returns its future, the bytes that it occupies, and whether a batch became full. Batches stay below
        `batch_size`, unless a single record is larger.

        Args:
            payload: Its size in bytes.
        """
        batch = self.waiting[-1] if self.waiting else None
        closed = batch is not None and batch.builder.size + payload + RECORD_OVERHEAD > batch_size
        if batch is None or closed or batch.identity is not None:
            batch = Batch(self.topic, self.partition, now_s, self.unreported)
        builder = batch.builder
        before = builder.size if builder.count else 0
        index = builder.append(timestamp_ms, key, value, headers)
        if before == 0:
            # Queue the batch only now: if encoding fails, no empty batch must remain.
            self.waiting.append(batch)
        return Delivery(batch, index, timestamp_ms), builder.size - before, closed or builder.size >= batch_size

    def ready_at_s(self, linger_s: float, batch_size: int) -> float | None:
        """Return when the first waiting batch may be sent, or None if it must wait for a response."""
        if not self.waiting or self.on_hold or len(self.in_flight) >= MAX_IN_FLIGHT:
            return None
        if any(batch.refused or self.may_have_gap for batch in self.in_flight):
            return None
        first = self.waiting[0]
        if self.in_flight and self._would_leave_window(self.in_flight[0], first):
            return None
        lingers = first.identity is None and len(self.waiting) == 1 and first.size < batch_size
        return max(first.created_s + linger_s if lingers else 0.0, self.not_before_s)

    def _would_leave_window(self, oldest: Batch, batch: Batch) -> bool:
        """Return whether the broker would forget the oldest unresolved batch if it appended `batch`, so that it could
        not recognize a retry. The batches between the two count even if they are acknowledged.
        """
        number = self._next_number if batch.identity is None else batch.number
        return oldest.identity is not None and number - oldest.number >= MAX_IN_FLIGHT

    def take_batch(self) -> Batch:
        """Move the next batch from `waiting` to `in_flight`, and return it. Assigns its sequence if the producer is
        idempotent.
        """
        if self.may_have_gap and (identity := self.next_epoch) and not any(batch.in_doubt for batch in self.waiting):
            # The leader would report the gap only at a batch's second attempt. On a slow link, each batch may expire
            # before that, and leave a new gap.
            self.start_over(identity)
        batch = self.waiting.popleft()
        if batch.identity is None and self.identity is not None:
            batch.identity = self.identity
            batch.sequence, batch.number = self.next_sequence, self._next_number
            self._next_number += 1
            self.next_sequence = (self.next_sequence + batch.count) % SEQUENCE_WRAP
        batch.refused = False
        self.in_flight.append(batch)
        return batch

    @property
    def all_refused(self) -> bool:
        """Return whether all batches in flight were answered, and at least one was rejected."""
        return bool(self.in_flight) and all(batch.refused for batch in self.in_flight)

    def rewind(self) -> None:
        """Move all batches in flight back to the front of the queue, in order."""
        self.waiting.extendleft(reversed(self.in_flight))
        self.in_flight.clear()

    @property
    def next_epoch(self) -> tuple[int, int] | None:
        """The same producer id with the next epoch; None when a new id is needed."""
        if self.identity is None or self.identity[1] == EPOCH_MAX:
            return None
        return self.identity[0], self.identity[1] + 1

    def finished(self, batch: Batch) -> None:
        """Remove a batch that was delivered or has failed."""
        # A program that keeps a delivery keeps its batch, which must not keep the records.
        batch.builder.drop_records()
        if batch in self.in_flight:
            self.in_flight.remove(batch)
        elif batch in self.waiting:
            self.waiting.remove(batch)

    def start_over(self, identity: tuple[int, int]) -> None:
        """Continue with a new producer id: the waiting batches get new sequences, from 0."""
        assert not self.in_flight, "batches with the old identity are in flight"
        for batch in self.waiting:
            assert not batch.in_doubt, "a batch that may be in the log must not get another sequence"
            batch.identity = None
        self.identity = identity
        self.next_sequence = 0
        self.may_have_gap = False
