"""Produce over gRPC: single requests, or a stream of requests that are answered as they complete."""

import asyncio
from collections import deque
from collections.abc import Sequence
from time import perf_counter_ns

from ottla.cluster.counters import RequestDurations
from ottla.cluster.event_loop.yield_budget import map_in_pieces
from ottla.cluster.limits.request_bounds import check_entries
from ottla.cluster.limits.request_memory import RequestMemory, StreamMemory
from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.handlers import packing
from ottla.cluster.listeners.grpc.handlers.log.partition_errors import PartitionErrors
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.failed_batches import NO_CONNECTION, new_connection_id
from ottla.cluster.services.produce import (
    ACKS_ALL,
    ACKS_LEADER,
    ACKS_NONE,
    PartitionBatches,
    Produced,
    ProduceService,
    merge_rejected,
)
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.transactions.service import TransactionService
from ottla.common.clock import Clock
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.records.buffer import Buffer
from ottla.records.record import BatchBuilder
from ottla.storage.producers.errors import InvalidProducerEpochError
from ottla.v1 import log_pb2 as pb

DEFAULT_TIMEOUT_S = 30.0
MAX_IN_FLIGHT = 256
"""Number of requests of one stream that may wait for replicas. Above it, the stream is not read."""

KEEPALIVE_S, KEEPALIVES = 3.0, 20
"""What a client gets for `send_keepalives`. They end by themselves, because a node may have many idle producers."""

MAX_RECORDS_PER_STEP = 1000
MAX_BYTES_PER_STEP = 64 << 10
MAX_PARTITIONS_PER_STEP = 500
"""Up to these limits, plain records are encoded on the event loop; more would block it and go to a thread."""
PRODUCER_EPOCH_MAX = 2**15 - 1

_ACKS = {pb.ACKS_UNSPECIFIED: ACKS_ALL, pb.ACKS_NONE: ACKS_NONE, pb.ACKS_LEADER: ACKS_LEADER, pb.ACKS_ALL: ACKS_ALL}


class GrpcProduce:
    """Appends records of gRPC requests, single ones or a stream of them."""

    def __init__(
        self,
        handler: ProduceService,
        transactions: TransactionService,
        errors: PartitionErrors,
        clock: Clock,
        requests: RequestDurations,
        memory: RequestMemory,
    ) -> None:
        """`memory` is shared by all requests on this node."""
        self._memory = memory
        self._requests = requests
        self._handler = handler
        self.slow_requests = handler.slow_requests
        self.traffic = handler.traffic
        self._transactions = transactions
        self._errors = errors
        self._now_wall_ms = clock.wall_ms

    async def produce(
        self, caller: Caller, request: pb.ProduceRequest, time_left_s: float | None
    ) -> pb.ProduceResponse:
        """Append the records and wait for the replicas. The call's deadline shortens the wait."""
        began_ns = perf_counter_ns()
        results = await self.append_request(caller, request)
        await self._handler.wait_for_replicas(results, _timeout_s(request, time_left_s), self.traffic)
        committed_ns = perf_counter_ns()
        response = await self.respond(results, began_ns)
        self.slow_requests.note_answered("Produce", caller, results, began_ns, committed_ns)
        return response

    async def stream(self, caller: Caller, stream: Stream[pb.StreamProduceRequest, pb.StreamProduceResponse]) -> None:
        """Append in order of arrival, and answer in order of completion, until the client ends the stream."""
        memory = StreamMemory(self._memory, caller.principal, MAX_IN_FLIGHT)
        session = _StreamSession(self, caller, stream, memory)
        try:
            async with asyncio.TaskGroup() as tasks:
                answers = tasks.create_task(session.answer())
                await session.read(tasks)
                await session.drained()
                answers.cancel()
        finally:
            session.stop_keepalives()
            memory.release_all()
        if session.refusal is not None:
            raise session.refusal

    async def append_request(
        self, caller: Caller, request: pb.ProduceRequest, connection_id: int = NO_CONNECTION
    ) -> list[Produced]:
        """Append the records without waiting for replicas. The requests of a stream share a `connection_id`."""
        transaction = None
        if request.transactional_id:
            try:
                transaction = self._transaction(caller, request)
            except OttlaError as error:
                return [Produced(part.topic, part.partition, error) for part in request.partitions]
        parts, refused = [], {}
        for index, (partition, batches) in enumerate(
            zip(request.partitions, await self.encode_batches(request), strict=True)
        ):
            if isinstance(batches, OttlaError):
                refused[index] = Produced(partition.topic, partition.partition, batches)
            else:
                parts.append(PartitionBatches(partition.topic, partition.partition, batches, partition.topic_id))
        acks = _ACKS.get(request.acks, int(request.acks))
        if self._handler.needs_steps(caller, parts, transaction):
            results = await self._handler.append_records_in_steps(caller, parts, acks, connection_id, transaction)
        else:
            results = self._handler.append_records(caller, parts, acks, connection_id, transaction)
        return merge_rejected(results, refused)

    def _transaction(self, caller: Caller, request: pb.ProduceRequest) -> ProducerTransaction:
        transaction = self._transactions.transaction(caller, "Produce", request.transactional_id, adds_partitions=True)
        if _ACKS.get(request.acks) != ACKS_ALL:
            raise InvalidRequestError("a transaction needs ACKS_ALL, or a failover could lose a part of it: omit acks")
        return transaction

    async def encode_batches(self, request: pb.ProduceRequest) -> list[Buffer | OttlaError]:
        """Return each partition's batches, or the error instead. Many plain records are encoded in a thread."""
        records = sum(len(partition.records) for partition in request.partitions)
        if len(request.partitions) <= MAX_PARTITIONS_PER_STEP and (
            not records or (records <= MAX_RECORDS_PER_STEP and request.ByteSize() <= MAX_BYTES_PER_STEP)
        ):
            return _pack_all(request, self._now_wall_ms())
        return await run_in_cpu_thread(_pack_all, request, self._now_wall_ms())

    async def respond(self, results: Sequence[Produced], began_ns: int) -> pb.ProduceResponse:
        """Return the results as a message, and record the time since `began_ns`, from `perf_counter_ns`."""
        duration_ns = perf_counter_ns() - began_ns
        self._requests.record_duration("Produce", duration_ns)
        if all(result.error is None for result in results):
            self._requests.writes.add(duration_ns)
        return pb.ProduceResponse(partitions=await map_in_pieces(results, self._produced))

    def _produced(self, result: Produced) -> pb.PartitionProduced:
        return pb.PartitionProduced(
            topic=result.topic,
            partition=result.partition,
            error=None if result.error is None else self._errors.to_proto(result.error),
            base_offset=result.base_offset,
            log_append_time_ms=result.append_time_ms,
            log_start_offset=result.log_start_offset,
        )


class _StreamSession:
    """One client's stream, with a limited number of requests in flight and one writer."""

    def __init__(
        self,
        produce: GrpcProduce,
        caller: Caller,
        stream: Stream[pb.StreamProduceRequest, pb.StreamProduceResponse],
        memory: StreamMemory,
    ) -> None:
        self._id = new_connection_id()
        self._produce = produce
        self._caller = caller
        self._stream = stream
        self._responses: deque[tuple[pb.StreamProduceResponse, list[Produced], int, int]] = deque()
        """Each with its results, and the times at which its request arrived and was committed."""
        self._has_responses = asyncio.Event()
        self._idle = asyncio.Event()
        self._in_flight = memory
        self._keepalive: asyncio.TimerHandle | None = None
        self.refusal: InvalidRequestError | None = None
        """The error that ends the call, after all earlier requests are answered."""

    async def read(self, tasks: asyncio.TaskGroup) -> None:
        """Read and append requests until the client ends the stream."""
        while True:
            if len(self._responses) >= MAX_IN_FLIGHT:
                # Their requests no longer count as running, so nothing else stops a client that never reads.
                self._idle.clear()
                await self._idle.wait()
            await self._in_flight.wait_for_room()
            message = await self._stream.read()
            if message is None:
                return
            try:
                check_entries(message.request)
            except InvalidRequestError as error:
                # The traceback refers to the request.
                self.refusal = error.with_traceback(None)
                return
            if message.send_keepalives:
                self._schedule_keepalives(KEEPALIVES)
            began_ns = perf_counter_ns()
            size = message.ByteSize()
            self._in_flight.count_request(size)
            results = await self._produce.append_request(self._caller, message.request, self._id)
            if any(result.done is not None for result in results):
                tasks.create_task(self._finish(message, results, size, began_ns))
            else:
                await self._complete(message, results, size, began_ns)
            # The next request may not come for days.
            del message

    def _schedule_keepalives(self, count: int) -> None:
        self.stop_keepalives()
        if count:
            self._keepalive = asyncio.get_running_loop().call_later(KEEPALIVE_S, self._send_keepalive, count)

    def _send_keepalive(self, count: int) -> None:
        if not self._responses:
            now_ns = perf_counter_ns()
            self._responses.append((pb.StreamProduceResponse(), [], now_ns, now_ns))
            self._has_responses.set()
        self._schedule_keepalives(count - 1)

    def stop_keepalives(self) -> None:
        """Send no more keepalives."""
        if self._keepalive is not None:
            self._keepalive.cancel()

    async def _finish(
        self, message: pb.StreamProduceRequest, results: list[Produced], size: int, began_ns: int
    ) -> None:
        await ProduceService.wait_for_replicas(results, _timeout_s(message.request, None), self._produce.traffic)
        await self._complete(message, results, size, began_ns)

    async def _complete(
        self, message: pb.StreamProduceRequest, results: list[Produced], size: int, began_ns: int
    ) -> None:
        committed_ns = perf_counter_ns()
        response = await self._produce.respond(results, began_ns)
        answer = pb.StreamProduceResponse(correlation_id=message.correlation_id, response=response)
        self._responses.append((answer, results, began_ns, committed_ns))
        self._has_responses.set()
        self._in_flight.release(size)

    async def answer(self) -> None:
        """Write responses as they become available."""
        slow_requests = self._produce.slow_requests
        while True:
            await self._has_responses.wait()
            while self._responses:
                await self._stream.write(self._responses[0][0])
                _, results, began_ns, committed_ns = self._responses.popleft()
                slow_requests.note_answered("StreamProduce", self._caller, results, began_ns, committed_ns)
            self._has_responses.clear()
            self._idle.set()

    async def drained(self) -> None:
        """Wait until every request has been answered."""
        while self._in_flight.requests or self._responses:
            self._idle.clear()
            await self._idle.wait()


def _pack_all(request: pb.ProduceRequest, now_wall_ms: int) -> list[Buffer | OttlaError]:
    packed: list[Buffer | OttlaError] = []
    for partition in request.partitions:
        try:
            plain = partition.records or partition.HasField("sequence")
            packed.append(
                _pack(partition, now_wall_ms, transactional=bool(request.transactional_id))
                if plain
                else partition.batches
            )
        except OttlaError as error:
            packed.append(error)
    return packed


def _pack(partition: pb.PartitionProduce, now_wall_ms: int, *, transactional: bool) -> bytes:
    """Encode plain records. Raises InvalidRequestError, InvalidTimestampError, InvalidProducerEpochError."""
    if partition.batches or not partition.records:
        raise InvalidRequestError(
            f"{partition.topic}-{partition.partition}: use either batches or records; only records have a sequence"
        )
    if partition.HasField("sequence"):
        _check_sequence(partition.sequence)
    elif transactional:
        raise InvalidRequestError(f"{partition.topic}-{partition.partition}: records in a transaction need a sequence")
    builder = BatchBuilder()
    for record in partition.records:
        packing.add(builder, record, packing.key_of(record), now_wall_ms)
    if not partition.HasField("sequence"):
        return builder.build()
    sequence = partition.sequence
    return builder.build(
        producer_id=sequence.producer_id,
        producer_epoch=sequence.producer_epoch,
        base_sequence=sequence.base_sequence,
        transactional=transactional,
    )


def _check_sequence(sequence: pb.ProducerSequence) -> None:
    if not 0 <= sequence.producer_epoch <= PRODUCER_EPOCH_MAX:
        raise InvalidProducerEpochError(
            f"producer epoch {sequence.producer_epoch} is outside 0 to {PRODUCER_EPOCH_MAX}: InitProducerId returns one"
        )
    if sequence.producer_id < 0 or sequence.base_sequence < 0:
        raise InvalidRequestError(
            f"producer id {sequence.producer_id} and base sequence {sequence.base_sequence} must not be negative: "
            f"get an id from InitProducerId and begin sequences at 0"
        )


def _timeout_s(request: pb.ProduceRequest, time_left_s: float | None) -> float:
    timeout_s = request.timeout_ms / 1000 if request.timeout_ms > 0 else DEFAULT_TIMEOUT_S
    return timeout_s if time_left_s is None else min(timeout_s, time_left_s)
