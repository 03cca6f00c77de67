"""What a handler knows about its call. It cannot send a status: it returns, or raises an OttlaError."""

import asyncio
from collections.abc import Awaitable
from typing import cast

from google.protobuf.message import Message

from ottla.cluster.client_traffic import ClientKey
from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.limits.call_throttle import CallThrottle
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.request_decoding import decode_request
from ottla.cluster.limits.stream_limiter import StreamSlot
from ottla.cluster.listeners.grpc.metrics import NO_METRICS, NOBODY, CallMetrics, topic_of
from ottla.cluster.listeners.grpc.table import Method
from ottla.cluster.security.caller import Caller
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE

FIRST_MESSAGE_S = 30.0
"""A consumer's stream that has sent nothing for this long ends. Producers open streams before they have records."""
LAST_CHANCE_S = 1.0
"""The end of that time is measured separately, so a node that was paused first reads what has arrived meanwhile."""


class FirstMessageTimeoutError(OttlaError):
    """A client has opened a stream, and has not said what it wants to read."""

    code = ErrorCode.REQUEST_TIMED_OUT
    retriable = True


class RequestIdRequiredError(OttlaError):
    """A request without an id was repeated, so no node can know whether an earlier attempt has stored it."""

    code = ErrorCode.REQUEST_ID_REQUIRED


class Call:
    """A call whose client is identified."""

    def __init__(self, caller: Caller, incoming: IncomingCall) -> None:
        self.caller = caller
        self._incoming = incoming

    def peer(self) -> str:
        """Return the name of the connection, such as "127.0.0.1:50000"."""
        return self._incoming.peer

    def time_remaining(self) -> float | None:
        """Return the seconds until the deadline; None without one."""
        return self._incoming.time_remaining()

    def refuse_repeat_without_id(self, request_id: str) -> None:
        """Raise RequestIdRequiredError if a request of this call could store its records a second time."""
        # The client's gRPC library says whether its retry policy has sent this call before (gRFC A6).
        if not request_id and self._incoming.header(b"grpc-previous-rpc-attempts") not in ("", "0"):
            raise RequestIdRequiredError(
                "gRPC has repeated this call, whose request has no request_id, and an earlier attempt may have stored "
                "its records: set request_id to a new UUID for each request, so that a repeat stores them only once"
            )


class Stream[RequestT: Message, ResponseT: Message](Call):
    """Reads and writes the messages of a stream, and pauses while the client is above its quota."""

    def __init__(
        self, caller: Caller, incoming: IncomingCall, method: Method, quotas: ClientQuotas, slot: StreamSlot
    ) -> None:
        super().__init__(caller, incoming)
        self.slot = slot
        """Counts the stream's memory."""
        self._method = method
        self._quotas = quotas
        self._throttle = CallThrottle(quotas, caller, method.quota)
        self._is_producer = method.quota == PRODUCER_BYTE_RATE
        self._is_first_read = True
        self._decoding_error: OttlaError | None = None
        self.is_throttled = False
        """Whether a write has sent its response, and now waits for the client's quota."""
        self._metrics, self._client = NO_METRICS, NOBODY
        self._topic: str | None = None

    @property
    def topic(self) -> str:
        """The topic of the requests so far; "" if they have named none, or several."""
        return self._topic or ""

    def count_messages(self, metrics: CallMetrics, client: ClientKey) -> None:
        """Count all further messages. The first request was counted with its call."""
        self._metrics, self._client = metrics, client

    async def read(self) -> RequestT | None:
        """Return the next request; None at the end of the stream.

        A request that cannot be decoded counts as the end, so that the handler still answers the earlier ones.
        Raises FirstMessageTimeoutError.
        """
        is_first, self._is_first_read = self._is_first_read, False
        # A consumer waits only before its first request, so that acknowledgements are not late.
        has_quota = (is_first or self._is_producer) and not self._quotas.is_empty
        if has_quota:
            await self._throttle.wait_for_quota()
        try:
            is_timed = is_first and not self._is_producer
            data = await (self.read_first_bytes() if is_timed else self._incoming.read(self._method.max_bytes))
            if data is None:
                return None
            request = await decode_request(self._method.request_type, data)
        except FirstMessageTimeoutError:
            raise
        except OttlaError as error:
            self._decoding_error = error.with_traceback(None)
            return None
        self._metrics.count_received(self._client, len(data), 0 if is_first else 1)
        if (topic := topic_of(request)) and topic != self._topic:
            self._topic = topic if self._topic is None else ""
        if has_quota:
            self._throttle.charge_message(PRODUCER_BYTE_RATE, request)
        return cast("RequestT", request)

    async def read_first_bytes(self) -> bytes | None:
        """Return the first request without decoding it. Raises FirstMessageTimeoutError, MessageTooLargeError."""
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(None) as deadline:
                timer = loop.call_later(
                    FIRST_MESSAGE_S - LAST_CHANCE_S, lambda: deadline.reschedule(loop.time() + LAST_CHANCE_S)
                )
                try:
                    return await self._incoming.read(self._method.max_bytes)
                finally:
                    timer.cancel()
        except TimeoutError:
            raise FirstMessageTimeoutError(
                f"the first message of {self._method.name} did not arrive within {FIRST_MESSAGE_S:g} s: send it as "
                "soon as the stream is open"
            ) from None

    def write(self, response: ResponseT) -> Awaitable[None]:
        """Send a response. The pause follows it, so that the next response is built with the newest ACLs."""
        data = response.SerializeToString()
        self._metrics.count_response(self._client, response, len(data))
        if self._method.quota != CONSUMER_BYTE_RATE or self._quotas.is_empty:
            return self._incoming.write(data)
        self._throttle.charge_message(CONSUMER_BYTE_RATE, response)
        return self._write_within_quota(data)

    async def _write_within_quota(self, data: bytes) -> None:
        await self._incoming.write(data)
        self.is_throttled = True
        await self._throttle.wait_for_quota()
        self.is_throttled = False

    def raise_decoding_error(self) -> None:
        """Raise the error of the request that could not be decoded, if there was one."""
        if self._decoding_error is not None:
            raise self._decoding_error
