"""Responses that name a leader wait briefly if it may be dead."""

import asyncio
from collections.abc import Iterable

from ottla.cluster.failover.leader_liveness import MAX_WAIT_S, LeaderLiveness
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata_cache import MetadataCache
from ottla.simulator.loop import simulate


class World:
    def __init__(self, broken: Iterable[int] = ()) -> None:
        self.broken = frozenset(broken)
        self.leader = 2
        self.found: frozenset[int] = frozenset()
        self.leader_liveness = LeaderLiveness(MetadataCache(), self)

    async def verify(self, node_ids: Iterable[int]) -> None:
        assert list(node_ids) == [self.leader]
        self.broken |= self.found

    def leaders(self, _image: MetadataImage) -> tuple[int, ...]:
        return (self.leader,)

    async def waits_s(self) -> float:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        await self.leader_liveness.settled(self.leaders)
        return loop.time() - began_s


def test_there_is_no_wait_while_the_leader_is_connected() -> None:
    assert simulate(World().waits_s()) == 0
    assert simulate(World([1, 3]).waits_s()) == 0


def test_a_leader_is_probed_before_it_is_trusted() -> None:
    async def run() -> float:
        world = World()
        world.found = frozenset([2])
        return await world.waits_s()

    assert abs(simulate(run()) - MAX_WAIT_S) < 0.01


def test_a_new_leader_ends_the_wait() -> None:
    async def run() -> float:
        world = World([2])

        def elected() -> None:
            world.leader = 3
            world.leader_liveness.wake_waiters()

        asyncio.get_running_loop().call_later(0.04, elected)
        return await world.waits_s()

    assert 0.03 < simulate(run()) < 0.05


def test_a_reconnect_ends_the_wait() -> None:
    async def run() -> float:
        world = World([2])

        def back() -> None:
            world.broken = frozenset()
            world.leader_liveness.wake_waiters()

        asyncio.get_running_loop().call_later(0.04, back)
        return await world.waits_s()

    assert 0.03 < simulate(run()) < 0.05


def test_irrelevant_updates_do_not_end_the_wait_before_its_timeout() -> None:
    async def run() -> float:
        world = World([2])
        asyncio.get_running_loop().call_later(0.04, world.leader_liveness.wake_waiters)
        return await world.waits_s()

    waited_s = simulate(run())
    assert abs(waited_s - MAX_WAIT_S) < 0.01
