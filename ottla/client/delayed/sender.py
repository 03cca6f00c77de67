"""Sends delayed records, which any node accepts and the cluster stores until they are due."""

import asyncio
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple
from uuid import uuid4

import grpc
import grpc.aio
from google.protobuf.timestamp_pb2 import Timestamp

from ottla.client.background import Background
from ottla.client.batches import Batch, Delivery
from ottla.client.cluster_view import ClusterView
from ottla.client.delayed.due import DeliveryTime
from ottla.client.errors import (
    UNREACHABLE,
    BrokerError,
    ClientError,
    NoBrokerError,
    UnknownOutcomeError,
    is_refusal,
    plain_reason,
)
from ottla.client.pushback import pushback_s
from ottla.client.unreported_failures import UnreportedFailures
from ottla.common.callbacks import Callbacks
from ottla.common.clock import wall_ms
from ottla.common.concurrency import run_to_their_ends
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Header
from ottla.v1 import log_pb2, messaging_pb2_grpc
from ottla.v1 import messaging_pb2 as pb

MAX_IN_FLIGHT = 100
"""The maximum number of pending requests."""
MAX_IN_FLIGHT_WITHOUT_KEY = 20
LANES = 64
"""The keys of a topic share about this many queues. Records with different times need a request each."""
REQUEST_RECORDS = 100
REQUEST_BYTES = 64 << 10
ATTEMPT_S = 5.0
RETRY_S = 0.05
DELAY_MS_MAX = 2**31 - 1
"""Longer delays are sent as a time."""
MAYBE_STORED = (*UNREACHABLE, grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN)
"""After these statuses, the records must not be sent under another request id."""
TASK_BYTES = 4000
"""The overhead of a record in memory until it is acknowledged."""


class NewDelayed(NamedTuple):
    """A delayed record with the arguments of `Producer.send`."""

    topic: str
    key: bytes | None
    value: bytes | None
    partition: int | None
    headers: Sequence[Header]
    timestamp_ms: int | None
    due: DeliveryTime


class _Sent(NamedTuple):
    record: NewDelayed
    batch: Batch
    key_partition: int | None

    def goes_with(self, first: _Sent) -> bool:
        """Return whether both records fit into one request. It has one time, and only for a single partition does a
        refusal mean that nothing was stored.
        """
        record, other = self.record, first.record
        return (record.due, record.partition, self.key_partition) == (other.due, other.partition, first.key_partition)


_LaneId = tuple[str, int | None]
"""A topic, and a number that follows from the key."""


class _Lane:
    """Holds the records of some keys of a topic that wait to be sent, and counts their requests in flight."""

    def __init__(self, max_in_flight: int) -> None:
        self.waiting: deque[_Sent] = deque()
        self.max_in_flight = max_in_flight
        self.in_flight = 0


class DelayedSender:
    """Retries requests until the cluster has stored the records. The requests of a lane are sent one at a time, to
    keep the order of each key.
    """

    def __init__(
        self, view: ClusterView, background: Background, unreported: UnreportedFailures, delivery_timeout_s: float
    ) -> None:
        self._view = view
        self._background = background
        self.on_finished = Callbacks[Batch]()
        """Called when a record was delivered or has failed."""
        self._unreported = unreported
        self._delivery_timeout_s = delivery_timeout_s
        self._sending = asyncio.Semaphore(MAX_IN_FLIGHT)
        self._pending: set[Batch] = set()
        self._queues: dict[_LaneId, _Lane] = {}
        self._lane_counts: dict[str, int] = {}
        """By topic: a multiple of its partitions at its first record. It stays, so that a key keeps its lane."""
        self._interrupted: list[tuple[Sequence[_Sent], pb.PublishRequest]] = []
        """The requests whose tasks were cancelled."""

    @property
    def idle(self) -> bool:
        """Return whether all records were delivered or have failed."""
        return not self._pending

    @property
    def batches(self) -> list[Batch]:
        """One for each record that is not delivered yet."""
        return list(self._pending)

    def resume(self) -> None:
        """Continue after all tasks were cancelled."""
        workers = [(key, queue) for key, queue in self._queues.items() for _ in range(queue.in_flight)]

        async def repeat(together: Sequence[_Sent], request: pb.PublishRequest) -> None:
            try:
                await self._publish(together, request)
            except ClientError as error:
                for sent in together:
                    self._failed(sent.batch, error)

        async def repeat_and_continue() -> None:
            await run_to_their_ends([repeat(*interrupted) for interrupted in self._interrupted])
            for key, queue in workers:
                self._background.spawn(self._deliver_all(key, queue))

        self._background.spawn(repeat_and_continue())

    def send(self, record: NewDelayed, partitions: int) -> Delivery:
        """Send a record. Its delivery returns the partition, with the offset -1."""
        now_s = asyncio.get_running_loop().time()
        batch = Batch(record.topic, -1, now_s, self._unreported)
        stamp_ms = record.timestamp_ms
        if stamp_ms is None:
            stamp_ms = record.due.wall_ms(wall_ms())
        batch.builder.append(stamp_ms, record.key, record.value, record.headers)
        batch.memory = batch.size + TASK_BYTES
        self._pending.add(batch)
        lane = key_partition = None
        if record.key is not None:
            lanes = self._lane_counts.setdefault(record.topic, partitions * max(LANES // partitions, 1))
            lane, key_partition = partition_for_key(record.key, lanes), partition_for_key(record.key, partitions)
        key = record.topic, lane
        queue = self._queues.get(key)
        if queue is None:
            queue = self._queues[key] = _Lane(1 if record.key is not None else MAX_IN_FLIGHT_WITHOUT_KEY)
        queue.waiting.append(_Sent(record, batch, key_partition))
        if queue.in_flight < queue.max_in_flight:
            queue.in_flight += 1
            self._background.spawn(self._deliver_all(key, queue))
        return Delivery(batch, 0, stamp_ms)

    def abandon(self, error: Exception) -> None:
        """Fail all records that are not delivered yet."""
        for batch in tuple(self._pending):
            batch.failed(error)
            self._forget(batch)

    def _forget(self, batch: Batch) -> None:
        batch.builder.drop_records()
        self._pending.discard(batch)
        self.on_finished.run(batch)

    async def _deliver_all(self, key: _LaneId, queue: _Lane) -> None:
        while queue.waiting:
            async with self._sending:
                if queue.waiting:
                    await self._deliver(queue.waiting)
        queue.in_flight -= 1
        if not queue.in_flight:
            del self._queues[key]

    async def _deliver(self, waiting: deque[_Sent]) -> None:
        """Send the first records that fit into one request."""
        together = [waiting.popleft()]
        batch = together[0].batch
        size = batch.size
        while waiting and len(together) < REQUEST_RECORDS and waiting[0].goes_with(together[0]):
            size += waiting[0].batch.size
            if size > REQUEST_BYTES:
                break
            together.append(waiting.popleft())
        try:
            await self._publish(together)
        except BrokerError as error:
            if len(together) == 1:
                self._failed(batch, error)
                return
            # A single record may be invalid, or the request may be too large for the topic.
            for sent in together:
                await self._deliver_alone(sent)
        except ClientError as error:
            for sent in together:
                self._failed(sent.batch, error)

    async def _deliver_alone(self, sent: _Sent) -> None:
        try:
            await self._publish([sent])
        except ClientError as error:
            self._failed(sent.batch, error)

    def _failed(self, batch: Batch, error: ClientError) -> None:
        batch.failed(error)
        self._forget(batch)

    async def _publish(self, together: Sequence[_Sent], interrupted: pb.PublishRequest | None = None) -> None:
        """Retry a request until it succeeds. Raises UnknownOutcomeError, and BrokerError if nothing was stored."""
        request = interrupted or _request_of(together)
        try:
            await self._retry(together, request, in_doubt=interrupted is not None)
        except asyncio.CancelledError:
            self._interrupted.append((together, request))
            raise

    async def _retry(self, together: Sequence[_Sent], request: pb.PublishRequest, *, in_doubt: bool) -> None:
        loop = asyncio.get_running_loop()
        first, since_s = together[0].record, together[0].batch.created_s

        async def attempt(stub: messaging_pb2_grpc.MessagingServiceAsyncStub, timeout_s: float) -> pb.PublishResponse:
            nonlocal in_doubt
            try:
                return await stub.Publish(request, timeout=timeout_s)
            except grpc.aio.AioRpcError as error:
                in_doubt |= may_be_stored(error)
                raise

        while True:
            try:
                response = await self._view.ask_messaging(attempt, timeout_s=ATTEMPT_S)
                break
            except grpc.aio.AioRpcError as error:
                refusal = BrokerError.of_call(error)
                if in_doubt:
                    raise UnknownOutcomeError(
                        f"a delayed record for {first.topic} may or may not be stored: {refusal}"
                    ) from error
                raise refusal from error
            except NoBrokerError as error:
                cause = error
            if loop.time() - since_s > self._delivery_timeout_s:
                raise UnknownOutcomeError(
                    f"a delayed record for {first.topic} was not acknowledged within {self._delivery_timeout_s:g} s; "
                    f"it may have been stored: {cause}"
                ) from cause
            await asyncio.sleep(RETRY_S)
        for (_, batch, _), published in zip(together, response.records, strict=True):
            batch.partition = published.partition
            batch.acknowledged(published.offset, -1)
            self._forget(batch)


def may_be_stored(error: grpc.aio.AioRpcError) -> bool:
    """Return whether a failed attempt to publish may have stored its records, or may still do so."""
    # A node's own message may tell of a connection that another node has refused.
    is_unread = (plain_reason(error) == "connection refused" and not is_refusal(error)) or pushback_s(error) > 0
    return error.code() in MAYBE_STORED and not is_unread


def _request_of(together: Sequence[_Sent]) -> pb.PublishRequest:
    first = together[0].record
    records = [plain_record(each.key, each.value, each.headers, each.timestamp_ms) for each, _, _ in together]
    request = pb.PublishRequest(topic=first.topic, records=records, request_id=uuid4().hex, partition=first.partition)
    set_due(request, first.due)
    return request


def plain_record(
    key: bytes | None, value: bytes | None, headers: Sequence[Header], timestamp_ms: int | None = None
) -> log_pb2.Record:
    """Return a record for the messaging API."""
    return log_pb2.Record(
        key=key,
        value=value,
        headers=[log_pb2.Header(key=name, value=data) for name, data in headers],
        timestamp_ms=timestamp_ms or 0,
    )


def set_due(request: pb.PublishRequest, due: DeliveryTime) -> None:
    """Set the delay or time. A delay is measured by the node's clock, which may be more accurate."""
    if due.delay_s is not None and due.delay_s * 1000 <= DELAY_MS_MAX:
        request.delay_ms = int(due.delay_s * 1000)
        return
    seconds, ms = divmod(due.wall_ms(wall_ms()), 1000)
    request.deliver_at.CopyFrom(Timestamp(seconds=seconds, nanos=ms * 1_000_000))
