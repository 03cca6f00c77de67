"""A gRPC listener with TLS, over real sockets: callers, renewal, and the limits of connections."""

import asyncio
import random
from contextlib import AsyncExitStack, suppress
from itertools import count
from typing import Any
from unittest.mock import Mock, patch

import grpc
import grpc.aio
import pytest
from grpc.experimental.session_cache import ssl_session_cache_lru

from ottla.cluster.grpc_transport import server, server_connection, turns
from ottla.cluster.grpc_transport.call_memory import CALL_BYTES, CallMemory
from ottla.cluster.grpc_transport.client import ClientConnection
from ottla.cluster.grpc_transport.server_connection import SLICE_BYTES
from ottla.cluster.limits.request_progress import PROGRESS_CHECK_S
from ottla.v1 import admin_pb2, admin_pb2_grpc
from tests.cluster.security.authentication.logins_lab import basic
from tests.support.certificates import client_context, new_certificates
from tests.support.grpc_listeners import (
    BOB,
    DESCRIBE,
    bytes_of_calls,
    channel_to,
    plain_connection,
    serving,
    status_of,
    with_logins,
)
from tests.support.grpc_servers import SHARES, running_server
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import HOST, LOOPS, REQUIRED, secured, until

Code = grpc.StatusCode
IGNORED_FRAME = (1000).to_bytes(3) + b"\xee" + bytes(5 + 1000)
"""HTTP/2 skips a frame of an unknown type."""


async def caller_on(channel: grpc.aio.Channel) -> str:
    stub: Any = admin_pb2_grpc.AdminServiceStub(channel)
    try:
        return str((await stub.DescribeCluster(admin_pb2.DescribeClusterRequest(), timeout=LIMIT_S)).cluster_id)
    except grpc.aio.AioRpcError as error:
        return error.code().name


async def read_to_end(reader: asyncio.StreamReader) -> None:
    with suppress(OSError):
        await reader.read()


async def test_grpc_callers_have_principals_and_certificates_are_renewed(certs, tmp_path):
    other, trusted = new_certificates(tmp_path / "other"), certs.ca.read_bytes()
    sessions = ssl_session_cache_lru(8)

    async def ask(ca, pem):
        async with channel_to(listener, ca, pem, ("grpc.ssl_session_cache", sessions)) as channel:
            return await caller_on(channel)

    security, anna = secured(certs, "GRPC", REQUIRED), certs.create_client("anna").read_bytes()
    async with serving(security) as listener:
        assert await ask(trusted, None) == "UNAVAILABLE"
        assert await ask(trusted, anna) == f"User:anna at {HOST}"
        certs.ca.write_bytes(other.ca.read_bytes())
        certs.node_file(1).write_bytes(other.node_file(1).read_bytes())
        await security.tls.renew_certificates()
        assert await ask(trusted + other.ca.read_bytes(), anna) == "UNAVAILABLE"
        bob = other.create_client("bob").read_bytes()
        assert await ask(other.ca.read_bytes(), bob) == f"User:bob at {HOST}"


async def test_a_requested_certificate_is_optional_but_tls_is_not(certs):
    ca, anna = certs.ca.read_bytes(), certs.create_client("anna").read_bytes()
    async with (
        serving(secured(certs, "GRPC", "ssl.client.auth=requested")) as listener,
        channel_to(listener, ca, anna) as certified,
        channel_to(listener, ca) as anonymous,
        grpc.aio.insecure_channel(f"{HOST}:{listener.port}") as plain,
    ):
        assert await caller_on(certified) == f"User:anna at {HOST}"
        assert await caller_on(anonymous) == f"User:ANONYMOUS at {HOST}"
        assert await caller_on(plain) == "UNAVAILABLE"


async def test_one_address_without_a_login_cannot_hold_all_connections(certs, monkeypatch):
    monkeypatch.setattr(server, "max_connections", lambda: 3)
    context, ca = client_context(certs.ca), certs.ca.read_bytes()
    async with serving(secured(certs, "GRPC")) as listener, AsyncExitStack() as stack:
        connections = listener.server.connections

        async def connect():
            return (await stack.enter_async_context(plain_connection(listener, context)))[0]

        channels = [await stack.enter_async_context(channel_to(listener, ca)) for _ in range(3)]
        assert "ANONYMOUS" in await caller_on(channels[0])
        (first,) = connections
        flood = [await connect() for _ in range(6)]
        for channel in channels[1:]:
            assert "ANONYMOUS" in await caller_on(channel)
        for reader in flood:
            await read_to_end(reader)
        # All three connections have a login now, so a fourth is refused.
        kept = set(connections)
        with suppress(OSError):
            await read_to_end(await connect())
        assert first in kept == set(connections)
        await channels[0].close()
        await until(lambda: len(connections) == 2)


@pytest.mark.needs("linux")
async def test_strangers_are_few_and_those_of_the_address_with_the_most_leave_first(certs, monkeypatch):
    monkeypatch.setattr(server, "STRANGERS_MAX", 3)
    context, readers = client_context(certs.ca), []
    async with serving(with_logins(certs)[0]) as listener, AsyncExitStack() as stack:
        for source in ("127.0.0.2", *5 * [HOST]):
            reader, _ = await stack.enter_async_context(plain_connection(listener, context, source))
            assert await reader.read(1)
            readers.append(reader)
        for reader in readers[1:4]:
            await read_to_end(reader)
        assert [connection.host for connection in listener.server.connections] == ["127.0.0.2", HOST, HOST]


async def test_a_connection_without_a_login_ends_after_the_login_timeout(certs):
    security, _ = with_logins(certs, "listener.name.grpc.ssl.client.auth=requested")
    ca, anna = certs.ca.read_bytes(), certs.create_client("anna").read_bytes()
    async with (
        serving(security) as listener,
        channel_to(listener, ca, anna) as certified,
        channel_to(listener, ca) as logged_in,
        channel_to(listener, ca) as refused,
    ):
        await certified.channel_ready()
        assert await status_of(logged_in, DESCRIBE, BOB) is Code.OK
        kept = set(listener.server.connections)
        assert len(kept) == 2
        assert await caller_on(refused) == "UNAUTHENTICATED"
        (deadline,) = listener.server._login_deadlines.values()
        assert deadline.when() > asyncio.get_running_loop().time() + LIMIT_S
        deadline._run()
        assert set(listener.server.connections) == kept
        await refused.wait_for_state_change(grpc.ChannelConnectivity.READY)


async def test_the_next_login_does_not_wait_behind_a_large_refused_request(certs):
    async with serving(with_logins(certs)[0]) as listener, channel_to(listener, certs.ca.read_bytes()) as channel:
        assert await status_of(channel, DESCRIBE, basic("bob", "wrong"), bytes(900_000)) is Code.UNAUTHENTICATED
        assert await status_of(channel, DESCRIBE, BOB) is Code.OK


@LOOPS
@pytest.mark.parametrize("protocol", ["SASL_SSL", "SASL_PLAINTEXT"])
def test_further_calls_and_bytes_wait_for_the_first_login(certs, loop, protocol):
    checks, may_end = [], asyncio.Event()

    async def run():
        security, lab = with_logins(certs, protocol=protocol)
        context, check_header = security.tls and client_context(certs.ca), lab.authenticator.check_header

        async def slow_check(*arguments):
            checks.append(arguments)
            await may_end.wait()
            return await check_header(*arguments)

        lab.authenticator.check_header = slow_check
        async with serving(security) as listener, plain_connection(listener, context) as (_, writer):
            writer.write(bytes_of_calls(DESCRIBE, 50, BOB) + 1000 * IGNORED_FRAME)
            await until(lambda: checks)
            (connection,) = listener.server.connections
            await until(lambda: not connection.transport.is_reading())
            assert len(checks) == 1
            assert connection.held_bytes <= 2 * SLICE_BYTES + 60 * CALL_BYTES
            assert not context or connection.transport._incoming.pending <= 2 * SLICE_BYTES
            may_end.set()
            await until(lambda: len(checks) == 50 and not connection.held_bytes)
            assert (list(listener.server.connections), connection.is_stranger) == ([connection], False)

    loop.run(run())


async def test_strangers_rest_after_their_round_while_clients_are_served(certs, monkeypatch):
    ca = certs.ca.read_bytes()
    monkeypatch.setattr(server, "STRANGERS_REST", 1e6)
    security, _ = with_logins(certs, "listener.name.grpc.ssl.client.auth=requested")
    async with (
        serving(security) as listener,
        plain_connection(listener, client_context(certs.ca)) as (_, writer),
        channel_to(listener, ca, certs.create_client("anna").read_bytes()) as channel,
    ):
        # One step now takes a whole round.
        monkeypatch.setattr(turns, "real_time", Mock(perf_counter=count(0, turns.ROUND_S).__next__))
        writer.write(bytes_of_calls(DESCRIBE, 0) + 1000 * IGNORED_FRAME)
        await until(lambda: listener.server.connections)
        (stranger,) = listener.server.connections
        await until(lambda: not stranger.transport.is_reading())
        with patch.object(stranger, "take_step", wraps=stranger.take_step) as take_step:
            for _ in range(10):
                assert await caller_on(channel) == f"User:anna at {HOST}"
        assert (stranger.has_work, take_step.call_count) == (True, 0)
        assert stranger.held_bytes <= SLICE_BYTES


async def test_health_watchers_without_a_login_give_way_when_memory_is_short(certs):
    ca, shares = certs.ca.read_bytes(), SHARES._replace(held_bytes=30 * CALL_BYTES)
    async with (
        serving(with_logins(certs)[0], shares) as listener,
        channel_to(listener, ca) as client,
        channel_to(listener, ca) as stranger,
    ):

        async def watch(channel):
            call = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"")
            assert await call.read()
            return call

        assert await status_of(client, DESCRIBE, BOB) is Code.OK
        dropped = [await watch(stranger) for _ in range(10)]
        kept = [await watch(client) for _ in range(20)]
        assert {await call.code() for call in dropped} == {Code.UNAVAILABLE}
        assert not any(call.done() for call in kept)


@LOOPS
@pytest.mark.parametrize("has_tls", [True, False], ids=["TLS", "plain"])
def test_bytes_arrive_whole_and_a_client_that_stops_reading_is_disconnected(certs, loop, has_tls):
    """Such a client may still send, and the server's pings cannot reach it."""
    message, security = random.Random(1).randbytes(1 << 20), secured(certs, "GRPC") if has_tls else None

    async def repeat(call):
        request = await call.read(len(message))
        while True:
            await call.write(request)

    async def run():
        async with running_server({"/test/Repeat": repeat}, security=security) as running, asyncio.timeout(LIMIT_S):
            transport, client = await asyncio.get_running_loop().create_connection(
                lambda: ClientConnection(CallMemory(1 << 28, 1 << 28), memoryview(bytearray(1 << 18))),
                HOST,
                running.port,
                ssl=security and client_context(certs.ca),
            )
            call = client.start_call("/test/Repeat", HOST)
            await call.write(message)
            assert await call.read(len(message)) == message
            (connection,) = running.server.connections

            def let_pass(seconds):
                for _ in range(int(seconds / PROGRESS_CHECK_S)):
                    connection._silent_s = 0.0
                    connection._check.cancel()
                    connection._check_client()

            async def stop_reading():
                transport.pause_reading()
                client.http2.widen_window(call.id, 1 << 30)
                client.flush()
                await until(lambda: connection.is_socket_full)
                assert connection.http2.unsent_bytes() + connection.transport.get_write_buffer_size() <= 2 << 20

            for _ in range(2):
                await stop_reading()
                let_pass(0.6 * server_connection.FULL_S)
                transport.resume_reading()
                for _ in range(16):
                    assert await call.read(len(message)) == message
            await stop_reading()
            while running.server.connections:
                let_pass(server_connection.FULL_S + PROGRESS_CHECK_S)
                await asyncio.sleep(0.005)
            await until(lambda: not running.server.tasks)
            client.abort()

    loop.run(run())
