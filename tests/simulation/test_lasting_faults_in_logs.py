"""A warning needs action: a fault that lasts does not flood the nodes' logs, and a short stall is not a warning."""

import asyncio
import logging
from collections import Counter
from contextlib import suppress

import pytest
import structlog

from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL
from ottla.errors import OttlaError
from ottla.simulator.cluster import SimCluster
from ottla.simulator.loop import SimLoop, simulate
from tests.simulation.brokers import leader_id
from tests.simulation.one_partition import produce, start

SECONDS = 30


async def fill_disk_of_leader(cluster: SimCluster, leader: int) -> None:
    cluster.node(leader).disk.capacity = cluster.node(leader).disk.used_bytes()


async def fill_all_disks(cluster: SimCluster, _: int) -> None:
    for node in cluster.nodes:
        node.disk.capacity = node.disk.used_bytes()


async def kill_leader(cluster: SimCluster, leader: int) -> None:
    await cluster.kill(leader)


async def kill_majority(cluster: SimCluster, leader: int) -> None:
    await cluster.kill(*(each for each in cluster.ids if each != leader))


async def isolate_leader(cluster: SimCluster, leader: int) -> None:
    for other in set(cluster.ids) - {leader}:
        cluster.cut(leader, other)
        cluster.cut(other, leader)


FAULTS = {
    each.__name__: each for each in (fill_disk_of_leader, fill_all_disks, kill_leader, kill_majority, isolate_leader)
}


async def keep_producing(cluster: SimCluster, seconds: int) -> None:
    async def attempt(broker: Broker) -> None:
        with suppress(OttlaError):
            await produce(broker, ACKS_ALL, 0.5)

    for _ in range(seconds):
        await asyncio.gather(asyncio.sleep(1), *map(attempt, cluster.brokers()))


@pytest.mark.level("ci")
@pytest.mark.parametrize("fault", FAULTS)
def test_a_lasting_fault_is_not_logged_again_and_again(fault: str) -> None:
    async def run() -> tuple[Counter[str], Counter[str]]:
        # Housekeeping must run in both halves.
        cluster = await start(0, log_retention_check_interval_ms=5000)
        await keep_producing(cluster, 1)
        await FAULTS[fault](cluster, leader_id(cluster) or 0)
        halves = []
        for _ in range(2):
            with structlog.testing.capture_logs() as lines:
                await keep_producing(cluster, SECONDS // 2)
            halves.append(Counter(each["event"] for each in lines))
        await cluster.stop()
        return halves[0], halves[1]

    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    first, second = simulate(run())
    assert first, "the fault was not reported"
    assert not second


@pytest.mark.parametrize(("stall_s", "warns"), [(0.1, False), (1.0, True)])
def test_only_a_stall_that_endangers_leases_is_a_warning(stall_s: float, warns: bool) -> None:
    async def run() -> list[str]:
        cluster, loop = await start(0), asyncio.get_running_loop()
        assert isinstance(loop, SimLoop)
        with structlog.testing.capture_logs() as lines:
            for _ in range(20):
                loop.hold_up(stall_s)
                await asyncio.sleep(0.13)
        await cluster.stop()
        return [each["event"] for each in lines]

    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    assert any("could not run" in each for each in simulate(run())) is warns
