"""StreamFetch: sends the records of subscriptions within the client's credit."""

import asyncio
from collections.abc import Awaitable, Callable

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.limits.request_bounds import check_entries
from ottla.cluster.limits.stream_limiter import TooManyStreamsError
from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.handlers.log.fetch import (
    DEFAULT_MESSAGE_BYTES,
    DEFAULT_PARTITION_BYTES,
    FetchResponseState,
    GrpcFetch,
    check_form,
    check_not_negative,
    fetch_from,
    isolation_of,
)
from ottla.cluster.listeners.grpc.handlers.plain_records import RecordExceedsFetchLimitError
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import FROM_LEADER, FetchClient
from ottla.cluster.services.subscriptions import FetchSubscriptions
from ottla.common.rounds import SMALL_SHARE
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.topic_names import MAX_NAME_LENGTH
from ottla.v1 import log_pb2 as pb

MAX_CREDIT_BYTES = 64 << 20
"""Upper limit for a client's credit."""
KEEPALIVE_S = 10.0
"""Maximum idle time. Proxies end calls that are idle for a minute, even if there are HTTP/2 pings."""
LINGER_S = 1.0
"""How long a call without subscriptions stays open, so that the client can add one."""
PARTITIONS_MAX = 100
"""Maximum number of partitions in one response, or subscribed in one iteration of the event loop."""
SUBSCRIPTION_BYTES = 1 << 10
"""The memory of one subscription. One to an unknown topic takes it, too, until the client has read its error."""
NO_CREDIT = (
    "the first message of StreamFetch has no credit_bytes, so nothing may be sent: grant as many bytes as the client "
    "can buffer, and grant them again when it has read them"
)

ClientStream = Stream[pb.StreamFetchRequest, pb.StreamFetchResponse]


async def serve(fetch: GrpcFetch, caller: Caller, stream: ClientStream) -> None:
    """Serve subscriptions until the client disconnects, half-closes the stream and has no credit left, or has no
    subscriptions.
    """
    await fetch.round_limiter.acquire()
    first = await stream.read()
    if first is None:
        return
    session = _FetchStream(fetch, caller, stream)
    try:
        await session.apply_first(first)
        # The stream may stay open for days, so it keeps no request.
        del first
        async with asyncio.TaskGroup() as tasks:
            reading = tasks.create_task(session.read())
            await session.send()
            reading.cancel()
    finally:
        session.close()
    if session.refusal is not None:
        raise session.refusal


class _FetchStream:
    """One client's subscriptions. Each response is deducted from its credit, so a slow client only delays itself."""

    def __init__(self, fetch: GrpcFetch, caller: Caller, stream: ClientStream) -> None:
        self._fetch = fetch
        self._stream = stream
        self._reservation = fetch.unsent.reserve(caller.principal, stream.peer())
        self._credit = 0
        self._no_more_credit = False
        self._form: pb.RecordForm.ValueType = pb.RECORD_FORM_UNSPECIFIED
        self._reader = FROM_LEADER
        self._max_bytes = DEFAULT_PARTITION_BYTES
        self._record_bytes = DEFAULT_MESSAGE_BYTES
        self._subscriptions = FetchSubscriptions(caller, fetch.handler, self._on_change)
        self._slot_granted = asyncio.Event()
        self._is_scheduled = False
        self._loop = asyncio.get_running_loop()
        self._sent_s = self._loop.time()
        self._idle_timer = self._loop.call_later(KEEPALIVE_S, self._check_idle)
        self.refusal: InvalidRequestError | TooManyStreamsError | RecordExceedsFetchLimitError | None = None
        """The error that ends the call."""

    async def read(self) -> None:
        """Process subscriptions and credit until the client half-closes the stream or sends an invalid request."""
        while self.refusal is None:
            message = await self._stream.read()
            if message is None:
                break
            await self._apply_or_refuse(self._apply_request, message)
            del message
        self._no_more_credit = True
        self._schedule()

    async def apply_first(self, first: pb.StreamFetchRequest) -> None:
        """Process the first request, which also has the options for the stream."""
        await self._apply_or_refuse(self._apply_first_request, first)

    async def _apply_or_refuse(
        self, apply: Callable[[pb.StreamFetchRequest], Awaitable[None]], message: pb.StreamFetchRequest
    ) -> None:
        try:
            await apply(message)
        except (InvalidRequestError, TooManyStreamsError) as error:
            # The traceback refers to the request.
            self.refusal = error.with_traceback(None)
            self._schedule()

    async def _apply_first_request(self, first: pb.StreamFetchRequest) -> None:
        if first.credit_bytes == 0:
            raise InvalidRequestError(NO_CREDIT)
        check_form(first.form)
        check_not_negative("max_bytes", first.max_bytes)
        self._form = first.form
        self._reader = FetchClient(isolation=isolation_of(first.isolation_level))
        self._max_bytes = min(first.max_bytes or self._max_bytes, self._fetch.max_response_bytes)
        self._record_bytes = max(first.max_bytes, DEFAULT_MESSAGE_BYTES)
        await self._apply_request(first)

    async def _apply_request(self, message: pb.StreamFetchRequest) -> None:
        check_entries(message)
        check_not_negative("credit_bytes", message.credit_bytes)
        self._credit = min(self._credit + message.credit_bytes, MAX_CREDIT_BYTES)
        for partition in message.unsubscribe:
            self._subscriptions.drop(partition.topic, partition.partition)
        yield_budget = YieldBudget(SMALL_SHARE)
        for subscription in message.subscribe:
            await yield_budget.pause()
            if (length := len(subscription.topic)) > MAX_NAME_LENGTH:
                raise InvalidRequestError(
                    f"a subscription's topic has {length} characters: a topic's name has at most {MAX_NAME_LENGTH}"
                )
            self._subscriptions.add(fetch_from(subscription))
            self._count_subscriptions()
        self._count_subscriptions()
        self._on_change()

    def _count_subscriptions(self) -> None:
        self._stream.slot.set_extra_bytes(SUBSCRIPTION_BYTES * self._subscriptions.count)

    def close(self) -> None:
        """End all subscriptions."""
        self._idle_timer.cancel()
        self._subscriptions.end_subscriptions()

    @property
    def _is_over(self) -> bool:
        return self.refusal is not None or (self._no_more_credit and self._credit <= 0)

    @property
    def _may_send(self) -> bool:
        return self._subscriptions.ready > 0 and self._credit > 0

    def _on_change(self) -> None:
        if self._may_send:
            self._schedule()

    def _schedule(self) -> None:
        """Request a slot in which `send` sends a response or ends the call."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self._fetch.round_limiter.call(self._slot_granted.set)

    async def send(self) -> None:
        """Send responses while there is credit, one per slot, with keepalives in between."""
        while True:
            await self._slot_granted.wait()
            self._slot_granted.clear()
            self._is_scheduled = False
            if self._is_over or (self._subscriptions.over and self._idle_s >= LINGER_S):
                return
            if self._may_send:
                try:
                    await self._send_records()
                except RecordExceedsFetchLimitError as error:
                    self.refusal = error
                    return
            elif self._idle_s >= KEEPALIVE_S:
                await self._write(pb.StreamFetchResponse())
            if self._is_over or self._may_send:
                self._schedule()

    async def _send_records(self) -> None:
        await self._reservation.wait_for_room()
        with self._reservation as reservation:
            max_bytes = min(self._max_bytes, reservation.room_bytes)
            # The reads may wait for the disk, while other streams begin theirs.
            reservation.resize(max_bytes)
            response = await self._next_response(max_bytes)
            reservation.resize(response.credit_spent_bytes)
            if response.partitions:
                await self._write(response)

    async def _write(self, response: pb.StreamFetchResponse) -> None:
        await self._stream.write(response)
        self._sent_s = self._loop.time()
        if self._subscriptions.over:
            self._idle_timer.cancel()
            self._idle_timer = self._loop.call_later(LINGER_S, self._check_idle)

    @property
    def _idle_s(self) -> float:
        return self._loop.time() - self._sent_s

    def _check_idle(self) -> None:
        """Check for idleness. Each call has one timer that restarts itself, so thousands of idle calls cost almost
        nothing.
        """
        left_s = (LINGER_S if self._subscriptions.over else KEEPALIVE_S) - self._idle_s
        if left_s <= 0:
            self._schedule()
            left_s = KEEPALIVE_S
        self._idle_timer = self._loop.call_later(left_s, self._check_idle)

    async def _next_response(self, max_bytes: int) -> pb.StreamFetchResponse:
        """Return the next response. It contains each partition at most once: a second read would return a whole batch
        where only part of one fits.
        """
        response, deadline_s = pb.StreamFetchResponse(), self._loop.time() + KEEPALIVE_S / 2
        state = FetchResponseState(self._form, min(max_bytes, self._credit), self._record_bytes)
        for _ in range(min(self._subscriptions.ready, PARTITIONS_MAX)):
            if not self._subscriptions.ready:
                # The client has unsubscribed from the rest.
                break
            update = await self._subscriptions.take_update(max_bytes - state.spent, self._reader)
            if update is None:
                continue
            message = response.partitions.add()
            await self._fetch.put(message, update.position, update.result, state)
            if message.HasField("error"):
                self._subscriptions.end(update)
            elif message.next_offset != update.result.next_offset:
                self._subscriptions.continue_at(update, message.next_offset)
                if message.next_offset == update.position.offset:
                    # The partition's first record does not fit, so the partition comes first in the next response.
                    del response.partitions[-1]
                    break
            # Many partitions may each wait for the disk.
            if state.spent >= state.max_bytes or self._loop.time() > deadline_s:
                break
        self._credit -= state.spent
        response.credit_spent_bytes = state.spent
        return response
