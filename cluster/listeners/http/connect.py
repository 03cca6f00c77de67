"""Serves unary calls of ottla.v1 without gRPC, for curl and clients of Connect (https://connectrpc.com/docs/protocol).

Any web page can make its visitors' browsers post forms and plain text to any address. JSON can only be sent to a server
that permits it, so this listener refuses other content types than JSON and protobuf. `http.allowed.origins` lists the
permitted pages; the router answers their OPTIONS requests, and all others are refused here.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import grpc
from google.protobuf.message import Message

from ottla.cluster.client_traffic import ClientKey
from ottla.cluster.limits.item_limits import Body
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.admission import Queue
from ottla.cluster.listeners.grpc.dispatcher import Capacity, Dispatcher
from ottla.cluster.listeners.grpc.full_disks import FullDisks
from ottla.cluster.listeners.grpc.metrics import NO_METRICS, CallMetrics, topic_of
from ottla.cluster.listeners.grpc.table import METHODS, Method
from ottla.cluster.listeners.http.connect_errors import STREAMS_NEED_GRPC, failure, refused
from ottla.cluster.listeners.http.errors import BusyError, DeadlineExceededError
from ottla.cluster.listeners.http.message_formats import FORMS, MessageFormat, unzipped
from ottla.cluster.listeners.http.open_calls import OpenCalls
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.caller import Caller
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

if TYPE_CHECKING:
    from ottla.cluster.listeners.http.peer import HttpPeer

CALLS_MAX = 960
"""Maximum number of concurrent calls, most of them long polls, without the reserve. The listener accepts more
connections, so that health checks always get through.
"""
MAX_BYTES_PER_STEP = 4 << 10
"""Longer messages are converted in a thread."""
TIMEOUT_DIGITS = 10
ENCODINGS = ("identity", "gzip")


class UnaryCall(NamedTuple):
    """The handler of a method of ottla.v1 over HTTP."""

    handler: Callable[[Caller, Any, float | None], Coroutine[Any, Any, Message]]
    """Gets the caller, the request and the remaining seconds, if the caller has sent a timeout. Raises OttlaError."""
    undelivered: Callable[[Caller, Any, Any], None] | None = None
    """Is called with the caller, the request and the response if the caller disconnects before it gets that."""


class _Route(NamedTuple):
    method: Method
    call: UnaryCall
    dispatcher: Dispatcher


class _RunningCalls:
    """Limits the number of calls. The listener has already limited their bodies."""

    def __init__(self) -> None:
        self._limit = SharedLimit(CALLS_MAX)

    def take_or_refuse(self, principal: str, _size: int) -> None:
        if not self._limit.has_room(principal):
            raise BusyError(f"this node is already serving {self._limit.total} calls over HTTP")
        self._limit.add(principal)

    def release(self, principal: str, _size: int) -> None:
        self._limit.release(principal)


class ConnectCalls:
    """Serves calls by their path, such as `/ottla.v1.MessagingService/Publish`."""

    def __init__(self, metrics: CallMetrics = NO_METRICS) -> None:
        self._metrics = metrics
        self._routes: Mapping[str, _Route] | None = None
        self._open = OpenCalls()
        self.capacity: Capacity = _RunningCalls()

    def serve_calls(
        self,
        calls: Mapping[str, UnaryCall],
        authorizer: Authorizer,
        quotas: ClientQuotas,
        full_disks: FullDisks = tuple,
    ) -> None:
        """Serve the methods that the table marks for HTTP. Raises KeyError if `calls` lacks the name of one."""
        dispatcher = Dispatcher(authorizer, quotas, self.capacity, StreamLimiter(), None, full_disks)
        self._routes = {row.path: _Route(row, calls[row.name], dispatcher) for row in METHODS.values() if row.http}

    async def close(self) -> None:
        """End all calls, so that their clients use other nodes."""
        await self._open.close()

    async def answer(self, request: HttpRequest, sender: HttpPeer) -> HttpResponse:
        """Answer one request. Raises HttpPeerError."""
        if request.method != "POST":
            reason = f"{request.method} is not allowed here: use POST"
            return failure(grpc.StatusCode.UNIMPLEMENTED, reason, 405, [("Allow", "POST")])
        form = _form_of(request.headers.get("content-type", ""))
        if form is None:
            reason = f"unsupported content-type: use {' or '.join(FORMS)}; {STREAMS_NEED_GRPC}"
            accepted = [("Accept-Post", ", ".join(FORMS))]
            return failure(grpc.StatusCode.INVALID_ARGUMENT, reason, 415, accepted)
        encoding = request.headers.get("content-encoding", "identity").lower()
        if encoding not in ENCODINGS:
            reason = "unsupported content-encoding: use gzip or identity"
            return failure(grpc.StatusCode.UNIMPLEMENTED, reason, 501, [("Accept-Encoding", "gzip")])
        try:
            if self._routes is None:
                raise BusyError("this node is still starting: use another one")
            route = self._routes.get(request.path)
            if route is None:
                reason = f"there is no method {request.path}; the unary methods are {', '.join(self._routes)}"
                return failure(grpc.StatusCode.UNIMPLEMENTED, reason, 404)
            zipped = encoding == "gzip"
            return await self._serve(route, form, zipped, request.headers, sender)
        except OttlaError as error:
            return refused(error)

    async def _serve(
        self, route: _Route, form: MessageFormat, zipped: bool, headers: Mapping[str, str], sender: HttpPeer
    ) -> HttpResponse:
        client, message = http_client(sender.caller, headers), None
        self._metrics.count_received(client, 0, 1)
        try:
            began_s, max_wait_s = asyncio.get_running_loop().time(), _max_wait_s(headers)
            body = await sender.body(_max_bytes(route.method, form), headers.get("content-length", ""))
            self._metrics.count_received(client, len(body))
            # Connect's clients do not compress an empty body.
            message = await _decode_message(route.method, form, body, zipped and bool(body))
            del body
            result = await self._answer_in_time(route, message, sender, began_s, max_wait_s)
        except OttlaError as error:
            self._metrics.count_error(client, error, topic_of(message))
            raise
        undelivered = None
        if route.call.undelivered is not None:
            undelivered = partial(route.call.undelivered, sender.caller, message, result)
        written = await encode_message(form, result)
        self._metrics.count_response(client, result, len(written))
        return HttpResponse(200, form.content_type, [written], undelivered=undelivered)

    async def _answer_in_time(
        self, route: _Route, message: Message, sender: HttpPeer, began_s: float, max_wait_s: float | None
    ) -> Message:
        method, call, dispatcher = route
        until_s = None if max_wait_s is None else began_s + max_wait_s
        left_s = None if until_s is None else until_s - asyncio.get_running_loop().time()
        if left_s is not None and left_s <= 0:
            raise DeadlineExceededError("the call's timeout expired before it began")
        try:
            session = sender.session() if method.queue is Queue.LONG_POLL else nullcontext()
            async with asyncio.timeout_at(until_s) as limit, session:
                work = dispatcher.answer_request(
                    method, sender.caller, message, lambda allowed: call.handler(sender.caller, allowed, left_s)
                )
                return await sender.unless_disconnected(self._open.finish(work))
        except TimeoutError:
            if not limit.expired():
                raise
            raise DeadlineExceededError(f"there was no answer within {max_wait_s:g} s") from None


def http_client(caller: Caller, headers: Mapping[str, str]) -> ClientKey:
    """Return the client for which a request counts."""
    return caller.principal, caller.host, headers.get("user-agent", ""), caller.listener


async def encode_message(form: MessageFormat, message: Message) -> bytes:
    """Encode a response without blocking the event loop."""
    if message.ByteSize() <= MAX_BYTES_PER_STEP:
        return form.write(message)
    return await run_in_cpu_thread(form.write, message)


async def _decode_message(method: Method, form: MessageFormat, body: Body, zipped: bool) -> Message:
    def decode() -> Message:
        return form.read(method.request_type, unzipped(body, _max_bytes(method, form)) if zipped else body)

    return decode() if len(body) <= MAX_BYTES_PER_STEP and not zipped else await run_in_cpu_thread(decode)


def _max_bytes(method: Method, form: MessageFormat) -> int:
    return min(method.max_bytes, form.max_bytes)


def _form_of(content_type: str) -> MessageFormat | None:
    """Return the format of a content type. The only charset allowed is UTF-8."""
    kind, _, parameters = content_type.lower().partition(";")
    if parameters.replace(" ", "").replace('"', "") not in ("", "charset=utf-8"):
        return None
    return FORMS.get(kind.strip())


def _max_wait_s(headers: Mapping[str, str]) -> float | None:
    """Return the caller's timeout in seconds. Raises InvalidRequestError for invalid headers of Connect."""
    version = headers.get("connect-protocol-version", "1")
    if version != "1":
        raise InvalidRequestError(f"connect-protocol-version must be 1, not {version!r}")
    header = headers.get("connect-timeout-ms", "")
    if not header:
        return None
    if not (header.isascii() and header.isdigit() and len(header) <= TIMEOUT_DIGITS):
        raise InvalidRequestError(
            f"connect-timeout-ms must be a number with at most {TIMEOUT_DIGITS} digits, not {header[:40]!r}"
        )
    return int(header) / 1000
