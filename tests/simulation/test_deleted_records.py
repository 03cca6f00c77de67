"""A deletion is confirmed when the ISR has stored it, so that no failover brings the records back."""

import asyncio

import pytest

from ottla.client.admin import Admin
from ottla.client.channels import CHANNELS
from ottla.client.maintenance.trimming import trim_topic
from ottla.cluster.errors import NotLeaderOrFollowerError, ReplicasTimedOutError
from ottla.cluster.replication.leader_session import WATERMARK_DELAY_S
from ottla.cluster.services.delete_records import RecordDeletion, RecordsToDelete
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.channels import SimChannels
from tests.simulation.brokers import TOPIC, controller_id
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.topic_cluster import numbered
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time


async def delete(cluster: ReplicatedTopic, timeout_s: float = 8.0) -> RecordDeletion:
    return await cluster.leader(TOPIC).delete_records.delete(ANYBODY, TOPIC, 0, 7, timeout_s)


async def leader_and_follower(cluster: ReplicatedTopic) -> tuple[int, int]:
    """Fill the topic, and return two of its replicas that are not the controller."""
    controller = controller_id(cluster) or 0
    leader, follower = (node_id for node_id in cluster.ids if node_id != controller)
    await cluster.move_to(leader, follower, controller)
    await cluster.until_in_sync()
    await cluster.fill(range(10))
    return leader, follower


@pytest.mark.parametrize("is_outage", [False, True])
@pytest.mark.parametrize("seed", seeds(3))
async def test_deleted_records_stay_deleted_without_their_leader(seed: int, is_outage: bool) -> None:
    async with replicated_topic((1, 2, 3), seed=seed) as cluster:
        await cluster.fill(range(10))
        for follower in (2, 3):
            cluster.slow_down(1, follower, 0.1)
        await cluster.delete_before(7)
        await asyncio.gather(*map(cluster.cut_power, cluster.ids if is_outage else [1]))
        if is_outage:
            await asyncio.gather(cluster.start(2), cluster.start(3))
        await cluster.until_in_sync(2, 3)
        assert await cluster.read() == numbered(range(7, 10))


async def test_a_repeated_deletion_waits_for_the_isr_too() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        leader, follower = await leader_and_follower(cluster)
        cluster.slow_down(leader, follower, 0.5)
        for _ in range(2):
            assert isinstance((await delete(cluster, 0.1)).error, ReplicasTimedOutError)
        assert (await delete(cluster))[:2] == (None, 7)
        assert cluster.replica_on(follower).log.maintenance.durable_start_offset == 7


async def test_a_follower_that_hangs_is_not_waited_for_and_returns_without_the_records() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        leader, follower = await leader_and_follower(cluster)
        cluster.pause(follower)
        assert (await delete(cluster))[:2] == (None, 7)
        cluster.slow_down(leader, follower, 0.5)
        cluster.resume(follower)
        await cluster.until_in_sync()
        assert cluster.replica_on(follower).log.maintenance.durable_start_offset == 7


async def test_a_leader_that_is_cut_off_confirms_nothing() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        leader, _ = await leader_and_follower(cluster)
        for other in set(cluster.ids) - {leader}:
            cluster.split(leader, other)
        assert isinstance((await delete(cluster)).error, NotLeaderOrFollowerError)


async def test_the_followers_are_told_at_once() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(range(10))
        await asyncio.sleep(1)
        partition = cluster.replica_on(1)
        partition.advance_local_start(7)
        replicated = partition.replicate_deletion(7)
        await asyncio.sleep(WATERMARK_DELAY_S / 2)
        assert [cluster.replica_on(node_id).start_offset for node_id in cluster.ids] == [7, 7, 7]
        await replicated


@pytest.mark.parametrize("way", ["leader", "any node", "sdk"])
async def test_many_partitions_wait_for_a_distant_node_together(way: str) -> None:
    async with replicated_topic((1, 2, 3), nodes=4) as cluster:
        await cluster.change(CreateTopics(topics=(NewTopic(name="wide", assignments=30 * ((1, 2, 3),)),)))
        for number in range(30):
            await cluster.write("a", "b", topic="wide", number=number)
        for node in cluster.nodes:
            node.disk.sync_seconds = (0.001, 0.001)
        cluster.slow_down(*((4, 1) if way == "any node" else (1, 3)), 0.05)
        now_s = asyncio.get_running_loop().time
        requested, began_s = [RecordsToDelete("wide", number, 1) for number in range(30)], now_s()
        if way == "leader":
            results = await cluster.node(1).broker.delete_records.delete_all(ANYBODY, requested, 8.0)
        elif way == "any node":
            results = await cluster.node(4).broker.forwarded_deletes.delete_all(ANYBODY, requested)
        else:
            CHANNELS.set(SimChannels(cluster))
            async with Admin(cluster.address(1)) as admin:
                results = await trim_topic(admin, "wide", [], before_offset=1)
        assert {result.log_start_offset for result in results} == {1}
        assert now_s() - began_s < 0.5, "one after another takes 1.5 s"
