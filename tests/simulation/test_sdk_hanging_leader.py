"""When a leader hangs, the SDK's consumer continues about as soon as its producer."""

import asyncio
from unittest.mock import patch

import pytest

from ottla.client.admin import Admin
from ottla.client.cluster_view import ClusterView
from ottla.client.consumer import Consumer
from ottla.client.fetching.partition_reader import IDLE_CHECK_S, IDLE_S, SILENCE_S
from ottla.client.producer import Producer
from ottla.test_cluster.faults import in_sync
from tests.simulation.brokers import TOPIC, connect_clients, leader_id
from tests.support.small_cluster import small_cluster

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize("group_id", [None, "billing"])
@pytest.mark.parametrize("idle_s", [0, 2 * IDLE_S])
async def test_a_consumer_changes_to_the_successor_of_a_hanging_leader(group_id: str | None, idle_s: float) -> None:
    """Several leaders hang in turn. Some are also the controller, the coordinator, or the first node to be asked."""
    cluster, now_s = await small_cluster(1), asyncio.get_running_loop().time
    bootstrap = connect_clients(cluster)
    consumer = Consumer(bootstrap, group_id=group_id, auto_offset_reset="earliest")
    async with Producer(bootstrap) as producer, consumer:
        if group_id is None:
            consumer.assign([(TOPIC, 0)], start=0)
        else:
            await consumer.subscribe([TOPIC])

        async def delivery_s(value: bytes) -> float:
            await (await producer.send(TOPIC, value))
            acknowledged_s = now_s()
            assert [record.value for record in await consumer.poll(30)] == [value]
            return now_s() - acknowledged_s

        for turn in range(4):
            await in_sync(cluster, cluster.ids)
            await delivery_s(b"before %d" % turn)
            await asyncio.sleep(idle_s)
            leader = leader_id(cluster)
            assert leader is not None
            cluster.pause(leader)
            assert await delivery_s(b"after %d" % turn) < (IDLE_CHECK_S if idle_s else SILENCE_S) + 0.3
            cluster.resume(leader)
    await cluster.stop()


async def test_a_consumer_that_stops_while_its_coordinator_is_away_for_three_seconds_leaves_its_group() -> None:
    """Otherwise its partitions would wait for its session timeout."""
    cluster = await small_cluster(1)
    bootstrap = connect_clients(cluster)
    async with asyncio.TaskGroup() as tasks:
        consumer = await Consumer(bootstrap, group_id="billing", enable_auto_commit=False).start()
        await consumer.subscribe([TOPIC])
        await consumer.poll(5)
        await cluster.kill(*cluster.ids)
        tasks.create_task(consumer.stop(commit=False))
        await asyncio.sleep(3)
        cluster.start_all()
    await cluster.wait_until_serving(cluster.ids)
    async with Admin(bootstrap) as admin:
        assert not (await admin.describe_group("billing")).members
    await cluster.stop()


async def test_an_idle_consumer_asks_rarely_and_for_no_topics() -> None:
    cluster = await small_cluster(1)
    bootstrap = connect_clients(cluster)
    async with Consumer(bootstrap) as consumer:
        consumer.assign([(TOPIC, 0)], start=0)
        await consumer.poll(4 * IDLE_S)
        with patch.object(ClusterView, "_metadata_of", autospec=True, side_effect=ClusterView._metadata_of) as asked:
            await consumer.poll(10 * IDLE_CHECK_S)
        assert [call.args[1] for call in asked.call_args_list] in ([[""]] * 9, [[""]] * 10)
    await cluster.stop()


async def test_a_producer_leaves_a_hanging_leader_although_a_later_batch_has_gone_to_its_successor():
    """The producer is so slow that it has room for more batches when it learns of the new leader."""
    cluster = await small_cluster(1)
    async with Producer(connect_clients(cluster)) as producer:
        await producer.send_and_wait(TOPIC, b"before")
        cluster.pause(leader := leader_id(cluster))
        deliveries = []
        for _ in range(6):
            deliveries.append(await producer.send(TOPIC, b"after"))
            await asyncio.sleep(0.55)
        assert deliveries[0].done()
    cluster.resume(leader)
    await cluster.stop()
