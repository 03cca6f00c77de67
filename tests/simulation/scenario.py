"""One run: a workload under a fault schedule, then recovery, then the check."""

import asyncio
import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.lab.invariants.replicas import ReplicaInvariants
from ottla.lab.schedules import NORMAL_S, TOPIC, ScheduledFault, inject_faults, random_faults
from ottla.lab.sim_cluster import SimCluster, until
from ottla.records.stream import decode_batches
from tests.simulation.subscriber import Subscriber
from tests.simulation.workload import History, create_topic, produce, read

HEAL_S = 60.0


@dataclass(frozen=True)
class Outcome:
    """A run's result, for comparing runs."""

    trace: str
    acked: int
    virtual_s: float


async def run_scenario(
    seed: int,
    faults: Sequence[ScheduledFault] | None = None,
    *,
    seconds: float = 6.0,
    nodes: int = 3,
    partitions: int = 2,
    **settings: Any,
) -> Outcome:
    """Run the scenario. By default, `faults` are drawn from the seed. Raises AssertionError for a broken guarantee."""
    cluster = SimCluster(seed, nodes, **settings)
    history = History()
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), partitions, min_isr=min(2, nodes))
    stop = asyncio.Event()
    schedule = random_faults(cluster, seconds) if faults is None else faults
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(ReplicaInvariants(cluster).run(stop))
        for partition in range(partitions):
            tasks.create_task(read(cluster, history, partition, stop))
            tasks.create_task(Subscriber(cluster, history, partition).run(stop))
            for number in (1, 2):
                name = f"p{partition * 10 + number}"
                tasks.create_task(produce(cluster, history, partition, name, stop))
        await inject_faults(cluster, schedule, seconds)
        await peace(cluster, partitions)
        stop.set()
    await check_end(cluster, history, partitions)
    acked = sum(len(values) for values in history.acked.values())
    outcome = Outcome(cluster.network.trace, acked, asyncio.get_running_loop().time())
    await cluster.stop()
    return outcome


async def check_end(cluster: SimCluster, history: History, partitions: int) -> None:
    """Wait until all replicas are equal, then check their logs against the history."""
    await until(lambda: settled(cluster, partitions), HEAL_S, "equal replicas everywhere")
    for partition in range(partitions):
        history.check_final(partition, whole_log(cluster, partition))
    for node in cluster.nodes:
        node.check_outcome()


async def peace(cluster: SimCluster, partitions: int) -> None:
    """Heal everything; the cluster must come back by itself."""
    await well(cluster)
    await until(lambda: _healthy(cluster, partitions), HEAL_S, "a leader and a full ISR for every partition")


async def well(cluster: SimCluster) -> None:
    """Restore the network and the disks, reboot machines with a failed disk, and start all nodes."""
    cluster.network.break_chance = 0.0
    cluster.network.delay_s = NORMAL_S
    cluster.heal_all()
    for node in cluster.nodes:
        node.disk.capacity = None
        if node.disk.failing is not None:
            await node.cut_power()
            node.disk.failing = None
    cluster.start_all()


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


def whole_log(cluster: SimCluster, partition: int) -> list[tuple[int, str]]:
    """The log, which must be the same on every replica."""
    logs = []
    for broker in cluster.brokers():
        replica = _replica(broker, partition)
        assert replica is not None
        log = replica.log
        records: list[tuple[int, str]] = []
        offset = log.log_start_offset
        while offset < log.log_end_offset:
            data = log.read(offset, 1 << 20, end_offset=log.log_end_offset)
            records += ((each.offset, (each.value or b"").decode()) for each in decode_batches(data))
            offset = records[-1][0] + 1
        logs.append(records)
    for other in logs[1:]:
        assert other == logs[0], f"replicas of partition {partition} differ"
    return logs[0]
