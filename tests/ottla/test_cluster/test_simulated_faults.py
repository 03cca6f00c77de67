"""The faults of a test cluster happen to simulated clusters as they do to embedded ones, in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from ottla.simulator.cluster import SimCluster
from ottla.simulator.loop import simulate
from ottla.test_cluster.faults import Cut, Fault, FullDisk, Isolate, Kill, Pause, PowerCut, Slow, in_sync
from tests.simulation.brokers import leader_id
from tests.simulation.one_partition import start

REPLACED = {"Kill": Kill, "Isolate": Isolate, "Pause": Pause}
FAULTS: dict[str, Callable[[SimCluster, int], Fault]] = {
    **REPLACED,
    "PowerCut": PowerCut,
    "Cut": lambda cluster, victim: Cut(cluster, victim, victim % 3 + 1),
    "Slow": lambda cluster, victim: Slow(cluster, victim, 0.05),
    "FullDisk": FullDisk,
}


def with_leader(work: Callable[[SimCluster, int], Awaitable[None]]) -> None:
    """Start a cluster that is in sync, and call `work` with it and the id of its partition's leader."""

    async def run() -> None:
        cluster = await start(1)
        await in_sync(cluster, cluster.ids)
        leader = leader_id(cluster)
        assert leader is not None
        await work(cluster, leader)
        await cluster.stop()

    simulate(run())


@pytest.mark.level("ci")
@pytest.mark.parametrize("name", FAULTS)
def test_a_cluster_is_whole_when_a_fault_has_ended(name: str) -> None:
    async def inject_faults(cluster: SimCluster, leader: int) -> None:
        fault = FAULTS[name](cluster, leader)
        await fault.inject()
        await asyncio.sleep(3)
        await fault.end()
        assert cluster.without_faults == set(cluster.ids)
        ((_, partition),) = (await cluster.state()).partitions.items()
        assert set(partition.isr) == set(cluster.ids)

    with_leader(inject_faults)


@pytest.mark.parametrize("cut_s", [3.6, 4.0, 4.4, 4.8])
def test_no_link_is_found_broken_after_its_cut_has_ended(cut_s: float) -> None:
    """The controller judges pings that were sent during the cut."""

    async def inject_faults(cluster: SimCluster, _: int) -> None:
        await asyncio.sleep(2)
        cut = Cut(cluster, *set(cluster.ids) - {(await cluster.state()).controller})
        await cut.inject()
        await asyncio.sleep(cut_s)
        await cut.end()
        for _step in range(30):
            assert not any(broker.lease.health.degradations for broker in cluster.brokers())
            await asyncio.sleep(0.1)

    with_leader(inject_faults)


@pytest.mark.parametrize("name", REPLACED)
def test_others_lead_when_a_fault_of_the_leader_has_begun(name: str) -> None:
    async def inject_faults(cluster: SimCluster, leader: int) -> None:
        await REPLACED[name](cluster, leader).inject()
        assert leader_id(cluster) not in (leader, None)

    with_leader(inject_faults)


def test_two_cuts_of_one_way_are_healed_one_by_one() -> None:
    async def inject_faults(cluster: SimCluster, leader: int) -> None:
        isolated, cut = Isolate(cluster, leader), Cut(cluster, leader, leader % 3 + 1)
        await cut.inject()
        await isolated.inject()
        await isolated.end()
        assert leader not in cluster.without_faults
        await cut.end()
        assert leader in cluster.without_faults

    with_leader(inject_faults)


def test_a_simulation_that_fails_during_a_pause_reports_its_own_error() -> None:
    async def inject_faults(cluster: SimCluster, leader: int) -> None:
        await Pause(cluster, leader).inject()
        raise LookupError

    with pytest.raises(LookupError):
        with_leader(inject_faults)
