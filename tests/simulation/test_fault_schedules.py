"""Named fault schedules: each made another system lose, duplicate or invent records."""

import asyncio
from collections.abc import Awaitable

import pytest

from ottla.chaos.scenario import FaultRule
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.failover.broker_lease import GRACE_S
from ottla.cluster.services.fetch import FetchPosition
from ottla.cluster.services.produce import ACKS_ALL, ACKS_LEADER, PartitionBatches, ProduceService
from ottla.errors import OttlaError
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from ottla.test_cluster.faults import CutLinks, both_ways
from tests.simulation.brokers import TOPIC, create_topic, leader_id
from tests.simulation.chaos import run_scenario, scheduled
from tests.simulation.one_partition import batch, new_isr, produce, retain, start
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

SEEDS = range(3)
# More entries than the quorum keeps behind a snapshot for lagging nodes (RaftConfig.trailing_entries).
CHANGES = 1100
LEADER, FOLLOWER, CONTROLLER = "leader:0", "follower:0", "controller"


def fault(kind: str, role: str, begins_s: float, ends_s: float | None = None, amount: float | None = None) -> FaultRule:
    """Return a fault of the node that has the role at its beginning. By default, it ends at once."""
    return FaultRule((kind,), (role,), ends_s - begins_s if ends_s else 0.001, begins_s, amount=amount)


def restarts(count: int) -> list[FaultRule]:
    return [fault("restart", f"node:{1 + index % 3}", 1 + 2 * index) for index in range(count)]


SCHEDULES = {
    "the leader is cut from the controller, not from its followers": [fault("cut-from-leader", CONTROLLER, 0.5, 3.5)],
    "the leader is not heard": [fault("isolate-outgoing", LEADER, 0.5, 3.5)],
    "the leader hears nothing": [fault("isolate-incoming", LEADER, 0.5, 3.5)],
    "the controller is not heard": [fault("isolate-outgoing", CONTROLLER, 0.5, 3.5)],
    "one way to the leader is cut, then it loses power": [
        fault("cut-one-way-to-leader", FOLLOWER, 0.5, 3.0),
        fault("power-cut", LEADER, 1.5, 3.1),
    ],
    "every node loses power, again and again": [fault("power-cut", "all", 0.4 + 0.7 * index) for index in range(6)],
    "the leader dies, the next leader dies (KIP-279)": [
        fault("kill", LEADER, 0.5, 1.0),
        fault("power-cut", LEADER, 1.1, 1.6),
        fault("power-cut", LEADER, 1.7, 2.4),
    ],
    "the last one standing loses power (KIP-966)": [
        fault("power-cut", "node:1", 0.5, 2.1),
        fault("power-cut", "node:2", 1.0, 2.1),
        fault("power-cut", "node:3", 2.0, 2.1),
    ],
    "controller and leader die together": [fault("power-cut", role, 0.5, 2.0) for role in (LEADER, CONTROLLER)],
    "the leader's disk dies (S1)": [fault("lost-syncs", LEADER, 0.5, 5.0)],
    "the leader's partition logs cannot be synced (S1, KAFKA-10778)": [fault("lost-log-syncs", LEADER, 0.5, 5.0)],
    "a follower's partition logs cannot be synced, then the leader dies": [
        fault("lost-log-syncs", FOLLOWER, 0.5, 5.0),
        fault("power-cut", LEADER, 1.5, 2.5),
    ],
    "the leader's disk is full, then there is room again (S7)": [fault("full-disk", LEADER, 0.5, 3.0)],
    "a follower's disk is full, then the leader dies (S7)": [
        fault("full-disk", "node:1", 0.5, 3.0),
        fault("full-disk", "node:2", 0.6, 3.0),
        fault("power-cut", LEADER, 1.5, 2.5),
    ],
    "all disks are full (S7)": [fault("full-disk", "all", 0.5, 3.0)],
    "a deposed leader comes back, and its slow disk has new topics to make": [
        fault("slow-disk", LEADER, 0.4, 4.8, amount=0.1),
        fault("isolate", LEADER, 0.5, 3.6),
        fault("more-topics", CONTROLLER, 3.5),
    ],
    "no node hears another, and the same leads again afterwards": [fault("isolate", "all", 0.5, 3.5)],
    "rolling restarts": restarts(4),
    "everything is slow while leaders move": [
        fault("slow", "all", 0.1, 5.0, amount=0.06),
        fault("power-cut", LEADER, 0.8, 1.6),
        fault("kill", LEADER, 2.6, 3.2),
        fault("power-cut", LEADER, 4.2, 5.0),
    ],
    "connections break while leaders move": [fault("breaking-connections", "all", 0.1, 5.0, amount=0.01), *restarts(3)],
}


@pytest.mark.level("ci")
@pytest.mark.parametrize("name", SCHEDULES)
def test_schedule(name: str) -> None:
    """A verdict is `pass` only if each fault had an observable effect."""
    rules = SCHEDULES[name]
    seconds = max((rule.at or 0) + rule.seconds for rule in rules) + 0.5
    for seed in SEEDS:
        verdict, _ = simulate(run_scenario(scheduled(seed, seconds, rules)))
        assert verdict.result == "pass", f"seed {seed}: {verdict.explanation}"
        assert [(injected.kind,) for injected in verdict.faults] == [rule.kinds for rule in rules], f"seed {seed}"


async def test_a_leader_cut_from_the_others_never_acknowledges_again() -> None:
    """I7: clients still reach the old leader, and get NOT_LEADER_OR_FOLLOWER once its lease has expired."""

    cluster = await start(1)
    loop = asyncio.get_running_loop()
    old_id = leader_id(cluster)
    assert old_id is not None
    old = cluster.node(old_id).broker
    assert old is not None
    await produce(old, ACKS_ALL, 1.0)
    for other in (1, 2, 3):
        cluster.cut(old_id, other)
        cluster.cut(other, old_id)
    cut_s = loop.time()
    session_s = old.config.broker_session_timeout_ms / 1000
    while loop.time() < cut_s + 3 * session_s:
        with pytest.raises(Exception, match=r"confirm|lead|expired lease") as refusal:
            await produce(old, ACKS_ALL, 0.1)
        if loop.time() > cut_s + session_s + 0.1:
            assert isinstance(refusal.value, NotLeaderOrFollowerError)
            with pytest.raises(NotLeaderOrFollowerError):
                await produce(old, ACKS_LEADER, 0.1)
            assert isinstance(
                old.fetch.read(ANYBODY, FetchPosition(TOPIC, 0, 0, -1, 1 << 20), 1 << 20, reads=BLOCKING).error,
                NotLeaderOrFollowerError,
            )
        await asyncio.sleep(0.05)
    new_id = leader_id(cluster)
    assert new_id not in (None, old_id)
    new = cluster.node(new_id or 0).broker
    assert new is not None
    await produce(new, ACKS_ALL, 1.0)
    await cluster.stop()


async def test_a_leader_redirects_waiting_requests_when_its_lease_ends() -> None:
    """Producers and readers used to wait there until their own timeouts expired."""

    cluster = await start(1)
    loop = asyncio.get_running_loop()
    old_id = leader_id(cluster)
    assert old_id is not None
    old = cluster.node(old_id).broker
    assert old is not None
    await produce(old, ACKS_ALL, 1.0)
    await CutLinks(cluster, both_ways(old_id, cluster.ids)).inject()
    cut_s = loop.time()
    async with asyncio.TaskGroup() as tasks:
        producing = tasks.create_task(_error_of(produce(old, ACKS_ALL, 30.0)))
        reading = tasks.create_task(
            old.fetch.fetch(ANYBODY, [FetchPosition(TOPIC, 0, 1, -1, 1)], max_wait_s=30.0, min_bytes=1, max_bytes=1)
        )
        await reading
        assert loop.time() - cut_s <= old.config.broker_session_timeout_ms / 1000 + 0.01
    assert loop.time() - cut_s <= old.config.broker_session_timeout_ms / 1000 + GRACE_S + 0.01
    assert isinstance(producing.result(), NotLeaderOrFollowerError)
    assert isinstance(reading.result()[0].error, NotLeaderOrFollowerError)
    cluster.heal_all()
    await until(lambda: len(new_isr(cluster)) == 3, 10.0, "a full ISR")
    await cluster.stop()


async def _error_of(work: Awaitable[None]) -> OttlaError | None:
    try:
        await work
    except OttlaError as error:
        return error
    return None


async def test_a_leader_whose_log_cannot_be_synced_is_replaced_and_comes_back_after_a_restart() -> None:
    """S1, KAFKA-10778: the leader asks to be fenced, so that another replica leads with all acknowledged records."""

    cluster = await start(2)
    old_id = leader_id(cluster)
    assert old_id is not None
    node = cluster.node(old_id)
    assert node.broker is not None
    await produce(node.broker, ACKS_ALL, 1.0)
    node.disk.failing = f"{TOPIC}-"
    with pytest.raises(NotLeaderOrFollowerError):
        await produce(node.broker, ACKS_ALL, 1.0)
    await until(lambda: leader_id(cluster) not in (None, old_id), 2.0, "another leader")
    await asyncio.sleep(0.1)
    new = cluster.node(leader_id(cluster) or 0).broker
    assert new is not None
    await produce(new, ACKS_ALL, 1.0)
    assert new.fetch.read(ANYBODY, FetchPosition(TOPIC, 0, 0, -1, 1 << 20), 1 << 20, reads=BLOCKING).high_watermark >= 2
    assert new.image.brokers[old_id].fenced, "until the operator restarts it"
    await node.cut_power()
    node.disk.failing = None
    node.start()
    await until(lambda: len(new_isr(cluster)) == 3, 10.0, "a full ISR")
    await cluster.stop()


def test_a_leader_that_dies_is_replaced_in_a_third_of_a_second() -> None:
    """Promise 2 of DESIGN.md, in virtual time: from the death of the process to the first new acknowledgement."""

    async def run(seed: int) -> float:
        cluster = await start(seed)
        loop = asyncio.get_running_loop()
        old_id = leader_id(cluster)
        assert old_id is not None
        died_s = loop.time()
        await cluster.node(old_id).kill()
        while True:
            for broker in cluster.brokers():
                results = broker.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(b"y"))], ACKS_ALL)
                if results[0].error is None:
                    await ProduceService.wait_for_replicas(results, 5.0)
                    if results[0].error is None:
                        took_s = loop.time() - died_s
                        await cluster.stop()
                        return took_s
            await asyncio.sleep(0.005)
            assert loop.time() - died_s < 30

    took = [simulate(run(seed)) for seed in range(8)]
    assert sorted(took)[len(took) // 2] < 0.35, took


async def test_a_node_that_was_away_for_long_comes_back_through_a_snapshot() -> None:
    """R10: the node's replicas also rejoin the ISR."""

    cluster = SimCluster(5, 3, metadata_log_max_record_bytes_between_snapshots=1024)
    cluster.start_all()
    rng = cluster.stream("admin")
    await create_topic(cluster, rng, 2, min_isr=2)
    away = cluster.node(3)
    knew = away.broker.driver.status().last_index
    await away.cut_power()
    for number in range(CHANGES):
        await retain(cluster, 3_600_000 + number)
    away.start()

    def equal() -> bool:
        images = [broker.image for broker in cluster.brokers()]
        return len(images) == 3 and all(
            image.configs == images[0].configs and all(len(each.isr) == 3 for _, _, each in image.partitions())
            for image in images
        )

    await until(equal, 30.0, "all changes on all nodes, all replicas in sync")
    assert away.broker.driver.status().first_index > knew + 1
    await cluster.stop()
