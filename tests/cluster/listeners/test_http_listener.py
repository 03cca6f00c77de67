"""The HTTP listener over real sockets: responses and rejected requests."""

import asyncio
import random
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest

from ottla.cluster.listeners.http import connection, response_writer, server
from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.listeners.http.router import HttpPage, HttpRequest, HttpResponse, HttpRouter, json
from tests.support.http_responses import answers
from tests.support.listeners import http_listener
from tests.support.timeouts import LIMIT_S

GET = b"GET /page?a=1 HTTP/1.1\r\nHost: localhost\r\n\r\n"


class Echo:
    async def get(self, request: HttpRequest, /) -> HttpResponse:
        return HttpResponse(200, "text/plain", [request.path.encode(), b"?", request.query.encode()])


class Broken:
    async def get(self, _request: HttpRequest, /) -> HttpResponse:
        raise KeyError("a bug")


async def with_listener(use: Callable[[int], Awaitable[None]], host: str = "127.0.0.1", **more: HttpPage) -> None:
    listener = http_listener("HTTP", host)
    pages: dict[str, HttpPage] = {"/page": Echo(), "/broken": Broken()}
    pages |= {f"/{name}": each for name, each in more.items()}
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.run(HttpRouter(AllowedHosts([]), pages, AllowedOrigins([]), logins=None)))
        await listener.opened.wait()
        await use(listener.port)
        serving.cancel()


async def one(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    """Read one response with a Content-Length. Returns its status line and its body."""
    head = await reader.readuntil(b"\r\n\r\n")
    length = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0])
    return head.partition(b"\r\n")[0], await reader.readexactly(length)


def test_one_connection_serves_several_requests() -> None:
    async def use(port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for _ in range(3):
            writer.write(GET)
            assert await one(reader) == (b"HTTP/1.1 200 OK", b"/page?a=1")
        writer.write(GET + GET)
        assert await one(reader) == await one(reader)
        writer.close()

    asyncio.run(with_listener(use))


def test_a_small_response_takes_one_write(monkeypatch: pytest.MonkeyPatch) -> None:
    written: list[bytes] = []
    write = asyncio.StreamWriter.write

    def note_write(writer: asyncio.StreamWriter, data: bytes) -> None:
        written.append(data)
        write(writer, data)

    async def use(port: int) -> None:
        request = b"GET /page?a=1 HTTP/1.0\r\n\r\n"
        response = await answers(port, request)
        assert written == [request, response]

    monkeypatch.setattr(asyncio.StreamWriter, "write", note_write)
    asyncio.run(with_listener(use))


def test_a_probe_without_any_header_is_answered_and_let_go() -> None:
    """As sent through bash's `/dev/tcp`."""

    async def use(port: int) -> None:
        got = await answers(port, b"GET /page HTTP/1.0\r\n\r\n")
        assert got.startswith(b"HTTP/1.1 200 OK\r\n")
        assert got.endswith(b"\r\n\r\n/page?")

    asyncio.run(with_listener(use))


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"GET /page HTTP/1.1\r\nHost: evil.example\r\nConnection: close\r\n\r\n", 421),
        (b"GET /nowhere HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n", 404),
        (b"POST /page HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n123456789", 405),
        (b"GET /page HTTP/1.1\r\nHost: a\r\nContent-Length: 999999\r\n\r\n", 200),
        (b"GET /broken HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n", 500),
        (b"GET /page HTTP/1.1\r\n\r\n", 400),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 TLS, that is\r\n\r\n", 400),
        (b"GET /page HTTP/1.1\r\nHost: a\r\nX: " + b"x" * (20 << 10), 431),
    ],
)
def test_an_unsupported_request_gets_its_error_status(sent: bytes, status: int) -> None:
    async def use(port: int) -> None:
        assert (await answers(port, sent)).startswith(b"HTTP/1.1 %d " % status)

    asyncio.run(with_listener(use))


def test_an_address_in_brackets_can_be_bound() -> None:
    if not socket.has_dualstack_ipv6():
        pytest.skip("this machine has no IPv6")

    async def use(port: int) -> None:
        reader, writer = await asyncio.open_connection("::1", port)
        writer.write(b"GET /page HTTP/1.1\r\nHost: [::1]\r\n\r\n")
        assert await one(reader) == (b"HTTP/1.1 200 OK", b"/page?")
        writer.close()

    asyncio.run(with_listener(use, host="[::1]"))


def test_head_has_no_body() -> None:
    async def use(port: int) -> None:
        got = await answers(port, b"HEAD /page HTTP/1.0\r\n\r\n")
        assert b"Content-Length: 6\r\n" in got
        assert got.endswith(b"\r\n\r\n")

    asyncio.run(with_listener(use))


def test_a_bug_costs_one_connection_and_not_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    async def use(port: int) -> None:
        with monkeypatch.context() as broken:
            broken.setattr(response_writer, "formatdate", lambda **_: 1 / 0)
            assert await answers(port, b"GET /page HTTP/1.0\r\n\r\n") == b""
        assert b"200 OK" in await answers(port, b"GET /page HTTP/1.0\r\n\r\n")

    asyncio.run(with_listener(use))


def test_garbage_closes_only_its_own_connection(
    caplog: pytest.LogCaptureFixture, capsys: pytest.CaptureFixture[str]
) -> None:
    """The input consists of fragments of valid requests in random order."""
    rng = random.Random(7)
    pieces = [
        b"GET", b"HEAD", b" ", b"/page", b" HTTP/1.1", b" HTTP/1.0", b"\r\n", b"\r\n\r\n", b"Host: a",
        b"Content-Length: ", b"5", b"Transfer-Encoding: chunked", b"Connection: close", b"Upgrade: websocket",
        b"Expect: 100-continue", b"\0", b"\xff", GET, GET[:-2], b"POST /page HTTP/1.1\r\nHost: a\r\n",
    ]  # fmt: skip

    async def use(port: int) -> None:
        for _ in range(300):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"".join(rng.choices(pieces, k=rng.randint(1, 12))))
            writer.write_eof()
            with suppress(ConnectionError):
                await reader.read()
            writer.close()
        assert b"200 OK" in await answers(port, b"GET /page HTTP/1.0\r\n\r\n")

    asyncio.run(with_listener(use))
    assert "Traceback" not in capsys.readouterr().out + caplog.text


def test_a_silent_client_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "FIRST_REQUEST_S", 0.05)

    async def use(port: int) -> None:
        assert await answers(port, b"GET /pa") == b""

    asyncio.run(with_listener(use))


def test_many_silent_connections_do_not_block_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 3)

    async def use(port: int) -> None:
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(10)]
        assert b"200 OK" in await answers(port, b"GET /page HTTP/1.0\r\n\r\n")
        for _, writer in silent:
            writer.close()

    asyncio.run(with_listener(use))


@pytest.mark.needs("loopback-addresses")
def test_the_connections_of_one_address_do_not_push_out_a_new_one_of_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 3)

    async def ask(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"GET /page HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b"200 OK" in await reader.readuntil(b"\r\n\r\n")

    async def use(port: int) -> None:
        connections = [await asyncio.open_connection("127.0.0.1", port, local_addr=("127.0.0.2", 0))]
        for _ in range(5):
            connections.append(await asyncio.open_connection("127.0.0.1", port))
            await ask(*connections[-1])
        await ask(*connections[0])
        for _, writer in connections:
            writer.close()

    asyncio.run(with_listener(use))


def test_a_connection_is_not_closed_while_it_is_served(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 1)
    here, go_on = asyncio.Event(), asyncio.Event()

    class Slow:
        async def get(self, _request: HttpRequest, /) -> HttpResponse:
            here.set()
            await go_on.wait()
            return json(200, "slow")

    async def use(port: int) -> None:
        async with asyncio.TaskGroup() as tasks:
            first = tasks.create_task(answers(port, b"GET /slow HTTP/1.0\r\n\r\n"))
            await here.wait()
            assert await answers(port, b"") == b""
            go_on.set()
        assert first.result().endswith(b'"slow"\n')

    asyncio.run(with_listener(use, slow=Slow()))
