"""A cluster that grows from one node to three replicates new topics, and says how to replicate the old ones."""

import re

import pytest

import ottla
from ottla.cli.rebalance import execute_rebalance
from ottla.client.cluster_check import check_cluster
from ottla.client.maintenance.reassignment_plan import plan_moves
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.cluster import SimCluster, until
from tests.simulation.brokers import connect_clients

pytestmark = pytest.mark.virtual_time


async def replication(admin):
    return {
        topic.name: (len(topic.partitions[0].replicas), topic.min_insync_replicas)
        for topic in await admin.topics(catch_up=True)
    }


async def raise_minimums(admin, warning):
    for topic in re.findall(r"`ottla topics alter (\S+) --config min.insync.replicas=2`", warning):
        await admin.alter_topic_configs(topic, set_={"min.insync.replicas": "2"})


@pytest.mark.parametrize("stops_halfway", [False, True])
async def test_new_topics_get_three_replicas_and_a_check_names_the_old_ones(stops_halfway):
    cluster = SimCluster(1)
    cluster.static["offsets.topic.num.partitions"] = "1"
    first, *others = cluster.nodes
    first.voters = (1,)
    first.start()
    try:
        await until(lambda: first.serves, 10, "a cluster of one")
        bootstrap = connect_clients(cluster)
        async with ottla.Admin(bootstrap) as admin:
            await admin.create_topic("old", partitions=1)
            await first.broker.group_location.topic._topic.create()
            assert (await check_cluster(bootstrap)).warnings == []
            for node in others:
                node.start()
            await until(cluster.is_whole, 20, "three voters")
            await admin.create_topic("new", partitions=1)
            found = await replication(admin)
            assert (found["new"], found["old"], found[OFFSETS_TOPIC]) == ((3, 2), (1, 1), (1, 1))

            (warning,) = (await check_cluster(bootstrap, 10)).warnings
            assert f"records of old, {OFFSETS_TOPIC}" in warning
            assert "`ottla topics reassign --replication-factor 3 --wait`" in warning
            assert "`ottla topics alter old --config min.insync.replicas=2`" in warning
            await admin.create_topic("two", partitions=1, replication_factor=2)
            assert "reassign old --replication-factor 3" in (await check_cluster(bootstrap, 10)).warnings[0]

            assert await execute_rebalance(admin, await plan_moves(admin, "", (), 3), None) == []
            if stops_halfway:
                await admin.alter_topic_configs("old", set_={"min.insync.replicas": "2"})
                (warning,) = (await check_cluster(bootstrap, 10)).warnings
            await raise_minimums(admin, warning)
            assert set((await replication(admin)).values()) == {(3, 2)}
            assert (await check_cluster(bootstrap, 10)).warnings == []
    finally:
        await cluster.stop()
