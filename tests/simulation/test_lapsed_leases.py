"""A lease that lapses for a moment destroys nothing, and a node without a lease starts nothing."""

import asyncio
from contextlib import suppress

import pytest

from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, Produced
from ottla.errors import OttlaError
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC, OFFSETS_TOPIC
from ottla.kraft.raft.ready import Role
from ottla.simulator.cluster import SimCluster, until
from ottla.storage.producers.request_ids import KEPT_MS
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tests.simulation.brokers import TOPIC
from tests.simulation.groups import create_offsets_topic
from tests.simulation.messages import delays
from tests.simulation.one_partition import batch
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

STALL_S, STALL_INTERVAL_S = 1.5, 25.0
MEMBER_SESSION_S = 45.0
LONG_PAUSE_S = 360.0


async def stall_host(cluster: SimCluster, seconds: float) -> None:
    for node_id in cluster.ids:
        cluster.pause(node_id)
    await asyncio.sleep(seconds)
    for node_id in cluster.ids:
        cluster.resume(node_id)


async def append_during_stall(cluster: ReplicatedTopic, seconds: float) -> tuple[Produced, bool]:
    """Return the result of an append just before a stall, and whether its leader epoch has ended meanwhile."""
    leader, epoch = cluster.leader(TOPIC), cluster.registration.leader_epoch
    results = leader.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(b"x"))], ACKS_ALL)
    assert results[0].done is not None, results[0].error
    await stall_host(cluster, seconds)
    assert not leader.lease.holds
    await leader.produce.wait_for_replicas(results, 10.0)
    return results[0], cluster.registration.leader_epoch != epoch


def members(coordinator: Broker) -> int | None:
    """Return the number of the group's members, or None while the coordinator is not available."""
    with suppress(OttlaError):
        return len(coordinator.coordinators.shard("g").require_loaded().groups.consumer.groups["g"].committed.members)
    return None


@pytest.mark.parametrize("seed", seeds(3))
async def test_repeated_stalls_of_the_host_fail_no_append_and_a_dead_member_is_removed(seed: int) -> None:
    async with replicated_topic([1, 2, 3], seed=seed) as cluster:
        await create_offsets_topic(cluster)
        await asyncio.sleep(1)
        join = ConsumerGroupHeartbeatRequest(
            group_id="g",
            member_id="dead",
            rebalance_timeout_ms=1000,
            subscribed_topic_names=(TOPIC,),
            topic_partitions=(),
        )
        await cluster.leader(OFFSETS_TOPIC).groups.consumer_heartbeat(ANYBODY, join, MemberClient("", ""))
        assert members(cluster.leader(OFFSETS_TOPIC)) == 1
        for _ in range(2):
            produced, has_moved = await append_during_stall(cluster, STALL_S)
            assert produced.error is None or has_moved
            await asyncio.sleep(STALL_INTERVAL_S - STALL_S)
        assert 2 * STALL_INTERVAL_S > MEMBER_SESSION_S
        assert members(cluster.leader(OFFSETS_TOPIC)) == 0


@pytest.mark.parametrize("session_ms", [1300, 5000])
@pytest.mark.parametrize("phase_ms", range(0, 600, 100))
async def test_a_controller_that_was_replaced_during_a_pause_has_no_lease(session_ms: int, phase_ms: int) -> None:
    """It resumes as soon as it is fenced, and hears nothing of that."""
    async with replicated_topic([1, 2, 3], seed=phase_ms, broker_session_timeout_ms=session_ms) as cluster:
        await asyncio.sleep(2 + phase_ms / 1000)
        old, other = sorted(cluster.brokers(), key=lambda broker: not broker.controller.active)[:2]
        cluster.pause(old.node_id)
        for node_id in set(cluster.ids) - {old.node_id}:
            cluster.split(old.node_id, node_id)
        await until(lambda: other.image.brokers[old.node_id].fenced, 20, "the fencing")
        cluster.resume(old.node_id)
        await assert_no_lease(old)


async def test_a_replaced_controller_renews_no_lease_in_its_minority() -> None:
    async with replicated_topic([1, 2, 3], nodes=5) as cluster:
        await until(lambda: len(cluster.broker.driver.node.membership.voters) == 5, 20, "five voters")
        old, neighbour, *others = sorted(cluster.brokers(), key=lambda broker: not broker.controller.active)
        for broker in (old, neighbour):
            cluster.pause(broker.node_id)
            for other in others:
                cluster.split(broker.node_id, other.node_id)
        await asyncio.sleep(10)
        cluster.resume(old.node_id)
        cluster.resume(neighbour.node_id)
        old.lease.renew_soon()
        neighbour.lease.renew_soon()
        await assert_no_lease(old, neighbour)


async def assert_no_lease(*brokers: Broker) -> None:
    for _ in range(400):
        assert not any(broker.lease.holds for broker in brokers)
        await asyncio.sleep(0.005)


@pytest.mark.parametrize(("session_ms", "stall_s"), [(1300, 0.6), (5000, 4.0)])
async def test_a_busy_cluster_keeps_its_leases_through_stalls_within_the_session(
    session_ms: int, stall_s: float
) -> None:
    async with replicated_topic([1, 2, 3], broker_session_timeout_ms=session_ms) as cluster:
        lapses: list[None] = []
        for broker in cluster.brokers():
            broker.lease.on_lapse.add(lambda: lapses.append(None))
        for number in range(20):
            await cluster.fill(range(10 * number, 10 * number + 10))
            await asyncio.sleep(1 + 0.037 * number)
            await stall_host(cluster, stall_s)
        await asyncio.sleep(2)
        assert not lapses


async def test_the_time_of_a_stall_does_not_count_towards_the_grace_period() -> None:
    async with replicated_topic([1, 2, 3]) as cluster:
        # The controller renews its own lease without a message.
        broker = next(broker for broker in cluster.brokers() if broker.driver.node.role is not Role.LEADER)
        ends = list[None]()
        broker.lease.on_end.add(lambda: ends.append(None))
        await stall_host(cluster, STALL_S)
        await asyncio.sleep(1e-6)  # The node notices the lapse, but no message has arrived yet.
        assert not broker.lease.holds
        await stall_host(cluster, 60.0)
        assert not broker.lease.has_lost_cluster, "it would close connections on which appends wait"
        await until(lambda: broker.lease.holds, 5.0, "another lease")
        assert ends == []


@pytest.mark.parametrize("seed", seeds(2))
async def test_a_coordinator_that_was_paused_for_minutes_delivers_no_delayed_record_again(seed: int) -> None:
    """Its successor has delivered the record so long ago that the topic would not recognize a duplicate."""
    assert LONG_PAUSE_S * 1000 > KEPT_MS
    async with replicated_topic([1, 2, 3], seed=seed) as cluster:
        await delays.create_delays_topic(cluster)
        await delays.publish_with_retries(cluster, "c", delays.request("c/0", "id", delay_ms=5000))
        paused = cluster.leader(DELAYS_TOPIC).node_id
        cluster.pause(paused)
        await asyncio.sleep(LONG_PAUSE_S)
        assert [entry.value for entry in delays.committed(cluster)] == ["c/0"]
        cluster.resume(paused)
        await asyncio.sleep(10)
        assert [entry.value for entry in delays.committed(cluster)] == ["c/0"]
