"""A topic is deleted and created again while the SDK reads it. No offset of the old one may apply to the new one."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

import ottla
from ottla.errors import ErrorCode
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster, until
from ottla.v1 import log_pb2
from ottla.v1.log_pb2_grpc import LogServiceStub
from tests.simulation.sdk_transactions.clients import SOURCE, TARGET, Clients, running
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

OLD, NEW = [b"old%d" % number for number in range(3)], [b"new%d" % number for number in range(5)]


async def fill(clients: Clients, values: list[bytes]) -> None:
    producer = await clients.producer(None)
    for value in values:
        await producer.send(SOURCE.topic, value, key=b"k")
    await producer.flush()


async def recreate(clients: Clients, gap_s: float = 0, values: list[bytes] = NEW) -> None:
    await clients.admin.delete_topic(SOURCE.topic)
    await asyncio.sleep(gap_s)
    await clients.admin.create_topic(SOURCE.topic, partitions=1)
    await fill(clients, values)


async def read(consumer: ottla.Consumer, count: int) -> list[bytes | None]:
    values: list[bytes | None] = []
    while len(values) < count and (records := await consumer.poll(20)):
        values += [record.value for record in records]
    return values


@asynccontextmanager
async def after_old_records(way: str, seed: int = 1, **settings: Any) -> AsyncIterator[tuple[Clients, ottla.Consumer]]:
    async with running(SimCluster(seed, 3)) as clients:
        await fill(clients, OLD)
        group_id = None if way == "assign" else "copiers"
        async with ottla.Consumer(clients.addresses, group_id=group_id, **settings) as consumer:
            if way == "subscribe":
                await consumer.subscribe(SOURCE.topic)
            else:
                consumer.assign([SOURCE], start=0)
            assert await read(consumer, len(OLD)) == OLD
            yield clients, consumer


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("gap_s", [0, 8])
@pytest.mark.parametrize("is_polling", [False, True])
@pytest.mark.parametrize("way", ["assign", "assign in a group", "subscribe"])
async def test_a_consumer_gets_each_new_record_once(way: str, is_polling: bool, gap_s: float, seed: int) -> None:
    async with after_old_records(way, seed) as (clients, consumer):
        if is_polling:
            values, _ = await asyncio.gather(read(consumer, len(NEW)), recreate(clients, gap_s))
        else:
            await recreate(clients, gap_s)
            values = await read(consumer, len(NEW))
        assert values == NEW
        assert await consumer.poll(10) == []


@pytest.mark.parametrize("way", ["assign in a group", "subscribe"])
@pytest.mark.parametrize("offsets", [None, {SOURCE: 3}])
async def test_an_old_offset_is_not_committed_for_the_new_topic(way: str, offsets: Any) -> None:
    async with after_old_records(way, enable_auto_commit=False) as (clients, consumer):
        await recreate(clients)
        with pytest.raises(ottla.BrokerError, match="deleted and created again"):
            await consumer.commit(offsets)
        assert await clients.committed() is None
        assert await read(consumer, len(NEW)) == NEW
        await consumer.commit()
        assert await clients.committed() == len(NEW)


async def test_a_paused_partition_does_not_fail_all_later_commits() -> None:
    async with after_old_records("assign in a group", enable_auto_commit=False) as (clients, consumer):
        consumer.pause(SOURCE)
        await recreate(clients)
        with pytest.raises(ottla.BrokerError):
            await consumer.commit()
        assert await consumer.poll(1) == []
        await consumer.commit()
        consumer.resume(SOURCE)
        assert await read(consumer, len(NEW)) == NEW


async def test_the_same_offset_is_committed_again_for_the_new_topic() -> None:
    async with after_old_records("assign in a group") as (clients, consumer):
        await consumer.commit()
        await recreate(clients, values=NEW[: len(OLD)])
        assert await read(consumer, len(OLD)) == NEW[: len(OLD)]
        await consumer.stop()
        assert await clients.committed() == len(OLD)


@pytest.mark.parametrize("way", ["assign in a group", "subscribe"])
async def test_a_transaction_with_old_offsets_aborts_and_the_next_one_has_the_new_records(way: str) -> None:
    async with after_old_records(way, enable_auto_commit=False) as (clients, consumer):
        producer = await clients.producer()

        async def copy(values: list[Any]) -> None:
            async with producer.transaction(consumer) as tx:
                for value in values:
                    await tx.send(TARGET.topic, value)

        await recreate(clients)
        with pytest.raises(ottla.TransactionAbortedError, match="deleted and created again"):
            await copy(OLD)
        await copy(await read(consumer, len(NEW)))
        assert (await clients.values(), await clients.committed()) == (NEW, len(NEW))


async def test_a_consumer_that_must_not_reset_raises_and_can_seek() -> None:
    async with after_old_records("assign", auto_offset_reset="error") as (clients, consumer):
        await recreate(clients)
        with pytest.raises(ottla.NoOffsetError, match="deleted and created again"):
            await consumer.poll(20)
        consumer.seek(SOURCE, 1)
        assert await read(consumer, len(NEW) - 1) == NEW[1:]


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("gap_s", [0, 1, 8])
async def test_a_handler_gets_each_new_record_once(gap_s: float, seed: int) -> None:
    async with running(SimCluster(seed, 3)) as clients:
        app, values = ottla.App("copiers", bootstrap=clients.addresses), []

        @app.listen(SOURCE.topic)
        async def handle(value: bytes) -> None:
            values.append(value)

        await fill(clients, OLD)
        async with app:
            await until(lambda: values == OLD, 30, "the old records")
            await recreate(clients, gap_s)
            await until(lambda: NEW[-1] in values, 30, "the new records")
        assert values == OLD + NEW
        assert await clients.committed() == len(NEW)


async def test_a_node_refuses_a_fetch_with_another_topic_id() -> None:
    async with running(SimCluster(1, 1)) as clients:
        stub: Any = LogServiceStub(SimChannels(clients.cluster).open(clients.addresses[0]))

        async def fetch(topic_id: str) -> int:
            partition = log_pb2.FetchPartition(topic=SOURCE.topic, topic_id=topic_id)
            return (await stub.Fetch(log_pb2.FetchRequest(partitions=[partition]))).partitions[0].error.code

        await fill(clients, OLD)
        source, target = await clients.admin.topics([SOURCE.topic, TARGET.topic])
        assert [await fetch(each) for each in ("", source.topic_id, target.topic_id)] == [
            0,
            0,
            ErrorCode.UNKNOWN_TOPIC_ID,
        ]
        with pytest.raises(Exception, match="'orders' is not a topic id"):
            await fetch("orders")
