"""ottla.v1 over HTTP: responses to Connect clients and curl, and restrictions on web pages."""

import asyncio
import gzip
import json
from collections.abc import Mapping
from typing import Any

import grpc
import pytest
from google.protobuf.message import Message

from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.listeners.http import connect, peer, server
from ottla.cluster.listeners.http.connect import ConnectCalls, UnaryCall
from ottla.cluster.listeners.http.connect_errors import HTTP_STATUS
from ottla.cluster.listeners.http.message_formats import JSON_BYTES_MAX
from ottla.cluster.security.caller import Caller
from ottla.v1 import messaging_pb2 as pb
from tests.support.clocks import skip_loop_time
from tests.support.http_calls import HELLO, JSON, PUBLISH, Client, Publisher, code, serve_with, with_listener
from tests.support.http_responses import answers
from tests.support.timeouts import LIMIT_S


def test_json_is_answered_by_json_and_protobuf_by_protobuf_over_one_connection() -> None:
    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        status, headers, body = await client.call(HELLO, {**JSON, "Connect-Protocol-Version": "1"})
        assert (status, headers["content-type"]) == (200, "application/json")
        assert json.loads(body) == {"records": [{"partition": 0, "offset": "0"}]}
        sent = publisher.got[0][1]
        status, headers, body = await client.call(sent.SerializeToString(), {"Content-Type": "application/proto"})
        assert (status, headers["content-type"]) == (200, "application/proto")
        assert len(pb.PublishResponse.FromString(body).records) == 1
        [(caller, first, max_wait), (_, second, _)] = publisher.got
        assert first == second
        assert (caller.host, caller.listener, max_wait) == ("127.0.0.1", "WEB", None)
        assert (await client.call(b"", {}, "/livez", "GET"))[0] == 200

    with_listener(use)


@pytest.mark.parametrize(
    "content_type",
    [
        "text/plain",
        "application/x-www-form-urlencoded",
        "multipart/form-data; boundary=x",
        "text/plain; x=application/json",
        "text/plain, application/json",
        "application/json, text/plain",
        "application/json; charset=latin-1",
        "",
        None,
    ],
)
def test_a_simple_cross_origin_request_cannot_publish(content_type: str | None) -> None:
    """Browsers post such a "simple" request without a preflight, even to an address in their user's network."""

    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        headers = {"Origin": "https://evil.example"}
        if content_type is not None:
            headers["Content-Type"] = content_type
        status, told, _ = await (await Client.to(port)).call(HELLO, headers)
        assert (status, told["accept-post"]) == (415, "application/json, application/proto")
        assert publisher.got == []

    with_listener(use)


def test_a_cors_preflight_gets_no_permission() -> None:
    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        asked = {
            "Origin": "https://evil.example",
            "Access-Control-Request-Method": "POST",
            "Access-Control-Request-Headers": "content-type",
        }
        for method in ("OPTIONS", "GET", "PUT"):
            status, told, _ = await client.call(b"", asked, method=method)
            assert (status, told["allow"]) == (405, "POST")
            assert not [name for name in told if name.startswith("access-control")]
        # DNS rebinding.
        rebound = {**JSON, "Host": "evil.example"}
        assert (await client.call(HELLO, rebound))[0] == 421
        assert publisher.got == []

    with_listener(use)


@pytest.mark.parametrize(
    ("body", "headers", "found", "said"),
    [
        (b'{"records":[{"key_txt":"a"}]}', {}, (400, "invalid_argument"), "no field key_txt"),
        (b'{"topic":', {}, (400, "invalid_argument"), "not valid JSON"),
        (b"", {}, (400, "invalid_argument"), "not valid JSON"),
        (b'{"topic":"nowhere"}', {}, (404, "not_found"), "no topic nowhere"),
        (HELLO, {"Connect-Timeout-Ms": "0"}, (504, "deadline_exceeded"), "timeout expired"),
        (HELLO, {"Connect-Timeout-Ms": "1.5"}, (400, "invalid_argument"), "connect-timeout-ms"),
        (HELLO, {"Connect-Protocol-Version": "2"}, (400, "invalid_argument"), "'2'"),
        (HELLO, {"Content-Encoding": "br"}, (501, "unimplemented"), "gzip or identity"),
        (HELLO, {"Content-Encoding": "gzip"}, (400, "invalid_argument"), "not compressed"),
        (b'{"records":[' + b"{}," * 10_000 + b"{}]}", {}, (400, "invalid_argument"), "10001"),
        (b"[" * 300_000, {}, (429, "resource_exhausted"), "200000 values"),
    ],
)
def test_errors_use_the_connect_format(
    body: bytes, headers: Mapping[str, str], found: tuple[int, str], said: str
) -> None:
    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        answer = await (await Client.to(port)).call(body, {**JSON, **headers})
        assert code(answer) == found
        assert said in json.loads(answer[2])["message"]

    with_listener(use)


def test_a_refusal_has_the_details_that_grpc_gives() -> None:
    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        [info] = json.loads((await client.call(b'{"topic":"nowhere"}'))[2])["details"]
        assert info == {
            "type": "google.rpc.ErrorInfo",
            "value": "ChpVTktOT1dOX1RPUElDX09SX1BBUlRJVElPThIFb3R0bGE",
            "debug": {"reason": "UNKNOWN_TOPIC_OR_PARTITION", "domain": "ottla"},
        }
        late = await client.call(HELLO, {**JSON, "Connect-Timeout-Ms": "0"})
        assert json.loads(late[2])["details"][1]["debug"] == {"retryDelay": "0.020s"}

    with_listener(use)


def test_every_call_status_maps_to_an_http_status() -> None:
    never = {grpc.StatusCode.OK, grpc.StatusCode.CANCELLED}
    assert set(HTTP_STATUS) == set(grpc.StatusCode) - never


def test_the_error_for_an_unknown_method_lists_the_known_ones() -> None:
    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        answer = await (await Client.to(port)).call(b"{}", path="/ottla.v1.MessagingService/Publsh")
        assert code(answer) == (404, "unimplemented")
        assert PUBLISH in json.loads(answer[2])["message"]

    with_listener(use)


def test_a_starting_node_sends_callers_elsewhere() -> None:
    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        assert code(await (await Client.to(port)).call(HELLO)) == (503, "unavailable")

    with_listener(use, opened=False)


def test_a_stopping_node_answers_waiting_calls() -> None:
    async def use(port: int, publisher: Publisher, calls: ConnectCalls) -> None:
        publisher.go_on.clear()
        client = await Client.to(port)
        client.send(HELLO)
        await publisher.wait_for(1)
        await calls.close()
        assert code(await client.answer()) == (503, "unavailable")
        assert code(await client.call(HELLO)) == (503, "unavailable")
        assert (await client.call(b"", {}, "/livez", "GET"))[0] == 200

    with_listener(use)


def test_the_caller_sets_the_deadline() -> None:
    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        await client.call(HELLO, {**JSON, "Connect-Timeout-Ms": "60000"})
        max_wait_s = publisher.got[0][2]
        assert max_wait_s is not None
        assert 0 < max_wait_s <= 60
        publisher.go_on.clear()
        client.send(HELLO, {**JSON, "Connect-Timeout-Ms": str(int(LIMIT_S * 250))})
        await publisher.wait_for(2)
        skip_loop_time(LIMIT_S / 4)
        assert code(await client.answer()) == (504, "deadline_exceeded")
        assert publisher.left.is_set()

    with_listener(use)


def test_a_call_is_cancelled_when_its_client_leaves() -> None:
    """Otherwise a long poll would take records that no client receives."""

    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        publisher.go_on.clear()
        client = await Client.to(port)
        client.send(HELLO)
        await publisher.wait_for(1)
        client.writer.close()
        await publisher.left.wait()

    with_listener(use)


def test_a_call_hears_that_its_answer_was_not_delivered() -> None:
    """Records that did not reach their client must go to another one."""
    lost = asyncio.Event()
    # Larger than the socket buffers between client and server.
    long = pb.PullResponse(records=[pb.ReceivedRecord(topic="x" * (32 << 20))])

    async def answer(_caller: Caller, _request: object, _left_s: float | None) -> Message:
        return long

    def undelivered(_caller: Caller, request: pb.PublishRequest, response: Message) -> None:
        assert (request.topic, response) == ("orders", long)
        lost.set()

    async def use(port: int, _publisher: Publisher, calls: ConnectCalls) -> None:
        serve_with(calls, UnaryCall(answer, undelivered))
        client = await Client.to(port)
        client.send(HELLO)
        await client.reader.readexactly(1)
        client.writer.transport.abort()
        await lost.wait()

    with_listener(use)


def test_the_next_request_may_come_while_one_is_answered() -> None:
    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        publisher.go_on.clear()
        client = await Client.to(port)
        client.send(HELLO)
        await publisher.wait_for(1)
        client.send(b'{"topic":"nowhere"}')
        await asyncio.sleep(0.05)
        publisher.go_on.set()
        assert (await client.answer())[0] == 200
        assert (await client.answer())[0] == 404

    with_listener(use)


def test_expect_continue_and_chunked_bodies_are_supported() -> None:
    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        head = f"POST {PUBLISH} HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\n"
        more = "Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n"
        client.writer.write((head + more).encode())
        assert await client.answer() == (100, {"": ""}, b"")
        for each in (HELLO[:20], HELLO[20:], b""):
            client.writer.write(b"%x\r\n%s\r\n" % (len(each), each))
        assert (await client.answer())[0] == 200
        assert publisher.got[0][1].topic == "orders"

    with_listener(use)


def test_a_body_that_is_too_long_is_refused_before_it_comes() -> None:
    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        told = {**JSON, "Content-Length": str(JSON_BYTES_MAX + 1), "Expect": "100-continue"}
        answer = await client.call(b"", told)
        assert code(answer) == (429, "resource_exhausted")
        assert answer[1]["connection"] == "close"

    with_listener(use)


def test_an_oversized_body_without_a_length_gets_an_error_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ottla.cluster.listeners.http.connection.DISCARD_TIMEOUT_S", LIMIT_S)

    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        client.writer.write(
            f"POST {PUBLISH} HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\n"
            "Transfer-Encoding: chunked\r\n\r\n".encode()
        )
        piece = b" " * (1 << 20)
        for _ in range(12):
            client.writer.write(b"%x\r\n%s\r\n" % (len(piece), piece))
            await client.writer.drain()
        client.writer.write(b"0\r\n\r\n")
        assert code(await client.answer()) == (429, "resource_exhausted")

    with_listener(use)


def test_gzip_is_taken_and_a_bomb_is_not() -> None:
    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        zipped = {**JSON, "Content-Encoding": "gzip"}
        assert (await client.call(gzip.compress(HELLO), zipped))[0] == 200
        assert publisher.got[0][1].records[0].value_text == "hello"
        bomb = gzip.compress(b" " * (JSON_BYTES_MAX + 1))
        assert code(await client.call(bomb, zipped)) == (429, "resource_exhausted")
        for broken in (gzip.compress(HELLO)[:-3], gzip.compress(HELLO) + b"more"):
            assert code(await client.call(broken, zipped)) == (400, "invalid_argument")

    with_listener(use)


def test_bodies_share_a_memory_limit_that_exempts_small_ones() -> None:
    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        publisher.go_on.clear()
        long = HELLO + b" " * 100_000
        first, second, third = [await Client.to(port) for _ in range(3)]
        first.send(long)
        await publisher.wait_for(1)
        assert code(await second.call(long)) == (503, "unavailable")
        publisher.go_on.set()
        assert (await third.call(HELLO))[0] == 200
        assert (await first.answer())[0] == 200
        assert (await third.call(long))[0] == 200

    with_listener(use, bodies=BodyBudget(100_000))


def test_a_slow_sender_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer, "PROGRESS_DEADLINE_S", 0.05)
    monkeypatch.setattr(peer, "PROGRESS_CHECK_S", 0.01)

    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        status, told, _ = await client.call(HELLO[:5], {**JSON, "Content-Length": "100"})
        assert (status, told["connection"]) == (400, "close")
        assert publisher.got == []

    with_listener(use)


def test_health_checks_are_answered_while_many_polls_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither long polls nor request bodies that never arrive block the health checks."""
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 8)
    monkeypatch.setattr(connect, "CALLS_MAX", 5)

    async def use(port: int, publisher: Publisher, _calls: ConnectCalls) -> None:
        publisher.go_on.clear()
        polls = [await Client.to(port) for _ in range(5)]
        for each in polls:
            each.send(HELLO)
        await publisher.wait_for(5)
        assert code(await (await Client.to(port)).call(HELLO)) == (503, "unavailable")
        slow = [await Client.to(port) for _ in range(10)]
        for each in slow:
            each.send(b"{", {**JSON, "Content-Length": "100"})
        assert b" 200 OK" in await answers(port, b"GET /livez HTTP/1.0\r\n\r\n")
        publisher.go_on.set()
        assert [(await each.answer())[0] for each in polls] == [200] * 5

    with_listener(use)


def test_unused_connections_are_evicted_before_used_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 4)

    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        regular = await Client.to(port)
        assert (await regular.call(HELLO))[0] == 200
        silent = [await Client.to(port) for _ in range(10)]
        assert b" 200 OK" in await answers(port, b"GET /livez HTTP/1.0\r\n\r\n")
        assert (await regular.call(HELLO))[0] == 200
        assert await silent[0].reader.read() == b""

    with_listener(use)


def test_large_messages_are_decoded_and_encoded_off_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    threads: list[Any] = []
    to_thread = asyncio.to_thread

    async def noted(work: Any, *arguments: Any) -> Any:
        threads.append(work)
        return await to_thread(work, *arguments)

    monkeypatch.setattr(asyncio, "to_thread", noted)

    async def use(port: int, _publisher: Publisher, _calls: ConnectCalls) -> None:
        client = await Client.to(port)
        assert (await client.call(HELLO))[0] == 200
        assert threads == []
        many = b'{"topic":"a","records":[' + b'{"valueText":"a"},' * 9_000 + b"{}]}"
        status, _, body = await client.call(many)
        assert (status, len(json.loads(body)["records"])) == (200, 9_001)
        assert len(threads) == 2

    with_listener(use)
