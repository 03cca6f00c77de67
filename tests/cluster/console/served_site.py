"""The console's HTTP layer on a real socket, with sample operations instead of a broker."""

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import h11
import msgspec

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.console.routes import ApiRequest, ApiRoutes, Download, NoParameters, route
from ottla.cluster.console.site.api import ConsoleApi
from ottla.cluster.console.site.errors import NoSuchOperationError
from ottla.cluster.console.site.open_access import AnonymousAccess
from ottla.cluster.console.site.operations import OperationRunner
from ottla.cluster.console.site.paths import API
from ottla.cluster.console.site.visitor import SiteParts
from ottla.cluster.listeners.http.health import LivePage
from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.open_calls import OpenCalls
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.listeners.http.peer import HttpPeer
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, HttpRouter
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.node.platform import HostPlatform
from ottla.cluster.security.caller import Caller
from ottla.cluster.settings.endpoints import listeners
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata_cache import MetadataCache
from tests.support.listeners import http_listener
from tests.support.timeouts import LIMIT_S

ALLOWED_ORIGIN = "https://shop.example"


class SampleText(msgspec.Struct):
    text: str = ""


class SampleRoutes:
    def __init__(self) -> None:
        self.text = "first"
        self.has_ended = asyncio.Event()
        """Set when an endless operation was closed."""

    @route("GET", "/text")
    async def get_text(self, _caller: Caller, request: NoParameters) -> SampleText:
        return SampleText(self.text)

    @route("PUT", "/text")
    async def put_text(self, _caller: Caller, request: SampleText) -> SampleText:
        self.text = request.text
        return request

    @route("GET", "/stuck")
    async def never_answer(self, _caller: Caller, request: NoParameters) -> SampleText:
        try:
            await asyncio.Event().wait()
        finally:
            self.has_ended.set()
        raise AssertionError

    @route("GET", "/events")
    async def send_events(self, _caller: Caller, request: SampleText) -> AsyncGenerator[SampleText]:
        async for chunk in self._chunks(request.text):
            yield SampleText(chunk.decode())

    @route("GET", "/file")
    async def send_file(self, _caller: Caller, request: SampleText) -> Download:
        return Download('a"\r\nb.txt', "text/plain", self._chunks(request.text))

    async def _chunks(self, ending: str) -> AsyncGenerator[bytes]:
        try:
            if ending != "refuse":
                yield b"one"
            if ending in ("refuse", "fail"):
                raise InvalidRequestError("broken")
            while ending == "flood":
                yield b"x" * 100_000
            if ending == "wait":
                await asyncio.Event().wait()
        finally:
            self.has_ended.set()

    async def call_worker(self, request: ApiRequest) -> bytes:
        raise NoSuchOperationError(request.path)


class Received(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


class SiteClient:
    """One request on its own connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self.writer = reader, writer
        self._http = h11.Connection(h11.CLIENT)
        self._unread = b""

    def send_request(self, method: str, path: str, headers: Mapping[str, str], body: bytes) -> None:
        fields = {"Host": "localhost", "Content-Length": str(len(body)), **headers}
        self.writer.write(self._http.send(h11.Request(method=method, target=path, headers=list(fields.items()))) or b"")
        self.writer.write(body)

    async def next_part(self) -> Any:
        """Return h11's next event. Raises h11.RemoteProtocolError for an incomplete response."""
        while (event := self._http.next_event()) is h11.NEED_DATA:
            self._http.receive_data(await self._reader.read(1 << 16))
        return event

    async def read_response(self) -> Received:
        head, body = await self.next_part(), b""
        while isinstance(part := await self.next_part(), h11.Data):
            body += part.data
        return Received(head.status_code, {name.decode(): value.decode() for name, value in head.headers}, body)

    async def next_event(self, *, skip_ticks: bool = True) -> tuple[str, Any]:
        """Return the name and the data of a server-sent event."""
        while True:
            while b"\n\n" not in self._unread:
                self._unread += getattr(await self.next_part(), "data", b"")
            block, _, self._unread = self._unread.partition(b"\n\n")
            fields = dict(line.split(": ", 1) for line in block.decode().splitlines())
            if not (skip_ticks and fields.get("event") == "tick"):
                return fields.get("event", ""), json.loads(fields["data"])


class SiteClients:
    """Opens connections to one port, and closes them at the end."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._opened: list[SiteClient] = []

    async def connect(self) -> SiteClient:
        self._opened.append(SiteClient(*await asyncio.open_connection("127.0.0.1", self._port)))
        return self._opened[-1]

    async def begin(
        self, path: str, headers: Mapping[str, str] | None = None, method: str = "GET", body: bytes = b""
    ) -> SiteClient:
        client = await self.connect()
        client.send_request(method, path, headers or {}, body)
        return client

    async def call(
        self, path: str, headers: Mapping[str, str] | None = None, method: str = "GET", body: bytes = b""
    ) -> Received:
        return await (await self.begin(path, headers, method, body)).read_response()

    def close_clients(self) -> None:
        for each in self._opened:
            each.writer.transport.abort()


class SampleConsole:
    def __init__(self, config: NodeConfig) -> None:
        self.routes = SampleRoutes()
        self.calls = OpenCalls()
        security = NodeSecurity(config).listeners
        anonymous = AnonymousAccess(listeners(config), security)
        parts = SiteParts(config, MetadataCache(), ClusterClock(HostPlatform().wall_clock), anonymous, None)
        self._api = ConsoleApi(parts, security, OperationRunner([ApiRoutes([self.routes])], self.routes), self.calls)

    def has_path(self, path: str, /) -> bool:
        return path.startswith(API)

    async def answer(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse | None:
        return await self._api.answer_api(request, sender)


@asynccontextmanager
async def served_site(config: NodeConfig | None = None) -> AsyncIterator[tuple[SiteClients, SampleConsole]]:
    console = SampleConsole(config or NodeConfig())
    listener = http_listener()
    router = HttpRouter(
        AllowedHosts([]), {"/livez": LivePage()}, AllowedOrigins([ALLOWED_ORIGIN]), logins=None, console=console
    )
    clients = SiteClients(listener.port)
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.run(router))
        await listener.opened.wait()
        try:
            yield clients, console
        finally:
            clients.close_clients()
            serving.cancel()
