"""What a Kafka consumer gets: no empty batches, and no more than its limits allow."""

import asyncio
import random
from collections import Counter
from types import SimpleNamespace

import pytest

from ottla.cluster.limits.call_throttle import CallThrottle
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.send_budget import PRINCIPAL_FACTOR, SMALL_BYTES, SendBudget
from ottla.cluster.listeners.kafka.apis.fetch import KafkaFetch
from ottla.cluster.listeners.kafka.fetch_sessions import FetchSessions
from ottla.cluster.listeners.kafka.racks import Racks
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE, USER, entity
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata_cache import MetadataCache
from ottla.records.batch import batch_without_records, iter_headers
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage.append_times import AppendTimes
from ottla.storage.log_config import LogConfig
from ottla.wire.codec import decode
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from tests.cluster.replication.replicas import append, disk, lead, replica
from tests.storage.batches import NOW_MS, batch
from tests.support.callers import ANYBODY
from tests.support.clocks import LoopSetClock
from tests.support.fetch_service import handler, leading

pytestmark = pytest.mark.virtual_time

MIB = 1 << 20


class Broker:
    """Answers Fetch v4 for some partitions of one topic."""

    def __init__(self, *partitions: Partition, limit_bytes: int = 256 * MIB, byte_rate: float | None = None) -> None:
        quotas = {entity({USER: None}): {CONSUMER_BYTE_RATE: byte_rate}} if byte_rate else {}
        metadata, clock = MetadataCache(MetadataImage(quotas=quotas)), LoopSetClock()
        self.unsent = SendBudget(limit_bytes)
        self.quotas = ClientQuotas(metadata, clock)
        self._fetch = KafkaFetch(
            handler(*partitions),
            FetchSessions(random.Random(1), clock),
            metadata,
            Racks(1, metadata, {}),
            self.quotas,
            self.unsent,
        )

    async def fetch(
        self, *positions: tuple[int, int], max_bytes: int = MIB, wait_ms: int = 0, min_bytes: int = 1
    ) -> SimpleNamespace:
        """positions: partition and offset. Returns the batches of each entry, their size, and the throttle."""
        partitions = tuple(
            FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=max_bytes)
            for index, offset in positions
        )
        topics, muted_s = (FetchTopic(topic="t", partitions=partitions),), [0.0]
        request = FetchRequest(max_bytes=max_bytes, max_wait_ms=wait_ms, min_bytes=min_bytes, topics=topics)
        client = Client(ANYBODY, 4, connection_id=id(request))
        body = b"".join(await self._fetch.answer(client, request, muted_s.append))
        (topic,) = decode(FetchResponse, 4, False, memoryview(body)).responses
        records = [partition.records or b"" for partition in topic.partitions]
        batches = [[(header.base_offset, header.records_count) for _, header in iter_headers(data)] for data in records]
        return SimpleNamespace(batches=batches, size=sum(map(len, records)), muted_s=muted_s[-1])


def compacted(layout: str, segment_bytes: int = 200, on: SimDisk | None = None) -> Partition:
    """A leader with one batch for each character: R has a record, and a dot has none."""
    partition = replica(1, on=on)
    partition.log.reconfigure(LogConfig(segment_bytes=segment_bytes))
    for offset, kind in enumerate(layout):
        data = batch(base_offset=offset, leader_epoch=0) if kind == "R" else batch_without_records(offset, 0)
        partition.append_as_follower(data, AppendTimes(NOW_MS, NOW_MS))
    partition.follower_saw(len(layout))
    lead(partition, 1, isr=(1,), min_isr=1)
    return partition


@pytest.mark.parametrize("max_bytes", [1, 130, MIB])
@pytest.mark.parametrize("segment_bytes", [200, MIB])
@pytest.mark.parametrize("layout", ["R.R..R", "..........R", "RR........", "....", "R" + "." * 1200 + "R."])
def test_an_empty_batch_is_sent_only_to_reach_the_end(layout: str, segment_bytes: int, max_bytes: int) -> None:
    async def run() -> list[tuple[int, int]]:
        broker, received, offset = Broker(compacted(layout, segment_bytes)), [], 0
        while offset < len(layout):
            (batches,) = (await broker.fetch((0, offset), max_bytes=max_bytes)).batches
            received += batches
            offset = batches[-1][0] + 1
        return received

    records = [(offset, 1) for offset, kind in enumerate(layout) if kind == "R"]
    assert simulate(run()) == records + [(len(layout) - 1, 0)] * layout.endswith(".")


@pytest.mark.parametrize("is_cached", [True, False])
async def test_a_fetch_of_empty_batches_waits_for_a_record(is_cached: bool) -> None:
    leader_disk = disk()
    partition = compacted("R.....", MIB, leader_disk)
    if not is_cached:
        leader_disk.evict(0.01)
    asyncio.get_running_loop().call_later(1, append, partition, b"new")
    assert (await Broker(partition).fetch((0, 1), wait_ms=5000)).batches == [[(6, 1)]]


async def test_a_partition_that_is_named_many_times_is_answered_once() -> None:
    response = await Broker(leading(0, 900_000)).fetch(*[(0, 1)] * 299, (0, 0))
    assert response.batches == [[(0, 1)]]


async def test_waiting_fetches_hold_no_records_and_get_them_at_the_end() -> None:
    broker = Broker(*(leading(index, 500_000) for index in range(8)))
    positions = [(index, 0) for index in range(8)]
    async with asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(broker.fetch(*positions, max_bytes=9 * MIB, wait_ms=4000, min_bytes=9 * MIB))
        await asyncio.sleep(1)
        assert (waiting.done(), broker.unsent.held_bytes) == (False, 0)
    assert waiting.result().batches == [[(0, 1)]] * 8
    assert broker.unsent.held_bytes == 0


async def test_unread_responses_of_others_leave_a_small_response() -> None:
    broker = Broker(leading(0, *[1000] * 600), limit_bytes=MIB)
    broker.unsent.reserve("User:other", 0).resize(5 * MIB)
    assert SMALL_BYTES - 2000 < (await broker.fetch((0, 0))).size <= SMALL_BYTES
    broker.unsent.reserve(ANYBODY.principal, 1).resize(PRINCIPAL_FACTOR * MIB)
    unread = broker.unsent.reserve(ANYBODY.principal, 2)
    unread.resize(1000)
    assert (await broker.fetch((0, 0), wait_ms=500)).size == 0
    asyncio.get_running_loop().call_later(0.1, unread.resize, 0)
    assert (await broker.fetch((0, 0), wait_ms=500)).size > 0


@pytest.mark.parametrize("wait_ms", [0, 5000])
async def test_new_connections_do_not_evade_the_quota(wait_ms: int) -> None:
    """With `wait_ms`, all fetches begin while the client is still within its quota."""

    partition = leading(0) if wait_ms else leading(0, 400_000)
    broker = Broker(partition, byte_rate=50_000)
    asyncio.get_running_loop().call_later(1, append, partition, b"x" * 400_000)
    responses = await asyncio.gather(*(broker.fetch((0, 0), wait_ms=wait_ms) for _ in range(40)))
    assert sum(bool(response.size) for response in responses) == 2
    assert all(response.muted_s > 0 for response in responses if not response.size)


def test_kafka_and_grpc_consumers_that_share_a_quota_all_get_records() -> None:
    responses = Counter[str]()

    async def fetch(broker: Broker, name: str) -> None:
        while responses.total() < 100:
            response = await broker.fetch((0, 0))
            responses[name] += bool(response.size)
            await asyncio.sleep(response.muted_s)

    async def stream(broker: Broker) -> None:
        while responses.total() < 100:
            await CallThrottle(broker.quotas, ANYBODY, CONSUMER_BYTE_RATE).wait_for_quota()
            broker.quotas.charge_quota(ANYBODY, CONSUMER_BYTE_RATE, 100_000)
            responses["grpc"] += 1

    async def run() -> None:
        broker = Broker(leading(0, 100_000), byte_rate=12_345)
        await asyncio.gather(*(fetch(broker, name) for name in "abc"), stream(broker))

    simulate(run())
    assert len(responses) == 4
    assert min(responses.values()) >= 10
