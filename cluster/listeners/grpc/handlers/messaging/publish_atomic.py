"""PublishAtomic and PublishAtomicConditional over gRPC and HTTP: checks a request, and encodes its batches."""

import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from time import perf_counter_ns
from uuid import uuid4

from google.protobuf.message import Message

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.counters import RequestDurations
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.limits.request_bounds import ENTRIES_MAX
from ottla.cluster.listeners.grpc.handlers.messaging.publish import (
    PartitionPublish,
    PublishPacker,
    blame_clocks,
    check_publish,
    check_request_id,
    due_of,
    is_delayed,
    is_large,
    max_wait_of,
    publish_response,
)
from ottla.cluster.listeners.grpc.handlers.messaging.publish_conditional import condition_of, several_partitions
from ottla.cluster.messaging.atomic.atomic_publish import AtomicBatch, AtomicPublishService, AtomicRequest
from ottla.cluster.messaging.conditional.conditional_service import Condition
from ottla.cluster.messaging.conditional.key_scan import CursorTooOldError
from ottla.cluster.messaging.delays.delay_service import DelayedRequest
from ottla.cluster.messaging.delays.due_time import DueTime
from ottla.cluster.messaging.delays.state_machine import KNOWN_MS
from ottla.cluster.messaging.log_access.dependencies import NotServingError
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.required_level import require_level
from ottla.v1 import messaging_pb2 as pb

PUBLISHES_MAX = PARTITIONS_MAX = 1000


class GrpcPublishAtomic:
    """Answers PublishAtomic and PublishAtomicConditional."""

    def __init__(
        self,
        service: AtomicPublishService,
        clock: ClusterClock,
        requests: RequestDurations,
        lease: BrokerLease,
        metadata_view: MetadataView,
    ) -> None:
        self._lease = lease
        self._service = service
        self._clock = clock
        self._requests = requests
        self._metadata_view = metadata_view

    async def publish(
        self, caller: Caller, request: pb.PublishAtomicRequest, time_left_s: float | None
    ) -> pb.PublishAtomicResponse:
        """Publish all records or none.

        Raises the errors of `GrpcPublish.publish` and `AtomicPublishService.publish`.
        """
        if not 0 < len(request.publishes) <= PUBLISHES_MAX:
            raise InvalidRequestError(f"the request has {len(request.publishes)} publishes: send 1 to {PUBLISHES_MAX}")
        for number, publish in enumerate(request.publishes):
            _check(publish, f"publishes[{number}]")
            if is_delayed(publish):
                raise InvalidRequestError(
                    f"publishes[{number}] is delayed, which PublishAtomic cannot be: send it with Publish, or use "
                    "PublishAtomicConditional"
                )
        published = await self._publish(caller, request, request.publishes, None, time_left_s)
        return pb.PublishAtomicResponse(published=published)

    async def publish_conditional(
        self, caller: Caller, request: pb.PublishAtomicConditionalRequest, time_left_s: float | None
    ) -> pb.PublishAtomicConditionalResponse:
        """Publish all records if the condition holds, or none.

        Raises the errors of `publish` and `GrpcPublishConditional.publish`.
        """
        require_level(self._metadata_view.current_image().metadata_level, "PublishAtomicConditional")
        condition = condition_of(request)
        _check(request.publish, "publish")
        if not request.request_id:
            raise InvalidRequestError("the request has no id, so a retry would conflict with itself: use a new UUID")
        if len(request.others) >= PUBLISHES_MAX:
            raise InvalidRequestError(f"the request has {len(request.others)} others: send at most {PUBLISHES_MAX - 1}")
        for number, publish in enumerate(request.others):
            _check(publish, f"others[{number}]")
        # The digest leaves it out, because a repeat may have a newer one.
        request.ClearField("cursor")
        publishes = [request.publish, *request.others]
        try:
            published, *others = await self._publish(caller, request, publishes, condition, time_left_s)
        except OttlaError as error:
            age_ms = self._clock.wall_ms() - (condition.cursor.synced_ms or 0)
            if error.code is ErrorCode.KEY_CONFLICT and age_ms > KNOWN_MS:
                reason = "a key was written since the cursor, which is so old that this request may have done that"
                raise CursorTooOldError(reason) from None
            raise
        return pb.PublishAtomicConditionalResponse(published=published, others=others)

    async def _publish(
        self,
        caller: Caller,
        request: pb.PublishAtomicRequest | pb.PublishAtomicConditionalRequest,
        publishes: Sequence[pb.PublishRequest],
        condition: Condition | None,
        time_left_s: float | None,
    ) -> list[pb.PublishResponse]:
        if self._lease.has_lost_cluster:
            # A transaction that this node cannot complete would hold up the readers of its partitions.
            raise NotServingError("this node has no lease from its cluster: try another one")
        began_ns, count = perf_counter_ns(), sum(len(publish.records) for publish in publishes)
        check_request_id(request.request_id)
        if count > ENTRIES_MAX:
            raise InvalidRequestError(f"the request has {count} records; the maximum is {ENTRIES_MAX}")
        uses_thread = is_large(request, count)
        request_id = request.request_id or uuid4().hex
        packed: dict[tuple[int, ...], list[PartitionPublish]] = {}

        async def pack(counts: tuple[int, ...]) -> list[AtomicBatch]:
            if counts not in packed:
                new_packer = partial(PublishPacker, caller, request_id, self._clock.wall_ms())
                encode = partial(_packed, new_packer, self._clock.earliest_ms(), publishes, counts, condition)
                packed[counts] = await run_in_cpu_thread(encode) if uses_thread else encode()
            first, *others = map(_atomic_batch, packed[counts])
            return [first._replace(condition=condition), *others]

        digest = await run_in_cpu_thread(_digest, request) if uses_thread else _digest(request)
        topics, keeps_partitions = [publish.topic for publish in publishes], condition is not None and condition.by_key
        atomic = AtomicRequest(caller, request_id, digest, topics, pack, keeps_partitions)
        try:
            receipt = await self._service.publish(atomic, max_wait_of(time_left_s))
        except OttlaError as error:
            raise blame_clocks(error, next(iter(packed.values()), ())) from None
        await pack(receipt.partition_counts)
        records = iter(publish_response(packed[receipt.partition_counts], receipt.offsets).records)
        duration_ns = perf_counter_ns() - began_ns
        self._requests.record_duration(request.DESCRIPTOR.name.removesuffix("Request"), duration_ns)
        self._requests.writes.add(duration_ns)
        return [pb.PublishResponse(records=list(islice(records, len(publish.records)))) for publish in publishes]


def _check(publish: pb.PublishRequest, name: str) -> None:
    """Raise InvalidRequestError for a publish that is wrong whatever its topic is."""
    check_publish(publish)
    if publish.request_id:
        raise InvalidRequestError(f"{name} has a request id: move it to the whole request")


def _packed(
    new_packer: Callable[[DueTime | None], PublishPacker],
    earliest_ms: int,
    publishes: Sequence[pb.PublishRequest],
    counts: Sequence[int],
    condition: Condition | None,
) -> list[PartitionPublish]:
    """Return the batch of each partition, beginning with that of the first record, and then the delayed ones."""
    packer, delayed, position = new_packer(None), list[PartitionPublish](), 0
    for publish, partitions in zip(publishes, counts, strict=True):
        if is_delayed(publish):
            # Even if its time has passed: all attempts must write to the same logs.
            due = due_of(publish, earliest_ms) or DueTime(earliest_ms)
            delayed += new_packer(due).pack_alone(publish, partitions, position)
        else:
            packer.add(publish, partitions, position)
        position += len(publish.records)
    batches = packer.build() + delayed
    if len(batches) > PARTITIONS_MAX:
        raise InvalidRequestError(f"the request writes to {len(batches)} partitions; the maximum is {PARTITIONS_MAX}")
    if condition is not None and (checked := sum(batch.positions[0] < condition.records for batch in batches)) > 1:
        raise several_partitions(batches[0].topic, checked)
    return batches


def _atomic_batch(part: PartitionPublish) -> AtomicBatch:
    delayed = None if part.due is None else DelayedRequest(part.batch, part.partitions, part.due, part.summary)
    return AtomicBatch(part.topic, part.partition, part.batch, delayed)


def _digest(request: Message) -> bytes:
    return hashlib.sha256(request.SerializeToString(deterministic=True)).digest()[:16]
