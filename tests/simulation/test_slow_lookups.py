"""Whole brokers whose name servers are slow."""

import asyncio

import pytest

from ottla.client.producer import Producer
from ottla.simulator.cluster import SimCluster
from ottla.test_cluster.faults import in_sync
from tests.simulation.brokers import TOPIC, connect_clients, leader_id
from tests.support.small_cluster import small_cluster

pytestmark = pytest.mark.virtual_time


async def cluster_with_lookups(seed: int) -> SimCluster:
    cluster = await small_cluster(seed)
    cluster.network.lookup_s = dict.fromkeys(cluster.ids, 0.001)
    for node in cluster.ids:
        await cluster.kill(node)
        await cluster.perform("start", node)
        await in_sync(cluster, cluster.ids)
    return cluster


@pytest.mark.parametrize("lookup_s", [1.2, 5])
async def test_a_restarted_node_rejoins(lookup_s):
    cluster = await cluster_with_lookups(1)
    cluster.network.lookup_s = dict.fromkeys(cluster.ids, lookup_s)
    await cluster.kill(3)
    await asyncio.sleep(5)
    await cluster.perform("start", 3)
    async with asyncio.timeout(lookup_s + 5):
        await in_sync(cluster, cluster.ids)
    await cluster.stop()


@pytest.mark.parametrize(("lookup_s", "limit_s"), [(0.001, 0.6), (5, 3)])
async def test_a_killed_leader_is_replaced_at_once_or_else_when_its_lease_ends(lookup_s, limit_s):
    cluster = await cluster_with_lookups(1)
    async with Producer(connect_clients(cluster)) as producer:
        await producer.send_and_wait(TOPIC, b"before")
        await asyncio.sleep(3)
        cluster.network.lookup_s = dict.fromkeys(cluster.ids, lookup_s)
        await cluster.kill(leader_id(cluster))
        async with asyncio.timeout(limit_s):
            await producer.send_and_wait(TOPIC, b"after")
    await cluster.stop()
