"""Between distant nodes a record takes its round trips and little more, and keeps its order."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.failover.health_monitor import DISTANCE_WINDOW_MS
from ottla.cluster.messaging.publishing.rounds import PublishOrder
from ottla.records.record import BatchBuilder
from ottla.simulator import network
from ottla.simulator.loop import simulate
from ottla.storage.producers.request_ids import id_of
from tests.simulation.brokers import TOPIC
from tests.simulation.replicated_topic import replicated_topic
from tests.storage.batches import values_of
from tests.support.callers import ANYBODY

SYNC_S, RECORDS, FOLLOWER = 0.003, 300, 2


@pytest.fixture(autouse=True)
def _wires(monkeypatch):
    """A wire has many frames on their way at a time, and the simulator's own streams only one."""

    async def carry(pipe):
        loop, on_their_way = asyncio.get_running_loop(), asyncio.Queue()

        async def deliver():
            while True:
                due_s, frame = await on_their_way.get()
                await asyncio.sleep(due_s - loop.time())
                await pipe._arrived.put(frame)

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(deliver())
            while True:
                frame = await pipe._sent.get()
                on_their_way.put_nowait((loop.time() + pipe._network._rng.uniform(*pipe._network.delay_s), frame))

    monkeypatch.setattr(network._Pipe, "carry", carry)


@asynccontextmanager
async def cluster_with(round_trip_s, seed=1):
    async with replicated_topic([1, 2, 3], seed=seed) as cluster:
        cluster.network.delay_s = 0.45 * round_trip_s, 0.55 * round_trip_s
        for node in cluster.nodes:
            node.disk.sync_seconds = SYNC_S, SYNC_S
        await asyncio.sleep(DISTANCE_WINDOW_MS / 1000 + 2)
        await cluster.write("first")
        yield cluster


def submit(cluster, value, order=None):
    builder = BatchBuilder()
    builder.append(cluster.wall_ms(), None, value.encode())
    batch = builder.build(producer_id=id_of(value), producer_epoch=0, base_sequence=0)
    return cluster.node(FOLLOWER).broker.messaging.publish.submit(ANYBODY, TOPIC, 0, batch, 30, order)


async def steady_traffic(round_trip_s):
    """Return the median time of 200 records a second through a follower, and the syncs of all nodes for them."""
    loop, rng, times_s = asyncio.get_running_loop(), random.Random(1), []

    async def publish(value):
        began_s = loop.time()
        assert isinstance(await submit(cluster, value), int)
        times_s.append(loop.time() - began_s)

    async with cluster_with(round_trip_s) as cluster:
        syncs = sum(node.disk.syncs for node in cluster.nodes)
        async with asyncio.TaskGroup() as tasks:
            for number in range(RECORDS):
                tasks.create_task(publish(str(number)))
                await asyncio.sleep(rng.expovariate(200))
        return sorted(times_s)[RECORDS // 2], sum(node.disk.syncs for node in cluster.nodes) - syncs


def test_a_publish_through_a_follower_takes_two_round_trips_and_a_few_syncs():
    median_s, _ = simulate(steady_traffic(0.04))
    assert median_s < 0.095


def test_on_a_fast_network_every_stage_waits_for_its_answer(monkeypatch):
    figures = simulate(steady_traffic(0.001))
    monkeypatch.setattr(Pace, "answer_wait_s", float("inf"))
    assert simulate(steady_traffic(0.001)) == figures


@pytest.mark.virtual_time
@pytest.mark.parametrize(("seed", "is_killed"), [(1, True), (2, False)])
async def test_each_sender_keeps_its_order_through_a_change_of_leader(seed, is_killed):
    rng, orders, outcomes = random.Random(seed), {name: PublishOrder() for name in "abc"}, {}
    async with cluster_with(0.04, seed) as cluster, asyncio.TaskGroup() as tasks:
        for number in range(RECORDS):
            if number == RECORDS // 3:
                assert (
                    len(next(iter(cluster.node(FOLLOWER).broker.messaging.publish.rounds._queues.values())).attempts)
                    > 1
                )
                tasks.create_task(cluster.kill(1) if is_killed else cluster.move_to(3, 2, 1))
            value = f"{rng.choice('abcx')}{number:03}"
            outcomes[value] = submit(cluster, value, orders.get(value[0]))
            await asyncio.sleep(rng.expovariate(200))
        offsets = {value: await outcome for value, outcome in outcomes.items()}
        assert cluster.registration.leader != 1
        stored = [value.decode() for value in values_of(cluster.replica().log)]
    assert stored[1:] == sorted(offsets, key=offsets.get)
    assert sorted(offsets.values()) == [*range(1, RECORDS + 1)]
    for name in orders:
        assert [value for value in stored if value[0] == name] == [value for value in offsets if value[0] == name]
