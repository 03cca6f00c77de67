"""What the SDK's producer sends and its consumer commits when a program ends in an ordinary way."""

import array
import asyncio
from contextlib import suppress
from typing import Any

import pytest

import ottla
from ottla.client.at_exit import EXIT_S
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import Cluster, running
from tests.simulation.messages.test_table import addresses

pytestmark = pytest.mark.virtual_time

PARTITIONS = [ottla.TopicPartition(TOPIC, 0), ottla.TopicPartition(TOPIC, 1)]


async def stored(cluster: Cluster) -> list[ottla.ConsumerRecord]:
    async with ottla.Consumer(addresses(cluster)) as consumer:
        consumer.assign(PARTITIONS[:1])
        records = []
        while polled := await consumer.poll(5):
            records += polled
        return records


@pytest.mark.parametrize("way", ["plain", "delayed", "transaction"])
async def test_a_record_has_the_bytes_that_its_buffers_had_at_the_call(way: str) -> None:
    async def send_all(sender: Any, **options: Any) -> None:
        buffer, wide = bytearray(1), array.array("H", [0])
        headers = [("h", buffer)]
        for letter in b"abc":
            buffer[0], wide[0] = letter, 257 * letter
            await sender.send(TOPIC, memoryview(wide), key=buffer, headers=headers, partition=0, **options)
        headers.clear()

    settings: dict[str, Any] = {"transactional_id": "t"} if way == "transaction" else {}
    async with running() as cluster:
        async with ottla.Producer(addresses(cluster), **settings) as producer:
            if way == "transaction":
                async with producer.transaction() as tx:
                    await send_all(tx)
            else:
                await send_all(producer, delay=1 if way == "delayed" else None)
        found = sorted((record.key, record.value, dict(record.headers)["h"]) for record in await stored(cluster))
        assert found == [(letter, 2 * letter, letter) for letter in (b"a", b"b", b"c")]


async def test_a_client_that_was_not_started_refuses_work() -> None:
    async with running() as cluster:
        with pytest.raises(ottla.ClientError, match="producer was not started"):
            await ottla.Producer(addresses(cluster)).send(TOPIC, b"lost")
        with pytest.raises(ottla.ClientError, match="consumer was not started"):
            await ottla.Consumer(addresses(cluster)).poll()


async def cancel_like_the_end_of_the_loop(producer: ottla.Producer) -> None:
    background = producer._background
    assert background._group is not None
    assert background._task is not None
    tasks = [background._task, *background._group._tasks]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize("after_s", [0, 0.0005, 0.001, 0.0025, 0.003, 0.004, 0.02])
@pytest.mark.parametrize("delay", [None, 1])
async def test_the_end_of_the_loop_stores_each_pending_record_once(
    after_s: float, delay: int | None, capsys: pytest.CaptureFixture[str]
) -> None:
    async with running() as cluster:
        producer = await ottla.Producer(addresses(cluster), batch_size=200).start()
        values = [b"%d" % number for number in range(100)]
        for value in values:
            await producer.send(TOPIC, value, key=b"k", partition=0, delay=delay)
        await asyncio.sleep(after_s)
        await cancel_like_the_end_of_the_loop(producer)
        assert [record.value for record in await stored(cluster)] == values
        assert "ottla:" not in capsys.readouterr().err
        with pytest.raises(ottla.ClosedError):
            await producer.send(TOPIC, b"late")


async def test_without_a_cluster_the_end_is_bounded_and_counts_the_records(capsys: pytest.CaptureFixture[str]) -> None:
    async with running() as cluster:
        producer, now_s = await ottla.Producer(addresses(cluster)).start(), asyncio.get_running_loop().time
        await producer.send_and_wait(TOPIC, b"stored")
        await cluster.kill(*cluster.ids)
        kept = [await producer.send(TOPIC, b"lost", delay=delay) for delay in (None, None, 1)]
        await producer.send(TOPIC, b"lost")
        began_s = now_s()
        await cancel_like_the_end_of_the_loop(producer)
        assert now_s() - began_s == pytest.approx(EXIT_S, abs=0.1)
        assert capsys.readouterr().err.count("ottla: 4 records were not acknowledged") == 1
        assert all(isinstance(delivery.exception(), ottla.UnknownOutcomeError) for delivery in kept)


class DatabaseError(Exception):
    pass


async def finishes(_: ottla.Consumer, records: list[Any]) -> None:
    assert any(record.offset == 3 for record in records)
    for _record in records:
        pass


async def indexes(_: ottla.Consumer, records: list[Any]) -> None:
    assert records[0].offset == 2


async def breaks(_: ottla.Consumer, records: list[Any]) -> None:
    for record in records:
        if list(records) and record.offset == 5:
            break


async def breaks_in_reverse(consumer: ottla.Consumer, records: list[Any]) -> None:
    records.reverse()
    await breaks(consumer, records)


async def breaks_and_commits(consumer: ottla.Consumer, records: list[Any]) -> None:
    await breaks(consumer, records)
    await consumer.commit({PARTITIONS[0]: 6})


async def breaks_and_seeks(consumer: ottla.Consumer, records: list[Any]) -> None:
    await breaks(consumer, records)
    consumer.seek(PARTITIONS[0], 8)


async def breaks_and_polls(consumer: ottla.Consumer, records: list[Any]) -> None:
    await breaks(consumer, records)
    assert [record.offset for record in await consumer.poll(0.1)] == [6, 7, 8, 9]


async def breaks_and_unsubscribes(consumer: ottla.Consumer, records: list[Any]) -> None:
    await breaks(consumer, records)
    await consumer.unsubscribe()


async def fails(_: ottla.Consumer, records: list[Any]) -> None:
    while records:
        records.pop()
    raise DatabaseError


async def fails_and_unsubscribes(consumer: ottla.Consumer, records: list[Any]) -> None:
    try:
        await fails(consumer, records)
    finally:
        await consumer.unsubscribe()


async def fails_in_a_stream(consumer: ottla.Consumer, _: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 2)
    async for record in consumer:
        if record.offset == 7:
            raise DatabaseError


async def breaks_a_stream(consumer: ottla.Consumer, _: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 2)
    async for record in consumer:
        if record.offset == 7:
            break


async def returns_from_a_stream(consumer: ottla.Consumer, _: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 2)
    async for record in consumer:
        with suppress(DatabaseError):
            if record.offset == 7:
                return


async def catches_around_a_stream(consumer: ottla.Consumer, records: list[Any]) -> None:
    with suppress(DatabaseError):
        await fails_in_a_stream(consumer, records)


async def breaks_in_a_handler(consumer: ottla.Consumer, records: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 2)
    async for record in consumer:
        try:
            if record.offset == 7:
                await fails(consumer, records)
        except DatabaseError as error:
            records.append(error)
            break


async def returns_in_a_handler(consumer: ottla.Consumer, records: list[Any]) -> Any:
    consumer.seek(PARTITIONS[0], 2)
    async for record in consumer:
        try:
            if record.offset == 7:
                await fails(consumer, records)
        except DatabaseError:
            return record
    return None


async def times_out_in_a_stream(consumer: ottla.Consumer, _: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 2)
    with suppress(TimeoutError):
        async with asyncio.timeout(5.5):
            async for _record in consumer:
                await asyncio.sleep(1)


async def times_out_after_a_stream(consumer: ottla.Consumer, _: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 2)
    with suppress(TimeoutError):
        async with asyncio.timeout(5):
            async for _record in consumer:
                pass


async def steers_a_stream(consumer: ottla.Consumer, _: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 2)
    seen = []
    with suppress(TimeoutError):
        async with asyncio.timeout(5):
            async for record in consumer:
                seen.append((record.offset, consumer.position(PARTITIONS[0])))
                if record.offset == 3:
                    consumer.seek(PARTITIONS[0], 6)
                elif record.offset == 7:
                    consumer.pause(PARTITIONS[0])
    assert seen == [(2, 3), (3, 4), (6, 7), (7, 8)]


async def breaks_by_partition(consumer: ottla.Consumer, _: list[Any]) -> None:
    consumer.seek(PARTITIONS[0], 4)
    for _pair in await consumer.poll_partitions(5):
        break


async def committed_after(program: Any, cluster: Cluster) -> int:
    """Run a program on the offsets 2 to 9, which its second poll returns."""
    await cluster.publish(*"0123456789")
    consumer = await ottla.Consumer(addresses(cluster), group_id="g", auto_commit_interval_ms=10**6).start()
    with suppress(DatabaseError):
        try:
            await consumer.subscribe([TOPIC])
            await consumer.poll(30, max_records=2)
            await program(consumer, await consumer.poll(30))
        finally:
            await consumer.stop()
    async with ottla.Consumer(addresses(cluster), group_id="g") as later:
        committed = (await later.committed(PARTITIONS))[PARTITIONS[0]]
    assert committed is not None
    return committed.offset


@pytest.mark.parametrize(
    ("program", "offset"),
    [
        (finishes, 10),
        (indexes, 10),
        (breaks, 5),
        (breaks_in_reverse, 2),
        (breaks_and_commits, 6),
        (breaks_and_seeks, 8),
        (breaks_and_polls, 10),
        (breaks_and_unsubscribes, 5),
        (fails, 2),
        (fails_and_unsubscribes, 2),
        (fails_in_a_stream, 7),
        (breaks_a_stream, 8),
        (returns_from_a_stream, 8),
        (catches_around_a_stream, 7),
        (breaks_in_a_handler, 7),
        (returns_in_a_handler, 7),
        (times_out_in_a_stream, 7),
        (times_out_after_a_stream, 10),
        (steers_a_stream, 8),
        (breaks_by_partition, 4),
    ],
)
async def test_closing_commits_only_what_was_processed(program: Any, offset: int) -> None:
    async with running() as cluster:
        assert await committed_after(program, cluster) == offset


async def test_a_consumer_that_lives_within_an_except_block_commits_as_usual() -> None:
    async with running() as cluster:
        try:
            raise DatabaseError
        except DatabaseError:
            assert await committed_after(finishes, cluster) == 10


async def test_a_consumer_without_topics_raises() -> None:
    async with running() as cluster, ottla.Consumer(addresses(cluster), group_id="g") as consumer:
        for read in (consumer.poll, consumer.poll_partitions, lambda: anext(consumer.until_end())):
            with pytest.raises(ottla.ClientError, match="call subscribe or assign first"):
                await read()
            await consumer.subscribe("not-created-yet")
            assert await consumer.poll(1) == []
            await consumer.unsubscribe()
        with pytest.raises(ottla.ClientError, match="numbered from 0"):
            consumer.assign([(TOPIC, -1)])


@pytest.mark.parametrize(("missing", "reason"), [((TOPIC, 7), "there is no partition 7"), (("other", 0), "other")])
async def test_a_missing_partition_is_reported_and_delays_no_other(
    missing: tuple[str, int], reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with running() as cluster, ottla.Consumer(addresses(cluster)) as consumer:
        await cluster.publish("a")
        consumer.assign([missing])
        with pytest.raises(ottla.ClientError, match=reason):
            await consumer.poll(1)
        consumer.assign([])
        consumer.assign([missing, PARTITIONS[0]], start=0)
        assert [record.value for record in await consumer.poll(1)] == [b"a"]
        assert await consumer.poll(10) == []
        assert reason in str(consumer.last_error)
        assert caplog.text.count("the consumer waits for") == 1
        with pytest.raises(ottla.ClientError, match=reason):
            await anext(consumer.until_end())
