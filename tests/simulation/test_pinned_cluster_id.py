"""A node with `cluster.id` never forms a cluster, and joins only that one."""

import asyncio

import pytest

from ottla.simulator.cluster import SimCluster, until

pytestmark = pytest.mark.virtual_time

QUIET_S = 30.0
ANOTHER_ID = "A" * 22


async def formed_cluster() -> tuple[SimCluster, str]:
    """Return three nodes that serve, and their cluster id."""
    cluster = SimCluster(1, 3)
    await cluster.found()
    await until(lambda: all(broker.directory.meta.cluster_id for broker in cluster.brokers()), QUIET_S, "stored ids")
    return cluster, cluster.brokers()[0].image.cluster_id


async def start_with(cluster: SimCluster, node_id: int, cluster_id: str) -> None:
    cluster.settings["cluster_id"] = cluster_id
    cluster.node(node_id).start()
    # The node reads its settings when its task begins.
    await asyncio.sleep(0)


@pytest.mark.parametrize("pinned", [(1, 2, 3), (1,), (3,)])
async def test_three_lost_disks_do_not_become_a_new_cluster(pinned: tuple[int, ...]) -> None:
    cluster, cluster_id = await formed_cluster()
    for node in cluster.nodes:
        await node.lose_folder()
    for node in cluster.nodes:
        await start_with(cluster, node.node_id, cluster_id if node.node_id in pinned else "")
    await asyncio.sleep(QUIET_S)
    assert [broker.driver.node.last_index for broker in cluster.brokers()] == [0, 0, 0]
    for broker in cluster.brokers():
        assert cluster_id in broker.readiness.reason
        assert ("remove cluster.id" in broker.readiness.reason) is (broker.node_id in pinned)
    await cluster.stop()


@pytest.mark.parametrize("node_id", [1, 2])
async def test_an_empty_node_joins_only_after_a_wrong_id_is_corrected(node_id: int) -> None:
    cluster, cluster_id = await formed_cluster()
    node = cluster.node(node_id)
    await node.lose_folder()
    await start_with(cluster, node_id, ANOTHER_ID)
    await asyncio.sleep(QUIET_S)
    assert node.broker.driver.node.last_index == 0
    assert f"those that answer belong to {cluster_id}" in node.broker.readiness.reason
    await node.kill()
    await start_with(cluster, node_id, cluster_id)
    await until(lambda: cluster.is_whole() and node.serves, QUIET_S, "the return of the node")
    await cluster.stop()


async def test_the_data_directory_of_another_cluster_is_refused() -> None:
    cluster, cluster_id = await formed_cluster()
    node = cluster.node(2)
    await node.leave()
    await start_with(cluster, 2, ANOTHER_ID)
    await until(lambda: not node.alive, QUIET_S, "the end of the node")
    assert f"belongs to cluster {cluster_id}, but cluster.id is {ANOTHER_ID}" in node.take_outcome()
    await cluster.stop()
