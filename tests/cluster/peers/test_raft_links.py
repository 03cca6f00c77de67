"""How a link finds out that its peer's process is gone."""

import asyncio
import random
from collections.abc import AsyncIterator
from collections.abc import Set as AbstractSet
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import pytest

from ottla.cluster.peers.network import Peer, PeerGoneError, PeerService, PeerStream, Probe
from ottla.cluster.peers.raft_links import DOUBT_S, MIN_RENEWAL_AGE_S, RaftLinks
from ottla.simulator.loop import simulate

pytestmark = pytest.mark.virtual_time

OPEN_LIMIT_S = 1.0


class _NeverOpened(AbstractAsyncContextManager[PeerStream]):
    async def __aenter__(self) -> PeerStream:
        await asyncio.sleep(OPEN_LIMIT_S)
        raise AssertionError("waited for the stream to the end")

    async def __aexit__(self, *_: object) -> None:
        raise NotImplementedError


class _Dying:
    """A dying process: it accepts one more connection, but never sends anything on it."""

    def __init__(self) -> None:
        self.probes = 0

    async def serve(self, service: PeerService) -> None:
        raise NotImplementedError

    async def call(self, peer: Peer, method: str, request: bytes, timeout_s: float, _traffic: object = None) -> bytes:
        raise NotImplementedError

    def open_stream(self, peer: Peer, method: str) -> AbstractAsyncContextManager[PeerStream]:
        return _NeverOpened()

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        self.probes += 1
        return Probe.ALIVE if self.probes == 1 else Probe.DEAD

    async def close(self) -> None:
        raise NotImplementedError


def test_a_peer_that_dies_while_a_stream_is_opened_is_told_at_once() -> None:
    async def run() -> float:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        told: list[int] = []
        died = asyncio.Event()

        def hear(node_id: int) -> None:
            told.append(node_id)
            died.set()

        links = RaftLinks(_Dying(), 1, random.Random(1), lambda _: ())
        links.on_death.add(hear)
        links.connect({2: "b:1"})
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(links.maintain_links())
            await died.wait()
            running.cancel()
        assert set(told) == {2}
        return loop.time() - began_s

    assert simulate(run()) < OPEN_LIMIT_S / 4


class _Silent(AbstractAsyncContextManager[PeerStream]):
    """An open stream on which nothing arrives."""

    peer_id = 2

    async def __aenter__(self) -> PeerStream:
        return self

    async def __aexit__(self, *_: object) -> None:
        return None

    async def send(self, frame: bytes) -> None:
        return None

    async def receive(self) -> bytes:
        await asyncio.Event().wait()
        raise AssertionError


class _Asked(_Dying):
    """A peer with an open stream. answers_s: how long an answer takes; None: the connection breaks."""

    def __init__(self, answers_s: float | None) -> None:
        super().__init__()
        self.answers_s = answers_s
        self.listens = Probe.ALIVE
        self.calls = 0

    async def call(self, peer: Peer, method: str, request: bytes, timeout_s: float, _traffic: object = None) -> bytes:
        self.calls += 1
        if self.answers_s is None:
            raise PeerGoneError("connection reset")
        await asyncio.sleep(min(self.answers_s, timeout_s))
        if self.answers_s >= timeout_s:
            raise PeerGoneError("no answer in time")
        return b""

    def open_stream(self, peer: Peer, method: str) -> AbstractAsyncContextManager[PeerStream]:
        return _Silent()

    async def probe(self, peer: Peer, timeout_s: float) -> Probe:
        return self.listens


@asynccontextmanager
async def _linked(network: _Asked) -> AsyncIterator[RaftLinks]:
    """Yield the links to one peer, with an open stream."""
    links = RaftLinks(network, 1, random.Random(1), lambda _: ())
    links.connect({2: "b:1"})
    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(links.maintain_links())
        await asyncio.sleep(0.1)
        assert not links.broken
        yield links
        running.cancel()


def _broken_after_asking(network: _Asked, listens: Probe) -> tuple[frozenset[int], frozenset[int]]:
    """Return the broken links right after the peer was pinged, and again after DOUBT_S."""

    async def run() -> tuple[frozenset[int], frozenset[int]]:
        async with _linked(network) as links:
            network.listens = listens
            await links.verify([2, 7])
            at_once = links.broken
            await asyncio.sleep(DOUBT_S + 0.1)
            later = links.broken
        return at_once, later

    return simulate(run())


@pytest.mark.parametrize(
    ("answers_s", "listens", "at_once", "later"),
    [
        (0.01, Probe.ALIVE, set(), set()),
        (None, Probe.ALIVE, {2}, set()),
        (None, Probe.DEAD, {2}, {2}),
        (9.0, Probe.ALIVE, set(), set()),
        (9.0, Probe.DEAD, {2}, {2}),
    ],
)
def test_a_peer_that_ignores_a_probe_is_suspected(
    answers_s: float | None, listens: Probe, at_once: AbstractSet[int], later: AbstractSet[int]
) -> None:
    """A dying process may still accept connections, and a busy one may be slow. Only a broken connection is suspect."""
    found = _broken_after_asking(_Asked(answers_s), listens)
    assert found == (frozenset(at_once), frozenset(later))


class _Breaking(_Asked):
    """A peer whose connection breaks a moment after it is pinged."""

    def __init__(self) -> None:
        super().__init__(None)

    async def call(self, peer: Peer, method: str, request: bytes, timeout_s: float, _traffic: object = None) -> bytes:
        self.calls += 1
        await asyncio.sleep(0.005)
        raise PeerGoneError("connection reset")


async def test_concurrent_probes_wait_for_the_same_heartbeat() -> None:
    """A producer and a consumer saw their leader die at the same time, and the second was told that it still led."""

    network = _Breaking()
    async with _linked(network) as links, asyncio.TaskGroup() as tasks:
        first = tasks.create_task(links.verify([2]))
        await asyncio.sleep(0.001)
        await links.verify([2])
        assert links.broken == {2}
        await first
    assert network.calls == 1


async def test_an_earlier_message_does_not_count_as_a_heartbeat() -> None:
    """A leader died just after it was pinged for another client, and a librdkafka client was told that it still led."""

    network = _Asked(0.001)
    async with _linked(network) as links:
        await links.verify([2])
        assert not links.broken
        network.answers_s = None
        await links.verify([2])
        assert links.broken == {2}


def test_concurrent_probes_of_a_slow_peer_share_one_response() -> None:
    network = _Asked(0.04)

    async def run() -> float:
        async with _linked(network) as links:
            loop = asyncio.get_running_loop()
            began_s = loop.time()
            await asyncio.gather(*(links.verify([2]) for _ in range(100)))
            return loop.time() - began_s

    assert simulate(run()) < 0.05
    assert network.calls == 1


async def test_the_next_caller_takes_over_a_cancelled_probe() -> None:
    network = _Breaking()
    async with _linked(network) as links, asyncio.TaskGroup() as tasks:
        first = tasks.create_task(links.verify([2]))
        await asyncio.sleep(0.001)
        second = tasks.create_task(links.verify([2]))
        await asyncio.sleep(0.001)
        first.cancel()
        await second
        assert links.broken == {2}
    assert network.calls == 2


class _Counting(_Asked):
    """Counts the streams that were opened to it."""

    def __init__(self) -> None:
        super().__init__(0.001)
        self.streams = 0

    def open_stream(self, peer: Peer, method: str) -> AbstractAsyncContextManager[PeerStream]:
        self.streams += 1
        return _Silent()


async def test_a_link_that_has_stood_for_long_is_opened_again_when_its_peer_dials() -> None:
    """After a network partition during which it was idle, the link is open on one side only."""

    network = _Counting()
    async with _linked(network) as links:
        links.dialled_by(2)
        await asyncio.sleep(0.1)
        assert network.streams == 1, "both have just dialled: it would never end"
        await asyncio.sleep(MIN_RENEWAL_AGE_S)
        links.dialled_by(2)
        await asyncio.sleep(0.1)
        assert (network.streams, links.broken) == (2, frozenset())
        links.dialled_by(7)
