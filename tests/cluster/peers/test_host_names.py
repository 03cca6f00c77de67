"""The names of peers, with name servers that are slow, fail, or have new addresses."""

import asyncio
import random
import socket
import threading

import pytest
import structlog
import uvloop

from ottla.cluster.peers.host_names import PROMPT_S, SLOW_S, HostNames
from ottla.cluster.peers.network import Peer, PeerGoneError, PeerRefusedError, Probe
from ottla.cluster.peers.node_network import NodeNetwork
from ottla.local.ports import free_base_port
from tests.cluster.peers.test_node_network import Echo, echoed
from tests.support.timeouts import LIMIT_S

PEER = Peer(2, "node2:9190")
OLD, NEW = ("127.0.0.1",), ("127.0.0.2",)


class NameServer:
    def __init__(self, answer=OLD):
        self.answer, self.delay_s, self.questions = answer, 0, 0

    async def __call__(self, _host):
        self.questions += 1
        await asyncio.sleep(self.delay_s)
        if isinstance(self.answer, OSError):
            raise self.answer
        return self.answer


def listening_at(addresses):
    async def knock(knocked):
        return Probe.ALIVE if knocked == addresses else Probe.DEAD

    return knock


@pytest.mark.virtual_time
async def test_a_slow_lookup_outlives_its_callers_and_is_logged():
    server = NameServer()
    server.delay_s, names = 5, HostNames(server)
    with structlog.testing.capture_logs() as lines:
        assert await names.probe(PEER, 0.5, listening_at(OLD)) is Probe.SILENT
        with pytest.raises(PeerGoneError, match="the lookup of node2 is slow"):
            await names.find(PEER)
        await asyncio.sleep(5)
    assert [(line["event"], line["host"]) for line in lines] == [("a name lookup is slow", "node2")]
    assert server.questions == 1
    async with asyncio.timeout(2 * PROMPT_S):
        assert await names.find(PEER) == OLD
        assert await names.probe(PEER, 0.5, listening_at(OLD)) is Probe.ALIVE


@pytest.mark.virtual_time
async def test_a_prompt_answer_counts_at_once():
    server = NameServer()
    server.delay_s, names = 0.002, HostNames(server)
    with structlog.testing.capture_logs() as lines:
        assert await names.probe(PEER, 0.05, listening_at(None)) is Probe.DEAD
        server.answer = NEW
        assert await names.probe(PEER, 0.05, listening_at(NEW)) is Probe.ALIVE
        server.answer = OLD
        assert await names.find(PEER) == OLD
        server.answer = ()
        assert await names.probe(PEER, 0.05, listening_at(OLD)) is Probe.DEAD
        with pytest.raises(PeerGoneError, match="unknown host"):
            await names.find(PEER)
        await asyncio.sleep(2 * SLOW_S)
    assert not lines


@pytest.mark.virtual_time
@pytest.mark.parametrize("answer", [NEW, socket.gaierror(socket.EAI_AGAIN, "")])
@pytest.mark.parametrize("delay_s", [0, 0.3, 1.2, 5])
async def test_an_old_address_never_proves_a_node_dead(answer, delay_s):
    server = NameServer()
    names = HostNames(server)
    await names.find(PEER)
    server.answer, server.delay_s = answer, delay_s
    for _ in range(50):
        assert (found := await names.probe(PEER, 0.5, listening_at(NEW))) is not Probe.DEAD
        await asyncio.sleep(0.1)
    assert found is (Probe.ALIVE if answer == NEW else Probe.SILENT)
    assert await names.find(PEER) == (NEW if answer == NEW else OLD)


@pytest.mark.needs("linux")
@pytest.mark.usefixtures("long_connect_timeouts")
@pytest.mark.parametrize("method", ["Raft", "Replicate"])
async def test_a_node_is_found_at_a_new_address_although_another_has_its_old_one(method):
    port, server = free_base_port(1, random.Random()), NameServer(("::1", *OLD))
    peer, here = Peer(2, f"node2:{port}"), NodeNetwork(1, "127.0.0.1:0", lambda: "c", resolver=server)
    other, moved = NodeNetwork(3, f"{OLD[0]}:{port}", lambda: "c"), NodeNetwork(2, f"{NEW[0]}:{port}", lambda: "c")
    try:
        await other.serve(Echo())
        await moved.serve(Echo())
        with pytest.raises(PeerRefusedError, match="this is node 3"):
            await echoed(here, peer, method)
        # The next connection goes to the old addresses, because the lookup is not prompt.
        server.answer, server.delay_s = NEW, 2 * PROMPT_S
        with pytest.raises(PeerGoneError, match=r"may no longer be at ::1, 127\.0\.0\.1"):
            await echoed(here, peer, method)
        assert await echoed(here, peer, method) == b"x"
    finally:
        for network in (here, other, moved):
            await network.close()


@pytest.mark.usefixtures("long_connect_timeouts")
def test_connections_do_not_wait_for_lookups_that_hang(monkeypatch):
    hangs, ended = threading.Event(), threading.Event()

    def getaddrinfo(host, *arguments, real=socket.getaddrinfo, **options):
        if host.startswith("node") and hangs.is_set():
            ended.wait(LIMIT_S)
        return real("127.0.0.1", *arguments, **options)

    async def run():
        port = free_base_port(1, random.Random())
        here, there = NodeNetwork(1, "127.0.0.1:0", lambda: "c"), NodeNetwork(2, f"127.0.0.1:{port}", lambda: "c")
        peer = Peer(2, f"node2:{port}")
        await there.serve(Echo())
        async with asyncio.timeout(LIMIT_S / 2):
            while await here.probe(peer, 1) is not Probe.ALIVE:
                pass
            hangs.set()
            for number in range(3, 50):
                await here.probe(Peer(number, f"node{number}:{port}"), 0.001)
            assert [await echoed(here, peer, method) for method in ("Raft", "Replicate")] == [b"x", b"x"]
        await here.close()
        await there.close()

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    try:
        uvloop.run(run())
    finally:
        ended.set()
