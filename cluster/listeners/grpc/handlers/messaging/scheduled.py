"""The calls about scheduled records: checks their requests, and translates the answers of the coordinators."""

from hashlib import sha256

from google.protobuf.timestamp_pb2 import Timestamp

from ottla.cluster.event_loop.yield_budget import map_in_pieces
from ottla.cluster.listeners.grpc.handlers import plain_records
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish, check_request_id, due_of, max_wait_of
from ottla.cluster.messaging.delays import cron_runs
from ottla.cluster.messaging.delays.due_time import DueTime
from ottla.cluster.messaging.delays.listing import decode_token, encode_token
from ottla.cluster.messaging.delays.records import DelayTarget, NamedVersion
from ottla.cluster.messaging.delays.schedule_messages import ListedRecord
from ottla.cluster.messaging.delays.schedule_service import NewVersion, ScheduleService, TopicTotal
from ottla.cluster.messaging.delays.scheduled_ids import VersionId, parse_id
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

NAME_MAX = 255
PAGE_SIZE, PAGE_SIZE_MAX = 100, 500
FINGERPRINT_BYTES = 16


class GrpcScheduled:
    """Serves the four calls, over gRPC and HTTP. The caller's rights have been checked. All raise OttlaError."""

    def __init__(self, service: ScheduleService, publish: GrpcPublish) -> None:
        self._service = service
        self._publish = publish

    async def schedule(
        self, caller: Caller, request: pb.ScheduleRequest, time_left_s: float | None
    ) -> pb.ScheduleResponse:
        """Store a record under its name."""
        _check_schedule(request)
        named = NamedVersion(
            request.name,
            self._service.new_number(),
            caller,
            _fingerprint(request),
            request.cron,
            request.time_zone or ("UTC" if request.cron else ""),
            request.ttl_ms,
        )

        def due_from(now_ms: int) -> DueTime:
            if request.cron:
                return DueTime(cron_runs.next_due_ms(named, now_ms, now_ms))
            return due_of(request, now_ms) or DueTime(now_ms, 0)

        # The topic must not mistake a version for an earlier one, so its batch has no id that the client has chosen.
        publish = pb.PublishRequest(
            topic=request.topic, records=[request.record], request_id=f"version {named.number}", ttl_ms=request.ttl_ms
        )
        (batch,) = await self._publish.encode_batches(caller, publish, due_from=due_from)
        assert batch.due is not None
        target = DelayTarget(batch.topic, batch.partition)
        new = NewVersion(target, batch.partitions, batch.batch, batch.summary.key_bits, batch.due, named)
        receipt = await self._service.schedule(caller, request.request_id, new, self._max_wait_s(time_left_s))
        return pb.ScheduleResponse(
            id=str(VersionId(receipt.number, request.name)),
            deliver_at=_timestamp(receipt.due_ms),
            previous=pb.ScheduledOutcome.ValueType(receipt.outcome),
        )

    async def cancel(
        self, caller: Caller, request: pb.CancelScheduledRequest, time_left_s: float | None
    ) -> pb.CancelScheduledResponse:
        """Cancel a name, an id or a whole topic."""
        check_request_id(request.request_id)
        if sum(map(bool, (request.name, request.id, request.all))) != 1:
            raise InvalidRequestError("say what to cancel with exactly one of name, id and all")
        max_wait_s = self._max_wait_s(time_left_s)
        if request.all:
            receipt = await self._service.cancel_all(caller, request.request_id, request.topic, max_wait_s)
        else:
            what = request.name or parse_id(request.id)
            receipt = await self._service.cancel(caller, request.request_id, request.topic, what, max_wait_s)
        outcome = pb.ScheduledOutcome.ValueType(receipt.outcome)
        return pb.CancelScheduledResponse(outcome=outcome, cancelled=receipt.cancelled, too_late=receipt.too_late)

    async def list_page(
        self, _caller: Caller, request: pb.ListScheduledRequest, time_left_s: float | None
    ) -> pb.ListScheduledResponse:
        """Return a page of what waits for a topic."""
        if not 0 <= request.page_size <= PAGE_SIZE_MAX:
            raise InvalidRequestError(f"page_size is {request.page_size}: use 1 to {PAGE_SIZE_MAX}, or omit it")
        if request.key_text and request.HasField("key"):
            raise InvalidRequestError("the request has both key and key_text: use only one")
        key = request.key if request.HasField("key") else request.key_text.encode() or None
        after, max_wait_s = decode_token(request.page_token), self._max_wait_s(time_left_s)
        rows, until = await self._service.list_page(
            request.topic, key, request.name, after, request.page_size or PAGE_SIZE, max_wait_s
        )
        records = await map_in_pieces(rows, lambda row: _scheduled_record(row, text=request.text))
        return pb.ListScheduledResponse(records=records, next_page_token=encode_token(until))

    async def count(
        self, _caller: Caller, request: pb.CountScheduledRequest, time_left_s: float | None
    ) -> pb.CountScheduledResponse:
        """Count what waits for topics."""
        totals = await self._service.count(list(dict.fromkeys(request.topics)), self._max_wait_s(time_left_s))
        return pb.CountScheduledResponse(
            topics=await map_in_pieces(sorted(totals), lambda name: _count(name, totals[name]))
        )

    def _max_wait_s(self, time_left_s: float | None) -> float:
        return self._publish.limit_wait(max_wait_of(time_left_s))


def _check_schedule(request: pb.ScheduleRequest) -> None:
    check_request_id(request.request_id)
    if not 0 < len(request.name) <= NAME_MAX:
        raise InvalidRequestError(
            f"the name has {len(request.name)} characters: use 1 to {NAME_MAX}, or Publish for a record without a name"
        )
    if not request.HasField("record"):
        raise InvalidRequestError("the request has no record")
    if request.delay_ms < 0:
        raise InvalidRequestError(f"delay_ms is {request.delay_ms}: use 0 or more")
    if request.time_zone and not request.cron:
        raise InvalidRequestError("time_zone applies only to cron: omit it")
    if request.cron and (request.delay_ms or request.HasField("deliver_at") or request.record.timestamp_ms):
        raise InvalidRequestError("cron gives each run its time: omit deliver_at, delay_ms and the record's timestamp")


def _fingerprint(request: pb.ScheduleRequest) -> bytes:
    """Return a hash of the record and its schedule. A repeated request may have computed another time."""
    content = pb.ScheduleRequest(
        record=request.record, cron=request.cron, time_zone=request.time_zone or "UTC", ttl_ms=request.ttl_ms
    )
    return sha256(content.SerializeToString(deterministic=True)).digest()[:FINGERPRINT_BYTES]


def _scheduled_record(row: ListedRecord, *, text: bool) -> pb.ScheduledRecord:
    message = pb.ScheduledRecord(
        id=row.id,
        name=row.name,
        deliver_at=_timestamp(row.position.due_ms),
        cron=row.cron,
        time_zone=row.time_zone,
        held_because=row.held_because,
    )
    if row.record is not None:
        plain_records.put(message.record, row.record._replace(offset=-1), text=text)
    return message


def _count(topic: str, total: TopicTotal) -> pb.ScheduledCount:
    by_partition, held, reason = total
    return pb.ScheduledCount(
        topic=topic, records=by_partition.total(), partitions=by_partition, held=held, held_because=reason
    )


def _timestamp(wall_ms: int) -> Timestamp:
    seconds, ms = divmod(wall_ms, 1000)
    return Timestamp(seconds=seconds, nanos=ms * 1_000_000)
