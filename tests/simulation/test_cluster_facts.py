"""Any node describes the whole cluster, in virtual time."""

import asyncio

import pytest

from ottla.cluster.metrics.cluster_facts import ClusterFacts, GroupLag
from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from tests.simulation.brokers import TOPIC, create_topic, leader_of
from tests.simulation.groups import commit, create_offsets_topic, serving
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


async def write(cluster: SimCluster, partition: int, records: int) -> Broker:
    """Write records, each in its own batch. Returns the leader."""
    rng = cluster.stream("writer")
    await until(lambda: leader_of(cluster, partition, rng) is not None, 20, "a leader")
    leader = leader_of(cluster, partition, rng)
    assert leader is not None
    for _ in range(records):
        builder = BatchBuilder()
        builder.append(cluster.wall_ms(), None, b"x")
        batches = PartitionBatches(TOPIC, partition, builder.build())
        results = leader.produce.append_records(ANYBODY, [batches], ACKS_ALL)
        await ProduceService.wait_for_replicas(results, 10)
        assert results[0].error is None
    return leader


def _lag(facts: ClusterFacts, partition: int) -> GroupLag:
    group = next(each for each in facts.groups if each.group_id == "g")
    return next(each for each in group.lags if each.partition == partition)


async def _with_a_lagging_group(seed: int) -> tuple[SimCluster, Broker]:
    """Start a cluster with two partitions. A group has read all of one, and 10 of the 15 records of the other."""
    cluster = SimCluster(seed)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 2, min_isr=2)
    await create_offsets_topic(cluster)
    coordinator = await serving(cluster)
    leader = await write(cluster, 0, 10)
    await write(cluster, 1, 3)
    await asyncio.sleep(60)
    assert leader is await write(cluster, 0, 1)
    await asyncio.sleep(5)
    await write(cluster, 0, 4)
    await commit(coordinator, "g", {0: 10, 1: 3})
    return cluster, leader


async def test_any_node_knows_how_far_a_group_is_behind() -> None:
    """The lag is reported in records, and as the age in seconds of the next record."""

    cluster, _ = await _with_a_lagging_group(11)
    await asyncio.sleep(25)
    for broker in cluster.brokers():
        facts = await broker.survey.facts()
        assert facts.offsets[TOPIC, 0][:2] == (0, 15)
        assert facts.offsets[TOPIC, 1][:2] == (0, 3)
        behind = _lag(facts, 0)
        assert (behind.offset, behind.lag) == (10, 5)
        assert 30 <= behind.lag_s < 32
        assert (_lag(facts, 1).lag, _lag(facts, 1).lag_s) == (0, 0)
    await cluster.stop()


def test_nothing_is_reported_for_an_unresponsive_node() -> None:
    """In particular, its partitions are not reported as empty or as fully consumed."""

    async def lags(seed: int) -> list[int]:
        cluster, leader = await _with_a_lagging_group(seed)
        asked = next(each for each in cluster.brokers() if each is not leader)
        for other in {1, 2, 3} - {leader.node_id}:
            cluster.cut(leader.node_id, other)
            cluster.cut(other, leader.node_id)
        facts = await asked.survey.facts()
        assert (TOPIC, 0) not in facts.offsets
        cluster.heal_all()
        await cluster.stop()
        return [each.lag for group in facts.groups for each in group.lags if each.partition == 0]

    # If the leader also coordinates the group, the group is not reported at all.
    assert next(filter(None, (simulate(lags(seed)) for seed in range(12, 32)))) == [-1]


async def test_concurrent_requests_share_one_response() -> None:
    cluster, _ = await _with_a_lagging_group(13)
    broker = cluster.brokers()[0]
    first, second = await asyncio.gather(broker.survey.facts(), broker.survey.facts())
    assert first is second
    await asyncio.sleep(1)
    assert await broker.survey.facts() is not first
    await cluster.stop()


async def test_the_first_live_scraped_node_reports_the_cluster() -> None:
    """Another node takes over when that node does not respond, even before its lease has expired."""

    cluster = SimCluster(14)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)

    async def told_by(*scraped: int) -> list[int]:
        found = {each.node_id: each for each in cluster.brokers()}
        await asyncio.sleep(15)
        return [each for each in scraped if await found[each].survey.is_scraped_first()]

    for _ in range(3):
        await told_by(2, 3)
    assert await told_by(2, 3) == [2]
    for other in (1, 3):
        cluster.cut(2, other)
        cluster.cut(other, 2)
    assert 3 in await told_by(2, 3)
    cluster.heal_all()
    await cluster.stop()
