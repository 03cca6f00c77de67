"""A node that is told to stop waits until the cluster can spare it, and its start is complete once it is in sync."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from ottla.kraft.metadata.replies import StopChecked
from ottla.kraft.metadata.requests import (
    AlterPartitionReassignments,
    CheckSafeToStop,
    CreateTopics,
    NewTopic,
    Reassignment,
)
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from tests.simulation.brokers import TOPIC, controller_id
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

HOUR_S, LIMIT_S = 3600.0, 60.0


def run(story: Callable[[SimCluster], Awaitable[None]], seed: int = 1, nodes: int = 3, min_isr: int = 2) -> None:
    """Run a story on a cluster with partitions of three replicas."""

    async def main() -> None:
        cluster = SimCluster(seed, nodes, lag_time_max_ms=10_000)
        await cluster.found()
        await until(lambda: all(node.serves for node in cluster.nodes), LIMIT_S, "nodes that serve")
        topic = NewTopic(
            name=TOPIC, partitions=nodes, replication_factor=3, configs={"min.insync.replicas": f"{min_isr}"}
        )
        await cluster.brokers()[0].admin.change(ANYBODY, CreateTopics(topics=(topic,)), LIMIT_S)
        await until(lambda: smallest_isr(cluster) == 3, LIMIT_S, "full ISRs")
        await story(cluster)
        await cluster.stop()

    simulate(main())


def smallest_isr(cluster: SimCluster) -> int:
    image = max((broker.image for broker in cluster.brokers()), key=lambda image: image.offset)
    return min(len(partition.isr) for _, _, partition in image.partitions())


def signal(cluster: SimCluster, node_id: int, timeout_s: float = HOUR_S) -> asyncio.Task[None]:
    return asyncio.create_task(cluster.node(node_id).leave(timeout_s))


async def obstacle(cluster: SimCluster, node_id: int) -> str:
    reply = await cluster.brokers()[0].admin.change(ANYBODY, CheckSafeToStop(node_id=node_id), 10.0)
    assert isinstance(reply, StopChecked)
    return reply.obstacle


def replicas_without_controller(cluster: SimCluster) -> tuple[int, ...]:
    assignments = (partition.replicas for _, _, partition in cluster.brokers()[0].image.partitions())
    return next(replicas for replicas in assignments if controller_id(cluster) not in replicas)


async def duration_s(*stops: asyncio.Task[None]) -> float:
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    await asyncio.gather(*stops)
    return loop.time() - began_s


@pytest.mark.parametrize("seed", seeds(20))
def test_nodes_that_are_told_to_stop_at_once_restart_in_turn(seed: int) -> None:
    """One node stays, and is the controller in some histories. A controller that stops is replaced meanwhile."""

    async def story(cluster: SimCluster) -> None:
        async def restart(node_id: int) -> None:
            await asyncio.sleep(cluster.rng.random() * 0.1)
            await cluster.node(node_id).leave(HOUR_S)
            await asyncio.sleep(cluster.rng.random() * 10)
            cluster.node(node_id).start()

        restarts = asyncio.gather(*map(restart, cluster.rng.sample(cluster.ids, 2)))

        def is_done() -> bool:
            assert smallest_isr(cluster) >= 2
            assert sum(node.alive for node in cluster.nodes) >= 2
            return restarts.done()

        await until(is_done, LIMIT_S, "both restarts")

    run(story, seed)


@pytest.mark.parametrize("seed", seeds(10))
def test_a_node_keeps_waiting_when_the_controller_fails(seed: int) -> None:
    async def story(cluster: SimCluster) -> None:
        controller = controller_id(cluster)
        assert controller is not None
        down, waiting, _ = replicas_without_controller(cluster)
        await cluster.kill(down)
        await asyncio.sleep(2)
        stop = signal(cluster, waiting)
        await asyncio.sleep(2)
        assert "would fall below min.insync.replicas" in await obstacle(cluster, waiting)
        await cluster.kill(controller)
        await asyncio.sleep(20)
        assert controller_id(cluster) not in (None, controller)
        assert cluster.node(waiting).serves
        assert not stop.done()
        await cluster.start(down, controller)
        assert await duration_s(stop) < LIMIT_S

    run(story, seed, nodes=5)


@pytest.mark.parametrize("seed", seeds(10))
def test_a_cluster_that_stops_as_a_whole_does_not_wait(seed: int) -> None:
    async def story(cluster: SimCluster) -> None:
        stops = []
        for node_id in cluster.rng.sample(cluster.ids, 3):
            await asyncio.sleep(cluster.rng.choice((0, 0, 0.05, 3)))
            stops.append(signal(cluster, node_id))
        assert await duration_s(*stops) < 4.5

    run(story, seed)


def test_the_quorum_keeps_its_majority_until_the_time_limit() -> None:
    async def story(cluster: SimCluster) -> None:
        assert await obstacle(cluster, 2) == ""
        await cluster.kill(3)
        await asyncio.sleep(3)
        assert "lose its majority: it lacks node 3" in await obstacle(cluster, 2)
        assert 30 <= await duration_s(signal(cluster, 2, 30)) < 45
        await asyncio.sleep(10)
        assert await duration_s(signal(cluster, 1)) < 1

    run(story, min_isr=1)


def test_a_partition_that_needs_all_its_replicas_is_no_obstacle() -> None:
    async def story(cluster: SimCluster) -> None:
        assert await duration_s(signal(cluster, 2)) < 5

    run(story, min_isr=3)


def test_a_start_is_complete_when_the_node_is_in_sync_and_stays_so() -> None:
    async def story(cluster: SimCluster) -> None:
        leader, follower, _ = replicas_without_controller(cluster)
        await cluster.kill(follower)
        await until(lambda: smallest_isr(cluster) == 2, LIMIT_S, "a smaller ISR")
        cluster.cut(follower, leader)
        cluster.node(follower).start()
        await until(lambda: cluster.node(follower).serves, LIMIT_S, "the follower to serve")
        broker = cluster.node(follower).broker
        broker.readiness.opened()
        await asyncio.sleep(5)
        assert broker.readiness.reason == ""
        assert "not in sync yet" in broker.readiness.startup_reason()
        cluster.heal_all()
        await until(lambda: smallest_isr(cluster) == 3, LIMIT_S, "full ISRs")

        # A replica that is being added does not count.
        topic = broker.image.topics_by_name[TOPIC]
        number, old = next((number, old) for number, old in topic.partitions.items() if follower not in old.replicas)
        move = Reassignment(topic=TOPIC, partition=number, replicas=(*old.replicas, follower))
        await broker.admin.change(ANYBODY, AlterPartitionReassignments(reassignments=(move,)), 10.0)
        assert follower in broker.image.topics_by_name[TOPIC].partitions[number].adding
        assert broker.readiness.startup_reason() == ""
        broker.readiness.stopping()
        assert broker.readiness.startup_reason() == ""

    run(story, nodes=5)


@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("failing", [1, 2, 3])
def test_a_node_that_has_just_failed_is_not_counted_on(fault: str, failing: int) -> None:
    async def story(cluster: SimCluster) -> None:
        if fault == "kill":
            await cluster.node(failing).cut_power()
        else:
            cluster.pause(failing)
        stop = signal(cluster, failing % 3 + 1)
        await asyncio.sleep(30)
        assert not stop.done()
        stop.cancel()

    run(story)
