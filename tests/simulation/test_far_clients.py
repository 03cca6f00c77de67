"""The SDK on a link whose round trip is longer than the limits of its attempts."""

import asyncio
from unittest.mock import patch

import pytest

import ottla
from ottla.client.cluster_view import ClusterView
from ottla.simulator.channels import CLIENT
from tests.simulation.brokers import TOPIC, connect_clients
from tests.support.small_cluster import small_cluster

pytestmark = pytest.mark.virtual_time


def slow_down(cluster, by_s):
    for node in cluster.ids:
        cluster.network.links.slow_down(node, CLIENT, by_s)


async def test_a_member_of_a_group_reads_and_commits_while_every_response_takes_four_seconds():
    cluster = await small_cluster(1)
    bootstrap = connect_clients(cluster)
    consumer = ottla.Consumer(bootstrap, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False)
    async with ottla.Producer(bootstrap) as producer, consumer:
        await producer.send_and_wait(TOPIC, b"x")
        slow_down(cluster, 4)
        await consumer.subscribe([TOPIC])
        assert [record.value for record in await consumer.poll(120)] == [b"x"]
        await consumer.commit()
        cluster.network.links.end_delays()
    await cluster.stop()


async def test_one_hanging_node_earns_no_patience_and_a_quick_answer_ends_it():
    cluster = await small_cluster(1)
    view = ClusterView(connect_clients(cluster))
    cluster.pause(1)
    await view.refresh([TOPIC])
    assert view.patience.extra_s == 0
    cluster.resume(1)
    slow_down(cluster, 3)
    for extra_s in (1, 2):
        with pytest.raises(ottla.NoBrokerError, match="no response in time"):
            await view.refresh([TOPIC])
        assert view.patience.extra_s == extra_s
    cluster.network.links.end_delays()
    await view.refresh([TOPIC])
    assert view.patience.extra_s < 0.05
    await cluster.stop()


async def test_a_table_opens_although_a_response_takes_longer_than_a_hanging_node_may():
    cluster = await small_cluster(1)
    bootstrap, links = connect_clients(cluster), cluster.network.links
    async with ottla.Admin(bootstrap) as admin, ottla.Producer(bootstrap) as producer:
        await admin.create_topic("prices", partitions=1, configs={"cleanup.policy": "compact"})
        await producer.send_and_wait("prices", bytes(100_000), key=b"apple")

    async def pass_through(_source, target, size=0, _opened_s=0):
        await asyncio.sleep(size / 20_000 if target == CLIENT else 0)

    with patch.object(links, "pass_through", pass_through):
        async with ottla.Table("prices", bootstrap) as table:
            assert len(table) == 1
    await cluster.stop()
