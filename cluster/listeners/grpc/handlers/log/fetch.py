"""Fetch over gRPC: long polls, and the code that they share with StreamFetch."""

import msgspec

from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.limits.send_budget import Reservation, SendBudget
from ottla.cluster.listeners.grpc.handlers.log.partition_errors import PartitionErrors
from ottla.cluster.listeners.grpc.handlers.plain_records import PlainRecords, ResponseBudget
from ottla.cluster.listeners.grpc.handlers.topic_ids import optional_topic_id
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import FetchClient, Fetched, FetchPosition, FetchService, Isolation
from ottla.common.rounds import RoundLimiter
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import log_pb2 as pb

DEFAULT_PARTITION_BYTES = 1 << 20
DEFAULT_FETCH_BYTES = 3 << 20
DEFAULT_MESSAGE_BYTES = (4 << 20) - 4096
"""The message size that every gRPC client accepts by default, minus some room for the fields around the records."""
PARTITION_OVERHEAD = 512
"""Maximum size of a partition's result without its records."""
# Upper limits for the response size and the wait time that a client may request.
MAX_RESPONSE_BYTES = 8 << 20
MAX_WAIT_S = 30.0
_FORMS = (pb.RECORD_FORM_UNSPECIFIED, pb.RECORD_FORM_PLAIN)
_ISOLATIONS = {
    pb.ISOLATION_LEVEL_UNSPECIFIED: Isolation.READ_COMMITTED,
    pb.ISOLATION_LEVEL_READ_COMMITTED: Isolation.READ_COMMITTED,
    pb.ISOLATION_LEVEL_READ_UNCOMMITTED: Isolation.READ_UNCOMMITTED,
}


class GrpcFetch:
    """Serves reads over gRPC, as single responses or as a stream.

    A response temporarily exists in two to three copies, so its size is limited by `memory`: the number of bytes that
    the process may use, or None for no limit.
    """

    def __init__(
        self, handler: FetchService, errors: PartitionErrors, unsent: SendBudget, memory: int | None = None
    ) -> None:
        self.handler = handler
        self.unsent = unsent
        self.max_response_bytes = MAX_RESPONSE_BYTES
        if memory is not None:
            self.max_response_bytes = min(MAX_RESPONSE_BYTES, memory // 128)
        self._errors = errors
        self._plain = PlainRecords()
        self.round_limiter = RoundLimiter()
        """Limits how many StreamFetch calls start or send in one iteration of the event loop."""

    async def fetch(
        self, caller: Caller, request: pb.FetchRequest, time_left_s: float | None, reservation: Reservation
    ) -> pb.FetchResponse:
        """Read once, waiting for `min_bytes` up to `max_wait_ms` and the call's deadline. Raises InvalidRequestError,
        RecordExceedsFetchLimitError, UnreadResponsesError.
        """
        check_form(request.form)
        for name in ("max_wait_ms", "min_bytes", "max_bytes"):
            check_not_negative(name, getattr(request, name))
        wait_s = min(request.max_wait_ms / 1000, MAX_WAIT_S)
        if time_left_s is not None:
            wait_s = min(wait_s, time_left_s * 0.9)
        positions = await map_in_pieces(request.partitions, fetch_from)
        max_bytes = min(request.max_bytes or DEFAULT_FETCH_BYTES, self.max_response_bytes)
        results = await self.handler.fetch(
            caller,
            positions,
            max_wait_s=wait_s,
            min_bytes=max(request.min_bytes, 1),
            max_bytes=max_bytes,
            reservation=reservation,
            counted=False,
            reader=FetchClient(isolation=isolation_of(request.isolation_level)),
        )
        if any(len(result.batches) for result in results):
            # Plain records may be much larger than their batches.
            max_bytes = min(max_bytes, reservation.room_bytes)
            reservation.resize_or_refuse(max_bytes)
        response = pb.FetchResponse()
        state = FetchResponseState(request.form, max_bytes, max(request.max_bytes, DEFAULT_MESSAGE_BYTES))
        yield_budget = YieldBudget()
        for position, result in zip(positions, results, strict=True):
            await yield_budget.pause()
            await self.put(response.partitions.add(), position, result, state)
        reservation.resize(state.spent)
        return response

    async def put(
        self, message: pb.PartitionFetched, position: FetchPosition, result: Fetched, state: FetchResponseState
    ) -> None:
        """Add one partition's result to a response. Plain records begin at the requested offset and end where the
        response is full; `next_offset` follows the last one. Raises RecordExceedsFetchLimitError.
        """
        message.topic = result.topic
        message.partition = result.partition
        message.high_watermark = result.high_watermark
        message.last_stable_offset = result.last_stable_offset
        message.log_start_offset = result.log_start_offset
        message.next_offset = result.next_offset if result.error is None else position.offset
        message.subscription_id = position.subscription_id
        size = 0
        if result.error is not None:
            message.error.CopyFrom(self._errors.to_proto(result.error))
        elif len(result.batches) and state.form == pb.RECORD_FORM_PLAIN:
            left = state.max_bytes - state.spent - PARTITION_OVERHEAD
            budget = ResponseBudget(min(left, position.max_bytes), not state.spent, state.record_bytes)
            size = await self._plain.fill(message, position, result, budget)
        elif len(result.batches):
            message.batches = bytes(result.batches)
            size = len(result.batches)
        for producer_id, first_offset, last_offset in result.aborted:
            if first_offset < message.next_offset:
                message.aborted_transactions.add(
                    producer_id=producer_id, first_offset=first_offset, last_offset=last_offset
                )
        state.spent += size
        self.handler.answered(position, result._replace(next_offset=message.next_offset), size)


class FetchResponseState(msgspec.Struct):
    """The limits of a response under construction, and how much of them it has used."""

    form: pb.RecordForm.ValueType
    max_bytes: int
    record_bytes: int
    """The maximum size of a record that is sent alone."""
    spent: int = 0
    """The size of the records added so far."""


def check_not_negative(name: str, value: int) -> None:
    """Raise InvalidRequestError if the value is negative."""
    if value < 0:
        raise InvalidRequestError(f"{name} is {value}: omit it for the default, or use a positive number")


def check_form(form: pb.RecordForm.ValueType) -> None:
    """Raise InvalidRequestError if this release does not know the record form."""
    if form not in _FORMS:
        names = ", ".join(map(pb.RecordForm.Name, _FORMS))
        raise InvalidRequestError(f"unknown record form {form}: this release supports {names}")


def isolation_of(level: pb.IsolationLevel.ValueType) -> Isolation:
    """Return a request's isolation. Raises InvalidRequestError if this release does not know the level."""
    if level not in _ISOLATIONS:
        names = ", ".join(map(pb.IsolationLevel.Name, _ISOLATIONS))
        raise InvalidRequestError(f"unknown isolation level {level}: this release supports {names}")
    return _ISOLATIONS[level]


def fetch_from(message: pb.FetchPartition) -> FetchPosition:
    """Return a request for the fetch service. Raises InvalidRequestError."""
    check_not_negative("max_bytes of a partition", message.max_bytes)
    return FetchPosition(
        message.topic,
        message.partition,
        message.offset,
        message.leader_epoch if message.HasField("leader_epoch") else -1,
        message.max_bytes or DEFAULT_PARTITION_BYTES,
        message.subscription_id,
        optional_topic_id(message.topic_id),
    )
