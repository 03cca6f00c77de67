"""Named fault schedules: each made another system lose, duplicate or invent records."""

import asyncio
from collections.abc import Awaitable

import pytest

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.services.fetch import FetchPosition
from ottla.cluster.services.produce import ACKS_ALL, ACKS_LEADER, PartitionBatches, ProduceService
from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.lab.faults import Cut, CutOneWay, FullDisk, Isolate, IsolateIncoming, IsolateOutgoing, Kill, PowerCut
from ottla.lab.loop import simulate
from ottla.lab.schedules import (
    CONTROLLER,
    LEADER,
    TOPIC,
    BreakingConnections,
    FailingDisk,
    FailingLogs,
    FreeDisks,
    HealAll,
    Restart,
    ScheduledFault,
    SimClusterFault,
    SlowDisk,
    SlowNetwork,
    StartAll,
    leader_id,
)
from ottla.lab.sim_cluster import SimCluster, until
from tests.callers import ANYBODY
from tests.simulation.one_partition import batch, new_isr, produce, retain, start
from tests.simulation.scenario import run_scenario
from tests.simulation.workload import create_topic

SEEDS = range(3)
# More entries than the quorum keeps behind a snapshot for lagging nodes (RaftConfig.trailing_entries).
CHANGES = 1100
TOPICS = 10


class MoreTopics(SimClusterFault):
    """Creates TOPICS more topics through the broker with the newest metadata, which is not cut off."""

    async def apply(self) -> None:
        broker = max(self._cluster.brokers(), key=lambda each: each.image.offset)
        topics = tuple(
            NewTopic(name=f"more-{number}", partitions=1, replication_factor=self._cluster.size)
            for number in range(TOPICS)
        )
        await broker.admin.change(ANYBODY, CreateTopics(topics=topics), 5.0)


def rolls(seconds: float) -> list[ScheduledFault]:
    return [ScheduledFault(at_s, Restart, 1 + index % 3) for index, at_s in enumerate(range(1, int(seconds), 2))]


SCHEDULES = {
    "the leader is cut from the controller, not from its followers": [
        ScheduledFault(0.5, Cut, LEADER, CONTROLLER),
        ScheduledFault(3.5, HealAll),
    ],
    "the leader is not heard": [ScheduledFault(0.5, IsolateOutgoing, LEADER), ScheduledFault(3.5, HealAll)],
    "the leader hears nothing": [ScheduledFault(0.5, IsolateIncoming, LEADER), ScheduledFault(3.5, HealAll)],
    "the controller is not heard": [ScheduledFault(0.5, IsolateOutgoing, CONTROLLER), ScheduledFault(3.5, HealAll)],
    "one way to the leader is cut, then it loses power": [
        ScheduledFault(0.5, CutOneWay, 1, LEADER),
        ScheduledFault(1.5, PowerCut, LEADER),
        ScheduledFault(3.0, HealAll),
        ScheduledFault(3.1, StartAll),
    ],
    "every node loses power, again and again": [
        ScheduledFault(0.4 + 0.7 * index, kind) for index in range(6) for kind in (PowerCut, StartAll)
    ],
    "the leader dies, the next leader dies (KIP-279)": [
        ScheduledFault(0.5, Kill, LEADER),
        ScheduledFault(1.0, StartAll),
        ScheduledFault(1.1, PowerCut, LEADER),
        ScheduledFault(1.6, StartAll),
        ScheduledFault(1.7, PowerCut, LEADER),
        ScheduledFault(2.4, StartAll),
    ],
    "the last one standing loses power (KIP-966)": [
        ScheduledFault(0.5, PowerCut, 1),
        ScheduledFault(1.0, PowerCut, 2),
        ScheduledFault(2.0, PowerCut, 3),
        ScheduledFault(2.1, StartAll),
    ],
    "controller and leader die together": [
        ScheduledFault(0.5, PowerCut, LEADER),
        ScheduledFault(0.5, PowerCut, CONTROLLER),
        ScheduledFault(2.0, StartAll),
    ],
    "the leader's disk dies (S1)": [ScheduledFault(0.5, FailingDisk, LEADER)],
    "the leader's partition logs cannot be synced (S1, KAFKA-10778)": [ScheduledFault(0.5, FailingLogs, LEADER)],
    "a follower's partition logs cannot be synced, then the leader dies": [
        ScheduledFault(0.5, FailingLogs, 1),
        ScheduledFault(1.5, PowerCut, LEADER),
        ScheduledFault(2.5, StartAll),
    ],
    "the leader's disk is full, then there is room again (S7)": [
        ScheduledFault(0.5, FullDisk, LEADER),
        ScheduledFault(3.0, FreeDisks),
    ],
    "a follower's disk is full, then the leader dies (S7)": [
        ScheduledFault(0.5, FullDisk, 1),
        ScheduledFault(0.6, FullDisk, 2),
        ScheduledFault(1.5, PowerCut, LEADER),
        ScheduledFault(2.5, StartAll),
        ScheduledFault(3.0, FreeDisks),
    ],
    "all disks are full (S7)": [
        *(ScheduledFault(0.5, FullDisk, node) for node in (1, 2, 3)),
        ScheduledFault(3.0, FreeDisks),
    ],
    "a deposed leader comes back, and its slow disk has new topics to make": [
        ScheduledFault(0.4, SlowDisk, LEADER),
        ScheduledFault(0.5, Isolate, LEADER),
        ScheduledFault(3.5, MoreTopics),
        ScheduledFault(3.6, HealAll),
        ScheduledFault(4.8, FreeDisks),
    ],
    "no node hears another, and the same leads again afterwards": [
        ScheduledFault(0.5, Isolate, 1),
        ScheduledFault(0.5, Isolate, 2),
        ScheduledFault(3.5, HealAll),
    ],
    "rolling restarts": rolls(8),
    "everything is slow while leaders move": [
        ScheduledFault(0.1, SlowNetwork),
        ScheduledFault(0.8, PowerCut, LEADER),
        ScheduledFault(1.6, StartAll),
        ScheduledFault(2.6, Kill, LEADER),
        ScheduledFault(3.2, StartAll),
        ScheduledFault(4.2, PowerCut, LEADER),
    ],
    "connections break while leaders move": [ScheduledFault(0.1, BreakingConnections), *rolls(6)],
}


@pytest.mark.level("ci")
@pytest.mark.parametrize("name", SCHEDULES)
def test_schedule(name: str) -> None:
    for seed in SEEDS:
        outcome = simulate(run_scenario(seed, SCHEDULES[name], seconds=5.0))
        assert outcome.acked > 0, seed


def test_a_leader_cut_from_the_others_never_acknowledges_again() -> None:
    """I7: clients still reach the old leader, and get NOT_LEADER_OR_FOLLOWER once its lease has expired."""

    async def run() -> None:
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
            with pytest.raises(Exception, match=r"confirm|lead") as refusal:
                await produce(old, ACKS_ALL, 0.1)
            if loop.time() > cut_s + session_s + 0.1:
                assert isinstance(refusal.value, NotLeaderOrFollowerError)
                with pytest.raises(NotLeaderOrFollowerError):
                    await produce(old, ACKS_LEADER, 0.1)
                assert isinstance(
                    old.fetch.read(ANYBODY, FetchPosition(TOPIC, 0, 0, -1, 1 << 20), 1 << 20).error,
                    NotLeaderOrFollowerError,
                )
            await asyncio.sleep(0.05)
        new_id = leader_id(cluster)
        assert new_id not in (None, old_id)
        new = cluster.node(new_id or 0).broker
        assert new is not None
        await produce(new, ACKS_ALL, 1.0)
        await cluster.stop()

    simulate(run())


def test_a_leader_redirects_waiting_requests_when_its_lease_ends() -> None:
    """Producers and readers used to wait there until their own timeouts expired."""

    async def run() -> None:
        cluster = await start(1)
        loop = asyncio.get_running_loop()
        old_id = leader_id(cluster)
        assert old_id is not None
        old = cluster.node(old_id).broker
        assert old is not None
        await produce(old, ACKS_ALL, 1.0)
        await Isolate(cluster, old_id).apply()
        cut_s = loop.time()
        async with asyncio.TaskGroup() as tasks:
            producing = tasks.create_task(_error_of(produce(old, ACKS_ALL, 30.0)))
            reading = tasks.create_task(
                old.fetch.fetch(ANYBODY, [FetchPosition(TOPIC, 0, 1, -1, 1)], max_wait_s=30.0, min_bytes=1, max_bytes=1)
            )
        assert loop.time() - cut_s <= old.config.broker_session_timeout_ms / 1000 + 0.01
        assert isinstance(producing.result(), NotLeaderOrFollowerError)
        assert isinstance(reading.result()[0].error, NotLeaderOrFollowerError)
        cluster.heal_all()
        await until(lambda: len(new_isr(cluster)) == 3, 10.0, "a full ISR")
        await cluster.stop()

    simulate(run())


async def _error_of(work: Awaitable[None]) -> OttlaError | None:
    try:
        await work
    except OttlaError as error:
        return error
    return None


def test_a_leader_whose_log_cannot_be_synced_is_replaced_and_comes_back_after_a_restart() -> None:
    """S1, KAFKA-10778: the leader asks to be fenced, so that another replica leads with all acknowledged records."""

    async def run() -> None:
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
        assert new.fetch.read(ANYBODY, FetchPosition(TOPIC, 0, 0, -1, 1 << 20), 1 << 20).high_watermark >= 2
        assert new.image.brokers[old_id].fenced, "until the operator restarts it"
        await node.cut_power()
        node.disk.failing = None
        node.start()
        await until(lambda: len(new_isr(cluster)) == 3, 10.0, "a full ISR")
        await cluster.stop()

    simulate(run())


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


def test_a_node_that_was_away_for_long_comes_back_through_a_snapshot() -> None:
    """R10: the node's replicas also rejoin the ISR."""

    async def run() -> None:
        cluster = SimCluster(5, 3, metadata_log_max_record_bytes_between_snapshots=1024)
        cluster.start_all()
        rng = cluster.stream("admin")
        await create_topic(cluster, rng, 2, min_isr=2)
        away = cluster.node(3)
        assert away.broker is not None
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
        assert away.broker is not None
        assert away.broker.driver.status().first_index > knew + 1
        await cluster.stop()

    simulate(run())
