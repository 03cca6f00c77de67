"""A replica sets aside the records that it truncates, if they may have been acknowledged (docs/design/consensus.md)."""

import asyncio
import copy

import pytest

from ottla.kraft.metadata.requests import ElectLeaders
from ottla.simulator.cluster import until
from tests.simulation.lost_metadata.operator import LIMIT_S, LostMetadata, run_with_cluster, serves, stray
from tests.support.seeds import seeds

ONE_IS_ENOUGH = {"min.insync.replicas": "1"}
OLD = ["orders/0", "orders/1", "orders/2"]
NEW = [f"new/{number}" for number in range(5)]


async def _elect_uncleanly(lab: LostMetadata) -> None:
    """Let node 2 lead without the new records, which only node 1 has. Node 1 stays down."""
    await lab.make("orders", 1, 2, configs=ONE_IS_ENOUGH)
    await lab.stop(2)
    await lab.send("orders", *NEW)
    await lab.stop(1, power_loss=True)
    await lab.join(2)
    await lab.call(ElectLeaders(unclean=True), lambda: lab.leader("orders") == 2)


@pytest.mark.parametrize("seed", seeds(4))
def test_records_that_the_recovered_node_lacks_are_set_aside(seed: int) -> None:
    """Node 3 crashed first, so its metadata still counts it as in sync. No high watermark was stored since."""

    async def work(lab: LostMetadata) -> None:
        await lab.make("orders", 1, 2, 3, configs=ONE_IS_ENOUGH)
        await lab.stop(3)
        await lab.send("orders", *NEW)
        await lab.stop(1, 2, power_loss=seed % 2 > 0)
        await lab.recover(3)
        await lab.send("orders", "after")
        await lab.join(1, 2)
        await lab.in_sync("orders")
        for node in lab.cluster.nodes:
            assert lab.values(node, "orders") == [*OLD, "after"]
            assert await stray(node) == ({} if node.node_id == 3 else {"orders": NEW})

    run_with_cluster(work, seed)


@pytest.mark.parametrize("seed", seeds(12))
def test_an_unclean_election_sets_records_aside_although_the_power_fails_during_the_copy(seed: int) -> None:
    async def work(lab: LostMetadata) -> None:
        await _elect_uncleanly(lab)
        node = lab.cluster.node(1)
        node.start()
        async with asyncio.timeout(LIMIT_S):
            while not any(name.endswith(("-delete", "-stray")) for name in node.disk.list("")):  # noqa: ASYNC110
                await asyncio.sleep(0.0002)
        await asyncio.sleep(seed % 12 * 0.002)
        await lab.stop(1, power_loss=True)
        await lab.join(1)
        await lab.in_sync("orders")
        assert lab.values(node, "orders") == OLD
        assert await stray(node) == {"orders": NEW}

    run_with_cluster(work, seed)


def test_a_replica_without_space_for_the_copy_keeps_its_records_until_there_is_space() -> None:
    async def work(lab: LostMetadata) -> None:
        await _elect_uncleanly(lab)
        node = lab.cluster.node(1)
        capacity, node.disk.capacity = node.disk.capacity, 1 << 20
        await lab.join(1)
        await asyncio.sleep(5)
        assert (lab.values(node, "orders"), await stray(node)) == ([*OLD, *NEW], {})
        node.disk.capacity = capacity
        await lab.in_sync("orders")
        assert (lab.values(node, "orders"), await stray(node)) == (OLD, {"orders": NEW})

    run_with_cluster(work)


@pytest.mark.parametrize("recovered_before", [False, True])
def test_an_ordinary_failover_leaves_no_stray_log(recovered_before: bool) -> None:
    async def work(lab: LostMetadata) -> None:
        await lab.make("orders", 1, 2, 3)
        if recovered_before:
            await lab.stop(1, 2, 3)
            await lab.recover(1)
            await lab.join(2, 3)
        await lab.in_sync("orders")
        leader = lab.cluster.node(lab.leader("orders"))
        others = [node.node_id for node in lab.cluster.nodes if node is not leader]
        await lab.stop(*others)
        lab.append(leader, "orders", "unacknowledged")
        assert lab.values(leader, "orders") == [*OLD, "unacknowledged"]
        await lab.stop(leader.node_id)
        for node_id in others:
            lab.cluster.node(node_id).start()
        await lab.send("orders", "after")
        await lab.join(leader.node_id)
        await lab.in_sync("orders")
        assert lab.values(leader, "orders") == [*OLD, "after"]
        assert [await stray(node) for node in lab.cluster.nodes] == [{}, {}, {}]

    run_with_cluster(work)


def test_a_node_that_was_restored_from_an_older_copy_does_not_lead() -> None:
    """Node 1 is the last in-sync replica. Without the check it would lead, and node 2 would truncate silently."""

    async def work(lab: LostMetadata) -> None:
        restored, intact, _ = lab.cluster.nodes
        await lab.make("orders", 1, 2, configs=ONE_IS_ENOUGH)
        await lab.stop(1)
        older = copy.deepcopy(restored.disk)
        await lab.join(1)
        await lab.in_sync("orders")
        await lab.send("orders", *NEW)
        await lab.stop(2)
        await until(lambda: lab.partition("orders").isr == (1,), LIMIT_S, "an ISR without node 2")
        await lab.stop(1)
        restored.disk = older
        await lab.join(2, 1)
        await asyncio.sleep(5)
        assert lab.leader("orders") == -1
        assert lab.values(intact, "orders") == [*OLD, *NEW]
        await lab.call(ElectLeaders(unclean=True), lambda: lab.leader("orders") >= 0)
        await lab.in_sync("orders")
        assert lab.values(intact, "orders") + (await stray(intact)).get("orders", []) == [*OLD, *NEW]

    run_with_cluster(work)


def test_records_are_set_aside_when_the_only_voter_was_restored_from_an_older_copy() -> None:
    """The restored metadata shows no loss. Node 2 notices it, and is restarted before it has met the leader."""

    async def work(lab: LostMetadata) -> None:
        voter, intact, _ = lab.cluster.nodes
        await lab.make("orders", 1, 2, configs=ONE_IS_ENOUGH)
        await lab.stop(2)
        await until(lambda: lab.partition("orders").isr == (1,), LIMIT_S, "an ISR without node 2")
        await lab.stop(1)
        older = copy.deepcopy(voter.disk)
        await lab.join(1, 2)
        await lab.in_sync("orders")
        await lab.send("orders", *NEW)
        await lab.stop(1, 2, 3)
        voter.disk = older
        voter.start()
        await until(lambda: serves(voter), LIMIT_S, "the voter")
        capacity, intact.disk.capacity = intact.disk.capacity, 1 << 20
        await lab.join_again(2)
        await asyncio.sleep(1)
        await lab.stop(2)
        intact.disk.capacity = capacity
        await lab.join(2)
        await lab.in_sync("orders")
        assert (lab.values(intact, "orders"), await stray(intact)) == (OLD, {"orders": NEW})

    run_with_cluster(work, voters=(1,))
