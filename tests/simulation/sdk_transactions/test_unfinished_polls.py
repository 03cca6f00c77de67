"""How far a commit, a transaction and the next poll count a poll as processed."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest

import ottla
from ottla.simulator.cluster import SimCluster
from tests.simulation.sdk_transactions.clients import SOURCE, TARGET, Clients, RollbackError, running
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

VALUES = [b"%d" % number for number in range(10)]


@asynccontextmanager
async def filled(**settings: Any) -> AsyncIterator[tuple[Clients, ottla.Consumer]]:
    async with running(SimCluster(1, 1)) as clients:
        producer = await clients.producer(None)
        for value in VALUES:
            await producer.send(SOURCE.topic, value)
        await producer.flush()
        yield clients, await clients.member(**settings)


def leave_at(offset: int, records: Any) -> None:
    for record in records:
        if record.offset == offset:
            break


async def commit_at(offset: int, consumer: ottla.Consumer, records: Any) -> None:
    for record in records:
        if record.offset == offset:
            await consumer.commit()
            break


async def commits_in_the_loop(consumer: ottla.Consumer) -> None:
    await commit_at(4, consumer, await consumer.poll(30))


async def commits_at_the_last_record(consumer: ottla.Consumer) -> None:
    await commit_at(9, consumer, await consumer.poll(30))


async def commits_after_a_break(consumer: ottla.Consumer) -> None:
    leave_at(4, await consumer.poll(30))
    await consumer.commit()


async def commits_without_a_loop(consumer: ottla.Consumer) -> None:
    assert (await consumer.poll(30))[0].offset == 0
    await consumer.commit()


async def finishes_one_of_two_loops(consumer: ottla.Consumer) -> None:
    leave_at(99, records := await consumer.poll(30))
    leave_at(4, records)
    await consumer.commit()


async def decodes_before_the_loop(consumer: ottla.Consumer) -> None:
    records = await consumer.poll(30)
    assert [record.value for record in records] == VALUES
    await commit_at(4, consumer, records)


async def searches_in_the_loop(consumer: ottla.Consumer) -> None:
    for record in (records := await consumer.poll(30)):
        assert list(records)
        assert any(other.offset == 7 for other in records)
        await consumer.commit()
        if record.offset == 4:
            break


async def searches_after_the_loop(consumer: ottla.Consumer) -> None:
    leave_at(99, records := await consumer.poll(30))
    assert any(record.offset == 4 for record in records)


async def commits_more_by_itself(consumer: ottla.Consumer) -> None:
    leave_at(4, await consumer.poll(30))
    await consumer.commit({SOURCE: 7})
    await consumer.commit()


async def seeks_after_a_break(consumer: ottla.Consumer) -> None:
    leave_at(4, await consumer.poll(30))
    consumer.seek(SOURCE, 8)
    await consumer.commit()


async def reverses_the_list(consumer: ottla.Consumer) -> None:
    (records := await consumer.poll(30)).reverse()
    await commit_at(4, consumer, records)


async def commits_in_a_partition(consumer: ottla.Consumer) -> None:
    for _, records in await consumer.poll_partitions(30):
        await commit_at(4, consumer, records)
        break


@pytest.mark.parametrize(
    ("program", "committed", "next_offset"),
    [
        (commits_in_the_loop, 5, 5),
        (commits_at_the_last_record, 10, 10),
        (commits_after_a_break, 5, 5),
        (commits_without_a_loop, 10, 10),
        (finishes_one_of_two_loops, 10, 10),
        (decodes_before_the_loop, 5, 5),
        (searches_in_the_loop, 5, 5),
        (searches_after_the_loop, None, 10),
        (commits_more_by_itself, 7, 7),
        (seeks_after_a_break, 8, 8),
        (reverses_the_list, 0, 0),
        (commits_in_a_partition, 5, 5),
    ],
)
async def test_what_is_committed_and_polled_next(program: Any, committed: int | None, next_offset: int) -> None:
    async with filled() as (clients, consumer):
        await program(consumer)
        assert await clients.committed() == committed
        assert [record.value for record in await consumer.poll(2)] == VALUES[next_offset:]


async def test_the_rest_of_a_poll_comes_again_without_a_fetch() -> None:
    async with filled(enable_auto_commit=True, auto_commit_interval_ms=1) as (clients, consumer):
        leave_at(4, await consumer.poll(30))
        await asyncio.sleep(1)
        assert [record.value for record in await consumer.poll(0)] == VALUES[5:]
        await asyncio.sleep(1)
        assert await clients.committed() == 5


async def test_a_poll_beside_a_running_loop_repeats_nothing() -> None:
    async with filled() as (_, consumer):
        for _record in await consumer.poll(30):
            assert await consumer.poll(0.1) == []


async def test_a_listener_that_commits_at_the_end_leaves_out_the_rest() -> None:
    class Listener:
        async def on_revoked(self, _: object) -> None:
            await consumer.commit()

    async with filled() as (clients, consumer):
        await consumer.subscribe(SOURCE.topic, listener=Listener())
        leave_at(4, await consumer.poll(30))
        await consumer.stop()
        assert await clients.committed() == 5


@pytest.mark.parametrize("seed", seeds(5))
async def test_transactions_of_single_records_copy_each_once(seed: int) -> None:
    """Loops end by aborts, by `break` and by the end of the program, over several partitions."""
    rng = random.Random(seed)
    async with running(SimCluster(1, 1)) as clients:
        await clients.admin.create_partitions(SOURCE.topic, 3)
        filler, values = await clients.producer("filler"), [b"%d" % number for number in range(30)]
        for first in range(0, len(values), 5):
            async with filler.transaction() as tx:
                for value in values[first : first + 5]:
                    await tx.send(SOURCE.topic, value, partition=rng.randrange(3))
        producer, consumer = await clients.producer(), await clients.member()
        while records := await consumer.poll(10, rng.choice([4, 500])):
            with suppress(RollbackError):
                for record in records:
                    async with producer.transaction(consumer) as tx:
                        await tx.send(TARGET.topic, record.value)
                        if rng.random() < 0.15:
                            raise RollbackError
                    if rng.random() < 0.3:
                        break
            if rng.random() < 0.2:
                await consumer.stop()
                consumer = await clients.member()
        assert sorted(await clients.values(), key=lambda value: int(value or 0)) == values
