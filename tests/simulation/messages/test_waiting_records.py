"""Records that wait for their retries count against the node's memory budget."""

import asyncio
import gc
import logging
import tracemalloc
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any
from unittest.mock import Mock

import pytest
import structlog.testing

from ottla.cluster.messaging.consumers.record_memory import RecordMemory
from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.records.record import BatchBuilder
from ottla.retries.dispatcher import WAITING_BYTES
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.clients import Line
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.topic_cluster import retried
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler

pytestmark = pytest.mark.virtual_time

RECORDS, KEYS = 2500, 700
BUDGET_BYTES = 1 << 20
DELAY_S, IDLE_S = 100, 10
STALL = "a group gets no new records"
WIDE, WIDE_PARTITIONS = "wide", 8


@asynccontextmanager
async def node_with_backlog(budget_bytes: int, keys: int) -> AsyncIterator[ReplicatedTopic]:
    async with replicated_topic([1], {"min.insync.replicas": "1"}, nodes=1) as cluster:
        cluster.broker.messaging.deliveries.record_memory = RecordMemory(budget_bytes)
        builder = BatchBuilder()
        for number in range(RECORDS):
            builder.append(cluster.wall_ms(), b"%d" % (number % keys), b"job")
        await retried(lambda: cluster.append(builder.build()))
        yield cluster


@asynccontextmanager
async def worker(broker: Broker, group: str, topic: str = TOPIC) -> AsyncIterator[Line]:
    line: Any = Line(broker.environment.rng, Mock(leaves=id))
    line.say(
        pb.ConsumeRequest(subscribe=pb.Subscription(group=group, topics=[topic], start=pb.START_POSITION_EARLIEST))
    )
    listener = consume_handler(broker)
    serving = asyncio.create_task(listener.serve(ANYBODY, line))
    yield line
    serving.cancel()
    await asyncio.wait([serving])


async def settle_all(line: Line, *, nack: bool) -> list[int]:
    """Acknowledge or nack records until none has come for a while, and return their offsets."""
    offsets: list[int] = []
    with suppress(TimeoutError):
        async with asyncio.timeout(IDLE_S) as idle:
            while True:
                if records := (await line.hear()).records:
                    idle.reschedule(asyncio.get_running_loop().time() + IDLE_S)
                    offsets += (record.record.offset for record in records)
                    nacks = [pb.Nack(ack_id=record.ack_id, delay_ms=DELAY_S * 1000) for record in records]
                    ack_ids = [record.ack_id for record in records]
                    line.say(pb.ConsumeRequest(nack=nacks) if nack else pb.ConsumeRequest(ack=ack_ids))
    return offsets


async def publish(cluster: ReplicatedTopic, topic: str, keys: range, partition: int = 0) -> None:
    builder = BatchBuilder()
    for key in keys:
        builder.append(cluster.wall_ms(), b"%d" % key, b"job")
    await retried(lambda: cluster.append(builder.build(), topic, partition))


async def create_on_node(cluster: ReplicatedTopic, topic: str, node_id: int) -> None:
    new = NewTopic(name=topic, assignments=((node_id,),) * WIDE_PARTITIONS, configs={"min.insync.replicas": "1"})
    await cluster.change(CreateTopics(topics=(new,)))


async def assert_continues_behind_nacks(cluster: ReplicatedTopic, broker: Broker, nacked: int) -> None:
    """Check that a group gets the later records of the one partition in which all its nacked records wait."""
    await publish(cluster, WIDE, range(nacked))
    async with worker(broker, "healthy", WIDE) as healthy:
        assert len(await settle_all(healthy, nack=True)) == nacked
        await publish(cluster, WIDE, range(nacked, RECORDS))
        assert len(await settle_all(healthy, nack=False)) == RECORDS - nacked


async def test_a_group_below_its_share_continues_beside_one_that_nacks_everything() -> None:
    async with node_with_backlog(BUDGET_BYTES, KEYS) as cluster, worker(cluster.broker, "failing") as failing:
        await create_on_node(cluster, WIDE, 1)
        await settle_all(failing, nack=True)
        await assert_continues_behind_nacks(cluster, cluster.broker, BUDGET_BYTES // 8 // WAITING_BYTES)


async def test_a_group_whose_topic_is_offline_takes_nothing_from_the_others() -> None:
    async with replicated_topic([1], {"min.insync.replicas": "1"}) as cluster:
        broker = cluster.leader(TOPIC)
        broker.messaging.deliveries.record_memory = RecordMemory(BUDGET_BYTES)
        await create_on_node(cluster, WIDE, 1)
        await create_on_node(cluster, "offline", 3)
        await cluster.kill(3)
        async with worker(broker, "unlucky", "offline"):
            await asyncio.sleep(DELAY_S)
            # This is more than the share of one of two groups.
            await assert_continues_behind_nacks(cluster, broker, BUDGET_BYTES // 3 // WAITING_BYTES)


async def test_a_group_that_nacks_everything_stops_alone_and_loses_nothing() -> None:
    async with node_with_backlog(BUDGET_BYTES, KEYS) as cluster:
        memory = cluster.broker.messaging.deliveries.record_memory
        async with worker(cluster.broker, "failing") as failing:
            structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
            with structlog.testing.capture_logs() as lines:
                await settle_all(failing, nack=True)
                assert BUDGET_BYTES // 2 <= memory.used < RECORDS * WAITING_BYTES // 2
                async with worker(cluster.broker, "healthy") as healthy:
                    assert len(await settle_all(healthy, nack=False)) == RECORDS
            assert {line["group"] for line in lines if line["event"] == STALL} == {"failing"}
        # The next consumer loads the retry log, and reads its due records, although they exceed the budget.
        memory = cluster.broker.messaging.deliveries.record_memory = RecordMemory(BUDGET_BYTES // 4)
        await asyncio.sleep(DELAY_S)
        async with worker(cluster.broker, "failing") as recovered:
            offsets = await settle_all(recovered, nack=False)
        by_key = defaultdict(list)
        for offset in offsets:
            by_key[offset % KEYS].append(offset)
        assert by_key == {key: list(range(key, RECORDS, KEYS)) for key in range(KEYS)}
        await asyncio.sleep(IDLE_S)
        assert (memory.used, memory.cached) == (0, 0)


@pytest.mark.level("ci")
@pytest.mark.parametrize("is_loaded", [False, True], ids=["nacked", "loaded"])
async def test_the_budget_counts_what_a_waiting_record_really_takes(is_loaded: bool) -> None:
    async with node_with_backlog(1 << 30, RECORDS) as cluster:
        if is_loaded:
            async with worker(cluster.broker, "g") as line:
                await settle_all(line, nack=True)
        tracemalloc.start()
        try:
            async with worker(cluster.broker, "g") as line:
                await settle_all(line, nack=True)
                gc.collect()
                counted, traced = (
                    cluster.broker.messaging.deliveries.record_memory.used,
                    tracemalloc.get_traced_memory()[0],
                )
            await asyncio.sleep(IDLE_S)
            gc.collect()
            released = traced - tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
        assert counted >= RECORDS * WAITING_BYTES
        assert counted / 2 < released < counted
