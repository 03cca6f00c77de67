"""Answers the requests to `/api/v1/`: checks their origin, their login and their limits, and sends their results."""

from collections.abc import Mapping
from contextlib import AbstractContextManager, aclosing, nullcontext

from ottla.cluster.console.routes import PREFIX, ApiRequest, Download, client_of
from ottla.cluster.console.site.browser_policy import DATA_HEADERS, refuse_other_sites
from ottla.cluster.console.site.compression import GZIP_HEADER, GzipBody, accepts_gzip
from ottla.cluster.console.site.errors import ApiFailure, ConsoleDeniedError, NoSuchOperationError
from ottla.cluster.console.site.live import LiveRoutes
from ottla.cluster.console.site.operations import OperationRunner
from ottla.cluster.console.site.request_slots import RequestSlots
from ottla.cluster.console.site.session_routes import SESSION_PATH, SessionRoutes
from ottla.cluster.console.site.streamed_responses import StreamedResponse
from ottla.cluster.console.site.visitor import ConsoleVisitor, SiteParts
from ottla.cluster.listeners.http.open_calls import OpenCalls
from ottla.cluster.listeners.http.peer import HttpPeer
from ottla.cluster.listeners.http.router import JSON, HttpRequest, HttpResponse, refusal
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

BODY_BYTES_MAX = 4 << 20
"""Enough for a record of the default maximum size as hex."""
LOGIN_BYTES_MAX = 16 << 10
COMPRESSED_BYTES_MIN = 2 << 10
REQUESTS_MAX, REQUESTS_PER_CLIENT_MAX = 160, 64
"""These include the streams."""
STREAMS_MAX, STREAMS_PER_CLIENT_MAX = 96, 32


class ConsoleApi:
    """Serves the API on all HTTP listeners of a node."""

    def __init__(
        self, parts: SiteParts, security: Mapping[str, ListenerSecurity], operations: OperationRunner, calls: OpenCalls
    ) -> None:
        """Take the security of each listener by its name. `calls` ends the requests when the node stops."""
        self._parts = parts
        self._security = security
        self._operations = operations
        self._calls = calls
        self._requests = RequestSlots("requests of the console", REQUESTS_MAX, REQUESTS_PER_CLIENT_MAX)
        self._streams = RequestSlots("streams of the console", STREAMS_MAX, STREAMS_PER_CLIENT_MAX)

    async def answer_api(self, request: HttpRequest, sender: HttpPeer) -> HttpResponse | None:
        """Return the response, or None if it was streamed. Raises HttpPeerError, OSError."""
        visitor = ConsoleVisitor(self._parts, self._security[request.listener], request, sender)
        try:
            refuse_other_sites(request.headers)
            if not request.path.startswith(PREFIX + "/"):
                raise NoSuchOperationError(f"the paths of the API begin with {PREFIX}/")
            response = await self._admit(request._replace(path=request.path.removeprefix(PREFIX)), sender, visitor)
        except OttlaError as error:
            # There is no WWW-Authenticate header, because browsers would show their own dialog.
            failure = ApiFailure.of_error(error)
            response = refusal(failure.status, failure.error)
        return response and response._replace(headers=[*response.headers, *DATA_HEADERS, *visitor.response_headers])

    async def _admit(self, request: HttpRequest, sender: HttpPeer, visitor: ConsoleVisitor) -> HttpResponse | None:
        if (request.method, request.path) == ("POST", SESSION_PATH):
            body = await _read_body(request, sender, LOGIN_BYTES_MAX)
            # The node's LoginLimiter bounds logins, and keeps room for addresses that do not fail.
            slot: AbstractContextManager[None] = nullcontext()
        else:
            caller = sender.caller = await visitor.identify_caller()
            if self._parts.config.console_read_only and request.method != "GET" and request.path != SESSION_PATH:
                raise ConsoleDeniedError("the console is read-only (console.read.only): use the command line instead")
            body = await _read_body(request, sender, 0 if request.method == "GET" else BODY_BYTES_MAX)
            slot = self._requests.hold_slot(client_of(caller))
        with slot:
            api_request = ApiRequest(request.method, request.path, request.query, body, visitor.caller)
            return await sender.unless_disconnected(
                self._run(api_request, sender, visitor, accepts_gzip(request.headers))
            )

    async def _run(
        self, request: ApiRequest, sender: HttpPeer, visitor: ConsoleVisitor, may_compress: bool
    ) -> HttpResponse | None:
        self._calls.refuse_if_stopping()
        operations = self._operations.with_routes(SessionRoutes(self._parts, visitor))
        result = await self._calls.finish(operations.with_routes(LiveRoutes(operations)).run_operation(request))
        if isinstance(result, bytes):
            if may_compress and len(result) >= COMPRESSED_BYTES_MIN:
                return HttpResponse(200, JSON, [await GzipBody().compress_part(result, is_last=True)], [GZIP_HEADER])
            return HttpResponse(200, JSON, [result, b"\n"])
        response = StreamedResponse(sender.response, visitor, self._calls, self._parts.clock)
        async with aclosing(result.chunks if isinstance(result, Download) else result):
            with self._streams.hold_slot(client_of(request.caller)):
                if isinstance(result, Download):
                    await response.send_download(result)
                else:
                    await response.send_events(result, is_compressed=may_compress)
        return None


async def _read_body(request: HttpRequest, sender: HttpPeer, max_bytes: int) -> bytes:
    """Return the body, which must be JSON: other sites' forms cannot send that. Raises OttlaError, HttpPeerError."""
    body = bytes(await sender.body(max_bytes, request.headers.get("content-length", "")))
    if body and request.headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
        raise InvalidRequestError("the body must be JSON: send `content-type: application/json`")
    return body
