"""The console's API refuses or bounds hostile requests."""

import asyncio
import gzip
import json
import resource
from contextlib import suppress
from unittest.mock import AsyncMock, Mock

import h11
import pytest

from ottla.cluster.console.site import api, operations
from ottla.cluster.console.site.visitor import ConsoleVisitor
from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.listeners.http import connection, peer, server
from ottla.cluster.security.caller import Caller
from ottla.cluster.settings.node_config import NodeConfig
from tests.cluster.console.served_site import ALLOWED_ORIGIN, served_site
from tests.support.timeouts import LIMIT_S

TEXT = "/api/v1/text"
JSON = {"Content-Type": "application/json"}
CHANGE = b'{"text": "second"}'


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Sec-Fetch-Site": "same-origin", "Origin": "https://behind-a-proxy.example"}, 200),
        ({"Sec-Fetch-Site": "none"}, 200),
        ({"Origin": "http://localhost"}, 200),
        ({"Host": "evil.example", "Sec-Fetch-Site": "same-origin"}, 421),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
        ({"Sec-Fetch-Site": "same-site"}, 403),
        ({"Origin": "http://localhost:3000"}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": ALLOWED_ORIGIN}, 403),
    ],
)
async def test_only_programs_and_the_own_pages_may_use_the_api(headers: dict[str, str], status: int) -> None:
    async with served_site() as (clients, console):
        read, written = await clients.call(TEXT, headers), await clients.call(TEXT, headers | JSON, "PUT", CHANGE)
        assert (read.status, written.status) == (status, status)
        assert (console.routes.text == "second") == (status == 200)
        asking = await clients.call(TEXT, headers | {"Access-Control-Request-Method": "PUT"}, "OPTIONS")
        assert not [name for name in read.headers | asking.headers if name.startswith("access-control")]


async def test_a_body_must_be_json_short_and_prompt(monkeypatch: pytest.MonkeyPatch) -> None:
    async with served_site() as (clients, console):
        assert b"must be JSON" in (await clients.call(TEXT, {"Content-Type": "text/plain"}, "PUT", CHANGE)).body
        for method, path, most in (("PUT", TEXT, api.BODY_BYTES_MAX), ("POST", "/api/v1/session", 1 << 16)):
            long = await clients.call(path, JSON | {"Content-Length": str(most + 1)}, method)
            assert b"exceeds the maximum" in long.body
        for_the_loop = json.dumps({"text": "a" * operations.NODE_BODY_BYTES_MAX}).encode()
        assert b"exceeds the maximum" in (await clients.call(TEXT, JSON, "PUT", for_the_loop)).body
        assert (await clients.call(f"{TEXT}?{'a' * 2 * connection.HEAD_BYTES_MAX}")).status == 431
        monkeypatch.setattr(peer, "PROGRESS_DEADLINE_S", 0.01)
        monkeypatch.setattr(peer, "PROGRESS_CHECK_S", 0.01)
        assert b"did not arrive" in (await clients.call(TEXT, JSON | {"Content-Length": "99"}, "PUT", CHANGE)).body
        assert console.routes.text == "first"


async def test_a_body_counts_for_the_user_who_is_logged_in(monkeypatch: pytest.MonkeyPatch) -> None:
    anna = Caller("User:anna", "127.0.0.1", "", "HTTP")
    monkeypatch.setattr(ConsoleVisitor, "identify_caller", AsyncMock(return_value=anna))
    monkeypatch.setattr(BodyBudget, "resize_body", resize := Mock(return_value=True))
    async with served_site() as (clients, _):
        await clients.call(TEXT, JSON, "PUT", CHANGE)
    assert {call.args[0] for call in resize.call_args_list} == {anna.principal}


async def test_a_read_only_console_refuses_changes() -> None:
    async with served_site(NodeConfig(console_read_only=True)) as (clients, _):
        assert (await clients.call(TEXT, JSON, "PUT", CHANGE)).status == 403
        assert json.loads((await clients.call(TEXT)).body) == {"text": "first"}


async def test_an_open_http_listener_is_no_way_around_the_login_of_grpc() -> None:
    async with served_site(NodeConfig(listener_security_protocol_map="GRPC:SASL_PLAINTEXT")) as (clients, _):
        refused = await clients.call(TEXT)
        assert (refused.status, b"add HTTP:SASL_SSL" in refused.body) == (403, True)
        assert (await clients.call("/livez")).status == 200


async def test_a_long_response_is_compressed() -> None:
    async with served_site() as (clients, console):
        console.routes.text = "abc" * 100_000
        answer = await clients.call(TEXT, {"Accept-Encoding": "br, gzip"})
        assert json.loads(gzip.decompress(answer.body)) == {"text": console.routes.text}


async def test_waiting_logins_do_not_keep_another_from_its_check(monkeypatch: pytest.MonkeyPatch) -> None:
    checked: asyncio.Queue[str] = asyncio.Queue(100)

    async def check_slowly(_visitor: ConsoleVisitor, user: str, _password: str) -> None:
        checked.put_nowait(user)
        await asyncio.Event().wait()

    monkeypatch.setattr(ConsoleVisitor, "log_in_with_password", check_slowly)
    async with served_site() as (clients, _):
        for user in ["guesser"] * 40 + ["admin"]:
            await clients.begin("/api/v1/session", JSON, "POST", json.dumps({"user": user}).encode())
            assert await checked.get() == user


async def test_an_operation_ends_when_its_client_leaves() -> None:
    async with served_site() as (clients, console):
        (await clients.begin("/api/v1/stuck")).writer.write_eof()
        await console.routes.has_ended.wait()


def test_a_client_that_does_not_read_makes_room_for_a_health_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 1)
    monkeypatch.setattr(connection, "WRITE_TIMEOUT_S", 2 * LIMIT_S)

    async def run() -> None:
        async with served_site() as (clients, console):
            await (await clients.begin("/api/v1/file?text=flood")).next_part()
            while not console.routes.has_ended.is_set():
                # The connection is refused until the socket of the download is full.
                with suppress(OSError, h11.RemoteProtocolError):
                    assert (await clients.call("/livez")).status == 200

    asyncio.run(run())


@pytest.mark.level("ci")
def test_health_checks_are_answered_among_thousands_of_connections() -> None:
    count = 2 * server.CONNECTIONS_MAX
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 3 * count), hard))

    async def run() -> None:
        async with served_site() as (clients, _):
            for number in range(count):
                await clients.begin("/api/v1/live" if number % 2 else "/api/v1/stuck")
            assert (await clients.call("/livez")).status == 200
            assert (await clients.call(TEXT)).status == 429

    asyncio.run(run())
