"""PublishConditional over gRPC and HTTP: checks a request, and encodes its records as one batch."""

from time import perf_counter_ns

from ottla.cluster.listeners.grpc.handlers import packing
from ottla.cluster.listeners.grpc.handlers.messaging.publish import (
    GrpcPublish,
    blame_clocks,
    check_publish,
    is_delayed,
    max_wait_of,
)
from ottla.cluster.messaging.conditional.conditional_service import Condition, ConditionalPublishService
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
        condition = condition_of(request)
        if not request.publish.request_id:
            raise InvalidRequestError(
                "publish has no request id, so a retry would conflict with itself: use a new UUID"
            )
        first, *others = await self._publish.encode_batches(caller, request.publish, original=condition.by_key)
        if others:
            self._service.refuse_grown(first.topic)
            raise several_partitions(first.topic, 1 + len(others))
        max_wait_s = self._publish.limit_wait(max_wait_of(time_left_s))
        result = await self._service.submit(caller, first.topic, first.partition, first.batch, condition, max_wait_s)
        if isinstance(result, OttlaError):
            raise blame_clocks(result, [first])
        return pb.PublishConditionalResponse(
            published=self._publish.answer([first], [result], began_ns, "PublishConditional")
        )


def condition_of(request: pb.PublishConditionalRequest | pb.PublishAtomicConditionalRequest) -> Condition:
    """Return a request's condition. Raises InvalidRequestError for one that is wrong whatever its topic is."""
    publish = request.publish
    if not request.HasField("publish"):
        raise InvalidRequestError("the request has no `publish`: put the topic and the records there")
    check_publish(publish)
    if not request.cursor:
        raise InvalidRequestError("the request has no cursor: send that of Get, or the last one of Read for this topic")
    if is_delayed(publish):
        raise InvalidRequestError("a conditional publish cannot be delayed: omit delay_ms and deliver_at")
    keys = []
    for number, record in enumerate(publish.records):
        if (key := packing.key_of(record)) is None:
            raise InvalidRequestError(f"records[{number}] has no key, but the condition is about keys: give it one")
        keys.append(key)
    cursor = parse_cursor(request.cursor)
    cursor.coverage.check_condition(keys)
    return Condition(cursor, not publish.HasField("partition"), len(keys))


def several_partitions(topic: str, partitions: int) -> InvalidRequestError:
    """Return the error for a condition whose keys do not share their partition."""
    return InvalidRequestError(
        f"the keys belong to {partitions} partitions of {topic}, but a condition covers only one: let all writers of "
        "these keys set the same `partition`, or send a request for each key if they need not be stored together"
    )
