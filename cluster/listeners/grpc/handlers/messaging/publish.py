"""Publish over gRPC: splits a request's records by partition, and collects their offsets."""

import asyncio
from collections.abc import Callable, Sequence
from time import perf_counter_ns
from typing import Any, NamedTuple
from uuid import uuid4

from google.protobuf.message import Message

from ottla.cluster.counters import RequestDurations
from ottla.cluster.failover.broker_lease import LOST_CLUSTER_S, BrokerLease
from ottla.cluster.limits.request_bounds import ENTRIES_MAX, check_entries
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.listeners.grpc.handlers import packing
from ottla.cluster.messaging.delays.delay_service import DelayedRequest, DelayService
from ottla.cluster.messaging.delays.due_time import DueTime
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.cluster.messaging.delays.summary import UNKNOWN_RECORDS, BatchSummary, summary_of
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.messaging.publishing.rounds import MAX_WAIT_S, Outcome, PublishNotConfirmedError, PublishOrder
from ottla.cluster.security.caller import Caller
from ottla.common.clock import Clock
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError, UnknownTopicError
from ottla.records.key_partition import partition_for_key
from ottla.records.record import BatchBuilder
from ottla.retries.core.expiry import expiry_at
from ottla.retries.core.policy import DELAY_MAX_MS
from ottla.storage.producers.request_ids import id_of
from ottla.v1 import messaging_pb2 as pb

WAIT_LIMIT_S = 60.0
DEADLINE_FRACTION = 0.9
"""The part of a call's remaining time that may be used. The rest is reserved for reporting a failure to the client."""
REQUEST_ID_MAX = 255

MAX_RECORDS_PER_STEP = 500
MAX_BYTES_PER_STEP = 256 << 10
"""Above these limits, requests are encoded in a thread instead of on the event loop."""
NANOS_PER_S = 1_000_000_000


class PartitionPublish(NamedTuple):
    """A request's records for one partition."""

    topic: str
    partition: int
    positions: Sequence[int]
    """The indexes of the records in the request, counted through all its publishes."""
    batch: bytes
    partitions: int = 0
    """The topic's number of partitions; 0 if the client has chosen this partition."""
    due: DueTime | None = None
    """When to deliver the records; None for at once."""
    has_own_times: bool = False
    """Whether the client has set a timestamp in the request. Otherwise they are all from this node's clock."""
    summary: BatchSummary = UNKNOWN_RECORDS
    """It is known for a request with a time."""


class GrpcPublish:
    """Encodes publish requests, passes them to the service and answers them."""

    def __init__(
        self,
        handler: PublishService,
        clock: Clock,
        requests: RequestDurations,
        delays: DelayService,
        memory: RequestMemory,
        lease: BrokerLease | None = None,
    ) -> None:
        """`memory` is shared by all requests on this node."""
        self.memory = memory
        self._handler = handler
        self._lease = lease
        self._delays = delays
        self._now_wall_ms = clock.wall_ms
        self._requests = requests

    async def publish(
        self, caller: Caller, request: pb.PublishRequest, time_left_s: float | None
    ) -> pb.PublishResponse:
        """Publish one request. Raises the errors of `encode_batches`, the permanent errors of the leaders, and
        PublishNotConfirmedError if the client may retry.
        """
        began_ns = perf_counter_ns()
        publishes = await self.encode_batches(caller, request)
        max_wait_s = max_wait_of(time_left_s)
        outcomes = [self.submit(caller, publish, max_wait_s) for publish in publishes]
        results: list[Any] = [await outcomes[0]] if len(outcomes) == 1 else await asyncio.gather(*outcomes)
        if errors := [result for result in results if isinstance(result, OttlaError)]:
            # A fatal error takes precedence: the client should not learn of it only after a retry.
            raise min((blame_clocks(error, publishes) for error in errors), key=lambda error: error.retriable)
        return self.answer(publishes, results, began_ns)

    def submit(
        self, caller: Caller, publish: PartitionPublish, max_wait_s: float, order: PublishOrder | None = None
    ) -> Outcome:
        """Begin to publish a request's batch for one partition."""
        topic, partition, _, batch, partitions, due, _, summary = publish
        max_wait_s = self.limit_wait(max_wait_s)
        if due is None:
            return self._handler.submit(caller, topic, partition, batch, max_wait_s, order)
        return self._delays.submit(
            DelayTarget(topic, partition), DelayedRequest(batch, partitions, due, summary), max_wait_s, order
        )

    def limit_wait(self, max_wait_s: float) -> float:
        """Shorten the wait for a leader if this node has lost its cluster: the client should soon try another node."""
        if self._lease is not None and self._lease.has_lost_cluster:
            return min(max_wait_s, max_wait_of(LOST_CLUSTER_S))
        return max_wait_s

    async def encode_batches(
        self,
        caller: Caller,
        request: pb.PublishRequest,
        *,
        original: bool = False,
        due_from: Callable[[int], DueTime] | None = None,
    ) -> list[PartitionPublish]:
        """Encode a request's records, one batch per partition. Raises AuthorizationError, UnknownTopicError,
        InvalidRequestError and BatchTooLargeError; for delayed records also the errors of `DelayService.check`.

        With `original`, the records go where they went before the topic gained partitions. `due_from` gets the
        current time, and is for a request that names no time itself.
        """
        check_publish(request)
        partitions = await self._handler.partitions(caller, request.topic, original=original, chosen=request.partition)
        due = None
        if due_from is not None:
            due = due_from(self._delays.clock.wall_ms())
        elif is_delayed(request):
            due = due_of(request, self._delays.clock.wall_ms())
        packer = PublishPacker(caller, request.request_id or uuid4().hex, self._now_wall_ms(), due)
        if not is_large(request, len(request.records)):
            publishes = packer.pack_alone(request, partitions)
        else:
            publishes = await run_in_cpu_thread(packer.pack_alone, request, partitions)
        if due is None and request.request_id and request.HasField("deliver_at"):
            due = await self._earlier_due(publishes, 1000 * request.deliver_at.seconds)
            publishes = [publish._replace(due=due) for publish in publishes]
        for publish in publishes:
            if due is None:
                await self._handler.check_size(publish.topic, publish.batch)
            else:
                await self._delays.check(publish.topic, publish.batch, due)
        return publishes

    async def _earlier_due(self, publishes: Sequence[PartitionPublish], due_ms: int) -> DueTime | None:
        """Return a time that has passed, if the request repeats one that was delayed and so may have been cancelled."""
        for publish in publishes:
            if await self._delays.was_delayed(DelayTarget(publish.topic, publish.partition), publish.batch, due_ms):
                return DueTime(self._delays.clock.wall_ms())
        return None

    def answer(
        self, publishes: Sequence[PartitionPublish], offsets: Sequence[int], began_ns: int, method: str = "Publish"
    ) -> pb.PublishResponse:
        """Return the `publish_response`, and record the time since `began_ns`, from `perf_counter_ns`."""
        response = publish_response(publishes, offsets)
        duration_ns = perf_counter_ns() - began_ns
        self._requests.record_duration(method, duration_ns)
        self._requests.writes.add(duration_ns)
        return response


def blame_clocks(error: OttlaError, publishes: Sequence[PartitionPublish]) -> OttlaError:
    """Return the error for the client. A timestamp that this node has chosen is not the client's fault."""
    if error.code is not ErrorCode.INVALID_TIMESTAMP or not publishes or publishes[0].has_own_times:
        return error
    # Nodes adopt a new time one after another, and a repeated request gets new timestamps.
    return PublishNotConfirmedError(f"the leader has refused the time of this node: repeat the request ({error})")


def publish_response(publishes: Sequence[PartitionPublish], offsets: Sequence[int]) -> pb.PublishResponse:
    """Return each record's partition and offset in request order. `offsets` has each batch's base offset, or -1."""
    response = pb.PublishResponse()
    # Filling records in place takes less than half the time of constructing and copying them.
    add_record = response.records.add
    records = [add_record() for publish in publishes for _ in publish.positions]
    for publish, first in zip(publishes, offsets, strict=True):
        for offset, position in enumerate(publish.positions, first):
            record = records[position]
            record.partition = publish.partition
            record.offset = offset if first >= 0 else -1
    return response


def is_large(request: Message, records: int) -> bool:
    """Return whether a request must be encoded in a thread."""
    return records > MAX_RECORDS_PER_STEP or request.ByteSize() > MAX_BYTES_PER_STEP


def is_delayed(request: pb.PublishRequest) -> bool:
    """Return whether a request names a time, even one that has passed."""
    return bool(request.delay_ms) or request.HasField("deliver_at")


def check_publish(request: pb.PublishRequest) -> None:
    """Raise InvalidRequestError for a request that is wrong whatever its topic is."""
    if len(request.records) > ENTRIES_MAX:
        check_entries(request)
    if not request.topic:
        raise InvalidRequestError("the request has no topic")
    if not request.records:
        raise InvalidRequestError("the request has no records")
    if not 0 <= request.ttl_ms <= DELAY_MAX_MS:
        raise InvalidRequestError(f"ttl_ms is {request.ttl_ms}: use 1 to {DELAY_MAX_MS}, or omit it for no limit")
    check_request_id(request.request_id)


def check_request_id(request_id: str) -> None:
    """Raise InvalidRequestError for an id that is too long."""
    if len(request_id) > REQUEST_ID_MAX:
        raise InvalidRequestError(
            f"the request id has {len(request_id)} characters; the maximum is {REQUEST_ID_MAX}: use a UUID"
        )


class PublishPacker:
    """Encodes one batch for each partition: a retry is then recognized as a duplicate as a whole or not at all."""

    def __init__(self, caller: Caller, request_id: str, now_ms: int, due: DueTime | None = None) -> None:
        self._producer_id = id_of(f"{len(caller.principal)} {caller.principal} {request_id}")
        self._now_ms = now_ms
        self._due = due
        self._topics: dict[str, dict[int, tuple[BatchBuilder, list[int]]]] = {}
        self._has_own_times = False

    def pack_alone(
        self, request: pb.PublishRequest, partitions: int, first_position: int = 0
    ) -> list[PartitionPublish]:
        """Return the batches of the packer's only request, with what a delay needs. Raises as `add` does."""
        self.add(request, partitions, first_position)
        publishes = self.build(0 if request.HasField("partition") else partitions)
        if self._due is None and not request.HasField("deliver_at"):
            return publishes
        return [publish._replace(summary=summary_of(publish.batch)) for publish in publishes]

    def add(self, request: pb.PublishRequest, partitions: int, first_position: int) -> None:
        """Add the records for a topic with this many partitions. Raises UnknownTopicError and those of `packing`."""
        stamp_ms = self._now_ms if self._due is None else self._due.wall_ms
        expiry = [expiry_at(max(self._now_ms, stamp_ms) + request.ttl_ms)] if request.ttl_ms else []
        fixed = request.partition if request.HasField("partition") else None
        if fixed is not None and not 0 <= fixed < partitions:
            raise UnknownTopicError(
                f"{request.topic} has {counted(partitions, 'partition')}, numbered from 0; there is no partition "
                f"{fixed}"
            )
        builders = self._topics.setdefault(request.topic, {})
        for position, record in enumerate(request.records, first_position):
            key = packing.key_of(record)
            if fixed is not None:
                partition = fixed
            elif key is None:
                partition = self._producer_id % partitions
            else:
                partition = partition_for_key(key, partitions)
            builder, positions = builders.get(partition) or builders.setdefault(partition, (BatchBuilder(), []))
            packing.add(builder, record, key, stamp_ms, expiry)
            positions.append(position)
            if record.timestamp_ms:
                self._has_own_times = True

    def build(self, partitions: int = 0) -> list[PartitionPublish]:
        """Return the batches. `partitions` becomes their `PartitionPublish.partitions`."""
        return [
            PartitionPublish(
                topic,
                partition,
                positions,
                builder.build(producer_id=self._producer_id, producer_epoch=0, base_sequence=0),
                partitions,
                self._due,
                self._has_own_times,
            )
            for topic, builders in self._topics.items()
            for partition, (builder, positions) in builders.items()
        ]


def max_wait_of(time_left_s: float | None) -> float:
    """Return how many seconds a call with this much time left may wait for the leaders."""
    if time_left_s is None:
        return MAX_WAIT_S
    return min(DEADLINE_FRACTION * time_left_s, WAIT_LIMIT_S)


def due_of(request: pb.PublishRequest | pb.ScheduleRequest, now_wall_ms: int) -> DueTime | None:
    """Return the due time; None for immediate delivery. Raises InvalidRequestError."""
    if not request.HasField("deliver_at"):
        return DueTime.after(request.delay_ms, now_wall_ms)
    if request.delay_ms:
        raise InvalidRequestError("the request has both deliver_at and delay_ms: use only one")
    seconds, nanos = request.deliver_at.seconds, request.deliver_at.nanos
    if not 0 <= nanos < NANOS_PER_S:
        raise InvalidRequestError(f"deliver_at has {nanos} nanos; the range is 0 to {NANOS_PER_S - 1}")
    # This rounds up, so that no record is delivered before its time.
    return DueTime.at(seconds * 1000 + -(-nanos // 1_000_000), now_wall_ms)
