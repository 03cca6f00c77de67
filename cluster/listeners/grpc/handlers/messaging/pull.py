"""Pull and Acknowledge: unary calls for clients that do not join the group."""

import math
from itertools import accumulate

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.listeners.grpc.handlers.messaging.received import count_delivered, put
from ottla.cluster.listeners.grpc.handlers.messaging.subscribing import check_group, check_topics, checked_nack
from ottla.cluster.messaging.consumers.consumer_options import checked_priorities
from ottla.cluster.messaging.consumers.consumer_rights import ConsumerRights
from ottla.cluster.messaging.consumers.pull_client import PullClient
from ottla.cluster.messaging.consumers.pull_messages import Acknowledge, Receive, ReturnRecords
from ottla.cluster.messaging.consumers.pulled_group import TooManyPullsError
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.rounds import RoundLimiter
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

DEFAULT_RECORDS, RECORDS_MAX = 1, 10_000
DEFAULT_WAIT_MS, WAIT_MS_MAX = 20_000, 50_000
DEFAULT_DEADLINE_MS, DEADLINE_MS_MAX = 30_000, 12 * 60 * 60 * 1000
DEFAULT_RESPONSE_BYTES, RESPONSE_BYTES_MAX = 4_000_000, 18 << 20
"""Every gRPC client accepts messages of the default size. The maximum is larger than the largest record and fits into a
frame between nodes.
"""
LOOK_MS = 1
"""The wait of a pull that may only look for records."""
ACKNOWLEDGE_TIMEOUT_S = 15.0
DEADLINE_FRACTION = 0.9


class GrpcPull:
    """Validates the requests of clients and passes them on to the group's coordinator."""

    def __init__(
        self,
        pulls: PullClient,
        metadata_view: MetadataView,
        authorizer: Authorizer,
        traffic: TrafficCounters,
        waiting: SharedLimit,
    ) -> None:
        """`waiting` limits the number of pulls that may wait for records."""
        self._pulls = pulls
        self._metadata_view = metadata_view
        self._authorizer = authorizer
        self._traffic = traffic
        self._round_limiter = RoundLimiter()
        self._waiting = waiting

    async def pull(self, caller: Caller, request: pb.PullRequest, time_left_s: float | None) -> pb.PullResponse:
        """Lease records to the client. Raises TooManyPullsError, NotServingError and PeerGoneError if the client may
        retry, and other errors if the request is invalid.
        """
        # A hundred thousand pulls may arrive at once, and other requests must run in between.
        await self._round_limiter.acquire()
        if not self._waiting.has_room(caller.principal):
            return await self._pull(caller, request, time_left_s, may_wait=False)
        self._waiting.add(caller.principal)
        try:
            return await self._pull(caller, request, time_left_s, may_wait=True)
        finally:
            self._waiting.release(caller.principal)

    async def _pull(
        self, caller: Caller, request: pb.PullRequest, time_left_s: float | None, *, may_wait: bool
    ) -> pb.PullResponse:
        check_group(request.group)
        self._check_queue_options(request)
        if request.topics:
            rights = ConsumerRights(self._authorizer, self._metadata_view, caller, "Pull", request.group)
            await check_topics(self._metadata_view, rights, request.topics, "")
        wait_ms = _checked_option("max_wait_ms", request.max_wait_ms, DEFAULT_WAIT_MS, WAIT_MS_MAX)
        deadline_ms = _checked_option("ack_deadline_ms", request.ack_deadline_ms, DEFAULT_DEADLINE_MS, DEADLINE_MS_MAX)
        receive = Receive(
            caller,
            request.group,
            self._pulls.new_id(),
            tuple(dict.fromkeys(request.topics)),
            _checked_option("max_records", request.max_records, DEFAULT_RECORDS, RECORDS_MAX),
            _checked_option(
                "max_response_bytes", request.max_response_bytes, DEFAULT_RESPONSE_BYTES, RESPONSE_BYTES_MAX
            ),
            wait_ms if may_wait else LOOK_MS,
            deadline_ms,
            checked_priorities(request.priorities, request.topics),
            request.dead_letter_expired,
            request.max_deliveries,
            latest=request.start == pb.START_POSITION_LATEST,
        )
        pulled = await self._pulls.pull_records(receive, _max_wait_s(math.inf, time_left_s))
        if wait_ms > receive.wait_ms and not (pulled.records or pulled.deleted):
            raise TooManyPullsError(
                f"group {request.group} has no record now, and {self._waiting.total} pulls are already waiting at this "
                "node: retry later, or at another node"
            )
        response = pb.PullResponse(deleted_records=pulled.deleted or None)
        for record in pulled.records:
            put(response.records.add(), record, pulled.failures.get(record.ack_id, ""), text=request.text)
        count_delivered(response.records, self._traffic)
        return response

    def _check_queue_options(self, request: pb.PullRequest) -> None:
        if request.max_deliveries < 0:
            raise InvalidRequestError("max_deliveries is negative: omit it for no limit")
        if request.start not in pb.StartPosition.values():
            raise InvalidRequestError(
                f"unknown start {request.start}: use START_POSITION_EARLIEST or START_POSITION_LATEST"
            )

    def undelivered(self, caller: Caller, request: pb.PullRequest, response: pb.PullResponse) -> None:
        """Return the records of a response that did not reach the client, so that other consumers get them."""
        if response.records:
            ack_ids = [record.ack_id for record in response.records]
            self._pulls.return_unprocessed(ReturnRecords(caller, request.group, "", ack_ids))

    def trim(self, caller: Caller, request: pb.PullRequest, response: pb.PullResponse, max_bytes: int) -> None:
        """Take back the records that begin beyond `max_bytes` in a response."""
        if response.ByteSize() > max_bytes:
            starts = accumulate((record.ByteSize() for record in response.records), initial=0)
            count = sum(start < max_bytes for start in starts)
            ack_ids = [record.ack_id for record in response.records[count:]]
            self._pulls.return_unprocessed(ReturnRecords(caller, request.group, "", ack_ids))
            del response.records[count:]

    async def acknowledge(
        self, caller: Caller, request: pb.AcknowledgeRequest, time_left_s: float | None
    ) -> pb.AcknowledgeResponse:
        """Process acknowledgements; this returns when they are durable. Raises the same errors as `pull`."""
        check_group(request.group)
        settle = Acknowledge(
            caller,
            request.group,
            list(request.ack),
            [checked_nack(nack, self._metadata_view.current_image().metadata_level) for nack in request.nack],
            list(request.extend),
        )
        lost = await self._pulls.settle(settle, _max_wait_s(ACKNOWLEDGE_TIMEOUT_S, time_left_s))
        return pb.AcknowledgeResponse(ack_lost=lost)


def _checked_option(name: str, value: int, default: int, maximum: int) -> int:
    if not 0 <= value <= maximum:
        raise InvalidRequestError(f"{name} is {value}: use 1 to {maximum}, or 0 for the default of {default}")
    return value or default


def _max_wait_s(requested_s: float, time_left_s: float | None) -> float:
    """Return the wait time: less than the caller's remaining time, so that the caller still gets the answer."""
    return requested_s if time_left_s is None else min(requested_s, DEADLINE_FRACTION * time_left_s)
