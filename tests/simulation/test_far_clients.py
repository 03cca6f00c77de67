"""The SDK on a link whose round trip is longer than the limits of its attempts."""

import asyncio
from unittest.mock import patch

import pytest

import ottla
from ottla.client.cluster_view import ClusterView
from ottla.simulator.channels import CLIENT
from tests.simulation.brokers import TOPIC, connect_clients, leader_id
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


async def test_requests_that_queue_on_a_narrow_link_do_not_time_out_while_earlier_ones_are_answered():
    cluster, sent = await small_cluster(1), []

    async def pass_through(source, _target, size=0, _opened_s=0):
        if source == CLIENT and size > 100_000:
            sent.append(size)
            await asyncio.sleep(5)

    with patch.object(cluster.network.links, "pass_through", pass_through):
        async with ottla.Producer(connect_clients(cluster), batch_size=100_000, request_timeout_s=12) as producer:
            await asyncio.gather(*[await producer.send(TOPIC, bytes(100_000)) for _ in range(5)])
    assert len(sent) == 5
    await cluster.stop()


async def test_the_batch_after_one_that_was_given_up_succeeds_at_its_first_attempt():
    """After a failover, a leader reports a gap only at a batch's second attempt. On a slow link, no batch lived that
    long, so the partition stalled.
    """
    cluster = await small_cluster(1)
    async with ottla.Producer(connect_clients(cluster), delivery_timeout_s=3) as producer:
        await cluster.kill(leader_id(cluster))
        await asyncio.sleep(3)
        await producer.send_and_wait(TOPIC, b"at the new leader")
        cluster.cut(CLIENT, leader := leader_id(cluster))
        with pytest.raises(ottla.UnknownOutcomeError):
            await producer.send_and_wait(TOPIC, b"lost")
        await asyncio.sleep(10)
        cluster.heal(CLIENT, leader)
        delivery = await producer.send(TOPIC, b"next")
        assert ((await delivery).offset, delivery.batch.cause) == (1, None)
    await cluster.stop()
