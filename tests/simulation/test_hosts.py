"""Three hosts with two nodes each, of which one votes. A host fails or stops as a whole."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import pytest

from ottla.cli.rebalance import execute_rebalance
from ottla.client.admin import Admin
from ottla.client.cluster_check import check_cluster
from ottla.client.consumer import Consumer
from ottla.client.maintenance.reassignment_plan import plan_rebalance
from ottla.client.producer import Producer
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.settings.node_config import NodeConfig
from ottla.simulator.cluster import SimCluster, SimNode, until
from tests.simulation.brokers import TOPIC, connect_clients, controller_id
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

VOTERS, PARTITIONS, LIMIT_S = (1, 2, 3), 6, 60.0


class HostsCluster(SimCluster):
    """Nodes n and n + 3 share a host."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, 6, lag_time_max_ms=10_000)
        self.bootstrap = connect_clients(self)
        for node in self.nodes:
            node.voters = VOTERS

    def config(self, node: SimNode) -> NodeConfig:
        return msgspec.structs.replace(super().config(node), broker_host="cab"[node.node_id % 3])

    def is_whole(self) -> bool:
        return all(node.serves for node in self.nodes) and all(
            broker.driver.node.snapshot_position()[2].voters == set(VOTERS) for broker in self.brokers()
        )

    def smallest_isr(self) -> int:
        image = max((broker.image for broker in self.brokers()), key=lambda image: image.offset)
        return min(len(partition.isr) for _, _, partition in image.partitions())


@asynccontextmanager
async def under_load(cluster: HostsCluster) -> AsyncIterator[Admin]:
    """Start the cluster, and write to all partitions. At the end, the nodes that are left must have every record."""
    await cluster.found()
    acknowledged: dict[tuple[int, int], bytes] = {}
    ending = asyncio.Event()

    async def write(partition: int) -> None:
        while not ending.is_set():
            value = cluster.rng.randbytes(8)
            written = await producer.send_and_wait(TOPIC, value, partition=partition)
            assert acknowledged.setdefault((partition, written.offset), value) == value
            await asyncio.sleep(cluster.rng.random() * 0.2)

    async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer, asyncio.timeout(3 * LIMIT_S):
        await admin.create_topic(
            TOPIC, partitions=PARTITIONS, replication_factor=3, configs={"min.insync.replicas": "2"}
        )
        async with asyncio.TaskGroup() as tasks:
            for partition in range(PARTITIONS):
                tasks.create_task(write(partition))
            await until(lambda: len(acknowledged) > 20, LIMIT_S, "the first records")
            yield admin
            count = len(acknowledged)
            await until(lambda: len(acknowledged) > count + 20, LIMIT_S, "further records")
            ending.set()
        async with Consumer(cluster.bootstrap) as consumer:
            consumer.assign([(TOPIC, partition) for partition in range(PARTITIONS)], start=0)
            while acknowledged:
                for record in await consumer.poll(1.0):
                    assert acknowledged.pop((record.partition, record.offset)) == record.value
    await cluster.stop()


@pytest.mark.parametrize("has_controller", [True, False])
@pytest.mark.parametrize("seed", seeds(10))
async def test_nothing_is_lost_with_a_host_and_its_disks(seed: int, has_controller: bool) -> None:
    cluster = HostsCluster(seed)
    async with under_load(cluster):
        voter = next(voter for voter in VOTERS if (voter == controller_id(cluster)) == has_controller)
        await asyncio.gather(cluster.node(voter).lose_folder(), cluster.node(voter + 3).lose_folder())


@pytest.mark.parametrize("seed", seeds(5))
async def test_hosts_that_are_told_to_stop_at_once_restart_in_turn(seed: int) -> None:
    cluster = HostsCluster(seed)

    async def restart(voter: int) -> None:
        await asyncio.gather(cluster.node(voter).leave(3600), cluster.node(voter + 3).leave(3600))
        await cluster.start(voter, voter + 3)

    def is_done() -> bool:
        assert cluster.smallest_isr() >= 2
        return restarts.done()

    async with under_load(cluster):
        restarts = asyncio.gather(*map(restart, cluster.rng.sample(VOTERS, 2)))
        await until(is_done, LIMIT_S, "both restarts")
        await restarts


async def test_a_check_warns_of_replicas_on_one_host_and_a_rebalance_separates_them() -> None:
    cluster = HostsCluster(1)

    def hosts() -> set[int]:
        return {broker.image.hosts().count(cluster.ids) for broker in cluster.brokers()}

    async with under_load(cluster) as admin:
        # Node 4 gets a replica beside node 1 before it names its host.
        (broker,) = (broker for broker in cluster.brokers() if broker.node_id == 4)
        registration = broker.incarnation.registration()
        await broker.admin.change(THIS_BROKER, msgspec.structs.replace(registration, host=""), None)
        await until(lambda: hosts() == {4}, LIMIT_S, "a node without a host")
        assert await execute_rebalance(admin, {(TOPIC, 0): [1, 4, 2]}, None) == []
        await broker.admin.change(THIS_BROKER, registration, None)
        await until(lambda: hosts() == {3}, LIMIT_S, "the hosts")
        finding = await check_cluster(cluster.bootstrap)
        assert finding.problems == []
        assert "`ottla cluster rebalance` separates them" in finding.warnings[0]

        assert await execute_rebalance(admin, (await plan_rebalance(admin)).moves, 100_000) == []
        (warning,) = (await check_cluster(cluster.bootstrap)).warnings
        assert "records of __ottla_check, with one replica" in warning
        assert (await plan_rebalance(admin)).moves == {}
        image = cluster.brokers()[0].image
        assert all(partition.leader == partition.preferred_leader for _, _, partition in image.partitions())
        assert not [key for values in image.configs.values() for key in values if "throttled" in key]
