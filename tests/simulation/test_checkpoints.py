"""Records that are durable on all in-sync replicas are acknowledged after any sync, without another append."""

import asyncio

import pytest

from ottla.errors import OttlaError
from ottla.lab.sim_cluster import SimCluster, until
from ottla.records.record import BatchBuilder
from tests.simulation.brokers import TOPIC, create_topic, leader_of, produce_once, until_in_sync
from tests.support.seeds import seeds

PARTITIONS = 4
RECORDS = 60


def _is_led(cluster: SimCluster, partition: int) -> bool:
    leader = leader_of(cluster, partition, cluster.stream("leaders"))
    try:
        return leader is not None and leader.partitions.serve(TOPIC, partition).leader() is not None
    except OttlaError:
        return False


async def _run_housekeeping(cluster: SimCluster) -> None:
    rng = cluster.stream("checkpoints")
    while True:
        for broker in cluster.brokers():
            for partition in broker.replicas.partitions.values():
                await partition.log.checkpoint()
        await asyncio.sleep(rng.uniform(0, 0.002))


async def _produce(cluster: SimCluster, partition: int) -> None:
    """Produce one record at a time, so that no later append triggers another sync."""
    rng = cluster.stream(f"producer {partition}")
    for number in range(RECORDS):
        builder = BatchBuilder()
        builder.append(cluster.wall_ms(), None, b"%d" % number)
        leader = leader_of(cluster, partition, rng)
        assert leader is not None
        # `produce_once` gives up after a second.
        assert await produce_once(leader, partition, builder.build()) == number
        await asyncio.sleep(rng.uniform(0, 0.01))


@pytest.mark.parametrize("seed", seeds(4))
@pytest.mark.virtual_time
async def test_a_checkpoint_that_syncs_first_holds_up_no_acknowledgement(seed: int) -> None:
    cluster = SimCluster(seed)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
    await until_in_sync(cluster, PARTITIONS)
    for partition in range(PARTITIONS):
        await until(lambda at=partition: _is_led(cluster, at), 10, "a leader that serves")
    housekeeping = asyncio.create_task(_run_housekeeping(cluster))
    async with asyncio.TaskGroup() as tasks:
        for partition in range(PARTITIONS):
            tasks.create_task(_produce(cluster, partition))
    housekeeping.cancel()
    await cluster.stop()
