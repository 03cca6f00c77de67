"""An HTTP listener that serves calls, and its client."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from typing import ClassVar

from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.listeners.http.connect import ConnectCalls, UnaryCall
from ottla.cluster.listeners.http.health import LivePage
from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.listeners.http.router import HttpRouter
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.errors import UnknownTopicError
from ottla.v1 import messaging_pb2 as pb
from tests.support.dispatchers import NO_QUOTAS
from tests.support.listeners import http_listener
from tests.support.timeouts import LIMIT_S

PUBLISH = "/ottla.v1.MessagingService/Publish"
JSON = {"Content-Type": "application/json"}
HELLO = b'{"topic":"orders","records":[{"keyText":"apple","valueText":"hello"}]}'
Answer = tuple[int, Mapping[str, str], bytes]


class Publisher:
    """A fake publisher that records its calls. A test can make them block or fail."""

    def __init__(self) -> None:
        self.got: list[tuple[Caller, pb.PublishRequest, float | None]] = []
        self.go_on = asyncio.Event()
        self.go_on.set()
        self.left = asyncio.Event()
        self._came = asyncio.Semaphore(0)

    async def publish(
        self, caller: Caller, request: pb.PublishRequest, time_left_s: float | None
    ) -> pb.PublishResponse:
        self.got.append((caller, request, time_left_s))
        self._came.release()
        try:
            await self.go_on.wait()
        except asyncio.CancelledError:
            self.left.set()
            raise
        if request.topic == "nowhere":
            raise UnknownTopicError("there is no topic nowhere")
        return pb.PublishResponse(records=[pb.PublishedRecord() for _ in request.records])

    async def wait_for(self, calls: int) -> None:
        for _ in range(calls):
            await self._came.acquire()


class Client:
    """One connection, which ends with its test."""

    made: ClassVar[list[Client]] = []

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    @classmethod
    async def to(cls, port: int) -> Client:
        cls.made.append(cls(*await asyncio.open_connection("127.0.0.1", port)))
        return cls.made[-1]

    async def call(
        self, body: bytes, headers: Mapping[str, str] = JSON, path: str = PUBLISH, method: str = "POST"
    ) -> Answer:
        self.send(body, headers, path, method)
        return await self.answer()

    def send(self, body: bytes, headers: Mapping[str, str] = JSON, path: str = PUBLISH, method: str = "POST") -> None:
        every = {"Host": "localhost", "Content-Length": str(len(body)), **headers}
        lines = "".join(f"{name}: {value}\r\n" for name, value in every.items())
        self.writer.write(f"{method} {path} HTTP/1.1\r\n{lines}\r\n".encode() + body)

    async def answer(self) -> Answer:
        first, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().splitlines()
        headers = {name.lower(): value for name, _, value in (each.partition(": ") for each in lines)}
        body = await self.reader.readexactly(int(headers.get("content-length", "0")))
        return int(first.split()[1]), headers, body


Use = Callable[[int, Publisher, ConnectCalls], Awaitable[None]]


def serve_with(calls: ConnectCalls, call: UnaryCall) -> None:
    calls.serve_calls(dict.fromkeys(METHODS, call), AllowAll(), NO_QUOTAS)


def with_listener(use: Use, *, opened: bool = True, origins=None, unsent=None, bodies=None) -> None:
    async def run() -> None:
        listener = http_listener("WEB", unsent=unsent, bodies=bodies)
        calls, publisher = ConnectCalls(), Publisher()
        if opened:
            serve_with(calls, UnaryCall(publisher.publish))
        site = HttpRouter(
            AllowedHosts([]), {"/livez": LivePage()}, origins or AllowedOrigins([]), logins=None, calls=calls
        )
        async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(listener.run(site))
            await listener.opened.wait()
            try:
                await use(listener.port, publisher, calls)
            finally:
                while Client.made:
                    Client.made.pop().writer.close()
                serving.cancel()

    asyncio.run(run())


def code(answer: Answer) -> tuple[int, str]:
    """Return the HTTP status and the Connect error code."""
    return answer[0], json.loads(answer[2])["code"]
