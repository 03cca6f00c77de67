"""The rate of new connections is limited for each listener and for each address, over real sockets."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from ottla.cluster.limits import connection_gate
from ottla.cluster.limits.address_quotas import AddressQuotas
from ottla.cluster.limits.connection_gate import ConnectionGate
from ottla.cluster.limits.quota_buckets import BURST_S, ClientQuotas
from ottla.cluster.listeners.http.router import HttpResponse
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.node_config import load
from ottla.kraft.metadata.client_quotas import CONNECTION_CREATION_RATE, IP, PRODUCER_BYTE_RATE, USER, entity
from ottla.kraft.metadata.image import MetadataImage
from tests.support.certificates import client_context, new_certificates
from tests.support.listeners import http_listener, without_tls
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import HOST, LOOPS, framed, kafka, secured, until

BURST = int(BURST_S)
"""Connections that a rate of 1 allows at once."""
OTHER = "127.0.0.2"


class Limits:
    """Quotas of addresses, with a clock that moves only when the test says so."""

    def __init__(self, rates: Mapping[str | None, float]) -> None:
        self.at_s = 0.0
        quotas = {entity({IP: address}): {CONNECTION_CREATION_RATE: rate} for address, rate in rates.items()}
        self.metadata: Any = SimpleNamespace(image=MetadataImage(quotas=quotas))
        self.clock: Any = SimpleNamespace(now_s=lambda: self.at_s)
        self.quotas = AddressQuotas(self.metadata, self.clock)

    def allowed(self, host: str) -> int:
        return sum(self.quotas.take_connection(host) for _ in range(100))


def test_an_address_has_its_own_quota_or_the_default() -> None:
    limits = Limits({"10.0.0.1": 3, "2001:db8::1": 2, None: 1})
    assert [limits.allowed(each) for each in ("10.0.0.1", "10.0.0.2", "10.0.0.3")] == [3 * BURST, BURST, BURST]
    assert [limits.allowed(f"2001:db8::{each}") for each in (2, 3, 1)] == [BURST, 0, 2 * BURST]
    limits.at_s += 2
    assert [limits.allowed(each) for each in ("::ffff:10.0.0.1", "10.0.0.1", "10.0.0.2")] == [6, 0, 2]
    assert Limits({"10.0.0.1": 1}).allowed("10.0.0.2") == 100


def test_quotas_of_addresses_keep_requests_on_the_path_without_quotas() -> None:
    limits = Limits({None: 1})
    clients = ClientQuotas(limits.metadata, limits.clock)
    before = clients.is_empty
    more = {**limits.metadata.image.quotas, entity({USER: "anna"}): {PRODUCER_BYTE_RATE: 1.0}}
    limits.metadata.image = MetadataImage(quotas=more)
    assert (before, clients.is_empty) == (True, False)


class FakeSocket(asyncio.Protocol):
    """Both the socket of a new connection and the listener's protocol for it."""

    def __init__(self, gate: ConnectionGate, host: str) -> None:
        self.state = "waits"
        socket: Any = SimpleNamespace(get_extra_info=lambda _: (host, 1), is_closing=bool, abort=self._abort)
        socket.pause_reading = socket.resume_reading = socket.set_protocol = lambda *_: None
        gate.gating(self).connection_made(socket)

    def connection_made(self, _transport: object) -> None:
        self.state = "admitted"

    def _abort(self) -> None:
        self.state = "closed"


@pytest.mark.virtual_time
async def test_a_flood_of_one_address_gets_the_listeners_rate_and_keeps_nobody_out() -> None:
    gate = NodeSecurity(load(None, {}, ["max.connection.creation.rate=20"])).listeners["KAFKA"].gate
    flood, others = list[FakeSocket](), list[FakeSocket]()
    for _ in range(10):
        flood += [FakeSocket(gate, "10.0.0.1") for _ in range(1000)]
        others.append(FakeSocket(gate, "10.0.0.2"))
        assert sum(each.state == "waits" for each in flood + others) == connection_gate.WAITING_MAX
        await asyncio.sleep(0.2)
        assert others[-1].state == "admitted"
    await asyncio.sleep(2 * connection_gate.WAIT_S)
    states = [each.state for each in flood + others]
    assert "waits" not in states
    assert 20 * (BURST + 2) <= states.count("admitted") <= 20 * (BURST + 3)
    last = [FakeSocket(gate, "10.0.0.1") for _ in range(100)][-1]
    gate.abort_waiting()
    assert last.state == "closed"


@asynccontextmanager
async def listening(kind: str, security: ListenerSecurity) -> AsyncIterator[tuple[int, bytes]]:
    """Yield the port, and a request whose response contains `apple`."""

    async def answer(request: Any, _sender: object) -> HttpResponse:
        return HttpResponse(200, "text/plain", [b"apple" * (request.method == "GET")])

    if kind == "KAFKA":
        async with kafka(security) as served:
            yield served.port, framed(b"apple")
        return
    listener = http_listener(kind, HOST, security)
    site: Any = SimpleNamespace(answer=answer)
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.run(site))
        await listener.opened.wait()
        yield listener.port, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
        serving.cancel()


@LOOPS
@pytest.mark.parametrize(("kind", "uses_tls"), [("KAFKA", False), ("KAFKA", True), ("HTTP", False)])
@pytest.mark.needs("loopback-addresses")
def test_a_connection_above_its_quota_waits_with_its_request_or_is_closed(
    kind: str, uses_tls: bool, loop: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits, security, context = Limits({None: 1}), without_tls(), None
    if uses_tls:
        certs = new_certificates(tmp_path)
        security, context = secured(certs, kind), client_context(certs.ca)
    security.gate.quotas = limits.quotas
    limits.allowed(HOST)
    monkeypatch.setattr(connection_gate, "WAIT_S", LIMIT_S)

    async def is_answered(port: int, request: bytes, host: str) -> bool:
        with suppress(OSError, EOFError), ExitStack() as stack:
            reader, writer = await asyncio.open_connection(HOST, port, ssl=context, local_addr=(host, 0))
            stack.enter_context(closing(writer)).write(request)
            return bool(await reader.readuntil(b"apple"))
        return False

    async def run() -> None:
        async with listening(kind, security) as (port, request), asyncio.TaskGroup() as tasks:
            delayed = tasks.create_task(is_answered(port, request, HOST))
            await until(lambda: any(each._has_byte for each in security.gate._waiting.all_items()))
            assert await is_answered(port, request, OTHER)
            assert not delayed.done()
            limits.at_s += 1
            assert await delayed
            monkeypatch.setattr(connection_gate, "WAIT_S", 0)
            assert not await is_answered(port, request, HOST)

    loop.run(run())
