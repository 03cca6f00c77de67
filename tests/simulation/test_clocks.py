"""The effect of clock jumps on retention, validation and timestamps."""

import asyncio

import pytest
from msgspec.structs import replace

from ottla.client.cluster_check import check_cluster
from ottla.cluster.clocks import corrected_time
from ottla.cluster.groups import coordinators
from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.soft_state.broker_clocks import FRESH_MS, SKEW_MAX_MS
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import SimCluster, SimNode, until
from ottla.simulator.loop import simulate
from ottla.storage.errors import InvalidTimestampError
from tests.simulation.brokers import TOPIC, connect_clients, create_topic, leader_id
from tests.simulation.groups import commit, create_offsets_topic, positions, serving
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.topic_cluster import EXPIRE_AFTER_A_WEEK, numbered
from tests.simulation.wrong_clocks import DAY_MS, HOUR_MS, outage_with_a_wrong_clock
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

BATCHES = 30
SEGMENTS = {"segment.bytes": "1048576"}


async def started(seed: int, nodes: int) -> SimCluster:
    """Start a cluster whose topic has several small segments; retention is checked every second."""
    cluster = SimCluster(seed, nodes, log_retention_check_interval_ms=1000)
    cluster.static |= EXPIRE_AFTER_A_WEEK
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=min(2, nodes), **SEGMENTS)
    await until(lambda: all(agrees(each) for each in cluster.brokers()), 10.0, "clocks that agree")
    broker = cluster.node(leader_id(cluster) or 0).broker
    assert broker is not None

    def in_sync() -> bool:
        return any(len(each.leader().isr) == nodes for each in broker.replicas.led())

    await until(in_sync, 10.0, "a full ISR")
    for _ in range(BATCHES):
        await produce(cluster, broker, b"x" * 200_000)
    return cluster


async def produce(cluster: SimCluster, broker: Broker, value: bytes) -> None:
    """Produce a record as a client with a correct clock."""
    await send(broker, batch_of(value, cluster.wall_ms()))


async def leading(cluster: SimCluster) -> Broker:
    """Return the node that leads the topic, once all nodes serve and their clocks agree."""

    def all_serve() -> bool:
        brokers = cluster.brokers()
        return len(brokers) == cluster.size and all(each.lease.unfenced.is_set() and agrees(each) for each in brokers)

    await until(lambda: all_serve() and leader_id(cluster), 20.0, "a leader")
    broker = cluster.node(leader_id(cluster) or 0).broker
    assert broker is not None
    return broker


def batch_of(value: bytes, timestamp_ms: int) -> bytes:
    builder = BatchBuilder()
    builder.append(timestamp_ms, None, value)
    return builder.build()


async def send(broker: Broker, batch: bytes) -> int:
    """Produce a batch and return its offset."""
    results = broker.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch)], ACKS_ALL)
    await ProduceService.wait_for_replicas(results, 5.0)
    if results[0].error is not None:
        raise results[0].error
    return results[0].base_offset


def known_right(broker: Broker) -> bool:
    """Whether the broker's clock is right, and the broker knows of no other clock that is wrong."""
    return agrees(broker) and not broker.clock.off_ms


def agrees(broker: Broker) -> bool:
    return broker.clock.may_delete


def starts(cluster: SimCluster) -> set[int]:
    """Return the log start offsets of the topic's replicas."""
    return {
        partition.log.local_start_offset
        for broker in cluster.brokers()
        for partition in broker.replicas.partitions.values()
    }


@pytest.mark.parametrize("nodes", [1, 2, 3])
@pytest.mark.parametrize("days", [9, -9])
async def test_a_clock_that_jumps_deletes_nothing(nodes: int, days: int) -> None:
    """A clock that was nine days ahead for ten seconds used to delete 1,402 records."""

    cluster = await started(1, nodes)
    node = cluster.node(leader_id(cluster) or 0)
    node.clock_off_ms = days * DAY_MS
    assert node.broker is not None
    assert not agrees(node.broker), "against its own monotonic clock it counts at once"
    await asyncio.sleep(10.0)
    assert starts(cluster) == {0}
    now_ms = cluster.wall_ms()
    for broker in cluster.brokers():
        # A single node cannot tell which time is right, and using the later one does no harm.
        alone = nodes == 1 and days > 0
        assert alone or abs(broker.clock.wall_ms() - now_ms) < SKEW_MAX_MS
    await produce(cluster, node.broker, b"judged by the right time")
    node.clock_off_ms = 0
    await until(lambda: all(map(agrees, cluster.brokers())), 5.0, "clocks that agree")
    await asyncio.sleep(5.0)
    assert starts(cluster) == {0}
    await cluster.stop()


@pytest.mark.parametrize("nodes", [1, 2, 3])
def test_offsets_and_producers_outlive_a_wrong_clock(nodes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """An idle group keeps its offsets, and a producer's resent batch is still recognized as a duplicate."""
    monkeypatch.setattr(coordinators, "EXPIRY_CHECK_S", 1.0)

    async def run() -> None:
        cluster = await started(5, nodes)
        await create_offsets_topic(cluster)
        await commit(await serving(cluster), "idle", {0: 7})
        builder = BatchBuilder()
        builder.append(cluster.wall_ms(), None, b"once")
        batch = builder.build(producer_id=1, producer_epoch=0, base_sequence=0)
        offset = await send(await leading(cluster), batch)
        for node in cluster.nodes:
            await node.leave()
        cluster.start_all()
        await leading(cluster)
        for node in cluster.nodes:
            node.clock_off_ms = 9 * DAY_MS
            await asyncio.sleep(5.0)
            node.clock_off_ms = 0
            # A node knows at once that its clock is right again. Until the controller knows too, the next wrong clock
            # would count as the second of three.
            await until(lambda: all(map(known_right, cluster.brokers())), 5.0, "clocks that agree")
        assert positions(await serving(cluster), "idle", 1) == {0: 7}
        assert await send(await leading(cluster), batch) == offset, "it is taken for a new one"
        await cluster.stop()

    simulate(run())


def test_a_wrong_clock_is_reported_and_with_two_nodes_both_are() -> None:
    async def named(nodes: int, off_ms: int) -> list[set[int]]:
        cluster = await started(2, nodes)
        cluster.node(1).clock_off_ms = off_ms
        await asyncio.sleep(5.0)
        found = [set(broker.advertised_metadata.clocks_off_ms) for broker in cluster.brokers()]
        deleting = {broker.node_id for broker in cluster.brokers() if agrees(broker)}
        assert deleting == set(range(1, nodes + 1)) - found[0]
        await cluster.stop()
        return found

    assert simulate(named(3, -2 * HOUR_MS)) == [{1}] * 3
    assert simulate(named(3, SKEW_MAX_MS // 2)) == [set()] * 3
    assert simulate(named(2, 2 * HOUR_MS)) == [{1, 2}] * 2


@pytest.mark.parametrize("power_loss", [True, False])
@pytest.mark.parametrize("days", [9, -9, -19_000])
async def test_a_node_that_starts_with_a_wrong_clock_deletes_nothing(days: int, power_loss: bool) -> None:
    """Only the other nodes show that its clock is wrong. Correcting the clock does not age its logs either."""

    cluster = await started(3, 3)
    node = cluster.node(3)
    await (node.cut_power() if power_loss else node.kill())
    node.clock_off_ms = days * DAY_MS
    node.start()
    await until(lambda: node.broker is not None, 5.0, "its start")
    await asyncio.sleep(15.0)
    assert node.broker is not None
    assert not agrees(node.broker)
    assert starts(cluster) == {0}
    node.clock_off_ms = 0
    await until(lambda: all(map(agrees, cluster.brokers())), 5.0, "clocks that agree")
    await asyncio.sleep(5.0)
    assert starts(cluster) == {0}
    await cluster.stop()


async def test_a_clock_that_was_set_right_everywhere_is_believed() -> None:
    """All clocks were wrong by the same amount: the nodes agree again within a few heartbeats."""

    cluster = await started(4, 3)
    for node in cluster.nodes:
        node.clock_off_ms = 2 * HOUR_MS
    await until(lambda: all(broker.clock.agrees for broker in cluster.brokers()), 5.0, "clocks that agree")
    for broker in cluster.brokers():
        assert broker.clock.wall_ms() - cluster.wall_ms() > HOUR_MS
    await cluster.stop()


@pytest.mark.parametrize("nodes", [1, 2, 3])
async def test_expiry_waits_when_all_clocks_jump_ahead(nodes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes restart first, because a process corrects the times of the records that it has written itself."""
    monkeypatch.setattr(corrected_time, "ACCEPTED_MS", 20_000)
    cluster = await started(4, nodes)
    for node in cluster.nodes:
        await node.leave()
    cluster.start_all()
    await leading(cluster)
    for node in cluster.nodes:
        node.clock_off_ms = 9 * DAY_MS
    await asyncio.sleep(15.0)
    assert starts(cluster) == {0}
    await until(lambda: 0 not in starts(cluster), 15.0, "expiry by the new time")
    await cluster.stop()


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("days", [-9, -19_000])
def test_setting_the_clocks_expires_nothing(nodes: int, days: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """All machines, including the clients, start in the past (as early as 1970) and get the right time later."""
    monkeypatch.setattr(coordinators, "EXPIRY_CHECK_S", 1.0)
    monkeypatch.setattr(corrected_time, "ACCEPTED_MS", 20_000)

    async def run() -> None:
        cluster = SimCluster(6, nodes, log_retention_check_interval_ms=1000)
        for node in cluster.nodes:
            node.clock_off_ms = days * DAY_MS
        cluster.static |= EXPIRE_AFTER_A_WEEK
        cluster.start_all()
        await create_topic(cluster, cluster.stream("admin"), 1, min_isr=min(2, nodes), **SEGMENTS)
        await create_offsets_topic(cluster)
        await commit(await serving(cluster), "idle", {0: 7})
        leader = await leading(cluster)
        for _ in range(BATCHES):
            await send(leader, batch_of(b"x" * 200_000, cluster.wall_ms() + days * DAY_MS))
        await asyncio.sleep(5.0)
        for node in cluster.nodes:
            node.clock_off_ms = 0
        await asyncio.sleep(40.0)
        assert all(map(agrees, cluster.brokers()))
        assert starts(cluster) == {0}
        assert positions(await serving(cluster), "idle", 1) == {0: 7}
        await cluster.stop()

    simulate(run())


@pytest.mark.parametrize("days", [-30, 30])
@pytest.mark.parametrize("seed", range(3))
def test_a_leader_that_boots_with_a_wrong_clock_expires_nothing(
    seed: int, days: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coordinators, "EXPIRY_CHECK_S", 1.0)

    async def run() -> None:
        async with replicated_topic((1, 2, 3), seed=seed) as cluster:
            await cluster.configure(EXPIRE_AFTER_A_WEEK, topic=None)
            await cluster.fill(range(10))
            await cluster.commit_offset(1)
            await outage_with_a_wrong_clock(cluster, days)
            assert cluster.registration.leader == 1
            await cluster.fill(range(10, 20))
            await cluster.commit_offset(7)
            for broker in cluster.brokers():
                assert (
                    broker.clock.earliest_ms() - SKEW_MAX_MS < cluster.wall_ms() < broker.clock.wall_ms() + SKEW_MAX_MS
                )
            await cluster.node(1).leave()
            cluster.node(1).clock_off_ms = 0
            await cluster.start(1, 3)
            await asyncio.sleep(5.0)
            assert (await cluster.read(), starts(cluster), await cluster.offset()) == (numbered(range(20)), {0}, 7)

    simulate(run())


@pytest.mark.parametrize("has_crashed", [True, False])
async def test_a_start_with_a_wrong_clock_and_without_a_quorum_does_not_age_the_logs(has_crashed: bool) -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.configure(EXPIRE_AFTER_A_WEEK, topic=None)
        await cluster.fill(range(10))
        await (cluster.kill(1) if has_crashed else cluster.node(1).leave())
        await cluster.kill(2, 3)
        cluster.node(1).clock_off_ms = -30 * DAY_MS
        cluster.node(1).start()
        await asyncio.sleep(2.0)
        await cluster.node(1).leave()
        cluster.node(1).clock_off_ms = 0
        await cluster.start(1, 2, 3)
        await asyncio.sleep(5.0)
        assert starts(cluster) == {0}


async def test_the_middle_one_of_three_different_clocks_expires_nothing() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.configure(EXPIRE_AFTER_A_WEEK, topic=None)
        await cluster.fill(range(10))
        cluster.node(1).clock_off_ms = 8 * DAY_MS
        cluster.node(3).clock_off_ms = 30 * DAY_MS
        await asyncio.sleep(5.0)
        assert not any(map(agrees, cluster.brokers()))
        assert await cluster.read() == numbered(range(10))
        assert "nothing expires by age" in "; ".join((await check_cluster(connect_clients(cluster))).problems)


class UnevenHosts(ReplicatedTopic):
    """Nodes 1, 4 and 5 share a host."""

    def config(self, node: SimNode) -> NodeConfig:
        return replace(super().config(node), broker_host="abcaa"[node.node_id - 1])


@pytest.mark.parametrize(
    ("down", "problem"),
    [
        ((), "the clock differs from the others' on nodes 1, 4 and 5"),
        ((3,), "no majority of the hosts agrees on the time"),
    ],
)
async def test_a_host_with_most_of_the_nodes_does_not_outvote_the_others(down: tuple[int, ...], problem: str) -> None:
    cluster = UnevenHosts(1, 5, log_retention_check_interval_ms=500)
    cluster.static |= EXPIRE_AFTER_A_WEEK
    for node in cluster.nodes:
        node.voters = (1, 2, 3)
    cluster.start_all()
    await until(lambda: all(node.serves for node in cluster.nodes), 30.0, "all nodes")
    await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1, 2, 3),)),)))
    await cluster.fill(range(10))
    await cluster.kill(*down)
    await asyncio.sleep(FRESH_MS / 1000)
    for node_id in (1, 4, 5):
        cluster.node(node_id).clock_off_ms = 8 * DAY_MS
    await asyncio.sleep(5.0)
    assert {broker.node_id for broker in cluster.brokers() if agrees(broker)} == (set() if down else {2, 3})
    assert await cluster.read() == numbered(range(10))
    assert problem in "; ".join((await check_cluster(connect_clients(cluster))).problems)
    await cluster.stop()


async def test_the_check_says_that_the_last_running_host_may_expire_nothing() -> None:
    cluster = UnevenHosts(1, 5)
    for node in cluster.nodes:
        node.voters = (1, 4, 5)
    cluster.start_all()
    await until(lambda: all(node.serves for node in cluster.nodes), 30.0, "all nodes")
    await cluster.kill(2, 3)
    await asyncio.sleep(FRESH_MS / 1000)
    await cluster.node(4).leave()
    await cluster.start(4)
    assert {broker.node_id for broker in cluster.brokers() if agrees(broker)} == {1, 5}
    assert "nothing expires by age" in "; ".join((await check_cluster(connect_clients(cluster))).problems)
    await cluster.stop()


@pytest.mark.parametrize("size", [1, 200_000])
async def test_a_record_with_the_correct_time_is_accepted_right_after_a_sleep(size: int) -> None:
    """A laptop's wall clock jumps when it wakes up, and its monotonic clock does not."""
    cluster = await started(1, 3)
    leader = await leading(cluster)
    for node in cluster.nodes:
        node.clock_off_ms = 8 * HOUR_MS
    with pytest.raises(InvalidTimestampError):
        await send(leader, batch_of(b"from the future", cluster.wall_ms() + DAY_MS))
    request = PartitionBatches(TOPIC, 0, batch_of(bytes(size), cluster.wall_ms() + 8 * HOUR_MS))
    (result,) = await leader.produce.append_records_in_steps(ANYBODY, [request], ACKS_ALL)
    assert result.error is None
    await cluster.stop()
