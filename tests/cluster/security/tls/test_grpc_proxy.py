"""A gRPC listener with TLS, over real sockets: callers, renewal, flow control, and the limits of connections."""

import asyncio
import hashlib
import random
import select
import socket
import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import grpc
import grpc.aio
import pytest
from grpc.experimental.session_cache import ssl_session_cache_lru

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.cluster.grpc_server import grpc_proxy
from ottla.cluster.grpc_server.grpc_proxy import GrpcProxy
from ottla.cluster.limits import read_budget
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.handlers.messaging.service import GrpcMessaging
from ottla.cluster.listeners.grpc.server import GrpcListener, GrpcServices, ServerFactory
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.ports import ListenerError
from ottla.cluster.settings.endpoints import Endpoint
from ottla.v1 import admin_pb2, admin_pb2_grpc
from tests.cluster.security.authentication.logins_lab import LoginsLab, basic
from tests.support.certificates import client_context, new_certificates
from tests.support.clocks import skip_loop_time
from tests.support.dispatchers import open_dispatcher
from tests.support.grpc_servers import BOTH_SERVERS, OWN_CONNECTION
from tests.support.listeners import without_tls
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import HOST, LOOPS, REQUIRED, secured, until

ENDPOINT = Endpoint("GRPC", HOST, 0)
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class _SaysCaller:
    async def DescribeCluster(self, _request: Any, call: Call) -> Any:  # noqa: N802
        caller = call.caller
        return admin_pb2.DescribeClusterResponse(cluster_id=f"{caller.principal} at {caller.host}")


@asynccontextmanager
async def serving(new_server: ServerFactory, security: ListenerSecurity) -> AsyncIterator[GrpcProxy]:
    listener = GrpcListener(ENDPOINT, new_server, security)
    admin: Any = _SaysCaller()
    nobody: Any = None
    await listener.start(GrpcServices(admin, *8 * [nobody], GrpcMessaging(*7 * [nobody])), open_dispatcher())
    assert listener._proxy is not None
    try:
        async with asyncio.timeout(LIMIT_S):
            yield listener._proxy
    finally:
        await listener.close()


def channel_to(proxy: GrpcProxy, ca: bytes, pem: bytes | None = None, *options: Any) -> grpc.aio.Channel:
    credentials = grpc.ssl_channel_credentials(ca, pem, pem)
    return grpc.aio.secure_channel(f"{HOST}:{proxy.listening.number}", credentials, [*OWN_CONNECTION, *options])


async def caller_on(channel: grpc.aio.Channel) -> str:
    stub: Any = admin_pb2_grpc.AdminServiceStub(channel)
    try:
        return str((await stub.DescribeCluster(admin_pb2.DescribeClusterRequest(), timeout=LIMIT_S)).cluster_id)
    except grpc.aio.AioRpcError as error:
        return error.code().name


async def read_to_end(reader: asyncio.StreamReader) -> None:
    with suppress(OSError):
        await reader.read()


@pytest.mark.parametrize("is_abstract", [sys.platform == "linux", False], ids=["default", "socket files"])
@BOTH_SERVERS
def test_grpc_callers_have_principals_and_certificates_are_renewed(
    new_server: ServerFactory,
    certs: CertificateFolder,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_abstract: bool,
) -> None:
    monkeypatch.setattr(grpc_proxy, "HAS_ABSTRACT_SOCKETS", is_abstract)
    other, trusted = new_certificates(tmp_path / "other"), certs.ca.read_bytes()
    sessions = ssl_session_cache_lru(8)

    async def ask(proxy: GrpcProxy, ca: bytes, pem: bytes | None) -> str:
        async with channel_to(proxy, ca, pem, ("grpc.ssl_session_cache", sessions)) as channel:
            return await caller_on(channel)

    async def run() -> None:
        security, anna = secured(certs, "GRPC", REQUIRED), certs.create_client("anna").read_bytes()
        assert security.tls is not None
        async with serving(new_server, security) as proxy:
            assert await ask(proxy, trusted, None) == "UNAVAILABLE"
            assert await ask(proxy, trusted, anna) == f"User:anna at {HOST}"
            certs.ca.write_bytes(other.ca.read_bytes())
            certs.node_file(1).write_bytes(other.node_file(1).read_bytes())
            await security.tls.renew_certificates()
            assert await ask(proxy, trusted + other.ca.read_bytes(), anna) == "UNAVAILABLE"
            bob = other.create_client("bob").read_bytes()
            assert await ask(proxy, other.ca.read_bytes(), bob) == f"User:bob at {HOST}"
        assert is_abstract or not await asyncio.to_thread(Path(proxy._folder).exists)

    asyncio.run(run())


@BOTH_SERVERS
async def test_a_call_that_bypasses_the_proxy_is_refused(new_server: ServerFactory, certs: CertificateFolder) -> None:
    ca, anna = certs.ca.read_bytes(), certs.create_client("anna").read_bytes()
    async with (
        serving(new_server, secured(certs, "GRPC", "ssl.client.auth=requested")) as proxy,
        channel_to(proxy, ca, anna) as certified,
        channel_to(proxy, ca) as anonymous,
        grpc.aio.insecure_channel(grpc_proxy._grpc_address(proxy._target)) as direct,
    ):
        assert await caller_on(certified) == f"User:anna at {HOST}"
        assert await caller_on(anonymous) == f"User:ANONYMOUS at {HOST}"
        assert await caller_on(direct) == "UNAVAILABLE"


async def copy_bytes(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
    writer.close()


@pytest.mark.needs("linux")
@pytest.mark.parametrize("forgery", ["{name}\0", "{name}\0x", "{name}?", "{name}#", "%6f{rest}", "/{name}"])
@BOTH_SERVERS
async def test_a_local_process_cannot_pose_as_another_connection(
    new_server: ServerFactory, certs: CertificateFolder, forgery: str
) -> None:
    """Every local user can read the names of the sockets in /proc/net/unix."""

    ca, anna = certs.ca.read_bytes(), certs.create_client("anna").read_bytes()
    async with serving(new_server, secured(certs, "GRPC", REQUIRED)) as proxy, channel_to(proxy, ca, anna) as victim:
        assert await caller_on(victim) == f"User:anna at {HOST}"
        (name,) = (each.removeprefix("unix-abstract:") for each in proxy._connections)
        forged = socket.socket(socket.AF_UNIX)
        forged.bind("\0" + forgery.format(name=name, rest=name[1:]))
        forged.connect(proxy._target)
        inner = await asyncio.open_connection(sock=forged)
        accepted: asyncio.Queue[Streams] = asyncio.Queue()
        impostor = await asyncio.start_server(lambda *streams: accepted.put_nowait(streams), HOST, 0)
        port = impostor.sockets[0].getsockname()[1]
        async with asyncio.TaskGroup() as tasks, grpc.aio.insecure_channel(f"{HOST}:{port}") as channel:
            answer = tasks.create_task(caller_on(channel))
            outer = await accepted.get()
            impostor.close()
            tasks.create_task(copy_bytes(outer[0], inner[1]))
            tasks.create_task(copy_bytes(inner[0], outer[1]))
            assert await answer == "UNAVAILABLE"


@BOTH_SERVERS
def test_one_address_without_a_login_cannot_hold_all_connections(
    new_server: ServerFactory, certs: CertificateFolder
) -> None:
    context, ca = client_context(certs.ca), certs.ca.read_bytes()
    writers: list[asyncio.StreamWriter] = []

    async def run() -> None:
        async with AsyncExitStack() as stack:
            with patch.object(grpc_proxy, "proxied_connections_max", return_value=3):
                proxy = await stack.enter_async_context(serving(new_server, secured(certs, "GRPC")))

            async def connect() -> asyncio.StreamReader:
                reader, writer = await asyncio.open_connection(HOST, proxy.listening.number, ssl=context)
                writers.append(writer)
                stack.callback(writer.transport.abort)
                return reader

            channels = [await stack.enter_async_context(channel_to(proxy, ca)) for _ in range(3)]
            assert "ANONYMOUS" in await caller_on(channels[0])
            (first,) = proxy._connections
            flood = [await connect() for _ in range(6)]
            for channel in channels[1:]:
                assert "ANONYMOUS" in await caller_on(channel)
            for reader in flood:
                await read_to_end(reader)
            # All three connections have a login now, so a fourth is refused.
            kept = set(proxy._connections)
            with suppress(OSError):
                await read_to_end(await connect())
            assert first in kept == set(proxy._connections)
            await channels[0].close()
            await until(lambda: len(proxy._connections) == 2)

    asyncio.run(run())


@BOTH_SERVERS
async def test_a_connection_without_a_login_ends_after_the_login_timeout(
    new_server: ServerFactory, certs: CertificateFolder
) -> None:
    settings = "listener.security.protocol.map=GRPC:SASL_SSL", "listener.name.grpc.ssl.client.auth=requested"
    security = secured(certs, "GRPC", *settings)
    security.sasl = security.sasl._replace(login_timeout_ms=int(2000 * LIMIT_S))
    security.authenticator = LoginsLab(security.sasl).authenticator
    ca, anna = certs.ca.read_bytes(), certs.create_client("anna").read_bytes()
    async with (
        serving(new_server, security) as proxy,
        channel_to(proxy, ca, anna) as certified,
        channel_to(proxy, ca) as logged_in,
        channel_to(proxy, ca) as refused,
    ):
        await certified.channel_ready()
        stub: Any = admin_pb2_grpc.AdminServiceStub(logged_in)
        login = [("authorization", basic("bob", "bob-secret"))]
        await stub.DescribeCluster(admin_pb2.DescribeClusterRequest(), metadata=login)
        kept = set(proxy._connections)
        assert len(kept) == 2
        assert await caller_on(refused) == "UNAUTHENTICATED"
        (deadline,) = proxy._login_deadlines.values()
        assert deadline.when() > asyncio.get_running_loop().time() + LIMIT_S
        deadline._run()
        assert set(proxy._connections) == kept
        await refused.wait_for_state_change(grpc.ChannelConnectivity.READY)


@BOTH_SERVERS
@pytest.mark.usefixtures("_budget_for_one_turn")
async def test_the_next_login_does_not_wait_behind_a_large_refused_request(
    new_server: ServerFactory, certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(grpc_proxy, "REFUSAL_S", LIMIT_S / 4)
    security = secured(certs, "GRPC", "listener.security.protocol.map=GRPC:SASL_SSL")
    security.sasl = security.sasl._replace(login_timeout_ms=int(2000 * LIMIT_S))
    security.authenticator = LoginsLab(security.sasl).authenticator
    async with serving(new_server, security) as proxy, channel_to(proxy, certs.ca.read_bytes()) as channel:
        call: Any = channel.unary_unary("/ottla.v1.AdminService/DescribeCluster")
        refused = call(bytes(900_000), metadata=[("authorization", basic("bob", "wrong"))])
        assert await refused.code() == grpc.StatusCode.UNAUTHENTICATED
        await until(lambda: all(connection.is_full for connection in proxy._connections.values()))
        skip_loop_time(grpc_proxy.REFUSAL_S)
        await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
        await call(b"", metadata=[("authorization", basic("bob", "bob-secret"))])


@asynccontextmanager
async def proxying(
    security: ListenerSecurity, context: ssl.SSLContext | None = None, login_timeout_s: float | None = None
) -> AsyncIterator[tuple[GrpcProxy, Streams, socket.socket]]:
    """Yield a proxy without a gRPC server, a client's connection, and its socket at the server's side."""
    loop, proxy = asyncio.get_running_loop(), GrpcProxy(ENDPOINT, security, login_timeout_s)
    async with asyncio.timeout(LIMIT_S), AsyncExitStack() as stack:
        listening = stack.enter_context(socket.socket(socket.AF_UNIX))
        listening.setblocking(False)
        listening.bind(proxy._target)
        listening.listen()
        stack.callback(proxy._close_connections)
        stack.callback(proxy.listening.stop_accepting)
        await proxy.start()
        client = await asyncio.open_connection(HOST, proxy.listening.number, ssl=context)
        stack.callback(client[1].transport.abort)
        yield proxy, client, stack.enter_context((await loop.sock_accept(listening))[0])


@LOOPS
@pytest.mark.parametrize("has_tls", [True, False], ids=["TLS", "plain"])
def test_bytes_arrive_whole_and_a_slow_reader_stops_the_sender(
    certs: CertificateFolder, loop: Any, has_tls: bool
) -> None:
    data = random.Random(1).randbytes(1 << 20) * 32
    ends = (secured(certs, "GRPC"), client_context(certs.ca)) if has_tls else (without_tls(), None)

    async def run() -> None:
        async with proxying(*ends) as (proxy, client, accepted), AsyncExitStack() as stack:
            inner = await asyncio.open_connection(sock=accepted.dup())
            stack.callback(inner[1].transport.abort)
            (proxied,) = proxy._connections.values()
            client[1].write(data)
            inner[1].write(data)
            await until(lambda: proxied._unsent and proxied._client.get_write_buffer_size())
            for reader in (inner[0], client[0]):
                digest = hashlib.sha256()
                for _ in range(len(data) >> 16):
                    digest.update(await reader.readexactly(1 << 16))
                    assert max(len(proxied._unsent), proxied._client.get_write_buffer_size()) <= 1 << 20
                assert digest.digest() == hashlib.sha256(data).digest()
            # The server's last bytes reach the client, although the listener closes at once.
            accepted.send(b"GOAWAY")
            proxy._close_connections()
            assert await client[0].read() == b"GOAWAY"
            assert await inner[0].read() == b""

    loop.run(run())


@pytest.fixture
def _budget_for_one_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_budget, "BURST_BYTES", read_budget.TURN_BYTES)
    monkeypatch.setattr(read_budget, "LATER_BYTES_PER_S", 0)


@LOOPS
@pytest.mark.parametrize("has_tls", [True, False], ids=["TLS", "plain"])
@pytest.mark.usefixtures("_budget_for_one_turn")
def test_bytes_beyond_the_budget_wait_for_a_login(certs: CertificateFolder, loop: Any, has_tls: bool) -> None:
    data = random.Random(1).randbytes(1 << 20)
    ends = (secured(certs, "GRPC"), client_context(certs.ca)) if has_tls else (without_tls(), None)

    async def run() -> None:
        async with proxying(ends[0], ends[1], 2 * LIMIT_S) as (proxy, (_, writer), accepted):
            (proxied,) = proxy._connections.values()
            client: Any = proxied._client
            writer.write(data)
            await until(lambda: not client.is_reading() and select.select([accepted], [], [], 0)[0])
            received = accepted.recv(len(data))
            assert len(received) <= grpc_proxy.HELD_BYTES_MAX
            assert not has_tls or client._incoming.pending <= grpc_proxy.HELD_BYTES_MAX
            proxy.note_login(proxied)
            while len(received) < len(data):
                received += await asyncio.get_running_loop().sock_recv(accepted, len(data))
            assert received == data

    loop.run(run())


@LOOPS
@pytest.mark.needs("linux")
@pytest.mark.usefixtures("_budget_for_one_turn")
def test_a_client_that_disconnects_no_longer_waits_for_the_budget(loop: Any) -> None:
    async def run() -> None:
        async with proxying(without_tls(), None, 2 * LIMIT_S) as (proxy, (_, writer), _):
            (proxied,) = proxy._connections.values()
            writer.write(bytes(2 * grpc_proxy.HELD_BYTES_MAX + 1))
            await until(lambda: proxy._budget.has_waiting and not proxied._client.is_reading())
            writer.close()
            await until(lambda: not proxy._connections and not proxy._budget.has_waiting)

    loop.run(run())


@LOOPS
def test_a_client_that_never_reads_is_disconnected_and_a_slow_one_is_not(certs: CertificateFolder, loop: Any) -> None:
    """The server's pings cannot reach a client whose socket is full."""
    size = 32 << 20

    async def run() -> None:
        ends = secured(certs, "GRPC"), client_context(certs.ca)
        async with proxying(*ends) as (proxy, (reader, _), accepted), AsyncExitStack() as stack:
            _, server = await asyncio.open_connection(sock=accepted.dup())
            stack.callback(server.transport.abort)
            (proxied,) = proxy._connections.values()
            server.write(bytes(size))
            await until(lambda: proxied._paused)
            first: Any = proxied._paused
            await reader.readexactly(size)
            assert first.cancelled()
            assert proxied._paused is None
            with patch.object(grpc_proxy, "UNRESPONSIVE_CLIENT_MS", 10):
                server.write(bytes(size))
                await until(lambda: not proxy._connections)

    loop.run(run())


@LOOPS
@pytest.mark.parametrize("unread_bytes", [10, 8 << 20])
def test_the_client_is_disconnected_when_the_server_resets(loop: Any, unread_bytes: int) -> None:
    failures: list[object] = []

    async def run() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
        async with proxying(without_tls()) as (proxy, (reader, writer), accepted):
            writer.write(bytes(unread_bytes))
            await until(lambda: select.select([accepted], [], [], 0)[0])
            accepted.send(b"GOAWAY")
            accepted.close()
            await read_to_end(reader)
            await until(lambda: not proxy._connections)

    loop.run(run())
    assert not failures


def test_a_proxy_without_its_unix_socket_releases_the_port(tmp_path: Path) -> None:
    proxy = GrpcProxy(ENDPOINT, without_tls())
    proxy._target = str(tmp_path / "missing" / "socket")

    async def create_server() -> None:
        proxy.create_grpc_server([])

    with pytest.raises(ListenerError, match="GRPC cannot open the Unix socket"):
        asyncio.run(create_server())
    assert proxy.listening.socket.fileno() == -1
