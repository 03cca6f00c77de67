"""One voter list yields one cluster, in any start order; a node that loses its directory rejoins."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL
from ottla.kraft import recovery
from ottla.kraft.metadata.recovery import LEADER_EPOCHS
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.raft.ready import LeadershipFact, Role
from ottla.kraft.store import RaftStore
from ottla.simulator.cluster import SimCluster, SimNode, until
from ottla.simulator.loop import simulate
from tests.simulation import one_partition
from tests.simulation.brokers import TOPIC, create_topic, equal_logs, sdk_load, until_in_sync
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

Work = Callable[[SimCluster], Awaitable[None]]

MENDED_S = 10.0
QUIET_S = 30.0


def _run(work: Work, seed: int = 1, nodes: int = 3) -> None:
    async def running() -> None:
        cluster = SimCluster(seed, nodes)
        await work(cluster)
        for node in cluster.nodes:
            node.check_outcome()
        await cluster.stop()

    simulate(running())


def _clusters(cluster: SimCluster) -> set[str]:
    """The clusters that living nodes belong to."""
    return {broker.incarnation.cluster_id for broker in cluster.brokers()} - {""}


def _broker(node: SimNode) -> Broker:
    assert node.broker is not None
    return node.broker


def _serves(node: SimNode) -> bool:
    return node.broker is not None and node.broker.lease.unfenced.is_set()


async def _one_cluster_only(cluster: SimCluster) -> None:
    """Check continuously that at most one cluster is ever formed."""
    seen: set[str] = set()
    while True:
        seen |= _clusters(cluster)
        assert len(seen) <= 1, f"clusters {seen} came out of one list"
        await asyncio.sleep(0.003)


@pytest.mark.parametrize("seed", seeds(40))
def test_any_order_of_starts_and_crashes_makes_one_cluster(seed: int) -> None:
    """This also holds if nodes lose power during the founding, or are partitioned for a while."""

    async def work(cluster: SimCluster) -> None:
        rng = cluster.stream("starts")
        async with asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(_one_cluster_only(cluster))
            for _ in range(rng.randint(3, 14)):
                node = rng.choice(cluster.nodes)
                if rng.random() < 0.25:
                    other = rng.choice(cluster.nodes)
                    cluster.cut(node.node_id, other.node_id)
                elif rng.random() < 0.3:
                    cluster.heal_all()
                elif not node.alive:
                    node.start()
                elif rng.random() < 0.4:
                    await node.cut_power()
                await asyncio.sleep(rng.choice((0.0, 0.02, 0.2, 1.0)))
            cluster.heal_all()
            cluster.start_all()
            await until(cluster.is_whole, 40, "one cluster")
            await asyncio.sleep(1)
            watching.cancel()

    _run(work, seed, nodes=3 if seed % 4 else 5)


@pytest.mark.parametrize("seed", seeds(6))
def test_one_node_grows_to_three_by_an_edit_of_the_list(seed: int) -> None:
    """The old node keeps running with its old voter list, and is restarted with the new one later."""

    async def work(cluster: SimCluster) -> None:
        old, *new = cluster.nodes
        old.voters = (1,)
        old.start()
        await until(lambda: _serves(old), 10, "a cluster of one")
        founded = _clusters(cluster)
        for node in new:
            node.start()
        await until(cluster.is_whole, 20, "three voters")
        await old.leave()
        old.voters = (1, 2, 3)
        old.start()
        await until(cluster.is_whole, 20, "three voters again")
        assert _clusters(cluster) == founded

    _run(work, seed)


@pytest.mark.parametrize("seed", seeds(10))
def test_two_more_nodes_do_not_interrupt_a_producer(seed: int) -> None:
    """The procedure of docs/operations/runbook.md. No record is refused, and none waits for an election."""

    async def work(cluster: SimCluster) -> None:
        old = cluster.nodes[:3]
        for node in old:
            node.voters = (1, 2, 3)
            node.start()
        await until(lambda: all(_serves(node) for node in old), 20, "a cluster of three")
        topic = NewTopic(name=TOPIC, partitions=1, replication_factor=3)
        await _broker(old[0]).admin.change(ANYBODY, CreateTopics(topics=(topic,)), MENDED_S)
        leader = await one_partition.leading(cluster)
        await one_partition.produce(leader, ACKS_ALL, MENDED_S)
        # The leader's sync and the followers' can each wait for one that is running.
        limit_s = 4 * cluster.sync_seconds[1] + 0.1
        cluster.start_all()
        async with asyncio.timeout(QUIET_S):
            while not (cluster.is_whole() and all(_serves(node) for node in cluster.nodes)):
                await one_partition.produce(leader, ACKS_ALL, limit_s)

    _run(work, seed, nodes=5)


@pytest.mark.parametrize("lost", [(1, 2), (1, 3), (2, 3)])
def test_a_majority_without_folders_waits_for_the_survivor(lost: tuple[int, ...]) -> None:
    """No second cluster is formed, and the survivor neither exits nor is rejected."""

    async def work(cluster: SimCluster) -> None:
        await cluster.found()
        await cluster.wait_until_serving(cluster.ids)
        founded = _clusters(cluster)
        (survivor,) = {1, 2, 3} - set(lost)
        await cluster.node(survivor).kill()
        for node_id in lost:
            await cluster.node(node_id).lose_folder()
            cluster.node(node_id).start()
        await asyncio.sleep(QUIET_S)
        assert _clusters(cluster) == set()
        for node_id in lost:
            waits_for = _broker(cluster.node(node_id)).controller_location.waits_for
            assert f"is waiting for node {survivor}" in waits_for
        cluster.node(survivor).start()
        await asyncio.sleep(QUIET_S)
        assert _clusters(cluster) == founded
        for broker in cluster.brokers():
            told = broker.controller_location.why_missing
            assert f"stop node {survivor} and recover from its metadata" in told, "the way out"

    _run(work)


@pytest.mark.parametrize(("seed", "lost"), [(1, 1), (2, 2), (3, 3), (4, 1)])
def test_a_voter_that_lost_its_folder_is_replaced_in_three_changes(seed: int, lost: int) -> None:
    """KIP-853: the voter is removed, added again, and given a vote. No acknowledged record is lost."""

    async def work(cluster: SimCluster) -> None:
        load, stop = sdk_load(cluster), asyncio.Event()
        await cluster.found()
        await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
        changes: list[tuple[int, ...]] = []

        async def watch() -> None:
            while not stop.is_set():
                for broker in cluster.brokers():
                    if broker.driver.node.role is Role.LEADER:
                        voters = tuple(sorted(broker.driver.node.membership.voters))
                        if not changes or changes[-1] != voters:
                            changes.append(voters)
                await asyncio.sleep(0.002)

        async with load.running(), asyncio.TaskGroup() as tasks:
            tasks.create_task(watch())
            await asyncio.sleep(0.5)
            await cluster.node(lost).lose_folder()
            cluster.node(lost).start()
            await until(cluster.is_whole, MENDED_S, "a new vote for the lost folder")
            await until_in_sync(cluster, 1)
            stop.set()
        rest = tuple(sorted({1, 2, 3} - {lost}))
        assert changes == [(1, 2, 3), rest, (1, 2, 3)]
        await load.check()
        await equal_logs(cluster, 1)

    _run(work, seed)


def test_two_clusters_that_list_each_other_as_voters_stay_separate() -> None:
    async def work(cluster: SimCluster) -> None:
        for node in cluster.nodes:
            node.voters = (node.node_id,)
            node.start()
        await until(lambda: all(map(_serves, cluster.nodes)), 10, "two clusters of one")
        founded = _clusters(cluster)
        assert len(founded) == 2
        for node in cluster.nodes:
            await node.leave()
            node.voters = (1, 2)
        cluster.start_all()
        await until(lambda: all(map(_serves, cluster.nodes)), 10, "both serve again")
        await asyncio.sleep(QUIET_S)
        assert _clusters(cluster) == founded
        assert all(map(_serves, cluster.nodes))
        assert _broker(cluster.node(1)).foreign_voters.clusters == {2: _broker(cluster.node(2)).incarnation.cluster_id}

    _run(work, nodes=2)


@pytest.mark.parametrize("moved", [(3,), (1,), (1, 2, 3)])
def test_nodes_that_come_back_at_another_address_are_let_in(moved: tuple[int, ...]) -> None:
    """Only the moved nodes' own settings have their new addresses, even if all nodes have moved."""

    async def work(cluster: SimCluster) -> None:
        await cluster.found()
        for node_id in moved:
            await cluster.node(node_id).kill()
        for node_id in moved:
            cluster.node(node_id).address = f"moved{node_id}:9999"
        cluster.start_all()

        def known() -> bool:
            wanted = {node.node_id: node.address for node in cluster.nodes}
            return cluster.is_whole() and all(
                {each.node_id: each.address for each in broker.driver.node.membership.members} == wanted
                and broker.driver.node.leader_id is not None
                for broker in cluster.brokers()
            )

        await until(known, 20, "members at their new addresses")
        await until(lambda: all(map(_serves, cluster.nodes)), 10, "brokers that serve")

    _run(work)


@pytest.mark.parametrize("seed", seeds(30))
def test_moved_nodes_find_each_other_in_any_start_order(seed: int) -> None:
    """A node received the leader's messages, could not reply to them, and never rejoined."""

    async def work(cluster: SimCluster) -> None:
        rng = cluster.stream("moves")
        await cluster.found()
        moved = rng.sample(cluster.nodes, rng.choice((2, 3, 3)))
        restarted = moved if rng.random() < 0.5 else rng.sample(cluster.nodes, 3)
        for node in restarted:
            await node.kill()
        for node in moved:
            node.address = f"moved{node.node_id}:9999"
        for node in restarted:
            node.start()
            await asyncio.sleep(rng.choice((0, 0.05, 0.3, 1.0, 3.0)) * rng.random())
        await until(lambda: len(cluster.brokers()) == 3, 10, "open data directories")
        roles: list[LeadershipFact] = []
        for broker in cluster.brokers():
            broker.driver.on_leadership.add(roles.append)
        await until(lambda: cluster.is_whole() and all(map(_serves, cluster.nodes)), 20, "a whole cluster")
        await asyncio.sleep(QUIET_S)
        assert len(roles) < 30, "each is a line in a log"
        known = {each.node_id: each.address for each in _broker(cluster.nodes[0]).driver.node.membership.members}
        assert known == {node.node_id: node.address for node in cluster.nodes}

    _run(work, seed)


def test_a_node_may_connect_again_while_its_new_address_is_checked() -> None:
    """Reduced from seed 1983 of `soak`, in which the node that checked the address crashed."""

    async def work(cluster: SimCluster) -> None:
        await cluster.found()
        joiner, moved = _broker(cluster.node(1)).joiner, cluster.node(3)
        await moved.kill()
        for delay_ms in range(1, 20):
            await asyncio.sleep(2)
            joiner.dialled_from(3, cluster.node(2).address)
            await asyncio.sleep(delay_ms / 10_000)
            joiner.dialled_from(3, moved.address)
        assert cluster.node(1).alive

    _run(work)


def test_the_error_for_a_duplicate_node_id_names_its_owner() -> None:

    async def work(cluster: SimCluster) -> None:
        await cluster.found()
        second = SimNode(cluster, 3)
        second.address = "elsewhere:9190"
        second.lives = 1
        second.start()
        await until(
            lambda: second.broker is not None and "is taken" in second.broker.controller_location.waits_for,
            10,
            "the word",
        )
        assert "node 3 runs at node3:9190" in _broker(second).controller_location.waits_for
        assert "is taken" in _broker(second).controller_location.why_missing
        assert cluster.is_whole()
        await second.kill()

    _run(work)


def test_different_voter_lists_form_no_cluster_and_are_both_reported() -> None:
    async def work(cluster: SimCluster) -> None:
        cluster.node(2).voters = (1, 2)
        cluster.start_all()
        await asyncio.sleep(QUIET_S)
        assert _clusters(cluster) == set()
        told = _broker(cluster.node(1)).controller_location.waits_for
        assert "node 1 has the voters 1, 2, 3" in told
        assert "node 2 has 1, 2" in told
        await cluster.node(2).leave()
        cluster.node(2).voters = (1, 2, 3)
        cluster.start_all()
        await until(cluster.is_whole, 20, "one cluster")

    _run(work)


@pytest.mark.parametrize("others_live", [True, False])
def test_a_survivor_goes_on_without_its_majority_and_the_others_join_it(others_live: bool) -> None:
    """This also holds if the abandoned voters come back and could form a majority of their own."""

    async def work(cluster: SimCluster) -> None:
        load = sdk_load(cluster)
        await cluster.found()
        await create_topic(cluster, cluster.stream("admin"), 1, min_isr=1)
        async with load.running():
            await asyncio.sleep(1)
        founded = _clusters(cluster)
        survivor = cluster.node(3)
        epochs = _broker(survivor).image.partition(TOPIC, 0)
        assert epochs is not None
        for node in cluster.nodes:
            await node.kill()
        store = await RaftStore.open(survivor.disk)
        known = await recovery.continue_as_only_voter(store, 3, survivor.address, cluster.stream("recovery"))
        await store.close()
        assert known.membership.voters == {1, 2, 3}
        survivor.start()
        await until(lambda: _serves(survivor), 10, "the survivor alone")
        for node_id in (1, 2):
            if not others_live:
                await cluster.node(node_id).lose_folder()
            cluster.node(node_id).start()
        if others_live:
            for node in cluster.nodes[:2]:
                await until(lambda: not node.alive, 10, "the end of who was left behind")  # noqa: B023
                assert "was recovered without this node" in node.take_outcome()
            cluster.start_all()
        await until(cluster.is_whole, 20, "three voters again")
        assert _clusters(cluster) == founded
        found = _broker(survivor).image.partition(TOPIC, 0)
        assert found.leader_epoch >= epochs.leader_epoch + LEADER_EPOCHS
        await load.check()
        await equal_logs(cluster, 1)

    _run(work)


@pytest.mark.parametrize(("is_new", "expected"), [(True, "3"), (False, None)])
def test_formation_defaults_change_only_a_new_cluster(is_new: bool, expected: str | None) -> None:
    async def work(cluster: SimCluster) -> None:
        if not is_new:
            await cluster.found()
            for node in cluster.nodes:
                await node.kill()
        cluster.settings["formation_defaults"] = {"default.replication.factor": "3"}
        await cluster.found()
        await until(lambda: all(_serves(node) for node in cluster.nodes), MENDED_S, "three brokers")
        factors = [broker.image.cluster_config.get("default.replication.factor") for broker in cluster.brokers()]
        assert factors == 3 * [expected]

    _run(work)
