"""Sends batches to partition leaders, and retries them after a failover, in order and exactly once.

A batch gets its sequence number when it is first sent, and keeps it in retries, so that the broker can detect
duplicates (KIP-98). A partition moves to the next producer epoch only when the broker lacks earlier batches, or when
they were given up (KIP-360). The broker then refuses late arrivals from an earlier epoch. A batch that may be in the
log is never sent in the next epoch: it fails with UnknownOutcomeError. In a transaction only the coordinator changes
the epoch, so such a gap fails the transaction.
"""

import asyncio
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import grpc.aio
import msgspec

from ottla.client.background import Background
from ottla.client.batches import Batch, PartitionQueue
from ottla.client.broker_link import BrokerLink, InFlightBatch, InFlightRequest
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import (
    AuthenticationError,
    BrokerError,
    ClientError,
    DeliveryTimeoutError,
    NoBrokerError,
    UnknownOutcomeError,
    is_refusal,
)
from ottla.client.liveness.standby_logins import keep_standby_logins
from ottla.client.unreported_failures import UnreportedFailures
from ottla.common.backoff import Backoff
from ottla.common.wording import counted
from ottla.errors import ErrorCode
from ottla.records.compression import Compression
from ottla.v1 import log_pb2 as pb

# After this time without a response, check whether the partition has a new leader.
STALL_S = 0.5
REFRESH_PAUSE_S = 0.005
REFRESH_PAUSE_MAX_S = 0.25
RETRY_PAUSE_S = 0.02
RETRY_PAUSE_MAX_S = 0.5
TRANSACTION_PAUSE_S = 0.005
TICK_S = 0.1
BUSY_LINGER_S = 0.002
NO_ANSWER = (NoBrokerError, AuthenticationError, grpc.aio.AioRpcError)
"""Transient errors of a node, of a proxy in front of it, or of a token that is being renewed. They are retried until
the delivery timeout.
"""

_NEW_IDENTITY_NEEDED = {
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.INVALID_PRODUCER_EPOCH,
}
_MAYBE_APPENDED = {
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.KAFKA_STORAGE_ERROR,
}
"""A broker also answers with these codes after it has appended a batch."""


class SenderSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The producer's settings for sending. Sizes are in bytes before compression, times in seconds."""

    linger_s: float | None
    """None: only while requests are unanswered, so that a lone record never waits, and a stream still fills batches."""
    batch_size: int
    max_request_size: int
    delivery_timeout_s: float
    request_timeout_s: float
    compression: Compression
    acks: pb.Acks.ValueType
    idempotent: bool
    transactional_id: str = ""


class Sender:
    """Sends batches to partition leaders in order, and retries those that are not acknowledged.

    `finished` is called for every batch that was acknowledged or has failed, so that its memory can be reused.
    """

    def __init__(
        self,
        view: ClusterView,
        settings: SenderSettings,
        background: Background,
        finished: Callable[[Batch], None],
        unreported: UnreportedFailures,
        rng: random.Random,
    ) -> None:
        self._view = view
        self._unreported = unreported
        self._settings = settings
        self._background = background
        self._finished = finished
        self._rng = rng
        self._queues: dict[tuple[str, int], PartitionQueue] = {}
        self._busy: dict[PartitionQueue, None] = {}
        self._links: dict[int, BrokerLink] = {}
        self._wake = asyncio.Event()
        self._stale = asyncio.Event()
        self._identity: tuple[int, int] | None = None
        self._open_flushes = 0
        self._settled = asyncio.Event()
        self.failure: Exception | None = None
        """The error of the first batch that has failed since `begin_transaction`."""
        self.obstacle: Exception | None = None
        """The last error since then after which a batch was sent again."""

    def begin_transaction(self, producer_id: int, epoch: int) -> None:
        """Send with a new epoch, and with new queues, which late responses of earlier transactions do not affect."""
        assert self.idle, "the last transaction has delivered or abandoned its batches"
        self._queues.clear()
        self._identity, self.failure = (producer_id, epoch), None
        self.obstacle = None

    @property
    def has_records(self) -> bool:
        """Whether a record was queued since `begin_transaction`."""
        return bool(self._queues)

    @contextmanager
    def flushing(self) -> Iterator[None]:
        """Let no batch linger during the block."""
        self._open_flushes += 1
        self._wake.set()
        try:
            yield
        finally:
            self._open_flushes -= 1

    async def flush_transaction(self) -> None:
        """Send all batches at once and wait for their acknowledgements. Raises the first failure."""
        with self.flushing():
            while self.failure is None and not self.idle:
                self._settled.clear()
                await self._settled.wait()
        if self.failure is not None:
            raise self.failure

    def queue(self, topic: str, partition: int) -> PartitionQueue:
        """Return the queue of a partition, and create it when needed."""
        key = (topic, partition)
        queue = self._queues.get(key)
        if queue is None:
            queue = self._queues[key] = PartitionQueue(topic, partition, self._unreported)
            queue.identity = self._identity
        return queue

    def waiting(self, topic: str, partition: int) -> int:
        """Return the number of batches of a partition that are not sent yet."""
        queue = self._queues.get((topic, partition))
        return len(queue.waiting) if queue is not None else 0

    def notify(self, queue: PartitionQueue) -> None:
        """Wake the sender: the queue has records to send."""
        self._busy[queue] = None
        self._wake.set()

    @property
    def idle(self) -> bool:
        """Return whether every record was acknowledged or has failed."""
        return not self._busy

    @property
    def batches(self) -> list[Batch]:
        """The batches that are in flight or wait."""
        return [batch for queue in tuple(self._busy) for batch in (*queue.in_flight, *queue.waiting)]

    def abandon(self, error: Exception) -> None:
        """Fail all records that are not acknowledged yet."""
        for queue in tuple(self._busy):
            # With nothing in flight, removing a batch does not cause a retry of the others.
            queue.rewind()
            for batch in tuple(queue.waiting):
                batch.failed(error)
                self._done(queue, batch)

    @property
    def trouble(self) -> Exception | None:
        """Return why records are not acknowledged at the moment, or None when there is no obstacle."""
        for queue in self._busy:
            for batch in (*queue.in_flight, *queue.waiting):
                if batch.cause is not None:
                    return batch.cause
            if self._view.leader(queue.topic, queue.partition).node_id < 0:
                return NoBrokerError(f"{queue.topic}-{queue.partition} has no leader")
        return None

    async def start(self) -> None:
        """Get a producer id, and start to send in the background."""
        if self._settings.idempotent and not self._settings.transactional_id:
            try:
                self._identity = await self._new_identity()
            except grpc.aio.AioRpcError as error:
                if not is_refusal(error):
                    raise
                raise BrokerError.of_call(error) from error
        self._spawn_tasks()

    def resume(self) -> None:
        """Continue after all tasks were cancelled. The unanswered requests are repeated, as after a broken stream."""
        for queue in self._busy:
            if queue.on_hold:
                self._background.spawn(self._start_over(queue))
        for link in tuple(self._links.values()):
            self._broken(link, link.outstanding, NoBrokerError(f"the stream to node {link.node_id} was cancelled"))
        self._spawn_tasks()

    def _spawn_tasks(self) -> None:
        self._background.spawn(self._send())
        self._background.spawn(self._refresh())
        self._background.spawn(self._tick())
        if self._view.config is not None:
            self._background.spawn(keep_standby_logins(self._view))

    async def _send(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            next_s = self._send_ready(loop.time())
            timer = None
            if next_s is not None:
                timer = loop.call_at(next_s, self._wake.set)
            await self._wake.wait()
            self._wake.clear()
            if timer is not None:
                timer.cancel()

    def _send_ready(self, now_s: float) -> float | None:
        """Send all batches that are ready. Returns when the next one is ready, or None to wait for an event."""
        next_s: float | None = None
        by_node: dict[int, list[PartitionQueue]] = {}
        if (linger_s := 0.0 if self._open_flushes else self._settings.linger_s) is None:
            linger_s = BUSY_LINGER_S if any(link.oldest for link in self._links.values()) else 0.0
        for queue in self._busy:
            ready_s = queue.ready_at_s(linger_s, self._settings.batch_size)
            if ready_s is None:
                continue
            leader = self._view.leader(queue.topic, queue.partition)
            if queue.failures and leader.epoch > queue.sent_epoch and leader.node_id >= 0:
                ready_s = queue.not_before_s = 0.0
            if ready_s > now_s:
                next_s = ready_s if next_s is None else min(next_s, ready_s)
            elif leader.node_id < 0 or leader.node_id not in self._view.addresses:
                self._stale.set()
            else:
                queue.sent_epoch = leader.epoch
                by_node.setdefault(leader.node_id, []).append(queue)
        for node_id, queues in by_node.items():
            self._send_to(node_id, queues, linger_s)
        return next_s

    def _send_to(self, node_id: int, queues: Sequence[PartitionQueue], linger_s: float) -> None:
        """Send requests to a node until none of these partitions has a batch that is ready."""
        link = self._link(node_id)
        now_s = asyncio.get_running_loop().time()
        pending = list(queues)
        while pending:
            parts: list[InFlightBatch] = []
            size = 0
            again = []
            for queue in pending:
                ready_s = queue.ready_at_s(linger_s, self._settings.batch_size)
                if ready_s is None or ready_s > now_s:
                    continue
                if parts and size + queue.waiting[0].size > self._settings.max_request_size:
                    again.append(queue)
                    continue
                batch = queue.take_batch()
                parts.append(InFlightBatch(queue, batch))
                size += batch.size
                again.append(queue)
            if parts:
                link.send(parts, self._settings.compression, self._settings.transactional_id)
            pending = again

    def _link(self, node_id: int) -> BrokerLink:
        link = self._links.get(node_id)
        if link is None:
            link = BrokerLink(
                node_id=node_id,
                address=self._view.address_of(node_id),
                channel=self._view.channel_to(node_id),
                acks=self._settings.acks,
                timeout_s=self._settings.request_timeout_s,
                answered=self._answered,
                broken=self._broken,
            )
            self._links[node_id] = link
            self._background.spawn(link.run_produce_stream())
        return link

    def _answered(self, request: InFlightRequest, response: pb.ProduceResponse) -> None:
        for sent, outcome in zip(request.parts, response.partitions, strict=True):
            queue, batch = sent
            if not outcome.HasField("error"):
                self._acknowledge(queue, batch, outcome.base_offset, outcome.log_append_time_ms)
                continue
            error = BrokerError(outcome.error)
            if error.code == ErrorCode.DUPLICATE_SEQUENCE_NUMBER:
                self._acknowledge(queue, batch, -1, -1)
                continue
            if self._view.learn(queue.topic, queue.partition, error):
                self._wake.set()
            if error.code == ErrorCode.MESSAGE_TOO_LARGE:
                # The topic's size limit was lowered. Refresh it for the next batches.
                self._stale.set()
            batch.in_doubt |= error.code in _MAYBE_APPENDED
            self._refused(queue, batch, error)
        self._wake.set()

    def _broken(self, link: BrokerLink, requests: Sequence[InFlightRequest], error: Exception) -> None:
        if self._links.get(link.node_id) is link:
            del self._links[link.node_id]
        for request in requests:
            for queue, batch in request.parts:
                batch.in_doubt = True
                self._refused(queue, batch, error)
        self._stale.set()
        self._wake.set()

    def _acknowledge(self, queue: PartitionQueue, batch: Batch, offset: int, stamp: int) -> None:
        queue.failures = 0
        batch.acknowledged(offset, stamp)
        self._done(queue, batch)
        queue.may_have_gap = False

    def _done(self, queue: PartitionQueue, batch: Batch) -> None:
        queue.finished(batch)
        self._finished(batch)
        if batch.error is not None and batch.identity is not None and not self._settings.transactional_id:
            queue.may_have_gap = True
        if self._settings.transactional_id and self._queues.get((queue.topic, queue.partition)) is queue:
            self.failure = self.failure or batch.error
            self._settled.set()
        if queue.all_refused:
            self._resend(queue)
        if not queue.in_flight and not queue.waiting:
            self._busy.pop(queue, None)

    def _refused(self, queue: PartitionQueue, batch: Batch, error: Exception) -> None:
        """Handle a failed attempt. Fail the batch if the error is final, or retry once all in flight are answered."""
        if batch.done.done():
            self._done(queue, batch)
            return
        batch.cause = error
        needs_identity = isinstance(error, BrokerError) and error.code in _NEW_IDENTITY_NEEDED
        retriable = needs_identity or (isinstance(error, ClientError) and error.retriable)
        if not retriable:
            batch.failed(_unknown_outcome(batch, f"a retry was refused: {error}") if batch.in_doubt else error)
            self._done(queue, batch)
            return
        batch.refused = True
        if not needs_identity:
            self.obstacle = error
        if queue.all_refused:
            self._resend(queue)

    def _resend(self, queue: PartitionQueue) -> None:
        first = queue.in_flight[0]
        queue.rewind()
        pause_s = min(RETRY_PAUSE_S * 2 ** min(queue.failures, 16), RETRY_PAUSE_MAX_S)
        if self._settings.transactional_id:
            # The leader may wait for a new transaction coordinator, and no metadata of this topic will announce it.
            pause_s = min(TRANSACTION_PAUSE_S * (queue.failures + 1), RETRY_PAUSE_MAX_S)
        queue.failures += 1
        now_s = asyncio.get_running_loop().time()
        queue.not_before_s = now_s + pause_s * (0.5 + self._rng.random())
        self._busy[queue] = None
        cause = first.cause
        if isinstance(cause, BrokerError) and cause.code in _NEW_IDENTITY_NEEDED:
            # No earlier batch is left to send, so the gap before this batch will stay.
            if self._settings.transactional_id:
                self.abandon(cause)
            else:
                queue.on_hold = True
                self._background.spawn(self._start_over(queue))
        else:
            self._stale.set()
        self._wake.set()

    async def _start_over(self, queue: PartitionQueue) -> None:
        for batch in [batch for batch in queue.waiting if batch.in_doubt]:
            batch.failed(_unknown_outcome(batch, "earlier records have failed, so a retry could append them twice"))
            self._done(queue, batch)
        while True:
            try:
                identity = queue.next_epoch or await self._new_identity()
            except NO_ANSWER:
                await asyncio.sleep(RETRY_PAUSE_MAX_S)
                continue
            queue.start_over(identity)
            queue.on_hold = False
            self._wake.set()
            return

    async def _new_identity(self) -> tuple[int, int]:
        reply = await self._view.ask_log(
            lambda stub, timeout: stub.InitProducerId(pb.InitProducerIdRequest(), timeout=timeout)
        )
        return reply.producer_id, reply.producer_epoch

    async def _refresh(self) -> None:
        """Refresh the metadata while a partition has no known leader, or its leader has just failed."""
        backoff = Backoff(REFRESH_PAUSE_S, REFRESH_PAUSE_MAX_S, growth=1.4, rng=self._rng)
        while True:
            await self._stale.wait()
            self._stale.clear()
            try:
                await self._view.refresh(sorted({queue.topic for queue in self._busy}))
            except NO_ANSWER:
                self._stale.set()
            if any(self._needs_leader(queue) for queue in self._busy):
                self._stale.set()
            self._wake.set()
            await asyncio.sleep(backoff.after_round_s(was_in_vain=self._stale.is_set()))

    def _needs_leader(self, queue: PartitionQueue) -> bool:
        leader = self._view.leader(queue.topic, queue.partition)
        return leader.node_id < 0 or (queue.failures > 0 and leader.epoch <= queue.sent_epoch)

    async def _tick(self) -> None:
        """Expire old batches, refresh metadata when responses are slow, and close streams to deposed leaders."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(TICK_S)
            now_s = loop.time()
            for queue in tuple(self._busy):
                self._expire(queue, now_s)
            for link in tuple(self._links.values()):
                oldest = link.oldest
                if oldest is not None and now_s - oldest.sent_s > STALL_S:
                    self._stale.set()
                    self._close_if_not_leader(link, now_s - max(oldest.sent_s, link.advanced_s))

    def _expire(self, queue: PartitionQueue, now_s: float) -> None:
        for batch in (*queue.in_flight, *queue.waiting):
            if now_s - batch.created_s <= self._settings.delivery_timeout_s or batch.done.done():
                continue
            cause = batch.cause or self._view.errors.get(queue.topic)
            why = cause or f"partition {queue.partition} had no leader, or its leader did not answer"
            reason = f"not acknowledged within {self._settings.delivery_timeout_s:g} s: {why}"
            is_answered = batch.refused or batch not in queue.in_flight
            if batch.in_doubt or not is_answered:
                batch.failed(_unknown_outcome(batch, reason))
            else:
                batch.failed(DeliveryTimeoutError(f"{_describe_records(batch)} {reason}"))
            if is_answered:
                self._done(queue, batch)

    def _close_if_not_leader(self, link: BrokerLink, waited_s: float) -> None:
        if waited_s > self._settings.request_timeout_s + STALL_S:
            link.break_off(NoBrokerError(f"node {link.node_id} has not answered for {waited_s:.1f} s"))
            return
        for request in link.outstanding:
            for queue, _ in request.parts:
                if self._view.leader(queue.topic, queue.partition).node_id not in (-1, link.node_id):
                    link.break_off(NoBrokerError(f"node {link.node_id} no longer leads"))
                    return


def _describe_records(batch: Batch) -> str:
    return f"{counted(batch.count, 'record')} for {batch.topic}-{batch.partition}"


def _unknown_outcome(batch: Batch, reason: str) -> UnknownOutcomeError:
    return UnknownOutcomeError(f"{_describe_records(batch)} may or may not be in the log: {reason}")
