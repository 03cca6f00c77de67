"""Requests about scheduled records. Each has an id, so it is repeated through a failover."""

from collections.abc import Callable, Sequence
from datetime import datetime

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.delayed.due import DeliveryTime
from ottla.client.delayed.sender import plain_record
from ottla.client.errors import BrokerError
from ottla.client.randomness import new_random
from ottla.client.records import copied_parts
from ottla.common.backoff import Backoff
from ottla.common.durations import Duration, milliseconds
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Header
from ottla.v1 import log_pb2, messaging_pb2_grpc
from ottla.v1 import messaging_pb2 as pb

ATTEMPT_S = 5.0
MAX_WAIT_S = 30.0
ALL_MAX_WAIT_S = 240.0
"""Each attempt continues the last one, for as long as the nodes remember its id."""
PAUSE_S = 0.05


def new_record(value: bytes | None, key: bytes | None, headers: Sequence[Header]) -> log_pb2.Record:
    """Return a record as `Producer.send` would send it."""
    return plain_record(*copied_parts(key, value, headers, keep_ottla_headers=False))


async def schedule(
    view: ClusterView,
    request: pb.ScheduleRequest,
    deliver_at: datetime | None,
    delay: Duration | None,
    ttl: Duration | None,
) -> pb.ScheduleResponse:
    if (due := DeliveryTime.of(deliver_at, delay)) is not None:
        if due.at_ms is not None:
            request.deliver_at.FromMilliseconds(due.at_ms)
        request.delay_ms = round((due.delay_s or 0) * 1000)
    request.ttl_ms = 0 if ttl is None else max(1, milliseconds(ttl, "ttl"))
    request.request_id = _new_request_id()
    return await ask(view, lambda stub: stub.Schedule, request)


async def cancel(view: ClusterView, request: pb.CancelScheduledRequest) -> pb.CancelScheduledResponse:
    request.request_id = _new_request_id()
    return await ask(view, lambda stub: stub.CancelScheduled, request, ALL_MAX_WAIT_S if request.all else MAX_WAIT_S)


async def ask[Request, Reply](
    view: ClusterView,
    method: Callable[[messaging_pb2_grpc.MessagingServiceAsyncStub], grpc.aio.UnaryUnaryMultiCallable[Request, Reply]],
    request: Request,
    max_wait_s: float = MAX_WAIT_S,
) -> Reply:
    """Return the reply of the first node that has one. Raises BrokerError, NoBrokerError."""

    async def attempt() -> Reply:
        view.check_cluster()
        try:
            return await view.ask_messaging(
                lambda stub, timeout_s: method(stub)(request, timeout=timeout_s), timeout_s=ATTEMPT_S
            )
        except grpc.aio.AioRpcError as error:
            raise BrokerError.of_call(error) from error

    def is_temporary(error: OttlaError) -> bool:
        return error.retriable and view.has_reached_node and error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    return await Backoff(PAUSE_S).retry(attempt, max_wait_s, is_temporary)


def _new_request_id() -> str:
    return new_random().randbytes(16).hex()
