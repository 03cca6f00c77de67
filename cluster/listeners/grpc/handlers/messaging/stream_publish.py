"""StreamPublish: answers the requests of one client in order. Its records keep their order per partition."""

import asyncio
from collections import defaultdict
from time import perf_counter_ns
from typing import NamedTuple

from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish, PartitionPublish
from ottla.cluster.listeners.grpc.limits.request_memory import StreamMemory
from ottla.cluster.messaging.publishing.rounds import MAX_WAIT_S, Outcome, PublishOrder
from ottla.cluster.security.caller import Caller
from ottla.errors import OttlaError
from ottla.v1 import messaging_pb2 as pb

MAX_IN_FLIGHT = 1000
"""Number of unanswered requests of one stream above which the stream is not read."""
PIPELINING_REQUESTS, LINGER_S, MAX_LINGERS = 8, 0.002, 15
"""While a stream has this many unanswered requests, new ones wait until none has arrived for `LINGER_S`, but at most
`MAX_LINGERS` times as long.

An iteration of the event loop reads only one burst of a stream's messages, and on grpc.aio's server only one message.
If each began a round, the rounds would keep the loop too busy to read the next ones, and so they would stay small.
"""
LINGER_BYTES = 256 << 10
"""Requests of this total size are enough for a round."""

ClientStream = Stream[pb.StreamPublishRequest, pb.StreamPublishResponse]


class _PendingPublish(NamedTuple):
    """A request that waits for its response."""

    publishes: list[PartitionPublish]
    outcomes: list[Outcome]
    size: int
    began_ns: int
    refusal: OttlaError | None = None
    """The error if the request was refused before anything was sent."""


async def serve(publish: GrpcPublish, caller: Caller, stream: ClientStream) -> None:
    """Serve until the client has half-closed the stream and has all answers, or until the first error, which ends the
    call.
    """
    memory = StreamMemory(publish.memory, MAX_IN_FLIGHT)
    session = _PublishStream(publish, caller, stream, memory)
    try:
        async with asyncio.TaskGroup() as tasks:
            reading = tasks.create_task(session.read_requests())
            refusal = await session.answer()
            reading.cancel()
    finally:
        session.close()
        memory.release_all()
    if refusal is not None:
        raise refusal


class _PublishStream:
    """One client's stream, with one reader and one writer."""

    def __init__(self, publish: GrpcPublish, caller: Caller, stream: ClientStream, memory: StreamMemory) -> None:
        self._publish = publish
        self._caller = caller
        self._stream = stream
        self._orders = defaultdict[tuple[str, int, bool], PublishOrder](PublishOrder)
        # None marks the end of the stream. `memory` admits at most MAX_IN_FLIGHT requests before it.
        self._waiting: asyncio.Queue[_PendingPublish | None] = asyncio.Queue(MAX_IN_FLIGHT + 1)
        self._in_flight = memory
        self._lingering: list[_PendingPublish] = []
        self._linger_timer: asyncio.TimerHandle | None = None

    async def read_requests(self) -> None:
        """Read requests until the client ends the stream or one is invalid."""
        while True:
            await self._in_flight.wait_for_room()
            message = await self._stream.read()
            if message is None:
                break
            self._lingering.append(pending := await self._encode(message))
            if pending.refusal is not None:
                break
            if self._linger_timer is None:
                self._linger(0, MAX_LINGERS if self._in_flight.requests > PIPELINING_REQUESTS else 0)
        self._submit_lingering()
        self._waiting.put_nowait(None)

    async def _encode(self, message: pb.StreamPublishRequest) -> _PendingPublish:
        began_ns, size = perf_counter_ns(), message.ByteSize()
        self._in_flight.count_request(size)
        if not message.HasField("publish"):
            return _PendingPublish([], [], size, began_ns)
        try:
            publishes = await self._publish.encode_batches(self._caller, message.publish)
        except OttlaError as error:
            return _PendingPublish([], [], size, began_ns, error)
        return _PendingPublish(publishes, [], size, began_ns)

    def _linger(self, previous_count: int, lingers_left: int) -> None:
        count = len(self._lingering)
        if lingers_left and count > previous_count and sum(pending.size for pending in self._lingering) < LINGER_BYTES:
            self._linger_timer = asyncio.get_running_loop().call_later(LINGER_S, self._linger, count, lingers_left - 1)
        else:
            self._submit_lingering()

    def _submit_lingering(self) -> None:
        self._stop_lingering()
        for pending in self._lingering:
            pending.outcomes.extend(map(self._submit, pending.publishes))
            self._waiting.put_nowait(pending)
        self._lingering.clear()

    def _stop_lingering(self) -> None:
        if self._linger_timer is not None:
            self._linger_timer.cancel()
            self._linger_timer = None

    def _submit(self, publish: PartitionPublish) -> Outcome:
        # Delayed and immediate records have different destinations.
        order = self._orders[publish.topic, publish.partition, publish.due is None]
        return self._publish.submit(self._caller, publish, MAX_WAIT_S, order)

    async def answer(self) -> OttlaError | None:
        """Write answers in the order of the requests. Returns the first error."""
        pending = await self._waiting.get()
        while pending is not None:
            if pending.refusal is not None:
                return pending.refusal
            offsets = []
            for outcome in pending.outcomes:
                result = await outcome
                if isinstance(result, OttlaError):
                    return result
                offsets.append(result)
            response = pb.StreamPublishResponse()
            if offsets:
                published = self._publish.answer(pending.publishes, offsets, pending.began_ns)
                response.published.CopyFrom(published)
            pending = await self._write_and_take_next(response, pending.size)
        return None

    async def _write_and_take_next(self, response: pb.StreamPublishResponse, size: int) -> _PendingPublish | None:
        is_empty = self._waiting.empty()
        following = None if is_empty else self._waiting.get_nowait()
        if following is not None and all(outcome.done() for outcome in following.outcomes):
            self._stream.expect_more()
        await self._stream.write(response)
        self._in_flight.release(size)
        return await self._waiting.get() if is_empty else following

    def close(self) -> None:
        """Stop sending. The client must retry what was not answered."""
        self._stop_lingering()
        for order in self._orders.values():
            order.stop_sending()
