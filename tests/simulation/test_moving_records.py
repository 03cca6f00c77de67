"""Export, import and copy keep every record, or say what is missing."""

import asyncio
import io
import random
from collections import defaultdict
from contextlib import asynccontextmanager, nullcontext

import pytest

import ottla
from ottla.cli.line_formats import RecordLines
from ottla.cli.printing import Printer
from ottla.cli.producing import LineProducer
from ottla.cli.reading import Filter, Reading
from ottla.client import topic_copy
from ottla.client.claim_checks.claim_check import VERSION
from ottla.client.topic_copy import TopicCopy
from ottla.records.key_partition import partition_for_key
from tests.simulation.messages.known_roles import running
from tests.simulation.messages.test_table import addresses
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

SOURCE, TARGET = "source", "target"


@asynccontextmanager
async def with_source(partitions=3, **configs):
    async with running() as cluster, ottla.Producer(addresses(cluster)) as producer:
        await cluster.admin.create_topic(SOURCE, partitions=partitions, replication_factor=3, configs=configs)
        yield cluster, producer


async def fill(producer, count, seed=0):
    rng = random.Random(seed)

    def data():
        return rng.choice([None, b"", "é\r\n".encode(), rng.randbytes(rng.randrange(50))])

    for _ in range(count):
        headers = [(rng.choice("aä"), data()) for _ in range(rng.randrange(3))]
        key, timestamp_ms = rng.choice([None, b"", b"\xff", b"%d" % rng.randrange(20)]), rng.randrange(-1, 10**12)
        await producer.send(SOURCE, data(), key=key, headers=headers, timestamp_ms=timestamp_ms)
    await producer.flush()


async def shown(cluster, topic, start="earliest", show=None):
    records = []
    reading = Reading(topic, "", (), start, Filter(), None, exits_at_end=True, isolation_level="read_committed")
    await reading.show_records(addresses(cluster), show or records.extend)
    return records


async def by_key(cluster, topic):
    records = defaultdict(list)
    for record in await shown(cluster, topic):
        records[record.key].append((record.value, record.headers, record.timestamp_ms))
    records[None].sort(key=repr)
    return records


async def copy(cluster, partitions=None, target=TARGET, on_progress=lambda _: None, **options):
    return await TopicCopy(addresses(cluster), SOURCE, target, on_progress, lambda _: None).run(partitions, **options)


async def chunks_of(*chunks):
    for chunk in chunks:
        yield chunk


async def import_lines(cluster, chunks, *, keeps_partitions=False, **settings):
    async with ottla.Producer(addresses(cluster), **settings) as producer:
        await producer.partitions_for(TARGET)
        parse = RecordLines(TARGET, keeps_partitions).parse
        return await LineProducer(producer, TARGET, parse, by_key=not keeps_partitions).send(chunks)


@pytest.mark.parametrize("seed", seeds(20))
async def test_an_import_has_the_records_of_the_export(seed):
    keeps_partitions = seed % 2 == 0
    async with with_source() as (cluster, producer):
        await fill(producer, 300, seed)
        await cluster.admin.create_topic(TARGET, partitions=5)
        await shown(cluster, SOURCE, show=Printer(file := io.BytesIO(), "json").show)
        lines = file.getvalue().split(b"\n")
        assert await import_lines(cluster, chunks_of(lines), keeps_partitions=keeps_partitions) == 300
        assert await by_key(cluster, TARGET) == await by_key(cluster, SOURCE)
        for record in await shown(cluster, TARGET):
            if record.key is not None:
                assert record.partition == partition_for_key(record.key, 3 if keeps_partitions else 5)


async def test_a_failed_import_names_the_line_up_to_which_all_is_stored():
    async with with_source() as (cluster, _):
        await cluster.admin.create_topic(TARGET, replication_factor=3)
        with pytest.raises(ottla.ClientError, match=r"line 3: .* up to line 2 is stored, and no later line"):
            await import_lines(cluster, chunks_of([b'{"value":1}', b'{"value":2}', b"three", b'{"value":4}']))
        assert [record.value for record in await shown(cluster, TARGET)] == [b"1", b"2"]

        async def until_the_outage():
            yield [b'{"value":5}']
            await asyncio.sleep(1)
            await cluster.kill(*cluster.ids)
            yield [b'{"value":6}']
            await asyncio.Event().wait()

        with pytest.raises(ottla.ClientError, match="up to line 1 is stored, and later lines may be, too"):
            await import_lines(cluster, until_the_outage(), delivery_timeout_s=3)


async def write_transactions(cluster):
    async with ottla.Producer(addresses(cluster), transactional_id="t") as producer:
        for value in (b"first", b"second", b"aborted"):
            with pytest.raises(LookupError) if value == b"aborted" else nullcontext():
                async with producer.transaction() as transaction:
                    await (await transaction.send(SOURCE, value, partition=0))
                    if value == b"aborted":
                        raise LookupError
    await asyncio.sleep(1)


async def test_the_last_records_and_the_end_are_found_after_transactions():
    async with with_source() as (cluster, _):
        await write_transactions(cluster)
        for count, values in {1: [b"second"], 2: [b"first", b"second"], 3: [b"first", b"second"]}.items():
            assert [record.value for record in await shown(cluster, SOURCE, -count)] == values
        for values in ([b"first", b"second"], []):
            async with ottla.Consumer(addresses(cluster), group_id="g") as consumer:
                await consumer.subscribe([SOURCE])
                assert [record.value async for record in consumer.until_end()] == values


async def test_two_members_read_to_the_end_together():
    async def read(cluster):
        async with ottla.Consumer(addresses(cluster), group_id="g") as consumer:
            await consumer.subscribe([SOURCE])
            return [await asyncio.sleep(0.1, record[1:3]) async for record in consumer.until_end()]

    async with with_source() as (cluster, producer):
        await fill(producer, 200)
        first, second = await asyncio.gather(read(cluster), read(cluster))
        assert first
        assert second
        assert sorted(first + second) == sorted(record[1:3] for record in await shown(cluster, SOURCE))


@pytest.mark.parametrize("victim", [1, 2, 3])
async def test_a_copy_is_exact_through_a_kill(victim, monkeypatch):
    monkeypatch.setattr(topic_copy, "PAGE_BYTES_MAX", 1)
    monkeypatch.setattr(topic_copy, "STEP_RECORDS", 20)
    async with with_source(**{"retention.bytes": "123456789"}) as (cluster, producer), asyncio.TaskGroup() as tasks:
        for seed in range(10):
            await fill(producer, 30, seed)
        await write_transactions(cluster)
        shares = []

        def kill_midway(share):
            if sum(shares) < 0.5 <= sum(shares) + share:
                tasks.create_task(cluster.kill(victim))
            shares.append(share)

        assert await copy(cluster, 7, on_progress=kill_midway) == (302, 7, 0, True, True)
        assert sum(shares) == pytest.approx(1)
        assert await by_key(cluster, TARGET) == await by_key(cluster, SOURCE)
        source, target = await cluster.admin.topics([SOURCE, TARGET], catch_up=True)
        assert dict(target.configs) == dict(source.configs)


async def test_a_copy_merges_a_misplaced_key_by_time_and_keeps_append_times():
    async with with_source(**{"message.timestamp.type": "LogAppendTime"}) as (cluster, producer):
        for number, partition in enumerate([2, 0, 1, 0]):
            await producer.send_and_wait(SOURCE, b"%d" % number, key=b"seat", partition=partition)
            await asyncio.sleep(1)
        assert (await copy(cluster, by_key=True)).misplaced == 4 - [2, 0, 1, 0].count(partition_for_key(b"seat", 3))
        copied = await shown(cluster, TARGET)
        assert [record.value for record in copied] == [b"0", b"1", b"2", b"3"]
        assert [r.timestamp_ms for r in copied] == sorted(r.timestamp_ms for r in await shown(cluster, SOURCE))
        (target,) = await cluster.admin.topics([TARGET], catch_up=True)
        assert target.configs["message.timestamp.type"] == "LogAppendTime"


async def fill_by_another_partitioner(producer):
    """Return the partitions by key."""
    places = {b"user%d" % number: number % 3 for number in range(60)}
    for key, partition in places.items():
        await producer.send(SOURCE, b"old", key=key, partition=partition)
    await producer.flush()
    return places


async def places_in_target(cluster):
    return {record.key: record.partition for record in await shown(cluster, TARGET)}


@pytest.mark.parametrize("case", ["same number", "existing target", "by key", "other number", "grown"])
async def test_a_copy_keeps_the_partitions_if_it_can(case):
    async with with_source() as (cluster, producer):
        places = await fill_by_another_partitioner(producer)
        count = 4 if case in ("other number", "grown") else 3
        if case == "grown":
            await cluster.admin.create_partitions(SOURCE, count, move_keys=True)
        elif case == "existing target":
            await cluster.admin.create_topic(TARGET, partitions=count)
        result = await copy(cluster, count if case == "other number" else None, by_key=case == "by key")
        assert result.misplaced
        assert result.is_by_key == (case not in ("same number", "existing target"))
        homes = {key: partition_for_key(key, count) for key in places}
        assert await places_in_target(cluster) == (homes if result.is_by_key else places)


@pytest.mark.parametrize("keeps_partitions", [False, True])
async def test_an_import_says_if_it_moves_keys(keeps_partitions, capsys):
    async with with_source() as (cluster, producer):
        places = await fill_by_another_partitioner(producer)
        await cluster.admin.create_topic(TARGET, partitions=3)
        await shown(cluster, SOURCE, show=Printer(file := io.BytesIO(), "json").show)
        await import_lines(cluster, chunks_of(file.getvalue().split(b"\n")), keeps_partitions=keeps_partitions)
        moved, said = len((await places_in_target(cluster)).items() - places.items()), capsys.readouterr().err
        if keeps_partitions:
            assert (moved, said) == (0, "")
        else:
            assert f"placed {moved} records in another partition" in said
            assert "--keep-partitions" in said


async def test_a_copy_refuses_to_begin():
    async with with_source() as (cluster, producer):
        await fill(producer, 5)
        await copy(cluster, target="full")
        await cluster.admin.create_topic("stamped", configs={"message.timestamp.type": "LogAppendTime"})
        for target, why in {SOURCE: "itself", "__x": "internal", "full": "has records", "stamped": "times"}.items():
            with pytest.raises(ottla.ClientError, match=why):
                await copy(cluster, target=target)
        async with ottla.Producer(addresses(cluster), transactional_id="t") as other, other.transaction() as open_one:
            await (await open_one.send(SOURCE, b"open"))
            with pytest.raises(ottla.ClientError, match="open transaction"):
                await copy(cluster)
        assert TARGET not in [topic.name for topic in await cluster.admin.topics()]


@pytest.mark.parametrize("fault", ["has changed", "has got other", "cannot be read", "claim.check.url", "TIMESTAMP"])
async def test_a_copy_that_is_not_whole_says_so(fault, monkeypatch):
    async with with_source(1) as (cluster, producer):
        await producer.send_and_wait(SOURCE, b"old", timestamp_ms=1)
        if fault == "claim.check.url":
            await producer.send_and_wait(SOURCE, b'{"claim_check":"source/0"}', headers=[VERSION])
        elif fault == "TIMESTAMP":
            await cluster.admin.create_topic(TARGET, configs={"message.timestamp.before.max.ms": "1000"})
        elif fault == "cannot be read":
            with monkeypatch.context() as patch:
                patch.setattr("ottla.records.record._NO_HEADERS", b"\x02")
                await producer.send_and_wait(SOURCE, b"one header too few")
            with pytest.raises(ottla.ClientError, match="output is not whole: 1 offset"):
                await shown(cluster, SOURCE)
        flush = topic_copy.BulkSender.flush

        async def write_first(sender):
            if fault.startswith("has"):
                await producer.send_and_wait(SOURCE if fault == "has changed" else TARGET, b"late")
            await flush(sender)

        monkeypatch.setattr(topic_copy.BulkSender, "flush", write_first)
        with pytest.raises(ottla.ClientError, match=f"{fault}.* run `ottla topics delete target`"):
            await copy(cluster)
