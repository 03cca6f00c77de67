"""A partition moves no faster than the throttle that Kafka's tool sets (KIP-73), and the move completes."""

import asyncio

import pytest

from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.kraft.metadata.effective_config import broker_resource, topic_resource
from ottla.kraft.metadata.replies import ConfigsAltered
from ottla.kraft.metadata.requests import (
    AlterConfigs,
    AlterPartitionReassignments,
    ConfigChange,
    CreateTopics,
    NewTopic,
    Reassignment,
)
from ottla.simulator.cluster import SimCluster, until
from tests.simulation.brokers import TOPIC
from tests.storage.batches import batch
from tests.support.callers import ANYBODY

RATE = 100_000
SECONDS = 10


async def _fill(leader: Broker) -> None:
    for _ in range(SECONDS):
        results = leader.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(b"x" * RATE))], ACKS_ALL)
        await ProduceService.wait_for_replicas(results, 5.0)
        assert results[0].error is None


@pytest.mark.parametrize("side", ["leader", "follower"])
@pytest.mark.virtual_time
async def test_a_move_takes_its_time(side: str) -> None:
    cluster = SimCluster(1)
    await cluster.found()
    first = cluster.brokers()[0]
    topic = NewTopic(name=TOPIC, assignments=((1,),), configs={"min.insync.replicas": "1"})
    await first.admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)
    await until(lambda: any(first.replicas.led()), 5.0, "the leader")
    await _fill(first)
    node_id = 1 if side == "leader" else 2
    keys = [f"{side}.replication.throttled.{each}" for each in ("replicas", "rate")]
    changes = (
        ConfigChange(resource=topic_resource(TOPIC), set={keys[0]: f"0:{node_id}"}),
        ConfigChange(resource=broker_resource(node_id), set={keys[1]: str(RATE)}),
    )
    reply = await first.admin.change(ANYBODY, AlterConfigs(changes=changes), 5.0)
    assert isinstance(reply, ConfigsAltered)
    assert [each.refusal for each in reply.changes] == [None, None]
    wanted = Reassignment(topic=TOPIC, partition=0, replicas=(1, 2))
    await first.admin.change(ANYBODY, AlterPartitionReassignments(reassignments=(wanted,)), 5.0)

    def isr() -> set[int]:
        found = first.image.partition(TOPIC, 0)
        return set(found.isr) if found is not None else set()

    await asyncio.sleep(SECONDS * 0.7)
    assert isr() == {1}
    await until(lambda: isr() == {1, 2}, SECONDS, "the end of the move")
    await cluster.stop()
