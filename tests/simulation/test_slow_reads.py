"""Consumers, followers and coordinators read old records from a slow disk, and nobody else waits for them."""

import asyncio
import random
from typing import Any

import pytest

from ottla import Consumer
from ottla.client.channels import CHANNELS
from ottla.cluster.services import fetch
from ottla.cluster.services.fetch import FetchPosition
from ottla.records.record import BatchBuilder
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import until
from ottla.simulator.disk import SimDisk, SimFile
from ottla.simulator.loop import simulate
from tests.simulation.brokers import TOPIC, equal_logs, produce_once, until_in_sync
from tests.simulation.chaos import random_faults, run_scenario
from tests.simulation.topic_cluster import retried
from tests.simulation.transactions.clients import LIMIT_S, PARTITIONS, TransactionCluster, transaction_cluster
from tests.storage.slow_disk import READ_S, record_blocking_reads
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time


async def produce(cluster: TransactionCluster, partition: int, size: int) -> None:
    builder = BatchBuilder()
    builder.append(cluster.wall_ms(), None, b"x" * size)
    await retried(lambda: produce_once(cluster.leader(TOPIC, partition), partition, builder.build()))


async def test_readers_never_block_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    async with transaction_cluster() as cluster:
        CHANNELS.set(SimChannels(cluster))
        await cluster.commit_offset(7)
        stopped = cluster.leader("__consumer_offsets").node_id
        blocking_reads = record_blocking_reads(monkeypatch)
        others = [node for node in cluster.nodes if node.node_id != stopped]
        for node in others:
            node.disk.evict(READ_S)
        await cluster.kill(stopped)
        assert await cluster.offset() == 7
        for number in range(12):
            await produce(cluster, number % PARTITIONS, 200_000)
        for node in others:
            node.disk.evict(READ_S)
        async with asyncio.timeout(LIMIT_S), Consumer(others[0].address) as consumer:
            consumer.assign([(TOPIC, 0)])
            offsets: list[int] = []
            while len(offsets) < 4:
                offsets += [record.offset for record in await consumer.poll()]
        assert offsets == [0, 1, 2, 3]
        await cluster.start(stopped)
        await until_in_sync(cluster, PARTITIONS)
        assert not blocking_reads
        assert list(map(len, await equal_logs(cluster, PARTITIONS))) == [4] * PARTITIONS


async def test_a_follower_that_waits_for_old_records_replicates_its_other_partitions() -> None:
    async with transaction_cluster() as cluster:
        await cluster.kill(3)
        await until(lambda: all(broker.image.brokers[3].fenced for broker in cluster.brokers()), LIMIT_S, "its fencing")
        leaders = [cluster.leader(TOPIC, partition) for partition in range(PARTITIONS)]
        leader = max(leaders, key=leaders.count)
        old, new, *_ = (partition for partition in range(PARTITIONS) if leaders[partition] is leader)
        await produce(cluster, old, 1)
        cluster.node(leader.node_id).disk.evict(10 * LIMIT_S)
        await produce(cluster, new, 1)
        await cluster.start(3)
        await until(lambda: 3 in leader.partitions.serve(TOPIC, new).leader().isr, LIMIT_S, "the follower in the ISR")
        assert 3 not in leader.partitions.serve(TOPIC, old).leader().isr


async def test_a_fetch_reads_a_bounded_amount_from_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    async with transaction_cluster() as cluster:
        await produce(cluster, 0, 1000)
        leader, positions = cluster.leader(TOPIC), [FetchPosition(TOPIC, 0, 0, -1, 1 << 20)] * 20
        cluster.node(leader.node_id).disk.evict(READ_S)
        for max_bytes, expected in ((1 << 20, fetch.DISK_READS_MAX), (2500, 2), (10, 1)):
            monkeypatch.setattr(fetch, "DISK_BYTES_MAX", max_bytes)
            async with asyncio.timeout(1):
                results = await leader.fetch.fetch(
                    ANYBODY, positions, max_wait_s=9, min_bytes=1 << 20, max_bytes=1 << 20
                )
            assert sum(result.next_offset for result in results) == expected
            assert {result.high_watermark for result in results} == {1}


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(8))
def test_the_guarantees_hold_under_faults_if_any_read_may_need_the_disk(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng, read_in_thread = random.Random(seed), SimDisk.read_in_thread

    def read_cached(file: SimFile, position: int, length: int) -> memoryview:
        if rng.random() < 0.3:
            raise BlockingIOError
        return file.read(position, length)

    def read_slowly(disk: SimDisk, *arguments: Any) -> Any:
        disk.read_seconds = rng.uniform(0, READ_S)
        return read_in_thread(disk, *arguments)

    monkeypatch.setattr(SimFile, "read_cached", read_cached)
    monkeypatch.setattr(SimDisk, "read_in_thread", read_slowly)
    simulate(run_scenario(random_faults(seed, 5)))
