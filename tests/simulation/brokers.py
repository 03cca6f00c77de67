"""Calls and inspects the brokers of a simulated cluster directly, without a client library."""

import asyncio
import itertools
import random
from collections.abc import Awaitable

from ottla.client.channels import CHANNELS
from ottla.client.randomness import SEEDS
from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.replies import TopicsCreated
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.records.stream import decode_batches
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster, until
from ottla.storage.disk_reads import BLOCKING
from tests.integration.load import Load
from tests.support.callers import ANYBODY

TOPIC = "t"
CREATE_LIMIT_S = 300.0
CALL_S = 2.0
RECOVERY_S = 60.0


async def call[T](
    cluster: SimCluster, rng: random.Random, broker: Broker, work: Awaitable[T], limit_s: float = CALL_S
) -> T:
    """Call a broker as a client does: with latency both ways, a timeout, and no response from a dead node."""
    result: T | OSError
    async with asyncio.timeout(limit_s):
        await asyncio.sleep(rng.uniform(0.0001, 0.002))
        try:
            result = await work
        except OSError as error:
            # A killed node gets an OSError from its disk.
            result = error
        await asyncio.sleep(rng.uniform(0.0001, 0.002))
    if not cluster.node(broker.node_id).alive or cluster.node(broker.node_id).broker is not broker:
        raise TimeoutError("the node died before it answered")
    if isinstance(result, OSError):
        raise result
    return result


async def create_topic(cluster: SimCluster, rng: random.Random, partitions: int, min_isr: int, **configs: str) -> None:
    """Create the topic once all nodes vote, trying each broker until the topic exists."""
    await until(cluster.is_whole, CREATE_LIMIT_S, "a cluster in which all nodes vote")
    topic = NewTopic(
        name=TOPIC,
        partitions=partitions,
        replication_factor=len(cluster.nodes),
        configs={"min.insync.replicas": str(min_isr), **configs},
    )
    loop = asyncio.get_running_loop()
    until_s = loop.time() + CREATE_LIMIT_S
    while True:
        assert loop.time() < until_s, "no topic could be made: does any node live?"
        for broker in cluster.brokers():
            try:
                reply = await call(
                    cluster, rng, broker, broker.admin.change(ANYBODY, CreateTopics(topics=(topic,)), 1.0)
                )
            except OttlaError, TimeoutError:
                continue
            assert isinstance(reply, TopicsCreated)
            refusal = reply.topics[0].refusal
            if refusal is None or refusal.code == ErrorCode.TOPIC_ALREADY_EXISTS:
                return
        await asyncio.sleep(0.1)


def leader_of(cluster: SimCluster, partition: int, rng: random.Random) -> Broker | None:
    """Return the leader according to a random live node, which may be wrong."""
    brokers = cluster.brokers()
    if not brokers:
        return None
    found = rng.choice(brokers).image.partition(TOPIC, partition)
    if found is None or found.leader < 1:
        return None
    return cluster.node(found.leader).broker if cluster.node(found.leader).alive else None


def leader_id(cluster: SimCluster, partition: int = 0) -> int | None:
    """Return the leader of a partition of TOPIC, according to the newest metadata that a live node has."""
    images = [broker.image for broker in cluster.brokers()]
    newest = max(images, key=lambda image: image.offset, default=None)
    found = newest.partition(TOPIC, partition) if newest is not None else None
    return found.leader if found is not None and found.leader > 0 else None


def controller_id(cluster: SimCluster) -> int | None:
    """Return the leader of the metadata quorum in the highest term that a live node knows."""
    nodes = [broker.driver.node for broker in cluster.brokers()]
    newest = max(nodes, key=lambda node: node.term, default=None)
    return newest.leader_id if newest is not None else None


async def produce_once(broker: Broker, partition: int, batch: bytes) -> int:
    results = broker.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, partition, batch)], ACKS_ALL)
    await ProduceService.wait_for_replicas(results, 1.0)
    if results[0].error is not None:
        raise results[0].error
    return results[0].base_offset


def connect_clients(cluster: SimCluster) -> str:
    """Let the calling task's clients connect to this cluster from now on. Returns its bootstrap addresses."""
    CHANNELS.set(SimChannels(cluster))
    SEEDS.set(cluster.stream("clients"))
    return ",".join(map(cluster.address, cluster.ids))


def sdk_load(cluster: SimCluster) -> Load:
    """Return an SDK producer for partition 0. The calling task's clients connect to this cluster from now on."""
    return Load(connect_clients(cluster), TOPIC, rate=40)


async def until_in_sync(cluster: SimCluster, partitions: int) -> None:
    """Wait until all nodes run, and know a leader and a full ISR for every partition."""
    await until(lambda: _healthy(cluster, partitions), RECOVERY_S, "a leader and a full ISR for every partition")


async def equal_logs(cluster: SimCluster, partitions: int) -> list[dict[int, str]]:
    """Wait until all records are committed, compare the replicas, and return each partition's values by offset."""
    await until(lambda: settled(cluster, partitions), RECOVERY_S, "equal replicas everywhere")
    for node in cluster.nodes:
        node.check_outcome()
    return [_whole_log(cluster, partition) for partition in range(partitions)]


def _healthy(cluster: SimCluster, partitions: int) -> bool:
    brokers = cluster.brokers()
    if len(brokers) < len(cluster.nodes):
        return False
    for broker, partition in itertools.product(brokers, range(partitions)):
        found = broker.image.partition(TOPIC, partition)
        if found is None or found.leader < 0 or len(found.isr) < len(cluster.nodes):
            return False
    return True


def settled(cluster: SimCluster, partitions: int) -> bool:
    """Whether all replicas of each partition end at the same offset, and all records are committed."""
    if not _healthy(cluster, partitions):
        return False
    for partition in range(partitions):
        ends = set()
        for broker in cluster.brokers():
            replica = _replica(broker, partition)
            if replica is None:
                return False
            ends.add(replica.log.log_end_offset)
            if isinstance(replica.role, LeaderState):
                ends.add(replica.high_watermark)
        if len(ends) != 1:
            return False
    return True


def _replica(broker: Broker, partition: int) -> Partition | None:
    topic = broker.image.topic(TOPIC)
    assert topic is not None
    return broker.replicas.partitions.get(TopicIdPartition(topic.topic_id, partition))


def _whole_log(cluster: SimCluster, partition: int) -> dict[int, str]:
    logs = []
    for broker in cluster.brokers():
        replica = _replica(broker, partition)
        assert replica is not None
        log, values = replica.log, dict[int, str]()
        offset = log.local_start_offset
        while offset < log.log_end_offset:
            data = log.read(offset, 1 << 20, end_offset=log.log_end_offset, reads=BLOCKING)
            values |= {record.offset: (record.value or b"").decode() for record in decode_batches(data)}
            offset = max(values) + 1
        logs.append(values)
    assert all(other == logs[0] for other in logs), f"replicas of partition {partition} differ"
    return logs[0]
