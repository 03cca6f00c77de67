"""Records with old timestamps, as from a mirror or a backfill, are retained as long as any others."""

import asyncio

import pytest

from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.simulator.cluster import SimCluster, until
from tests.simulation.brokers import TOPIC, create_topic, leader_id
from tests.storage.batches import batch
from tests.support.callers import ANYBODY

MONTH_MS = 30 * 86_400_000
RETENTION_S = 60.0
RECORDS = 10


async def produce(cluster: SimCluster, broker: Broker) -> None:
    old = batch(b"x" * 200_000, timestamp_ms=cluster.wall_ms() - MONTH_MS)
    results = broker.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, old)], ACKS_ALL)
    await ProduceService.wait_for_replicas(results, 5.0)
    assert results[0].error is None


def in_sync(cluster: SimCluster) -> bool:
    led = [each for broker in cluster.brokers() for each in broker.replicas.led()]
    return any(len(each.leader().isr) == 3 for each in led)


def starts(cluster: SimCluster) -> list[int]:
    """Return the log start offsets of the topic's replicas."""
    return [
        partition.log.local_start_offset
        for broker in cluster.brokers()
        for partition in broker.replicas.partitions.values()
    ]


@pytest.mark.parametrize("power_loss", [True, False])
@pytest.mark.parametrize("reinstalled", [True, False])
@pytest.mark.level("ci")
@pytest.mark.virtual_time
async def test_retention_counts_from_the_append_on_whatever_disk(power_loss: bool, reinstalled: bool) -> None:
    """400 of 400 acknowledged records were gone 20 s after the leader had been killed."""

    cluster = SimCluster(4, 3, log_retention_check_interval_ms=5000)
    cluster.start_all()
    retention = {"segment.bytes": "1048576", "retention.ms": str(int(RETENTION_S * 1000))}
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2, **retention)
    await until(lambda: in_sync(cluster), 10.0, "a full ISR")
    node = cluster.node(leader_id(cluster) or 0)
    assert node.broker is not None
    for _ in range(RECORDS):
        await produce(cluster, node.broker)
    appended_s = asyncio.get_running_loop().time()
    if reinstalled:
        await asyncio.sleep(RETENTION_S / 3)
        await node.lose_folder()
    else:
        await (node.cut_power() if power_loss else node.kill())
    node.start()
    await until(lambda: len(starts(cluster)) == 3, 10.0, "three replicas")
    await asyncio.sleep(appended_s + RETENTION_S - 5.0 - asyncio.get_running_loop().time())
    assert starts(cluster) == [0] * 3
    # A killed node may date the records from its restart, but it still follows its leader's log start.
    await until(lambda: starts(cluster) == [RECORDS] * 3, 10.0, "what is old to be gone")
    await cluster.stop()
