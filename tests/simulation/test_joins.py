"""ISR joins with only one trigger: nothing is appended, so no other acknowledgement follows."""

import asyncio

import pytest

from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import (
    AlterPartitionReassignments,
    CreateTopics,
    FenceBroker,
    NewTopic,
    Reassignment,
    RegisterBrokerRequest,
    UnregisterBrokerRequest,
)
from ottla.kraft.quorum_controller import ControllerAnswer, QuorumController
from ottla.simulator.cluster import SimCluster, until
from tests.simulation.brokers import TOPIC
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

BEHIND_S = 0.2
JOIN_S = 5.0


async def _serving(cluster: SimCluster) -> Broker:
    """The controller, once all brokers serve."""

    def active() -> list[Broker]:
        return [broker for broker in cluster.brokers() if broker.controller.active]

    await until(
        lambda: (
            len(cluster.brokers()) == len(cluster.nodes)
            and active()
            and all(broker.lease.unfenced.is_set() for broker in cluster.brokers())
        ),
        10,
        "brokers that serve",
    )
    return active()[0]


async def _empty_topic(broker: Broker, *replicas: int) -> None:
    topic = NewTopic(name=TOPIC, assignments=(replicas,), configs={"min.insync.replicas": "1"})
    await broker.admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)


def _partition(broker: Broker) -> PartitionRegistration:
    found = broker.image.partition(TOPIC, 0)
    assert found is not None
    return found


@pytest.mark.parametrize("seed", seeds(5))
@pytest.mark.virtual_time
async def test_a_replica_that_hears_of_its_assignment_before_the_leader_joins(seed: int) -> None:
    """The leader already knows the replica's leader epoch, so it accepts the replica's subscription at once."""

    cluster = SimCluster(seed, 4)
    await cluster.found()
    controller = await _serving(cluster)
    leader, stays, joins = (each for each in (1, 2, 3, 4) if each != controller.node_id)
    await _empty_topic(controller, leader, stays)
    await until(
        lambda: all(broker.image.topic(TOPIC) is not None for broker in cluster.brokers()), 5, "the topic everywhere"
    )
    cluster.cut(controller.node_id, leader)
    wanted = Reassignment(topic=TOPIC, partition=0, replicas=(joins, stays))
    request = AlterPartitionReassignments(reassignments=(wanted,))
    await controller.admin.change(ANYBODY, request, 5.0)
    await asyncio.sleep(BEHIND_S)
    behind = cluster.node(leader).broker
    assert behind is not None
    assert joins not in _partition(behind).replicas, "the leader is not behind"
    cluster.heal_all()
    await until(lambda: _partition(controller).replicas == (joins, stays), JOIN_S, "the end of the move")
    await cluster.stop()


@pytest.mark.parametrize("seed", seeds(5))
@pytest.mark.virtual_time
async def test_a_broker_that_had_to_register_again_joins(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """KIP-903: the broker sees its new epoch in the log before the controller's response says that it is its own."""

    cluster = SimCluster(seed)
    await cluster.found()
    controller = await _serving(cluster)
    leader, joins = (each for each in (1, 2, 3) if each != controller.node_id)
    await _empty_topic(controller, leader, joins)
    await until(lambda: set(_partition(controller).isr) == {leader, joins}, 5, "the topic")
    submit = QuorumController.submit

    async def late(self: QuorumController, request: object) -> ControllerAnswer:
        answer = await submit(self, request)
        if isinstance(request, RegisterBrokerRequest):
            await asyncio.sleep(BEHIND_S)
        return answer

    monkeypatch.setattr(QuorumController, "submit", late)
    before = controller.image.brokers[joins].broker_epoch
    # A live voter cannot be unregistered, so hide the voters from the controller and fence the broker just before.
    monkeypatch.setattr(controller.controller, "_voters", frozenset)
    async with asyncio.TaskGroup() as group:
        group.create_task(controller.controller.submit(FenceBroker(node_id=joins, broker_epoch=before)))
        gone = group.create_task(controller.controller.submit(UnregisterBrokerRequest(node_id=joins)))
    assert gone.result().reply == Done()
    await until(lambda: joins in controller.image.brokers, 10, "another registration")
    assert controller.image.brokers[joins].broker_epoch > before
    await until(lambda: joins in _partition(controller).isr, 2 * JOIN_S, "the join")
    await cluster.stop()
