"""Consume: each stream is a member of a consumer group. When it ends, other members get its unacknowledged records."""

import asyncio

import grpc.aio

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.event_loop.round_limiter import RoundLimiter
from ottla.cluster.listeners.grpc.bounds import check_entries
from ottla.cluster.listeners.grpc.errors import abort
from ottla.cluster.listeners.grpc.received import put
from ottla.cluster.listeners.grpc.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.subscribing import check_delay, check_group, check_topics
from ottla.cluster.messaging.consumers.consumer_options import ConsumerOptions
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription
from ottla.cluster.messaging.consumers.record_too_large import RecordExceedsResponseError, record_exceeds_response
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

DEFAULT_RECORDS = 1000
DEFAULT_BYTES = 4 << 20
DEFAULT_RESPONSE_BYTES = 4_000_000
RECORDS_MAX, BYTES_MAX, RESPONSE_BYTES_MAX = 100_000, 64 << 20, 64 << 20
"""Upper limits for the values that a client may request."""
RECORDS_IN_ONE = 100
"""Maximum number of records in a response. It is small, so that a client that acknowledges whole responses already has
the next one.
"""
BYTES_IN_ONE = 512 << 10
"""Maximum size of a response: a client that does not read keeps one in the node's memory. A longer record is sent
alone.
"""
KEEPALIVE_S = 9.5
"""Idle time after which a keepalive is sent. Clients expect one every ten seconds, and proxies end calls that are idle
for a minute.
"""
MAX_KEEPALIVES_PER_STEP = 16
"""Maximum number of keepalives in a tick of 10 ms. Each takes 0.3 ms, which leaves half of the time to other work."""
READ_ONLY_IDLE_S = 1.0
"""A client that has half-closed its stream can only read. Its call ends when no records have arrived for this time, or
for KEEPALIVE_S if it has no partitions yet.
"""
REBALANCE_MS = 60_000

Context = grpc.aio.ServicerContext[pb.ConsumeRequest, pb.ConsumeResponse]


class ConsumerClosedError(OttlaError):
    """The node has closed the consumer without a request from the client."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class GrpcConsume:
    """Opens a consumer for each Consume stream."""

    def __init__(
        self, consumers: ConsumerRegistry, admin: AdminService, authorizer: Authorizer, memory: int | None = None
    ) -> None:
        """memory: bytes that the process may use, None for no limit."""
        self._consumers = consumers
        self._admin = admin
        self._authorizer = authorizer
        self._streams = StreamLimiter(memory)
        self._keepalive_timers = CoarseTimers(MAX_KEEPALIVES_PER_STEP)
        self._ends = RoundLimiter()

    async def serve(self, caller: Caller, context: Context) -> None:
        """Serve until the client disconnects, has drained its stream, or sends an invalid request."""
        async with self._streams.slot(context, "Consume"):
            first: object = await context.read()
            try:
                wanted = _subscription(first)
                consumer = self._consumers.open(caller, await self._options(wanted, caller))
            except OttlaError as error:
                await abort(context, error)
            session = _ConsumeSession(consumer, wanted, context, self._keepalive_timers, self._ends)
            try:
                async with asyncio.TaskGroup() as tasks:
                    reading = tasks.create_task(session.read())
                    await session.send()
                    reading.cancel()
            finally:
                # Records in flight become available to other consumers at once.
                session.end()
            if session.refusal is not None:
                await abort(context, session.refusal)

    async def _options(self, wanted: pb.Subscription, caller: Caller) -> ConsumerOptions:
        """Return the consumer's options. Raises InvalidRequestError, AuthorizationError, UnknownTopicError."""
        check_entries(wanted)
        for name in ("max_outstanding_records", "max_outstanding_bytes", "max_response_bytes"):
            if getattr(wanted, name) < 0:
                raise InvalidRequestError(f"{name} is negative: omit it for the default")
        if wanted.max_deliveries < 0:
            raise InvalidRequestError("max_deliveries is negative: omit it for no limit")
        if wanted.start not in pb.StartPosition.values() or wanted.order not in pb.DeliveryOrder.values():
            raise InvalidRequestError("unknown start or order: this release does not support it")
        topics = tuple(dict.fromkeys(wanted.topics))
        if bool(topics) is bool(wanted.topic_pattern):
            raise InvalidRequestError("a subscription needs either topics or a topic_pattern")
        check_group(wanted.group)
        rights = ConsumerRights(self._authorizer, self._admin, caller, "Consume", wanted.group)
        await check_topics(self._admin, rights, topics, wanted.topic_pattern)
        return ConsumerOptions(
            GroupSubscription(wanted.group, topics, wanted.topic_pattern, wanted.instance_id or None, REBALANCE_MS),
            latest=wanted.start == pb.START_POSITION_LATEST,
            by_key=wanted.order == pb.DELIVERY_ORDER_UNSPECIFIED,
            max_records=min(wanted.max_outstanding_records or DEFAULT_RECORDS, RECORDS_MAX),
            max_bytes=min(wanted.max_outstanding_bytes or DEFAULT_BYTES, BYTES_MAX),
            max_deliveries=wanted.max_deliveries,
        )


class _ConsumeSession:
    """Sends records to the client and passes its acknowledgements to the consumer."""

    def __init__(
        self,
        consumer: HostedConsumer,
        wanted: pb.Subscription,
        context: Context,
        keepalive_timers: CoarseTimers,
        ends: RoundLimiter,
    ) -> None:
        """ends: limits how many consumers leave at once."""
        self._consumer = consumer
        self._context = context
        self._text = wanted.text
        self._sends_assignments = wanted.show_assignments
        self._max_bytes = min(wanted.max_response_bytes or DEFAULT_RESPONSE_BYTES, RESPONSE_BYTES_MAX)
        self._now_s = asyncio.get_running_loop().time
        self._sent_s = self._now_s()
        self._keepalive_timers = keepalive_timers
        self._ends = ends
        self._keepalive = keepalive_timers.add(self, self._sent_s, KEEPALIVE_S)
        self._keepalive_due = False
        self._sent_assignments = 0
        self._has_requests = self._is_read_only = self._sent_leaving = False
        self._gives_up = wanted.max_deliveries > 0
        self._too_large: RecordExceedsResponseError | None = None
        self.refusal: OttlaError | None = None
        """The error that ends the call."""

    async def read(self) -> None:
        """Process requests until the client half-closes the stream or sends an invalid one."""
        consumer = self._consumer
        while True:
            message: object = await self._context.read()
            if not isinstance(message, pb.ConsumeRequest):
                break
            self._has_requests = True
            try:
                self._apply_request(message)
            except (InvalidRequestError, AuthorizationError) as error:
                self.refusal = error
                consumer.changed.set()
                return
        # The client can no longer acknowledge anything.
        await self._wait_to_leave()
        if self._has_requests:
            # Records in flight become available to other consumers at once. The client left, so it needs no `leaving`.
            self._sent_leaving = True
            consumer.abandon()
        else:
            # The client still gets the records that are available now, for reading only.
            self._is_read_only = True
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
        if message.ack:
            consumer.records.acknowledge(message.ack)
        if message.ack_through:
            consumer.records.acknowledge(message.ack_through, through=True)
        for each in message.nack:
            check_delay(each.delay_ms)
            consumer.records.refuse(each.ack_id, each.delay_ms, reject=each.reject)
        if message.drain:
            consumer.records.stop_delivering()

    async def send(self) -> None:
        """Send responses, with keepalives in between."""
        # This never ends during a write: gRPC would report the end of the call as a bug.
        consumer = self._consumer
        while self.refusal is None and consumer.refusal is None and not consumer.has_ended:
            consumer.changed.clear()
            try:
                consumer.check_rights()
            except AuthorizationError as error:
                self.refusal = error
                break
            response = self._response()
            if response is None and self._keepalive_due:
                response = pb.ConsumeResponse()
            if response is not None:
                await self._context.write(response)
                self._sent_s, self._keepalive_due = self._now_s(), False
            elif consumer.records.is_stopped and not consumer.is_leaving and consumer.is_settled:
                return
            elif self._too_large is not None and consumer.is_settled:
                # Nothing else is in flight, so ending the call with an error does no harm.
                self.refusal = self._too_large
            elif not self._is_read_only:
                await self._wait_for_changes()
            elif await self._wait_for_more():
                return
        self.refusal = self.refusal or consumer.refusal
        if self.refusal is not None:
            return
        if not consumer.is_leaving:
            self.refusal = ConsumerClosedError("this node's part of the stream has failed: open another stream")
        elif consumer.commits.have_outcomes:
            # Send the outcomes of the last acknowledgements.
            await self._context.write(self._response() or pb.ConsumeResponse())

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
            await self._ends.acquire()

    def on_timeout(self) -> None:
        """Send a keepalive if the stream has been idle, and set the next timer.

        Only idle streams are woken, because there are thousands of streams.
        """
        now_s = self._now_s()
        left_s = self._sent_s + KEEPALIVE_S - now_s
        if left_s <= 0:
            self._keepalive_due, left_s = True, KEEPALIVE_S
            self._consumer.changed.set()
        self._keepalive = self._keepalive_timers.add(self, now_s, left_s)

    def stop_keepalives(self) -> None:
        """Stop sending keepalives."""
        self._keepalive.pop(self, None)

    def end(self) -> None:
        """Close the consumer after the end of the stream."""
        self.stop_keepalives()
        if self._is_read_only:
            self._consumer.leave(0)
        else:
            self._consumer.abandon()

    async def _wait_for_more(self) -> bool:
        """Wait for more records for a client that can only read. Returns whether the time is up."""
        max_wait_s = READ_ONLY_IDLE_S if self._consumer.partitions.claimed else KEEPALIVE_S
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
        while found := consumer.take_records(min(self._max_bytes, BYTES_IN_ONE), RECORDS_IN_ONE):
            for each in found:
                put(response.records.add(), each, text=self._text)
            if len(found) > 1 or response.ByteSize() <= self._max_bytes:
                break
            self._refuse(found[0], response.ByteSize())
            response.Clear()
        if consumer.commits.have_outcomes:
            acked, lost = consumer.commits.take_outcomes()
            response.acked.extend(acked)
            response.ack_lost.extend(lost)
        if self._sends_assignments and self._sent_assignments != consumer.partitions.changes:
            self._sent_assignments = consumer.partitions.changes
            for topic, partition in consumer.partitions.names:
                response.assigned.add(topic=topic, partition=partition)
            return response
        if consumer.is_leaving and not self._sent_leaving:
            response.leaving = self._sent_leaving = True
        return response if response.ListFields() else None

    def _refuse(self, delivery: DeliveredRecord, size: int) -> None:
        """Refuse a record that is larger than the client accepts, because it would make the client end the stream.

        Other records are still delivered.
        """
        error = record_exceeds_response(delivery, size)
        self._consumer.records.refuse_too_large(delivery, str(error))
        if not self._gives_up:
            # The record will never become a dead letter, so only the client's operators can solve this.
            self._too_large = error


def _subscription(first: object) -> pb.Subscription:
    if not isinstance(first, pb.ConsumeRequest) or not first.HasField("subscribe"):
        raise InvalidRequestError("the first message of Consume must have subscribe with a group and topics")
    if first.ack or first.ack_through or first.nack:
        raise InvalidRequestError(
            "the first message of Consume cannot acknowledge records: an ack_id is only valid on its own stream"
        )
    return first.subscribe
