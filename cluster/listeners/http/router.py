"""Routes HTTP requests: to pages by their path, to the calls of ottla.v1, or to an error."""

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import msgspec

from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.security.caller import Caller

if TYPE_CHECKING:
    from ottla.cluster.listeners.http.peer import HttpPeer

CALLS = "/ottla."
"""The path prefix of calls: the beginning of their package name."""
JSON = "application/json; charset=utf-8"


class HttpRequest(NamedTuple):
    """The head of a request. Its body is read from the `HttpPeer`."""

    method: str
    path: str
    query: str
    headers: Mapping[str, str]
    """The headers by lower-case name. A repeated header has its last value."""
    listener: str
    """The name of the listener that received the request."""
    caller: Caller | None = None
    """The client. The router sets it for pages."""


class HttpResponse(NamedTuple):
    """A complete response."""

    status: int
    content_type: str
    body: Sequence[bytes]
    """The body in pieces, so that a long one is not copied."""
    headers: Sequence[tuple[str, str]] = ()
    """The headers besides the standard ones."""
    undelivered: Callable[[], None] | None = None
    """Is called if the client disconnects before all was sent."""


class HttpPage(Protocol):
    """The handler of one path."""

    async def get(self, request: HttpRequest, /) -> HttpResponse:
        """Answer a GET or a HEAD; the body is left out for HEAD."""
        ...


class MessageCalls(Protocol):
    """Serves the calls of ottla.v1."""

    async def answer(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse:
        """Read the message from its sender and answer it. Raises HttpPeerError."""
        ...


class StreamedCall(Protocol):
    """Serves a call with a stream of responses. It checks the login itself, because the stream must end with it."""

    path: str

    async def answer(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse | None:
        """Return the response, or None if it was streamed. Raises HttpPeerError, OSError."""
        ...


class WebConsole(Protocol):
    """Serves the console. It identifies its callers itself, and no page of another origin may use it."""

    def has_path(self, path: str, /) -> bool:
        """Return whether a path belongs to the console."""
        ...

    async def answer(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse | None:
        """Return the response, or None if it was streamed. Raises HttpPeerError, OSError."""
        ...


class LoginCheck(Protocol):
    """Identifies the sender of a request."""

    async def log_in(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse | None:
        """Set the sender's principal, or return the response that refuses the request."""
        ...


class HttpRouter:
    """Finds the handler of a request after checking its host and its login."""

    def __init__(
        self,
        hosts: AllowedHosts,
        pages: Mapping[str, HttpPage],
        origins: AllowedOrigins,
        logins: LoginCheck | None,
        calls: MessageCalls | None = None,
        console: WebConsole | None = None,
        read: StreamedCall | None = None,
    ) -> None:
        self._hosts = hosts
        self._logins = logins
        self._origins = origins
        self._pages = pages
        self._calls = calls
        self._console = console
        self._read = read

    async def answer(self, request: HttpRequest, sender: HttpPeer) -> HttpResponse | None:
        """Answer a request, with the CORS headers for browsers. Returns None if the response was streamed. Raises
        HttpPeerError, OSError.
        """
        is_own_host = self._hosts.passes(request.headers.get("host", ""))
        if is_own_host and self._console is not None and self._console.has_path(request.path):
            return await self._console.answer(request, sender)
        response = await self._find(request, sender)
        if response is None:
            return None
        cors_headers = self._origins.headers(request.headers)
        return response._replace(headers=(*response.headers, *cors_headers)) if cors_headers else response

    async def _find(self, request: HttpRequest, sender: HttpPeer) -> HttpResponse | None:
        """Return 421 for a foreign Host (RFC 9110, 15.5.20), 405 for methods other than GET and HEAD, 404 for unknown
        paths.
        """
        host = request.headers.get("host", "")
        if not self._hosts.passes(host):
            return refusal(
                421, f"{host!r} is not a name of this node; add it to http.allowed.hosts if it should be one"
            )
        permission = self._origins.preflight_headers(request.method, request.headers)
        if permission:
            return HttpResponse(200, "text/plain", [], permission)
        if self._read is not None and request.path == self._read.path:
            return await self._read.answer(request, sender)
        if self._logins is not None and (refused := await self._logins.log_in(request, sender)) is not None:
            return refused
        if self._calls is not None and request.path.startswith(CALLS):
            return await self._calls.answer(request, sender)
        return await self._get_page(request._replace(caller=sender.caller))

    async def _get_page(self, request: HttpRequest) -> HttpResponse:
        page = self._pages.get(request.path)
        if page is None:
            return refusal(404, f"there is no such page; the pages are {', '.join(sorted(self._pages))}")
        if request.method not in ("GET", "HEAD"):
            return refusal(405, f"{request.method} is not allowed here: use GET or HEAD")
        return await page.get(request)


def json(status: int, value: Any) -> HttpResponse:
    """Return a JSON response."""
    return HttpResponse(status, JSON, [msgspec.json.encode(value) + b"\n"])


def refusal(status: int, reason: str) -> HttpResponse:
    """Return an error response with its reason."""
    return json(status, {"error": reason})
