"""While some links are cut, other nodes relay Raft messages and requests to the controller."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from itertools import combinations

import pytest

from ottla.client.cluster_check import check_cluster
from ottla.cluster.peers.routes import Route
from ottla.simulator.cluster import until
from tests.simulation.brokers import controller_id
from tests.simulation.replicated_topic import ReplicatedTopic
from tests.simulation.test_degraded_brokers import RECOVERY_S, Cluster, running

pytestmark = pytest.mark.virtual_time

CI = pytest.mark.level("ci")
Links = Iterable[tuple[int, int]]
CHAIN = [(one, other) for one, other in combinations(range(5), 2) if other > one + 1]


def routes(cluster: Cluster | ReplicatedTopic) -> set[Route]:
    return {route for broker in cluster.brokers() for route in map(broker.router.find_route, cluster.ids) if route}


@asynccontextmanager
async def partitioned(nodes: int, replicas: Iterable[int], cuts: Links) -> AsyncIterator[tuple[Cluster, list[int]]]:
    """Yield a cluster and its ids, the controller's first. `replicas` and `cuts` have positions in that list."""
    async with running(nodes) as cluster:
        ids = cluster.roles()
        await cluster.create([ids[position] for position in replicas])
        for one, other in cuts:
            cluster.cut(ids[one], ids[other])
            cluster.cut(ids[other], ids[one])
        yield cluster, ids


@pytest.mark.parametrize("cuts", [[(0, 3), (0, 4)], pytest.param(CHAIN, marks=CI)])
async def test_two_connected_replicas_take_writes_and_the_check_names_the_broken_links(cuts: Links) -> None:
    async with partitioned(5, (0, 3, 4), cuts) as (cluster, ids):
        assert await cluster.seconds_until_fast(12) <= RECOVERY_S
        problems = (await check_cluster(cluster.bootstrap)).problems
        assert {problem for problem in problems if problem.startswith("node")} == {
            "node {} is degraded: its link to node {} is broken".format(*sorted((ids[one], ids[other])))
            for one, other in cuts
        }
        controller = controller_id(cluster)
        cluster.heal_all()
        assert await cluster.seconds_until_fast(4, 0.25) == 0
        assert (controller_id(cluster), routes(cluster)) == (controller, set())


async def test_a_healthy_cluster_relays_nothing() -> None:
    async with partitioned(5, (0, 3, 4), []) as (cluster, _):
        offset = cluster.image.offset
        for _ in range(50):
            await asyncio.sleep(0.1)
            assert not routes(cluster)
        assert (cluster.image.offset, cluster.degradations()) == (offset, set())


async def test_a_leader_that_loses_its_link_to_the_controller_is_replaced_when_its_lease_ends() -> None:
    async with partitioned(3, (1, 2, 0), [(0, 1)]) as (cluster, ids):
        assert await cluster.seconds_until_fast(7, 0.5) <= 2.0
        assert not cluster.image.brokers[ids[1]].fenced


@pytest.mark.parametrize("victim", [0, pytest.param(1, marks=CI)])
async def test_a_node_behind_a_relay_is_fenced_at_once_when_it_dies_and_can_return(victim: int) -> None:
    async with partitioned(3, (1, 2, 0), [(0, 1)]) as (cluster, ids):
        await until(cluster.degradations, RECOVERY_S, "the broken link")
        await cluster.kill(ids[victim])
        await until(lambda: cluster.image.brokers[ids[victim]].fenced, 0.1, "the failover")
        cluster.node(ids[victim]).start()
        await until(lambda: not cluster.image.brokers[ids[victim]].fenced, RECOVERY_S, "its return")


@CI
async def test_a_node_that_returns_from_a_pause_has_no_broken_links() -> None:
    async with partitioned(3, (1, 2, 0), []) as (cluster, ids):
        cluster.pause(ids[1])
        await until(lambda: cluster.partition().leader == ids[2], 1.4, "the failover")
        await asyncio.sleep(6.0)
        cluster.resume(ids[1])
        await asyncio.sleep(4.0)
        assert (len(cluster.partition().isr), cluster.degradations(), routes(cluster)) == (3, set(), set())
