"""StreamPublish: answers the requests of one client in order. Its records keep their order per partition.

A request counts against the node's memory only until its outcome is known. After that the stream keeps just its
response, so a client that does not read its responses holds up nobody else.
"""

import asyncio
from collections import defaultdict, deque
from dataclasses import dataclass, field
from time import perf_counter_ns

from ottla.cluster.limits.request_memory import StreamMemory
from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish, PartitionPublish, blame_clocks
from ottla.cluster.messaging.publishing.rounds import MAX_WAIT_S, Outcome, PublishOrder
from ottla.cluster.security.caller import Caller
from ottla.errors import OttlaError
from ottla.v1 import messaging_pb2 as pb

MAX_IN_FLIGHT = 1000
"""Number of unanswered requests of one stream above which the stream is not read."""
MAX_RECORDS_IN_FLIGHT = 100_000
"""The same for their records. It limits the size of unread responses, which have an entry for each record."""

ClientStream = Stream[pb.StreamPublishRequest, pb.StreamPublishResponse]


@dataclass(slots=True)
class _PendingPublish:
    """A request whose response is not written yet."""

    size: int
    records: int
    began_ns: int
    publishes: list[PartitionPublish] = field(default_factory=list)
    outcomes: list[Outcome] = field(default_factory=list)
    offsets: list[int] = field(default_factory=list)
    """Of the first outcomes. All three lists are emptied when the result is known."""
    result: pb.StreamPublishResponse | OttlaError | None = None


async def serve(publish: GrpcPublish, caller: Caller, stream: ClientStream) -> None:
    """Serve until the client has half-closed the stream and has all answers, or until the first error, which ends the
    call.
    """
    memory = StreamMemory(publish.memory, caller.principal, MAX_IN_FLIGHT)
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
        self._running = memory
        self._unanswered: deque[_PendingPublish] = deque()
        self._unanswered_records = 0
        self._has_result = asyncio.Event()
        self._has_written = asyncio.Event()
        self._is_reading = True
        self._is_closed = False

    async def read_requests(self) -> None:
        """Read requests until the client ends the stream or one has failed."""
        while self._is_reading:
            while len(self._unanswered) >= MAX_IN_FLIGHT or self._unanswered_records >= MAX_RECORDS_IN_FLIGHT:
                self._has_written.clear()
                await self._has_written.wait()
            await self._running.wait_for_room()
            # No variable may keep the message while the stream waits.
            await self._accept(await self._stream.read())
        self._has_result.set()

    async def _accept(self, message: pb.StreamPublishRequest | None) -> None:
        if message is None or not self._is_reading:
            self._is_reading = False
            return
        pending = _PendingPublish(message.ByteSize(), len(message.publish.records), perf_counter_ns())
        self._running.count_request(pending.size)
        self._unanswered.append(pending)
        self._unanswered_records += pending.records
        if message.HasField("publish"):
            try:
                self._stream.refuse_repeat_without_id(message.publish.request_id)
                pending.publishes = await self._publish.encode_batches(self._caller, message.publish)
            except OttlaError as error:
                # The tracebacks would keep the message.
                error.__cause__ = error.__context__ = None
                self._finish(pending, error.with_traceback(None))
                return
        pending.outcomes.extend(map(self._submit, pending.publishes))
        self._collect_outcomes(pending)

    def _submit(self, publish: PartitionPublish) -> Outcome:
        # Delayed and immediate records have different destinations.
        order = self._orders[publish.topic, publish.partition, publish.due is None]
        return self._publish.submit(self._caller, publish, MAX_WAIT_S, order)

    def _collect_outcomes(self, pending: _PendingPublish) -> None:
        """Finish a request at its first error or with its last offset, now or when that arrives."""
        if self._is_closed:
            return
        while len(pending.offsets) < len(pending.outcomes):
            outcome = pending.outcomes[len(pending.offsets)]
            if not outcome.done():
                outcome.add_done_callback(lambda _: self._collect_outcomes(pending))
                return
            if isinstance(result := outcome.result(), OttlaError):
                self._finish(pending, blame_clocks(result, pending.publishes))
                return
            pending.offsets.append(result)
        response = pb.StreamPublishResponse()
        if pending.offsets:
            response.published.CopyFrom(self._publish.answer(pending.publishes, pending.offsets, pending.began_ns))
        self._finish(pending, response)

    def _finish(self, pending: _PendingPublish, result: pb.StreamPublishResponse | OttlaError) -> None:
        pending.result = result
        pending.publishes, pending.outcomes, pending.offsets = [], [], []
        self._running.release(pending.size)
        if isinstance(result, OttlaError):
            self._is_reading = False
        if pending is self._unanswered[0]:
            self._has_result.set()

    async def answer(self) -> OttlaError | None:
        """Write answers in the order of the requests. Returns the first error."""
        unanswered = self._unanswered
        while unanswered or self._is_reading:
            result = unanswered[0].result if unanswered else None
            if result is None:
                self._has_result.clear()
                await self._has_result.wait()
            elif isinstance(result, OttlaError):
                return result
            else:
                await self._stream.write(result)
                self._unanswered_records -= unanswered.popleft().records
                self._has_written.set()
        return None

    def close(self) -> None:
        """Stop sending. The client must retry what was not answered."""
        self._is_closed = True
        for order in self._orders.values():
            order.stop_sending()
