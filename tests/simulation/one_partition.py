"""A simulated cluster with one partition, and its helpers."""

import asyncio

from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import PartitionBatches, ProduceService
from ottla.errors import OttlaError
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.replies import ConfigsAltered
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import SimCluster, until
from tests.simulation.brokers import TOPIC, create_topic, leader_id
from tests.support.callers import ANYBODY


def batch(value: bytes) -> bytes:
    builder = BatchBuilder()
    builder.append(1_700_000_000_000, None, value)
    return builder.build()


async def produce(broker: Broker, acks: int, timeout_s: float, value: bytes = b"x") -> None:
    results = broker.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(value))], acks)
    await ProduceService.wait_for_replicas(results, timeout_s)
    if results[0].error is not None:
        raise results[0].error


async def start(seed: int, nodes: int = 3, **settings: int) -> SimCluster:
    """Start a cluster with one partition, and wait until it has a leader and a full ISR."""
    cluster = SimCluster(seed, nodes, **settings)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=min(2, nodes))

    def in_sync() -> bool:
        replicas = [each for broker in cluster.brokers() for each in broker.replicas.led()]
        return any(len(each.leader().isr) == nodes for each in replicas)

    await until(in_sync, 10.0, "a full ISR")
    return cluster


def new_isr(cluster: SimCluster) -> tuple[int, ...]:
    found = cluster.brokers()[0].image.partition(TOPIC, 0)
    return found.isr if found is not None else ()


async def leading(cluster: SimCluster) -> Broker:
    """Return the leader of partition 0, once it knows that it leads."""

    def found() -> Broker | None:
        broker = cluster.node(leader_id(cluster) or 1).broker
        led = broker.replicas.led() if broker is not None else ()
        return broker if any(each.topic == TOPIC for each in led) else None

    await until(found, 2.0, "a leader that knows its role")
    broker = found()
    assert broker is not None
    return broker


async def retain(cluster: SimCluster, retention_ms: int) -> None:
    """Set the topic's `retention.ms`, which adds an entry to the metadata log."""
    change = ConfigChange(resource=ConfigResource(ResourceType.TOPIC, TOPIC), set={"retention.ms": str(retention_ms)})
    while True:
        try:
            reply = await cluster.brokers()[0].admin.change(ANYBODY, AlterConfigs(changes=(change,)), 1.0)
        except OttlaError:
            await asyncio.sleep(0.05)
        else:
            assert isinstance(reply, ConfigsAltered)
            return
