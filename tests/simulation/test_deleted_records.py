"""A deletion is confirmed when the ISR has stored it, so that no failover brings the records back."""

import asyncio

import pytest

from ottla.cluster.errors import NotLeaderOrFollowerError, ReplicasTimedOutError
from ottla.cluster.replication.leader_session import WATERMARK_DELAY_S
from ottla.cluster.services.delete_records import RecordDeletion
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
        assert await delete(cluster) == (None, 7)
        assert cluster.replica_on(follower).log.maintenance.durable_start_offset == 7


async def test_a_follower_that_hangs_is_not_waited_for_and_returns_without_the_records() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        leader, follower = await leader_and_follower(cluster)
        cluster.pause(follower)
        assert await delete(cluster) == (None, 7)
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
