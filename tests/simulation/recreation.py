"""Topics that are deleted and recreated under the same name, under faults: identity is the topic's id (I8).

Clients use names, so a client may write to the old topic while the new one already exists. The invariant uses
ids: a topic's log contains every record acknowledged under its id, and only records written under that id.
"""

import asyncio
import random
from dataclasses import dataclass, field
from uuid import UUID

from ottla.chaos.scenario import ChaosScenario
from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import ControllerRequest, CreateTopics, DeleteTopics, NewTopic
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import SimCluster
from tests.simulation.brokers import TOPIC, call, equal_logs, leader_of
from tests.simulation.chaos import ChaosCluster
from tests.support.callers import ANYBODY


@dataclass
class Lives:
    """Per topic id: the values sent to a broker that knew the topic by that id, and those that were acknowledged."""

    sent: dict[UUID, set[str]] = field(default_factory=dict)
    acked: dict[UUID, dict[str, int]] = field(default_factory=dict)


async def run_recreation(scenario: ChaosScenario) -> int:
    """Run the scenario. Returns how many incarnations of the topic were written to. Raises AssertionError."""
    chaos, lives, stop = ChaosCluster(scenario), Lives(), asyncio.Event()
    async with chaos.running() as cluster:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_churn(cluster, cluster.stream("admin"), stop))
            for number in range(3):
                tasks.create_task(_produce(cluster, lives, number, stop))
            await chaos.inject_faults()
            stop.set()
        await _check(cluster, lives)
    return len(lives.acked)


async def _churn(cluster: SimCluster, rng: random.Random, stop: asyncio.Event) -> None:
    """Create and delete the topic repeatedly; it exists at the end."""
    topic = NewTopic(name=TOPIC, partitions=1, replication_factor=3, configs={"min.insync.replicas": "2"})
    while True:
        await _ask(cluster, rng, CreateTopics(topics=(topic,)), lambda broker: _id(broker) is not None)
        if stop.is_set():
            return
        await asyncio.sleep(rng.uniform(0.2, 0.8))
        if stop.is_set():
            return
        old = {found for broker in cluster.brokers() if (found := _id(broker)) is not None}
        await _ask(cluster, rng, DeleteTopics(names=(TOPIC,)), lambda broker, old=old: _id(broker) not in old)


async def _ask(cluster: SimCluster, rng: random.Random, request: ControllerRequest, done) -> None:
    while True:
        brokers = cluster.brokers()
        if brokers:
            broker = rng.choice(brokers)
            try:
                await call(cluster, rng, broker, broker.admin.change(ANYBODY, request, 1.0))
            except OttlaError, TimeoutError:
                pass
            else:
                if done(broker):
                    return
        await asyncio.sleep(0.05)


def _id(broker: Broker) -> UUID | None:
    topic = broker.image.topic(TOPIC)
    return topic.topic_id if topic is not None else None


async def _produce(cluster: SimCluster, lives: Lives, number: int, stop: asyncio.Event) -> None:
    rng = cluster.stream(f"producer {number}")
    count = 0
    while not stop.is_set():
        await asyncio.sleep(rng.uniform(0.002, 0.03))
        broker = leader_of(cluster, 0, rng)
        if broker is None:
            continue
        count += 1
        try:
            await call(cluster, rng, broker, _send(cluster, broker, lives, f"{number}/{count}"))
        except OttlaError, TimeoutError:
            continue


async def _send(cluster: SimCluster, broker: Broker, lives: Lives, value: str) -> None:
    builder = BatchBuilder()
    builder.append(cluster.wall_ms(), None, value.encode())
    topic_id = _id(broker)
    results = broker.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, builder.build())], ACKS_ALL)
    if topic_id is None or results[0].error is not None:
        return
    lives.sent.setdefault(topic_id, set()).add(value)
    await ProduceService.wait_for_replicas(results, 1.0)
    if results[0].error is None:
        lives.acked.setdefault(topic_id, {})[value] = results[0].base_offset


async def _check(cluster: SimCluster, lives: Lives) -> None:
    (log,) = await equal_logs(cluster, 1)
    topic_id = _id(cluster.brokers()[0])
    assert topic_id is not None
    foreign = set(log.values()) - lives.sent.get(topic_id, set())
    assert not foreign, f"records of another topic of the same name: {sorted(foreign)[:5]}"
    for value, offset in lives.acked.get(topic_id, {}).items():
        assert log.get(offset) == value, f"acknowledged {value} at {offset} is lost"
