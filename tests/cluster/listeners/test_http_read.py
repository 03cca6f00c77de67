"""Read as server-sent events, with a fake in place of the handler that it shares with gRPC."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, cast

import pytest

from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.grpc.handlers.messaging.read import WriteResponse
from ottla.cluster.listeners.http import connect, read_events
from ottla.cluster.listeners.http.connect import ConnectCalls, UnaryCall
from ottla.cluster.listeners.http.errors import BusyError
from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.json_messages import read_json, read_query
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.listeners.http.read_events import END_EVENT, HttpRead
from ottla.cluster.listeners.http.router import HttpRouter
from ottla.cluster.settings.security_protocols import SecurityProtocol
from ottla.kraft.metadata.errors import InvalidRequestError, UnknownTopicError
from ottla.v1 import messaging_pb2 as pb
from tests.support.http_calls import HELLO, Client, Publisher, serve_with
from tests.support.listeners import http_listener, without_tls
from tests.support.timeouts import LIMIT_S

SHOP = "https://shop.example"
FIRST_EVENT = b'id: c1\ndata: {"cursor":"c1","records":[],"caughtUp":false,"skippedPartitions":[]}\n\n'
RETRY = b'retry: 1000\n: {"code":"unavailable"'


class Node:
    """A listener. The topic of a request chooses what follows the first response."""

    def __init__(self, protocol: SecurityProtocol) -> None:
        calls, origins = ConnectCalls(), AllowedOrigins([SHOP])
        serve_with(calls, UnaryCall(Publisher().publish))
        self.unsent = SendBudget(1 << 20)
        self.listener = http_listener("WEB", unsent=self.unsent)
        self.read = HttpRead({"WEB": without_tls(protocol)}, origins, calls.capacity)
        self.router = HttpRouter(AllowedHosts([]), {}, origins, logins=None, calls=calls, read=self.read)
        self.requests: list[pb.ReadRequest] = []
        self.ended = asyncio.Event()

    async def serve(self, _caller: object, request: pb.ReadRequest, _reservation: object, write: WriteResponse) -> None:
        self.requests.append(request)
        try:
            await write(pb.ReadResponse(cursor="c1"))
            if error := {"deleted": UnknownTopicError, "busy": BusyError}.get(request.topic):
                raise error("two\n\nlines")
            while request.topic == "large":
                await write(pb.ReadResponse(cursor="c" * (8 << 20)))
            if not request.stop_when_caught_up:
                await asyncio.Event().wait()
        finally:
            self.ended.set()

    async def get(self, query: str = "", headers: Mapping[str, str] | None = None) -> Client:
        client = await Client.to(self.listener.port)
        status, head, _ = await client.call(b"", {"Origin": SHOP, **(headers or {})}, f"{HttpRead.path}?{query}", "GET")
        assert (status, head["content-type"], head["access-control-allow-origin"]) == (200, "text/event-stream", SHOP)
        return client


@asynccontextmanager
async def serving(
    protocol: SecurityProtocol = SecurityProtocol.PLAINTEXT, *, opened: bool = True
) -> AsyncIterator[Node]:
    node = Node(protocol)
    if opened:
        node.read.serve_readers(cast("Any", node))
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        running = tasks.create_task(node.listener.run(node.router))
        await node.listener.opened.wait()
        try:
            yield node
        finally:
            while Client.made:
                Client.made.pop().writer.close()
            running.cancel()


async def chunk(client: Client) -> bytes:
    return (await client.reader.readexactly(int(await client.reader.readline(), 16) + 2))[:-2]


@pytest.mark.parametrize(
    ("query", "beginning", "events"),
    [
        ("stopWhenCaughtUp=true", END_EVENT, 1),
        ("topic=deleted", b'event: failure\ndata: {"code":"not_found"', 1),
        ("topic=busy", RETRY, 0),
    ],
)
async def test_only_a_retriable_error_ends_a_stream_without_an_event(query: str, beginning: bytes, events: int) -> None:
    async with serving() as node:
        client = await node.get(query)
        first, last, end = [await chunk(client) for _ in range(3)]
        assert (first, last[: len(beginning)], last.count(b"\n\n"), end) == (FIRST_EVENT, beginning, events, b"")
        assert (await client.call(HELLO))[0] == 200


async def test_the_last_event_id_overrides_the_url() -> None:
    async with serving() as node:
        for headers in ({}, {"Last-Event-ID": "new"}):
            await chunk(await node.get("cursor=old", headers))
        assert [request.cursor for request in node.requests] == ["old", "new"]


@pytest.mark.parametrize(
    ("method", "headers", "status"),
    [
        ("GET", {}, 200),
        ("GET", {"Sec-Fetch-Site": "same-origin"}, 200),
        ("GET", {"Sec-Fetch-Site": "cross-site", "Origin": SHOP}, 200),
        ("GET", {"Origin": "https://evil.example"}, 403),
        ("GET", {"Origin": "null"}, 403),
        ("GET", {"Sec-Fetch-Site": "cross-site"}, 403),
        ("GET", {"Sec-Fetch-Site": "same-site"}, 403),
        ("GET", {"Host": "evil.example"}, 421),
        ("POST", {}, 405),
    ],
)
async def test_foreign_pages_are_refused_before_reading(method: str, headers: dict[str, str], status: int) -> None:
    async with serving() as node:
        client = await Client.to(node.listener.port)
        assert (await client.call(b"", headers, HttpRead.path, method))[0] == status
        assert bool(node.requests) == (status == 200)


@pytest.mark.parametrize(("method", "status"), [("Read", 405), ("Consume", 415), ("StreamPublish", 415)])
async def test_a_stream_of_the_connect_protocol_is_told_to_use_grpc(method: str, status: int) -> None:
    async with serving() as node:
        client = await Client.to(node.listener.port)
        headers = {"Content-Type": "application/connect+proto"}
        answered, _, body = await client.call(b"", headers, f"/ottla.v1.MessagingService/{method}")
        assert answered == status
        assert b"need the gRPC protocol" in body


async def test_readers_reconnect_while_a_node_starts_or_stops() -> None:
    async with serving(SecurityProtocol.SASL_PLAINTEXT, opened=False) as node:
        status, _, body = await (await Client.to(node.listener.port)).call(b"", {}, HttpRead.path, "GET")
        assert (status, body[: len(RETRY)]) == (200, RETRY)
    async with serving(opened=False) as node:
        assert (await chunk(await node.get())).startswith(RETRY)
    async with serving() as node:
        client = await node.get()
        assert await chunk(client) == FIRST_EVENT
        await node.read.close()
        assert (await chunk(client)).startswith(RETRY)
        assert (await chunk(await node.get())).startswith(RETRY)


async def test_readers_leave_room_for_other_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_events, "READERS_MAX", 1)
    monkeypatch.setattr(connect, "CALLS_MAX", 2)
    async with serving() as node:
        reader, publisher = await node.get(), await Client.to(node.listener.port)
        assert (await chunk(await node.get())).startswith(RETRY)
        assert (await publisher.call(HELLO))[0] == 200
        reader.writer.close()
        await node.ended.wait()
        assert await chunk(await node.get()) == FIRST_EVENT


async def test_readers_count_as_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connect, "CALLS_MAX", 1)
    async with serving() as node:
        reader, publisher = await node.get(), await Client.to(node.listener.port)
        assert await chunk(reader) == FIRST_EVENT
        assert (await publisher.call(HELLO))[0] == 503


async def test_an_unread_event_is_counted_and_dropped_when_its_client_leaves() -> None:
    async with serving() as node:
        client = await node.get("topic=large")
        await node.unsent.exhausted.wait()
        other = await node.get()
        assert await chunk(other) == FIRST_EVENT
        event_bytes = node.unsent.held_bytes
        client.writer.write_eof()
        await node.ended.wait()
        assert len(await client.reader.read()) < event_bytes - len(FIRST_EVENT)
        assert node.unsent.held_bytes == 0


def test_a_query_has_the_fields_of_json() -> None:
    query = "partitions=0&partitions=2&startOffsets=0:5&start_offsets=2:7&text=true&keyText=%C3%A4+b&key=YQ"
    expected = pb.ReadRequest(partitions=[0, 2], start_offsets={0: 5, 2: 7}, text=True, key_text="ä b", key=b"a")
    expected.start, expected.start_time.seconds = pb.START_POSITION_LATEST, 60
    assert read_query(pb.ReadRequest, f"{query}&start=START_POSITION_LATEST&startTime=1970-01-01T00:01:00Z") == expected


def test_a_body_may_have_a_map() -> None:
    assert dict(read_json(pb.PullRequest, b'{"priorities":{"orders":2}}').priorities) == {"orders": 2}
    for invalid in (b"[{}]", b'{"a":null}', b'{"a":{}}', b'{"a":1.5}'):
        with pytest.raises(InvalidRequestError):
            read_json(pb.PullRequest, b'{"priorities":%b}' % invalid)


@pytest.mark.parametrize(
    "query",
    [
        *("token=secret", "topic=a&topic=b", "keyText=a&key_text=b", "text", "text=1", "topic=%ff", "topic=ä"),
        *("partitions=", "partitions=0,1", "partitions=1e999", "partitions=99999999999", "keepaliveMs=nan"),
        *("startOffsets=1", "startOffsets=a:1", "startOffsets=0:1&startOffsets=0:2", "start=latest", "startTime=5"),
        pytest.param("partitions=0&" * 600, id="too-many"),
    ],
)
def test_an_invalid_query_is_refused(query: str) -> None:
    with pytest.raises(InvalidRequestError) as raised:
        read_query(pb.ReadRequest, query)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    ("query", "advice"),
    [("start=latest", "START_POSITION_LATEST"), ("startTime=2027-01-02", "T12:00:00Z"), ("partitions=0,1", "repeat")],
)
def test_a_refusal_says_what_to_write(query: str, advice: str) -> None:
    with pytest.raises(InvalidRequestError, match=advice):
        read_query(pb.ReadRequest, query)
