"""A leader that was replaced, but still has its lease, must not make a consumer reset a valid offset."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.services.fetch import Fetched, FetchPosition, FetchService
from ottla.cluster.services.subscriptions import FetchSubscriptions
from ottla.simulator.cluster import until
from ottla.storage.errors import OffsetOutOfRangeError
from tests.simulation.brokers import TOPIC, controller_id
from tests.simulation.replicated_topic import replicated_topic
from tests.support.callers import ANYBODY

Read = Callable[[FetchService, int], Awaitable[Fetched]]


async def fetch(service: FetchService, offset: int) -> Fetched:
    position = FetchPosition(TOPIC, 0, offset, -1, 1000)
    return (await service.fetch(ANYBODY, [position], max_wait_s=0, min_bytes=1, max_bytes=1000))[0]


async def subscribe(service: FetchService, offset: int) -> Fetched:
    subscriptions = FetchSubscriptions(ANYBODY, service, lambda: None)
    subscriptions.add(FetchPosition(TOPIC, 0, offset, -1, 1000))
    update = await subscriptions.take_update(1000)
    subscriptions.end_subscriptions()
    assert update is not None
    return update.result


pytestmark = [pytest.mark.virtual_time, pytest.mark.parametrize("read", [fetch, subscribe])]


async def test_an_offset_of_the_successor_is_not_out_of_range(read: Read) -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        controller = controller_id(cluster) or 0
        old, new = (node_id for node_id in cluster.ids if node_id != controller)
        await cluster.move_to(old, new, controller)
        await cluster.write("early")
        service = FetchService(cluster.leader(TOPIC).partitions, TrafficCounters())
        cluster.split(old, controller)
        cluster.split(old, new)
        await cluster.change_assignment(new, controller)
        await until(lambda: cluster.replica_on(new).leader_epoch > cluster.replica_on(old).leader_epoch, 1, "the move")
        await cluster.write("late")
        assert (await read(service, 0)).error is None, "it still acts as the leader"
        assert isinstance((await read(service, 2)).error, NotLeaderOrFollowerError)


async def test_the_current_leader_asks_the_controller_only_about_offsets_beyond_its_end(read: Read) -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.write("deleted")
        leader, loop = cluster.leader(TOPIC), asyncio.get_running_loop()
        assert (await leader.delete_records.delete(ANYBODY, TOPIC, 0, 1)).error is None
        service, start_s = FetchService(leader.partitions, TrafficCounters()), loop.time()
        assert isinstance((await read(service, 0)).error, OffsetOutOfRangeError)
        assert (await read(service, 1)).error is None
        assert loop.time() == start_s
        assert isinstance((await read(service, 2)).error, OffsetOutOfRangeError)
        assert loop.time() - start_s < 0.1
