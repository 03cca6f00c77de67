"""Serves Read as server-sent events: https://html.spec.whatwg.org/multipage/server-sent-events.html.

A browser's EventSource reconnects whenever a stream ends, and sends the id of its last event, which is our cursor.
After any status other than 200 it gives up, and hides the body from its page. So errors are part of the stream: a
retriable one only ends it, and any other is an event. Only a wrong method, origin or login gets another status.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING

import grpc

from ottla.cluster.client_traffic import ClientKey
from ottla.cluster.limits.send_budget import Reservation
from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.limits.stream_limiter import TooManyStreamsError
from ottla.cluster.listeners.call_logins import login_of_call, stream_session
from ottla.cluster.listeners.grpc.dispatcher import Capacity
from ottla.cluster.listeners.grpc.handlers.messaging.read import GrpcRead
from ottla.cluster.listeners.grpc.metrics import NO_METRICS, CallMetrics, topic_of
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.listeners.http.connect import CALLS_MAX, encode_message, http_client
from ottla.cluster.listeners.http.connect_errors import STREAMS_NEED_GRPC, failure, refused
from ottla.cluster.listeners.http.errors import BusyError
from ottla.cluster.listeners.http.json_messages import read_query
from ottla.cluster.listeners.http.logins import login_refusal, presented_credentials
from ottla.cluster.listeners.http.message_formats import JsonFormat
from ottla.cluster.listeners.http.open_calls import OpenCalls
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

if TYPE_CHECKING:
    from ottla.cluster.listeners.http.peer import HttpPeer

READERS_MAX = CALLS_MAX // 2
"""Readers stay for days, and must leave room for the other calls."""
RECONNECT_MS_MIN = 1000
"""A browser keeps the delay for all later attempts, without backing off."""
CONTENT_TYPE = "text/event-stream"
STREAM_HEADERS = (
    # Without this header, nginx holds events back.
    ("X-Accel-Buffering", "no"),
    # Browsers drop the response to an image or a frame of a foreign page, which `is_same_origin` cannot always detect.
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'"),
)
END_EVENT = b"event: end\ndata: {}\n\n"


class HttpRead:
    """Serves the readers of a node's HTTP listeners."""

    path = METHODS["Read"].path

    def __init__(
        self,
        security: Mapping[str, ListenerSecurity],
        origins: AllowedOrigins,
        calls: Capacity,
        metrics: CallMetrics = NO_METRICS,
    ) -> None:
        """Each reader counts as one of the `calls`."""
        self._security = security
        self._origins = origins
        self._calls = calls
        self._metrics = metrics
        self._handler: GrpcRead | None = None
        self._open = OpenCalls()
        self._readers = SharedLimit(READERS_MAX)

    def serve_readers(self, handler: GrpcRead) -> None:
        """Begin to serve. Until now, readers were told to reconnect."""
        self._handler = handler

    async def close(self) -> None:
        """End all streams, so that their clients reconnect."""
        await self._open.close()

    async def answer(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse | None:
        """Return a refusal, or None after the stream. Raises HttpPeerError, OSError."""
        if request.method != "GET":
            reason = (
                f"{request.method} is not allowed for Read: use GET, with the fields as query parameters; "
                f"{STREAMS_NEED_GRPC}"
            )
            return failure(grpc.StatusCode.UNIMPLEMENTED, reason, 405, [("Allow", "GET")])
        if not self._origins.permits_get(request.headers):
            origin = request.headers.get("origin", "another origin")[:200]
            reason = f"a page of {origin} may not read: add it to http.allowed.origins, and use EventSource or fetch"
            return failure(grpc.StatusCode.PERMISSION_DENIED, reason, 403)
        return await sender.unless_disconnected(self._log_in_and_stream(request, sender))

    async def _log_in_and_stream(self, request: HttpRequest, sender: HttpPeer) -> HttpResponse | None:
        security = self._security[request.listener]
        try:
            login = await login_of_call(security, sender.caller, presented_credentials(request, sender))
        except LoginFailedError as error:
            return login_refusal(security, error)
        except LoginUnavailableError as error:
            return HttpResponse(200, CONTENT_TYPE, [_error_lines(error)], STREAM_HEADERS)
        sender.caller = sender.caller._replace(principal=login.principal)
        client, message = http_client(sender.caller, request.headers), None
        self._metrics.count_received(client, len(request.query), 1)
        sender.response.send_head(200, CONTENT_TYPE, [*STREAM_HEADERS, *self._origins.headers(request.headers)])
        with sender.reserve_response() as unsent_event:
            try:
                async with stream_session(security, sender.caller, login):
                    message = _read_request(request)
                    await self._send_events(message, sender, client, unsent_event)
                last_lines = END_EVENT
            except OttlaError as error:
                self._metrics.count_error(client, error, topic_of(message))
                last_lines = _error_lines(error)
            await sender.response.send_part(last_lines)
            await sender.response.send_end()
        return None

    async def _send_events(
        self, request: pb.ReadRequest, sender: HttpPeer, client: ClientKey, unsent_event: Reservation
    ) -> None:
        if self._handler is None:
            raise BusyError("this node is still starting: use another one")
        self._open.refuse_if_stopping()
        with self._reader_slot(sender.caller.principal):
            write = partial(_send_event, sender, unsent_event, partial(self._metrics.count_response, client))
            await self._open.finish(self._handler.serve(sender.caller, request, sender.reserve_response(), write))

    @contextmanager
    def _reader_slot(self, principal: str) -> Iterator[None]:
        if not self._readers.has_room(principal):
            raise TooManyStreamsError(
                f"this node already serves {self._readers.total} readers over HTTP: use another one"
            )
        self._calls.take_or_refuse(principal, 0)
        self._readers.add(principal)
        try:
            yield
        finally:
            self._readers.release(principal)
            self._calls.release(principal, 0)


def _read_request(request: HttpRequest) -> pb.ReadRequest:
    if request.headers.get("content-length", "0") != "0" or "transfer-encoding" in request.headers:
        raise InvalidRequestError("Read takes no body: send the fields as query parameters")
    message = read_query(pb.ReadRequest, request.query)
    message.cursor = request.headers.get("last-event-id") or message.cursor
    return message


async def _send_event(
    sender: HttpPeer,
    unsent_event: Reservation,
    count: Callable[[pb.ReadResponse, int], None],
    response: pb.ReadResponse,
) -> None:
    # The JSON is one line, with its line break. The handler has counted only the message, which can be far smaller.
    event = b"id: %b\ndata: %b\n" % (response.cursor.encode(), await encode_message(JsonFormat(), response))
    count(response, len(event))
    unsent_event.resize(len(event))
    await sender.response.send_part(event)
    unsent_event.resize(0)


def _error_lines(error: OttlaError) -> bytes:
    json_line = b"".join(refused(error).body)
    if not error.retriable:
        return b"event: failure\ndata: %b\n" % json_line
    # No empty line follows: by the standard, it would clear the client's last id if this stream has not set one.
    return b"retry: %d\n: %b" % (max(error.retry_after_ms, RECONNECT_MS_MIN), json_line)
