"""A voter that was removed from the quorum while down returns with its old data as a learner, then votes."""

import asyncio

import pytest

from ottla.cluster.membership.admission import JoinQuorum
from ottla.cluster.node.broker import Broker
from ottla.errors import OttlaError
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.invariants.watch import InvariantWatch
from ottla.simulator.loop import simulate
from tests.simulation.brokers import TOPIC, create_topic, equal_logs, leader_id, sdk_load, until_in_sync
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

SEEDS = seeds(6)
# Enough changes that the absent node needs a snapshot to catch up (RaftConfig.trailing_entries).
CHANGES = 1100


async def _at_leader(cluster: SimCluster) -> Broker:
    def active() -> list[Broker]:
        return [broker for broker in cluster.brokers() if broker.controller.active]

    await until(active, 10, "an active controller")
    return max(active(), key=lambda broker: broker.driver.node.term)


def _voters(broker: Broker) -> set[int]:
    return set(broker.driver.node.membership.voters)


async def _removed(cluster: SimCluster, node_id: int) -> Broker:
    """Cut the node's power and remove it from the quorum. Returns the quorum's leader afterwards."""
    await cluster.node(node_id).cut_power()
    while True:
        broker = await _at_leader(cluster)
        try:
            await broker.quorum.remove(node_id)
        except OttlaError:
            await asyncio.sleep(0.05)
            continue
        return await _at_leader(cluster)


async def _change_much(broker: Broker) -> None:
    resource = ConfigResource(ResourceType.TOPIC, TOPIC)
    for number in range(CHANGES):
        change = ConfigChange(resource=resource, set={"max.message.bytes": str(100_000 + number)})
        await broker.admin.change(ANYBODY, AlterConfigs(changes=(change,)), 5.0)


async def _come_back(seed: int, *, leader_goes: bool, behind_a_snapshot: bool) -> None:
    cluster = SimCluster(seed, 3, metadata_log_max_record_bytes_between_snapshots=1024)
    load, invariants = sdk_load(cluster), InvariantWatch(cluster, ())
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    async with load.running(), asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(invariants.run())
        await until(lambda: leader_id(cluster) is not None, 10, "a leader of the partition")
        leads = (await _at_leader(cluster)).node_id
        gone = leads if leader_goes else leads % 3 + 1
        leaving = cluster.node(gone).broker
        assert leaving is not None
        known = leaving.driver.node.last_index
        leader = await _removed(cluster, gone)
        if behind_a_snapshot:
            await _change_much(leader)
            assert leader.driver.node.first_index > known + 1
        term = leader.driver.node.term

        cluster.node(gone).start()
        await until(lambda: gone in leader.driver.node.membership.learners, 20, "back, as a learner")
        await leader.quorum.add(gone)
        await until(lambda: _voters(leader) == {1, 2, 3}, 10, "three voters")
        assert leader.driver.node.term == term, "the node that came back disturbed the others"
        await until_in_sync(cluster, 1)
        watching.cancel()
    await load.check()
    await equal_logs(cluster, 1)
    for broker in cluster.brokers():
        assert _voters(broker) == {1, 2, 3}
    await cluster.stop()


@pytest.mark.parametrize("leader_goes", [True, False])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_removed_voter_catches_up_from_the_log(seed: int, leader_goes: bool) -> None:
    simulate(_come_back(seed, leader_goes=leader_goes, behind_a_snapshot=False))


@pytest.mark.parametrize("leader_goes", [True, False])
@pytest.mark.level("ci")
def test_a_removed_voter_catches_up_from_a_snapshot(leader_goes: bool) -> None:
    simulate(_come_back(11, leader_goes=leader_goes, behind_a_snapshot=True))


@pytest.mark.virtual_time
async def test_a_voter_removed_alive_stays_out_until_it_is_started_again() -> None:
    cluster = SimCluster(5, 3)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    leader = await _at_leader(cluster)
    out = leader.node_id % 3 + 1
    await leader.quorum.remove(out)
    await asyncio.sleep(10)
    assert leader.driver.node.membership.find(out) is None
    await cluster.node(out).leave()
    cluster.start_all()
    await until(lambda: out in leader.driver.node.membership.learners, 20, "a learner")
    await cluster.stop()


@pytest.mark.virtual_time
async def test_a_voter_that_only_lost_touch_keeps_the_address_that_the_others_know() -> None:
    """The address that the voter reports for itself may work only on its own host."""

    cluster = SimCluster(6, 3)
    await cluster.found()
    leader = await _at_leader(cluster)
    other = leader.node_id % 3 + 1
    before = leader.driver.node.membership
    asked = cluster.node(other).broker
    join = JoinQuorum(other, "localhost:9190", directory_id=asked.joiner.introduction().directory_id)
    await asked.quorum.join({leader.node_id: cluster.address(leader.node_id)}, join)
    assert leader.driver.node.membership == before
    await cluster.stop()


@pytest.mark.virtual_time
async def test_a_voter_answers_a_leader_that_was_no_member_when_it_stopped() -> None:
    cluster = SimCluster(5, 5)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    leader = await _at_leader(cluster)
    absent, returning = [node_id for node_id in range(1, 6) if node_id != leader.node_id][:2]
    await leader.quorum.remove(returning)
    await until(lambda: returning not in _voters(cluster.node(absent).broker), 10, "the removal is known")
    await asyncio.sleep(1)
    await cluster.node(absent).cut_power()
    await cluster.node(returning).leave()
    cluster.node(returning).start()
    await until(lambda: returning in leader.driver.node.membership.learners, 20, "back, as a learner")
    await leader.quorum.add(returning)
    await leader.quorum.transfer(returning)
    await until(lambda: cluster.node(returning).broker.controller.active, 10, "the new leader")

    cluster.node(absent).start()
    await until(
        lambda: (broker := cluster.node(absent).broker) and returning in _voters(broker), 20, "the voter catches up"
    )
    await cluster.stop()
