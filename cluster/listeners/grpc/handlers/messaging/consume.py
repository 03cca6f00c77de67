"""Consume: each stream is a member of a consumer group. When it ends, other members get its unacknowledged records."""

import asyncio
from contextlib import suppress

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.limits.processing_limit import (
    MAX_PROCESSING_MS_MAX,
    MAX_PROCESSING_MS_MIN,
    ProcessingLimit,
    ProcessingTimeoutError,
)
from ottla.cluster.limits.request_bounds import check_entries
from ottla.cluster.limits.send_budget import Reservation, SendBudget
from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.handlers.messaging.received import count_delivered, put
from ottla.cluster.listeners.grpc.handlers.messaging.subscribing import check_group, check_topics, checked_nack
from ottla.cluster.messaging.consumers import adaptive_window
from ottla.cluster.messaging.consumers.adaptive_window import AdaptiveWindow
from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions, checked_priorities
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.overruns import FIRST_LIMIT_MS
from ottla.cluster.messaging.consumers.record_too_large import record_exceeds_response
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.node_log import get_logger
from ottla.common.rounds import RoundLimiter
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError, UnsupportedMetadataLevelError
from ottla.v1 import messaging_pb2 as pb

log = get_logger("consumers")

DEFAULT_BYTES = 4 << 20
DEFAULT_RESPONSE_BYTES = 4_000_000
RECORDS_MAX, BYTES_MAX, RESPONSE_BYTES_MAX = 100_000, 64 << 20, 64 << 20
"""Upper limits for the values that a client may request."""
MAX_RECORDS_PER_RESPONSE = 100
"""Maximum number of records in a response. It is small, so that a client that acknowledges whole responses already has
the next one.
"""
MAX_BYTES_PER_RESPONSE = 512 << 10
"""Maximum size of a response: a client that does not read keeps one in the node's memory. A longer record is sent
alone.
"""
REFILL_PAUSE_S = 0.02
"""The longest pause between two responses with records to a busy client. Without it, each single acknowledgement would
cause a response with one record. It is limited because the client may keep its other records for a long time.
"""
KEEPALIVE_MS_MIN, KEEPALIVE_MS_MAX = 1000, 10_000
"""The limits of `keepalive_ms`. The longest is the default: proxies end calls that are idle for a minute."""
KEEPALIVE_FRACTION = 0.95
"""A keepalive is due after this part of `keepalive_ms`, because timers are a little late."""
MAX_KEEPALIVES_PER_STEP = 16
"""Maximum number of keepalives in a tick of 10 ms. Each takes 0.3 ms, which leaves half of the time to other work."""
READ_ONLY_IDLE_S, READ_ONLY_JOIN_S = 1.0, 9.5
"""A client that has half-closed its stream can only read. Its call ends when no records have arrived for the first
time, or for the second if it has no partitions yet.
"""
REBALANCE_MS = 60_000

ClientStream = Stream[pb.ConsumeRequest, pb.ConsumeResponse]


class ConsumerClosedError(OttlaError):
    """The node has closed the consumer without a request from the client."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class GrpcConsume:
    """Opens a consumer for each Consume stream."""

    def __init__(
        self,
        consumers: ConsumerRegistry,
        metadata_view: MetadataView,
        authorizer: Authorizer,
        traffic: TrafficCounters,
        unsent: SendBudget,
    ) -> None:
        self._consumers = consumers
        self._metadata_view = metadata_view
        self._authorizer = authorizer
        self._traffic = traffic
        self._unsent = unsent
        self._start_limiter = RoundLimiter()
        self._keepalive_timers = CoarseTimers(MAX_KEEPALIVES_PER_STEP)
        self._processing_timers = CoarseTimers()
        self._leave_limiter = RoundLimiter()

    async def serve(self, caller: Caller, stream: ClientStream) -> None:
        """Serve until the client disconnects, has drained its stream, or sends an invalid request."""
        await self._start_limiter.acquire()
        first = await stream.read()
        subscription = _subscription(first)
        consumer = self._consumers.open(caller, await self._options(subscription, caller))
        session = _ConsumeSession(
            consumer,
            subscription,
            stream,
            self._keepalive_timers,
            self._processing_timers,
            self._leave_limiter,
            self._traffic,
            self._metadata_view,
        )
        # The stream may stay open for days, so it keeps no request.
        del first, subscription
        try:
            async with asyncio.TaskGroup() as tasks:
                reading = tasks.create_task(session.read())
                failure = await session.send(self._unsent.reserve(caller.principal, stream.peer()))
                reading.cancel()
        finally:
            # Records in flight become available to other consumers at once.
            session.stop_keepalives()
            session.processing.stop()
            consumer.abandon()
        if failure is not None:
            raise failure

    async def _options(self, subscription: pb.Subscription, caller: Caller) -> ConsumerOptions:
        """Return the consumer's options. Raises InvalidRequestError, AuthorizationError, UnknownTopicError."""
        check_entries(subscription)
        for name in ("max_outstanding_records", "max_outstanding_bytes", "max_response_bytes"):
            if getattr(subscription, name) < 0:
                raise InvalidRequestError(f"{name} is negative: omit it for the default")
        if subscription.max_deliveries < 0:
            raise InvalidRequestError("max_deliveries is negative: omit it for no limit")
        for name, low, high in (
            ("keepalive_ms", KEEPALIVE_MS_MIN, KEEPALIVE_MS_MAX),
            ("max_processing_ms", MAX_PROCESSING_MS_MIN, MAX_PROCESSING_MS_MAX),
        ):
            if (value := getattr(subscription, name)) and not low <= value <= high:
                raise InvalidRequestError(f"{name} is {value}: use {low} to {high}, or omit it")
        if subscription.start not in pb.StartPosition.values() or subscription.order not in pb.DeliveryOrder.values():
            raise InvalidRequestError("unknown start or order: this release does not support it")
        topics = tuple(dict.fromkeys(subscription.topics))
        if bool(topics) is bool(subscription.topic_pattern):
            raise InvalidRequestError("a subscription needs either topics or a topic_pattern")
        check_group(subscription.group)
        rights = ConsumerRights(self._authorizer, self._metadata_view, caller, "Consume", subscription.group)
        await check_topics(self._metadata_view, rights, topics, subscription.topic_pattern)
        return ConsumerOptions(
            GroupSubscription(
                subscription.group, topics, subscription.topic_pattern, subscription.instance_id or None, REBALANCE_MS
            ),
            latest=subscription.start == pb.START_POSITION_LATEST,
            by_key=subscription.order != pb.DELIVERY_ORDER_PIPELINED,
            max_records=min(subscription.max_outstanding_records or adaptive_window.RECORDS_MAX, RECORDS_MAX),
            max_bytes=min(subscription.max_outstanding_bytes or DEFAULT_BYTES, BYTES_MAX),
            max_deliveries=subscription.max_deliveries,
            priorities=checked_priorities(subscription.priorities, topics),
            dead_letter_expired=subscription.dead_letter_expired,
        )


class _ConsumeSession:
    """Sends records to the client and passes its acknowledgements to the consumer."""

    def __init__(
        self,
        consumer: HostedConsumer,
        subscription: pb.Subscription,
        stream: ClientStream,
        keepalive_timers: CoarseTimers,
        processing_timers: CoarseTimers,
        leave_limiter: RoundLimiter,
        traffic: TrafficCounters,
        metadata_view: MetadataView,
    ) -> None:
        self._consumer = consumer
        self._metadata_view = metadata_view
        self._stream = stream
        self._text = subscription.text
        self._sends_assignments = subscription.show_assignments
        self._max_bytes = min(subscription.max_response_bytes or DEFAULT_RESPONSE_BYTES, RESPONSE_BYTES_MAX)
        self._now_s = asyncio.get_running_loop().time
        self._sent_s = self._now_s()
        self._keepalive_timers = keepalive_timers
        self._leave_limiter = leave_limiter
        self._traffic = traffic
        self._keepalive_s = KEEPALIVE_FRACTION * (subscription.keepalive_ms or KEEPALIVE_MS_MAX) / 1000
        self._keepalive = keepalive_timers.add(self, self._sent_s, self._keepalive_s)
        self._keepalive_due = False
        self._needs_records = asyncio.Event()
        self._sent_assignments = 0
        self._sent_leaving = False
        self._max_deliveries = subscription.max_deliveries
        self._group = subscription.group
        self._window: AdaptiveWindow | None = None
        if not subscription.max_outstanding_records:
            self._window = AdaptiveWindow(consumer.limit, processing_timers, consumer.changed)
        self._max_processing_ms = subscription.max_processing_ms
        self.processing = ProcessingLimit(
            self._max_processing_ms or FIRST_LIMIT_MS,
            self._processing_limit_ms,
            processing_timers,
            lambda: stream.is_throttled,
            self._remove_member,
        )

    async def read(self) -> None:
        """Process requests until the client half-closes the stream or sends an invalid one."""
        consumer, has_requests = self._consumer, False
        while (message := await self._stream.read()) is not None:
            has_requests = True
            try:
                self._apply_request(message)
            except (InvalidRequestError, UnsupportedMetadataLevelError, AuthorizationError) as error:
                # The traceback refers to the request.
                consumer.state.fail(error.with_traceback(None))
                consumer.changed.set()
                return
            del message
            self.processing.note_request(has_records=consumer.records.has_sent_records)
            if not consumer.records.is_client_busy:
                self._needs_records.set()
        # The client can no longer acknowledge anything.
        await self._wait_to_leave()
        if has_requests:
            # Records in flight become available to other consumers at once. The client left, so it needs no `leaving`.
            self._sent_leaving = True
            consumer.abandon()
        else:
            # The client still gets the records that are available now, for reading only.
            consumer.state.apply_event("half-close")
            if self._window is not None:
                self._window.open_fully()
            self.stop_keepalives()
            consumer.changed.set()

    def _apply_request(self, message: pb.ConsumeRequest) -> None:
        check_entries(message)
        if message.HasField("subscribe"):
            raise InvalidRequestError(
                "only the first message may have subscribe: open another stream for another subscription"
            )
        consumer = self._consumer
        consumer.check_rights()
        free_before = consumer.limit.free_records
        if message.ack:
            consumer.records.acknowledge(message.ack)
        if message.ack_through:
            consumer.records.acknowledge(message.ack_through, through=True)
        for nack in message.nack:
            consumer.nack(checked_nack(nack, self._metadata_view.image.metadata_level))
        if self._window is not None and (settled := consumer.limit.free_records - free_before):
            self._window.note_settled(settled)
        if message.drain:
            consumer.drain()

    async def send(self, reservation: Reservation) -> OttlaError | None:
        """Send responses, with keepalives in between. Returns the error that ends the call, if any."""
        consumer, state = self._consumer, self._consumer.state
        while state.error is None and not state.has_ended:
            await reservation.wait_for_room()
            consumer.changed.clear()
            try:
                consumer.check_rights()
            except AuthorizationError as error:
                return error
            response = self._response()
            if response is not None or self._keepalive_due:
                with reservation:
                    reservation.resize(0 if response is None else response.ByteSize())
                    self.processing.note_write(has_records=bool(response and response.records))
                    await self._stream.write(response or pb.ConsumeResponse())
                    self.processing.note_written()
                self._sent_s, self._keepalive_due = self._now_s(), False
                if response is not None and response.records and consumer.records.is_client_busy:
                    await self._collect_acknowledgements()
            elif state.ends_when_settled and consumer.is_settled:
                return None if state.phase == "draining" else state.deferred_error
            elif (refusal := consumer.partitions.refusal()) is not None and consumer.is_settled:
                return refusal
            elif not state.is_read_only:
                await self._wait_for_changes()
            elif await self._wait_for_more():
                return None
        if state.phase == "failed":
            state.fail(ConsumerClosedError("this node's part of the stream has failed: open another stream"))
        if state.error is None and consumer.commits.have_outcomes:
            # Send the outcomes of the last acknowledgements.
            await self._stream.write(self._response() or pb.ConsumeResponse())
        return state.error

    def _processing_limit_ms(self) -> int:
        return self._max_processing_ms or self._consumer.processing_limit_ms()

    def _remove_member(self, error: ProcessingTimeoutError) -> None:
        """Leave the group now, because `send` may be blocked in a write.

        gRPC sends a status only after earlier responses, so the client gets the error when it reads again.
        """
        consumer = self._consumer
        log.warning(
            "a client exceeded max_processing_ms", group=self._group, member=consumer.member_id, ms=error.limit_ms
        )
        self._sent_leaving = True
        consumer.state.fail(error)
        if self._max_processing_ms:
            consumer.abandon()
        else:
            consumer.overrun(error.limit_ms)

    async def _collect_acknowledgements(self) -> None:
        """Pause while the client is busy, so that the next response has room for many records."""
        self._needs_records.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(REFILL_PAUSE_S):
                await self._needs_records.wait()

    async def _wait_for_changes(self) -> None:
        try:
            await self._consumer.changed.wait()
        except asyncio.CancelledError:
            await self._wait_to_leave()
            raise

    async def _wait_to_leave(self) -> None:
        """Wait until this consumer may leave its group.

        When a proxy stops, thousands of clients leave at once, and cleaning up after each takes a millisecond.
        Consumers with partitions do not wait, because other members need the partitions.
        """
        if not self._consumer.partitions.claimed:
            await self._leave_limiter.acquire()

    def on_timeout(self) -> None:
        """Send a keepalive if the stream has been idle, and set the next timer.

        Only idle streams are woken, because there are thousands of streams.
        """
        now_s = self._now_s()
        left_s = self._sent_s + self._keepalive_s - now_s
        if left_s <= 0:
            self._keepalive_due, left_s = True, self._keepalive_s
            self._consumer.changed.set()
        self._keepalive = self._keepalive_timers.add(self, now_s, left_s)

    def stop_keepalives(self) -> None:
        """Stop sending keepalives."""
        self._keepalive.cancel(self)

    async def _wait_for_more(self) -> bool:
        """Wait for more records for a client that can only read. Returns whether the time is up."""
        max_wait_s = READ_ONLY_IDLE_S if self._consumer.partitions.claimed else READ_ONLY_JOIN_S
        try:
            async with asyncio.timeout(max_wait_s):
                await self._consumer.changed.wait()
        except TimeoutError:
            return True
        return False

    def _response(self) -> pb.ConsumeResponse | None:
        """Return the next response, or None if there is nothing to send."""
        consumer = self._consumer
        response = pb.ConsumeResponse()
        max_bytes, has_loss = min(self._max_bytes, MAX_BYTES_PER_RESPONSE), consumer.partitions.lost.error() is not None
        if has_loss:
            # The error ends the stream once no record is in flight.
            consumer.records.return_held_record()
        while not has_loss and (records := consumer.take_records(max_bytes, MAX_RECORDS_PER_RESPONSE)):
            failures = consumer.records.last_failures(records)
            for record in records:
                put(response.records.add(), record, failures.get(record.ack_id, ""), text=self._text)
            if len(records) > 1 or response.ByteSize() <= self._max_bytes:
                break
            self._nack_too_large(records[0], response.ByteSize())
            response.Clear()
        count_delivered(response.records, self._traffic)
        if self._window is not None:
            self._window.note_if_full()
        if deleted := consumer.records.take_deleted():
            response.deleted_records = deleted
        if consumer.commits.have_outcomes:
            acked, lost = consumer.commits.take_outcomes()
            response.acked.extend(acked)
            response.ack_lost.extend(lost)
        has_new_assignment = self._sends_assignments and self._sent_assignments != consumer.partitions.changes
        if has_new_assignment and consumer.partitions.have_start_positions:
            self._sent_assignments = consumer.partitions.changes
            for topic, partition in consumer.partitions.names:
                response.assigned.add(topic=topic, partition=partition)
            return response
        if consumer.state.is_leaving and not self._sent_leaving:
            response.leaving = self._sent_leaving = True
        return response if response.ListFields() else None

    def _nack_too_large(self, delivery: DeliveredRecord, size: int) -> None:
        """Nack a record that is larger than the client accepts, because it would make the client end the stream.

        Other records are still delivered.
        """
        error = record_exceeds_response(delivery, size)
        self._consumer.records.nack_too_large(delivery, str(error))
        if not self._max_deliveries:
            # The record will never become a dead letter, so only the client's operators can solve this.
            self._consumer.state.deferred_error = error


def _subscription(first: object) -> pb.Subscription:
    if not isinstance(first, pb.ConsumeRequest) or not first.HasField("subscribe"):
        raise InvalidRequestError("the first message of Consume must have subscribe with a group and topics")
    if first.ack or first.ack_through or first.nack:
        raise InvalidRequestError(
            "the first message of Consume cannot acknowledge records: an ack_id is only valid on its own stream"
        )
    return first.subscribe
