"""PublishConditional over gRPC and HTTP: checks a request, and encodes its records as one batch."""

from time import perf_counter_ns

from ottla.cluster.listeners.grpc.handlers import packing
from ottla.cluster.listeners.grpc.handlers.messaging.publish import (
    GrpcPublish,
    blame_clocks,
    check_publish,
    max_wait_of,
)
from ottla.cluster.messaging.conditional.conditional_service import ConditionalPublishService
from ottla.cluster.messaging.reading.cursor import parse_cursor
from ottla.cluster.security.caller import Caller
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb


class GrpcPublishConditional:
    """Answers PublishConditional."""

    def __init__(self, publish: GrpcPublish, service: ConditionalPublishService) -> None:
        self._publish = publish
        self._service = service

    async def publish(
        self, caller: Caller, request: pb.PublishConditionalRequest, time_left_s: float | None
    ) -> pb.PublishConditionalResponse:
        """Publish the records unless their keys were written since the cursor.

        Raises KeyConflictError, CursorTooOldError, DiscontinuityError, and the errors of `GrpcPublish.publish`.
        """
        began_ns = perf_counter_ns()
        _check(request)
        cursor = parse_cursor(request.cursor)
        cursor.coverage.check_condition(packing.key_of(record) or b"" for record in request.publish.records)
        by_key = not request.publish.HasField("partition")
        first, *others = await self._publish.encode_batches(caller, request.publish, original=by_key)
        if others:
            self._service.refuse_grown(first.topic)
            raise InvalidRequestError(
                f"the keys belong to {len(others) + 1} partitions of {first.topic}, but a condition covers only one: "
                "let all writers of these keys set the same `partition`, or send a request for each key if they need "
                "not be stored together"
            )
        max_wait_s = self._publish.limit_wait(max_wait_of(time_left_s))
        result = await self._service.submit(
            caller, first.topic, first.partition, first.batch, cursor, max_wait_s, by_key=by_key
        )
        if isinstance(result, OttlaError):
            raise blame_clocks(result, [first])
        return pb.PublishConditionalResponse(
            published=self._publish.answer([first], [result], began_ns, "PublishConditional")
        )


def _check(request: pb.PublishConditionalRequest) -> None:
    """Raise InvalidRequestError for a request that is wrong whatever its topic is."""
    publish = request.publish
    if not request.HasField("publish"):
        raise InvalidRequestError("the request has no `publish`: put the topic, the records and the request id there")
    check_publish(publish)
    if not request.cursor:
        raise InvalidRequestError("the request has no cursor: send the last one that Read has returned for this topic")
    if not publish.request_id:
        raise InvalidRequestError("publish has no request id, so a retry would conflict with itself: use a new UUID")
    if publish.delay_ms or publish.HasField("deliver_at"):
        raise InvalidRequestError("a conditional publish cannot be delayed: omit delay_ms and deliver_at")
    for number, record in enumerate(publish.records):
        if packing.key_of(record) is None:
            raise InvalidRequestError(f"records[{number}] has no key, but the condition is about keys: give it one")
