"""A dead peer is reported at once, a silent one is not."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from ottla.cluster.peers.network import Peer, PeerGoneError, PeerRefusedError, PeerStream, Probe
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.simulator.cluster import until
from ottla.simulator.loop import simulate


class World:
    """Node 1's fake network. Probes of node 2 return `probe`, and streams to it stay silent or are refused."""

    def __init__(self, probe: Probe) -> None:
        self.found = probe
        self.refusal = ""
        self.died: list[int] = []
        self.probes = 0
        self.streams = 0
        self.links = RaftLinks(self, 1, random.Random(1), lambda _: ())
        self.links.on_death.add(self.died.append)
        self.links.connect({1: "node1:9190", 2: "node2:9190"})

    async def probe(self, _peer: Peer, _timeout_s: float) -> Probe:
        """Stand in for the peer network's method."""
        self.probes += 1
        await asyncio.sleep(0.001)
        return self.found

    @asynccontextmanager
    async def open_stream(self, _peer: Peer, _method: str) -> AsyncIterator[PeerStream]:
        """Stand in for the peer network's method."""
        self.streams += 1
        if self.refusal:
            raise PeerRefusedError(self.refusal)
        yield _Silent()


class _Silent:
    peer_id = 2

    async def send(self, _frame: bytes) -> None:
        """Discard the frame."""

    async def receive(self) -> bytes:
        """Never return a frame."""
        await asyncio.sleep(3600)
        raise PeerGoneError("at last")


def run(world: World, work: Callable[[World], Awaitable[None]]) -> None:
    async def running() -> None:
        task = asyncio.get_running_loop().create_task(world.links.maintain_links())
        await work(world)
        task.cancel()
        await asyncio.wait([task])

    simulate(running())


def test_a_peer_that_does_not_listen_is_dead() -> None:
    async def work(world: World) -> None:
        await until(lambda: world.died, 1.0, "the word")
        assert world.links.dead == {2}
        world.found = Probe.ALIVE
        await until(lambda: not world.links.dead, 1.0, "its return")

    run(World(Probe.DEAD), work)


def test_a_silent_peer_is_not_declared_dead() -> None:
    """A paused or cut-off peer still has its lease. Declaring it dead would fence brokers on every network glitch."""

    async def work(world: World) -> None:
        await until(lambda: world.probes > 5, 10.0, "several probes")
        assert world.died == []
        assert world.links.dead == frozenset()

    run(World(Probe.SILENT), work)


def test_a_peer_that_responds_is_alive() -> None:
    """This overrides the last probe, because a restarted peer calls before it is probed again."""

    async def work(world: World) -> None:
        await until(lambda: world.links.dead, 1.0, "the word")
        world.links.heard_from(2)
        assert world.links.dead == frozenset()

    run(World(Probe.DEAD), work)


def test_a_refusal_is_kept_until_the_peer_takes_us() -> None:
    async def work(world: World) -> None:
        world.refusal = "another cluster"
        await until(lambda: bool(world.links.refusals), 1.0, "the refusal")
        assert world.links.refusals == {2: "another cluster"}
        world.refusal = ""
        await until(lambda: world.links.refusals == {}, 2.0, "a stream")

    run(World(Probe.ALIVE), work)


def test_only_members_have_a_link() -> None:
    async def work(world: World) -> None:
        await until(lambda: world.streams, 1.0, "a stream")
        world.links.connect({1: "node1:9190"})
        await asyncio.sleep(0.01)
        assert world.links.dead == frozenset()
        assert world.links._links == {}

    run(World(Probe.ALIVE), work)
