"""PublishAtomic over gRPC and HTTP: checks a request, and encodes one batch for each of its partitions."""

import hashlib
from collections.abc import Sequence
from functools import partial
from itertools import islice
from time import perf_counter_ns
from uuid import uuid4

from ottla.cluster.counters import RequestDurations
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.limits.request_bounds import ENTRIES_MAX
from ottla.cluster.listeners.grpc.handlers.messaging.publish import (
    PartitionPublish,
    PublishPacker,
    blame_clocks,
    check_publish,
    check_request_id,
    is_large,
    max_wait_of,
    publish_response,
)
from ottla.cluster.messaging.log_access.dependencies import NotServingError
from ottla.cluster.messaging.publishing.atomic_publish import AtomicPublishService, AtomicRequest
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.produce import PartitionBatches
from ottla.common.clock import Clock
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

PUBLISHES_MAX = PARTITIONS_MAX = 1000


class GrpcPublishAtomic:
    """Answers PublishAtomic."""

    def __init__(
        self, service: AtomicPublishService, clock: Clock, requests: RequestDurations, lease: BrokerLease
    ) -> None:
        self._lease = lease
        self._service = service
        self._clock = clock
        self._requests = requests

    async def publish(
        self, caller: Caller, request: pb.PublishAtomicRequest, time_left_s: float | None
    ) -> pb.PublishAtomicResponse:
        """Publish all records or none.

        Raises the errors of `GrpcPublish.publish` and `AtomicPublishService.publish`.
        """
        if self._lease.has_lost_cluster:
            # A transaction that this node cannot complete would hold up the readers of its partitions.
            raise NotServingError("this node has no lease from its cluster: try another one")
        began_ns = perf_counter_ns()
        uses_thread = is_large(request, _check(request))
        request_id = request.request_id or uuid4().hex
        packed: dict[tuple[int, ...], list[PartitionPublish]] = {}

        async def pack(counts: tuple[int, ...]) -> list[PartitionBatches]:
            if counts not in packed:
                encode = partial(_packed, PublishPacker(caller, request_id, self._clock.wall_ms()), request, counts)
                packed[counts] = await run_in_cpu_thread(encode) if uses_thread else encode()
            return [PartitionBatches(part.topic, part.partition, part.batch) for part in packed[counts]]

        digest = await run_in_cpu_thread(_digest, request) if uses_thread else _digest(request)
        atomic = AtomicRequest(caller, request_id, digest, [publish.topic for publish in request.publishes], pack)
        try:
            receipt = await self._service.publish(atomic, max_wait_of(time_left_s))
        except OttlaError as error:
            raise blame_clocks(error, next(iter(packed.values()), ())) from None
        await pack(receipt.partition_counts)
        records = iter(publish_response(packed[receipt.partition_counts], receipt.offsets).records)
        duration_ns = perf_counter_ns() - began_ns
        self._requests.record_duration("PublishAtomic", duration_ns)
        self._requests.writes.add(duration_ns)
        return pb.PublishAtomicResponse(
            published=[
                pb.PublishResponse(records=list(islice(records, len(publish.records)))) for publish in request.publishes
            ]
        )


def _check(request: pb.PublishAtomicRequest) -> int:
    """Return the number of records. Raises InvalidRequestError."""
    check_request_id(request.request_id)
    if not 0 < len(request.publishes) <= PUBLISHES_MAX:
        raise InvalidRequestError(f"the request has {len(request.publishes)} publishes: send 1 to {PUBLISHES_MAX}")
    for number, publish in enumerate(request.publishes):
        check_publish(publish)
        if publish.request_id:
            raise InvalidRequestError(f"publishes[{number}] has a request id: set it for the whole request instead")
        if publish.delay_ms or publish.HasField("deliver_at"):
            raise InvalidRequestError(
                f"publishes[{number}] is delayed, which a transaction cannot be: send it with Publish"
            )
    records = sum(len(publish.records) for publish in request.publishes)
    if records > ENTRIES_MAX:
        raise InvalidRequestError(f"the request has {records} records; the maximum is {ENTRIES_MAX}")
    return records


def _packed(packer: PublishPacker, request: pb.PublishAtomicRequest, counts: Sequence[int]) -> list[PartitionPublish]:
    for publish, partitions in zip(request.publishes, counts, strict=True):
        packer.add(publish, partitions)
    batches = packer.build()
    if len(batches) > PARTITIONS_MAX:
        raise InvalidRequestError(f"the request writes to {len(batches)} partitions; the maximum is {PARTITIONS_MAX}")
    return batches


def _digest(request: pb.PublishAtomicRequest) -> bytes:
    return hashlib.sha256(request.SerializeToString(deterministic=True)).digest()[:16]
