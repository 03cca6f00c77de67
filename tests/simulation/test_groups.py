"""Consumer groups on whole brokers: acknowledged commits survive whatever nodes, disks and network do (G1, G2, G3)."""

import asyncio

import pytest

from ottla.cluster.node.broker import Broker
from ottla.errors import ErrorCode, OttlaError
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from tests.simulation.brokers import create_topic
from tests.simulation.chaos import ChaosCluster, random_faults
from tests.simulation.groups import Groups, commit, create_offsets_topic, keep_committing, positions, serving
from tests.support.seeds import seeds

PARTITIONS = 3
# The group waits for a dead member's session timeout, then for the other members until the rebalance timeout.
SETTLE_S = 60.0


async def scenario(seed: int) -> None:
    """Run members and standalone committers under random faults."""
    chaos, stop = ChaosCluster(random_faults(seed, 10)), asyncio.Event()
    async with chaos.running() as cluster:
        await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
        await create_offsets_topic(cluster)
        async with asyncio.TaskGroup() as tasks:
            members = Groups(cluster, tasks, 3, PARTITIONS)
            members.start()
            loners = [
                tasks.create_task(keep_committing(cluster, group, limit_s, stop))
                for group, limit_s in (("patient", 6.0), ("hasty", 0.05))
            ]
            await chaos.inject_faults()
            await members.settled(SETTLE_S)
            before = members.acknowledged
            await until(lambda: members.acknowledged > before + 3, 20.0, "commits after all faults")
            members.close()
            stop.set()
        assert any(loner.result() for loner in loners)


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(40, first=3000))
def test_commits_survive_random_faults(seed: int) -> None:
    simulate(scenario(seed))


async def until_committed(broker: Broker, offset: int) -> None:
    """Retry a commit until it succeeds, as a client does while a new leader has too few in-sync replicas."""
    async with asyncio.timeout(20.0):
        while True:
            try:
                await commit(broker, "g", {0: offset})
            except OttlaError:
                await asyncio.sleep(0.1)
            else:
                return


def test_an_old_coordinator_acknowledges_nothing_by_the_high_watermark_of_the_next() -> None:
    """KAFKA-20634: the old coordinator's append is overwritten, then its high watermark passes that offset."""

    async def run(seed: int) -> None:
        cluster = SimCluster(seed)
        cluster.start_all()
        await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
        await create_offsets_topic(cluster)
        old = await serving(cluster)
        await until_committed(old, 1)
        for node in cluster.nodes:
            cluster.cut(old.node_id, node.node_id)
            cluster.cut(node.node_id, old.node_id)
        shard = old.groups._coordinators.shard("g")
        late = asyncio.ensure_future(commit(old, "g", {0: 2}))
        await asyncio.sleep(0.01)
        appended = shard.partition.log.log_end_offset
        assert shard.partition.high_watermark < appended, "it is committed already"
        new = await serving(cluster, old)
        for offset in range(10, 15):
            await until_committed(new, offset)
        cluster.heal_all()
        follower = shard.partition
        await until(lambda: follower.high_watermark > appended, 10.0, "the followed log")
        with pytest.raises(OttlaError, match="refused with") as refusal:
            await late
        assert refusal.value.code == ErrorCode.NOT_COORDINATOR
        assert positions(new, "g", 1) == {0: 14}
        await cluster.stop()

    for seed in range(5):
        simulate(run(seed))
