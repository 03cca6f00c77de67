"""Each kind of listener with a certificate, over real sockets, serves only clients that trust it."""

import asyncio
import random
import ssl
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest
import trustme
import uvloop
from grpc_health.v1 import health_pb2, health_pb2_grpc

from ottla.cluster.listeners.grpc.messaging import GrpcMessaging
from ottla.cluster.listeners.grpc.server import GrpcListener
from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, HttpRouter
from ottla.cluster.listeners.http.server import HttpListener
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaListener
from ottla.cluster.peers.network import Peer, PeerGoneError, PeerStream
from ottla.cluster.peers.node_network import NodeNetwork
from ottla.cluster.security.credentials import Credentials
from ottla.cluster.settings.endpoints import Endpoint
from ottla.local.ports import free_base_port
from ottla.v1 import admin_pb2_grpc, groups_pb2_grpc, log_pb2_grpc
from ottla.wire.headers import RequestHeader
from tests.cluster.listeners.test_http_listener import GET
from tests.cluster.listeners.test_kafka_connection import heartbeat
from tests.timeouts import LIMIT_S

HOST = "127.0.0.1"
CA = trustme.CA()
OWN = CA.issue_cert(HOST)
KEY, CHAIN = OWN.private_key_pem.bytes(), OWN.cert_chain_pems[0].bytes()
LONG = b"long answer" * 100_000


def _credentials() -> Credentials:
    """gRPC asks for a certificate, too, as nodes may of each other."""
    sockets = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    OWN.configure_cert(sockets)
    socket_client = ssl.create_default_context()
    CA.configure_trust(socket_client)
    OWN.configure_cert(socket_client)
    root = CA.cert_pem.bytes()
    return Credentials(
        grpc.ssl_server_credentials([(KEY, CHAIN)], root, require_client_auth=True),
        sockets,
        grpc.ssl_channel_credentials(root, KEY, CHAIN),
        socket_client,
    )


async def _answer(port: int, sent: bytes, *, trusts: bool) -> bytes:
    """Return the whole long response, or the bytes received until the other end closes."""
    context = None
    if trusts:
        context = ssl.create_default_context()
        CA.configure_trust(context)
    reader, writer = await asyncio.open_connection(HOST, port, ssl=context)
    writer.write(sent)
    got = b""
    while LONG not in got and (more := await reader.read(1 << 20)):
        got += more
    writer.close()
    return got


async def _only_who_trusts(port: int, sent: bytes) -> None:
    assert LONG in await _answer(port, sent, trusts=True)
    try:
        got = await _answer(port, sent, trusts=False)
    except ConnectionError:
        return
    assert b"long answer" not in got


@pytest.mark.parametrize("loop", [asyncio, uvloop])
def test_the_kafka_listener(loop: Any) -> None:
    async def serve(*_asked: object) -> list[bytes]:
        return [LONG]

    def header(_frame: memoryview) -> RequestHeader:
        return RequestHeader(12, 3, 1, "me", 0)

    async def run() -> None:
        listener = KafkaListener(Endpoint("KAFKA", HOST, 0), KafkaLimits(), credentials=_credentials())
        dispatcher: Any = SimpleNamespace(header=header, serve=serve, broke=lambda _: None)
        async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(listener.run_listener(dispatcher))
            await listener.opened.wait()
            await _only_who_trusts(listener.port, heartbeat(1))
            serving.cancel()

    loop.run(run())


@pytest.mark.parametrize("loop", [asyncio, uvloop])
def test_the_http_listener(loop: Any) -> None:
    class Long:
        async def get(self, _request: HttpRequest, /) -> HttpResponse:
            return HttpResponse(200, "text/plain", [LONG])

    async def run() -> None:
        listener = HttpListener(Endpoint("HTTP", HOST, 0), _credentials())
        site = HttpRouter(AllowedHosts([]), {"/page": Long()})
        async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(listener.run_listener(site))
            await listener.opened.wait()
            await _only_who_trusts(listener.port, GET)
            serving.cancel()

    loop.run(run())


def test_the_grpc_listener() -> None:
    async def health(channel: grpc.aio.Channel) -> object:
        async with channel:
            stub: Any = health_pb2_grpc.HealthStub(channel)
            return await stub.Check(health_pb2.HealthCheckRequest())

    async def run() -> None:
        credentials = _credentials()
        listener = GrpcListener(Endpoint("GRPC", HOST, 0), credentials)
        kinds: Any = (
            log_pb2_grpc.LogServiceServicer,
            admin_pb2_grpc.AdminServiceServicer,
            groups_pb2_grpc.GroupServiceServicer,
        )
        nobody: Any = None
        log, admin, groups = [kind() for kind in kinds]
        await listener.start(log, admin, groups, GrpcMessaging("GRPC", nobody, nobody, nobody))
        address = f"{HOST}:{listener.port}"
        proves_nothing = grpc.ssl_channel_credentials(CA.cert_pem.bytes())
        async with asyncio.timeout(LIMIT_S):
            assert await health(grpc.aio.secure_channel(address, credentials.grpc_channel))
            for stranger in (grpc.aio.insecure_channel(address), grpc.aio.secure_channel(address, proves_nothing)):
                with pytest.raises(grpc.aio.AioRpcError) as refused:
                    await health(stranger)
                assert refused.value.code() == grpc.StatusCode.UNAVAILABLE
        await listener.close_listener()

    asyncio.run(run())


class _Answers:
    """A peer that answers every call."""

    async def call(self, _source: int, _method: str, request: bytes) -> bytes:
        return request

    async def stream(self, _method: str, stream: PeerStream) -> None:
        await stream.send(await stream.receive())


def test_the_peer_listener() -> None:
    async def run() -> None:
        port = free_base_port(1, random.Random())
        peer = Peer(2, f"{HOST}:{port}")
        there = NodeNetwork(2, peer.address, lambda: "c", _credentials())
        here = NodeNetwork(1, f"{HOST}:0", lambda: "c", _credentials())
        stranger = NodeNetwork(1, f"{HOST}:0", lambda: "c")
        await there.serve(_Answers())
        assert await here.call(peer, "Echo", b"x", LIMIT_S) == b"x"
        async with here.open_stream(peer, "Raft") as stream:
            await stream.send(b"y")
            assert await stream.receive() == b"y"
        with pytest.raises(PeerGoneError):
            await stranger.call(peer, "Echo", b"x", LIMIT_S)
        for each in (here, stranger, there):
            await each.close_network()

    asyncio.run(run())
