"""Consumer groups on whole brokers: acknowledged commits survive whatever nodes, disks and network do (G1, G2, G3)."""

import asyncio
from collections.abc import Sequence

import pytest

from ottla.cluster.node.broker import Broker
from ottla.errors import ErrorCode, OttlaError
from ottla.lab.invariants.replicas import ReplicaInvariants
from ottla.lab.loop import simulate
from ottla.lab.schedules import ScheduledFault, inject_faults, random_faults
from ottla.lab.sim_cluster import SimCluster, until
from tests.seeds import seeds
from tests.simulation.groups import Groups, commit, create_offsets_topic, keep_committing, positions, serving
from tests.simulation.scenario import peace
from tests.simulation.workload import create_topic

PARTITIONS = 3
CHUNK = 5
# The group waits for a dead member's session timeout, then for the other members until the rebalance timeout.
SETTLE_S = 60.0


async def scenario(seed: int, faults: Sequence[ScheduledFault] | None = None, seconds: float = 12.0) -> tuple[int, int]:
    """Run members and standalone committers under faults, then heal. Returns the acknowledged commits of each kind."""
    cluster = SimCluster(seed)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
    await create_offsets_topic(cluster)
    stop = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(ReplicaInvariants(cluster).run(stop))
        members = Groups(cluster, tasks, 3, PARTITIONS)
        members.start()
        loners = [
            tasks.create_task(keep_committing(cluster, group, limit_s, stop))
            for group, limit_s in (("patient", 6.0), ("hasty", 0.05))
        ]
        schedule = random_faults(cluster, seconds) if faults is None else faults
        await inject_faults(cluster, schedule, seconds)
        await peace(cluster, PARTITIONS)
        await members.settled(SETTLE_S)
        before = members.acknowledged
        await until(lambda: members.acknowledged > before + 3, 20.0, "commits after all faults")
        members.close()
        stop.set()
    for node in cluster.nodes:
        node.check_outcome()
    await cluster.stop()
    return members.acknowledged, sum(each.result() for each in loners)


@pytest.mark.level("ci")
@pytest.mark.parametrize("first", seeds(40, first=3000, step=CHUNK))
def test_commits_survive_random_faults(first: int) -> None:
    for seed in range(first, first + CHUNK):
        try:
            ours, loners = simulate(scenario(seed))
        except BaseException as error:
            error.add_note(f"seed {seed}")
            raise
        assert ours > 0
        assert loners > 0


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
