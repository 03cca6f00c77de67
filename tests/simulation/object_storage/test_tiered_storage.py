"""Tiered storage, with the bugs that other systems have shipped."""

import asyncio
from collections import Counter

import pytest

from ottla.cluster.object_storage.keys import ObjectName
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.cluster.replication.next_record import find_next_record
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.cluster.services.fetch import FetchPosition, Isolation
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.services.subscriptions import FetchSubscriptions
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.requests import ElectLeaders
from ottla.object_store.store import ObjectStoreError
from ottla.simulator.cluster import until
from ottla.simulator.object_store import SimObjectStores
from ottla.storage.errors import OffsetOutOfRangeError
from tests.simulation.brokers import TOPIC, leader_id, until_in_sync
from tests.simulation.object_storage.backed_up import (
    COMPACTED,
    LIMIT_S,
    SMALL_SEGMENTS,
    TIERED,
    BackedUpCluster,
    backed_up_cluster,
)
from tests.simulation.topic_cluster import numbered
from tests.simulation.transactions.clients import RawProducer
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

SEVERAL_CHECKS_S = 4.0
"""Virtual time in which retention and uploads would have happened."""


async def tier(cluster: BackedUpCluster, count: int = 60) -> None:
    await cluster.create(TIERED)
    await cluster.fill(range(count))
    await cluster.until_remote(count)


async def until_obstacle(cluster: BackedUpCluster, text: str) -> None:
    await until(lambda: text in cluster.leader(TOPIC).object_storage.obstacle(cluster.replica()), LIMIT_S, text)


async def test_both_start_offsets_survive_a_restart() -> None:
    """KAFKA-15351."""
    async with backed_up_cluster() as cluster:
        await tier(cluster, 200)
        await cluster.delete_before(7)
        await cluster.restart_all()
        queries = OffsetQuery.EARLIEST, OffsetQuery.EARLIEST_LOCAL, OffsetQuery.LATEST_TIERED
        assert [await cluster.offset_of(query) for query in queries] == [7, 200, 199]
        assert await cluster.read() == numbered(range(7, 200))


async def test_a_replaced_node_needs_no_store_and_serves_all_as_the_leader() -> None:
    """KAFKA-15695, KAFKA-16105, automq#3177."""
    async with backed_up_cluster(3) as cluster:
        await tier(cluster)
        preferred = cluster.leader(TOPIC).node_id
        cluster.stores.is_down = True
        await cluster.node(preferred).lose_folder()
        await cluster.fill(range(60, 70))
        await cluster.start(preferred)
        await until_in_sync(cluster, 1)
        await cluster.change(ElectLeaders())
        await cluster.fill(range(70, 80))
        assert (leader_id(cluster), cluster.replica().log.local_start_offset) == (preferred, 60)
        cluster.stores.is_down = False
        assert await cluster.read() == numbered(range(80))


async def test_deleted_records_stay_deleted_after_a_failover_and_later_uploads() -> None:
    """KAFKA-15352, KAFKA-16073, redpanda#27952."""
    async with backed_up_cluster(3) as cluster:
        await tier(cluster)
        cluster.stores.latency_s = 1.0
        await cluster.fill(range(60, 100))
        await cluster.delete_before(75)
        await cluster.cut_power(cluster.leader(TOPIC).node_id)
        assert await cluster.offset_of(OffsetQuery.EARLIEST) == 75
        cluster.stores.latency_s = 0.01
        await cluster.fill(range(100, 200))
        await cluster.until_remote(200)
        assert await cluster.read() == numbered(range(75, 200))
        with pytest.raises(OffsetOutOfRangeError):
            await cluster.fetch_once(74)


async def test_an_upload_that_was_not_committed_is_repeated_and_does_not_stop_retention() -> None:
    """KAFKA-16511, redpanda#8959, redpanda#9597."""
    async with backed_up_cluster(3) as cluster:
        await tier(cluster, 20)
        cluster.stores.is_down, before = True, cluster.objects()
        await cluster.fill(range(20, 60))
        cluster.stores.is_down, cluster.stores.latency_s = False, 4.0
        await until(lambda: cluster.objects() != before, LIMIT_S, "an object")
        assert uploaded_offset(cluster.replica()) == 20, "the store's response is still on its way"
        await cluster.kill(cluster.leader(TOPIC).node_id)
        cluster.stores.latency_s = 0.01
        await cluster.until_remote(60)
        assert sum("/20-" in key for key in cluster.objects()) == 2
        assert await cluster.read() == numbered(range(60))
        await cluster.configure({"retention.ms": "1"})
        await until(lambda: cluster.replica().start_offset == 60, LIMIT_S, "retention")


async def test_retention_by_size_counts_each_record_once() -> None:
    """KAFKA-17062."""
    async with backed_up_cluster() as cluster:
        cluster.stores.failure_rate = 0.1
        await tier(cluster, 100)
        size_bytes = cluster.replica().remote.size_bytes
        await cluster.configure({"retention.bytes": str(size_bytes // 2)})
        await until(lambda: cluster.replica().start_offset, LIMIT_S, "retention")
        await asyncio.sleep(SEVERAL_CHECKS_S)
        assert 46 <= cluster.replica().start_offset <= 50
        assert 0 <= cluster.replica().remote.size_bytes - size_bytes // 2 < 200


async def test_retention_by_time_deletes_only_old_remote_records() -> None:
    async with backed_up_cluster() as cluster:
        await tier(cluster, 20)
        await asyncio.sleep(20)
        await cluster.fill(range(20, 40))
        await cluster.until_remote(40)
        await cluster.configure({"retention.ms": "18000"})
        await until(lambda: cluster.replica().start_offset, LIMIT_S, "retention")
        assert await cluster.read() == numbered(range(20, 40))


async def test_an_idle_partition_is_uploaded_and_freed_by_age() -> None:
    """KAFKA-15272."""
    async with backed_up_cluster() as cluster:
        await cluster.create({"remote.storage.enable": "true", "local.retention.ms": "3000"})
        await cluster.fill(range(2))
        await cluster.until_remote(2)
        assert await cluster.read() == numbered(range(2))


async def test_uploads_continue_after_retention_has_overtaken_them() -> None:
    """redpanda#8945, redpanda#26052. The total retention does not wait for the store."""
    async with backed_up_cluster() as cluster:
        await tier(cluster, 20)
        cluster.stores.is_down = True
        await cluster.fill(range(20, 40))
        await cluster.configure({"retention.ms": "1"})
        await cluster.until_remote(40)
        await cluster.configure({"retention.ms": "-1"})
        cluster.stores.is_down = False
        await cluster.fill(range(40, 60))
        await cluster.until_remote(60)
        assert await cluster.read() == numbered(range(40, 60))


async def test_an_outage_frees_no_disk_and_is_retriable() -> None:
    async with backed_up_cluster() as cluster:
        await tier(cluster, 20)
        await cluster.configure({"local.retention.bytes": "-2"})
        await cluster.fill(range(20, 40))
        await cluster.back_up()
        cluster.stores.is_down = True
        await cluster.configure({"local.retention.bytes": "0"})
        await until_obstacle(cluster, "cannot free its disk: cannot get s3://bucket/prefix/")
        assert (await cluster.fetch_once(20)).batches
        with pytest.raises(ObjectStoreError, match="503") as raised:
            await cluster.fetch_once(0)
        assert raised.value.retriable
        assert cluster.broker.object_storage.failed_requests
        assert "node 1: t-0 cannot free its disk" in "".join(await cluster.broker.object_storage.problems())
        cluster.stores.is_down = False
        await cluster.until_remote(40)
        assert not await cluster.broker.object_storage.problems()


async def test_remote_records_stay_readable_when_tiering_is_turned_off_and_keep_their_store() -> None:
    """redpanda#14479."""
    async with backed_up_cluster() as cluster:
        await tier(cluster, 20)
        await cluster.configure({"remote.storage.enable": "false"})
        await cluster.fill(range(20, 40))
        await cluster.back_up()
        await asyncio.sleep(SEVERAL_CHECKS_S)
        with pytest.raises(InvalidConfigError, match="t-0 before offset 20 are only in the object store"):
            await cluster.configure({"remote.storage.url": ""}, None)
        await cluster.restart_all()
        assert cluster.replica().log.local_start_offset == 20
        assert await cluster.read() == numbered(range(40))
        await cluster.delete_before(20)
        await cluster.configure({"remote.storage.url": ""}, None)
        await until(lambda: not cluster.replica().remote.chains, LIMIT_S, "the end of the backup")
        assert await cluster.read() == numbered(range(20, 40))


async def test_all_records_move_to_a_new_store() -> None:
    async with backed_up_cluster() as cluster:
        await tier(cluster)
        await cluster.create({}, "local")
        await cluster.fill(range(10), "local")
        old = await cluster.back_up()
        await cluster.configure({"remote.storage.url": "gs://new"}, None)
        await cluster.until_independent()
        for key in [key for key in cluster.stores.objects if key.startswith("s3:")]:
            del cluster.stores.objects[key]
        point = await cluster.back_up()
        assert (point.size_bytes, await cluster.problems_of(point, "gs://new")) == (old.size_bytes, [])
        assert await cluster.read() == numbered(range(60))


@pytest.mark.parametrize("index", [0, 3, -1])
@pytest.mark.parametrize("fault", ["missing", "truncated", "record", "first byte"])
async def test_a_bad_object_is_named_and_all_others_stay_readable(fault: str, index: int) -> None:
    """KafScale/platform#112."""
    async with backed_up_cluster() as cluster:
        await tier(cluster, 100)
        point, key = await cluster.back_up(), cluster.objects()[index]
        data, modified_ms = cluster.stores.objects.pop(key)
        if fault != "missing":
            data = {"truncated": data[:-20], "record": data[:-3] + b"x" + data[-2:], "first byte": b"x" + data[1:]}[
                fault
            ]
            cluster.stores.objects[key] = data, modified_ms
        await cluster.restart_all()
        await cluster.fill(range(100, 120))
        await cluster.until_remote(120)
        name, errors = ObjectName.parse(key), {}
        assert name is not None
        for offset in range(0, 120, 2):
            try:
                assert (await cluster.fetch_once(offset)).next_offset > offset
            except ObjectStoreError as error:
                errors[offset] = str(error)
        assert errors or fault == "first byte"
        assert all(name.base_offset <= offset < name.end_offset and key in text for offset, text in errors.items())
        assert [key in problem for problem in await cluster.problems_of(point)] == [True] * bool(errors)


async def test_a_damaged_log_is_not_uploaded() -> None:
    """KAFKA-15401."""
    async with backed_up_cluster() as cluster:
        cluster.stores.is_down = True
        await cluster.create(TIERED)
        await cluster.fill(range(40))
        await cluster.replica().log.maintenance.checkpoint()
        await cluster.restart_all()
        cluster.node(1).disk.flip_bit(cluster.replica().log.state.segments[0].path, 70)
        cluster.stores.is_down = False
        await until_obstacle(cluster, "damaged")
        assert not cluster.objects()


async def test_a_fetch_serves_what_is_ready_within_its_limit_and_that_of_the_cache() -> None:
    """KAFKA-14915, KAFKA-19462, KAFKA-19795, KAFKA-19763."""
    async with backed_up_cluster() as cluster:
        await cluster.configure({"remote.storage.cache.bytes": str(1 << 20)}, None)
        await cluster.create(TIERED, partitions=40)
        await asyncio.gather(*(cluster.fill(range(8), number=number) for number in range(40)))
        await asyncio.gather(*(cluster.until_remote(8, number) for number in range(40)))
        cache, offsets, served = cluster.broker.object_storage.runtime.reader.cache, [0] * 40, []
        cluster.stores.requests.clear()
        while min(offsets) < 8:
            positions = [FetchPosition(TOPIC, number, offset, -1, 1000) for number, offset in enumerate(offsets)]
            results = await cluster.broker.fetch.fetch(ANYBODY, positions, max_wait_s=1, min_bytes=1, max_bytes=500)
            assert not any(result.error for result in results)
            assert sum(len(result.batches) for result in results) <= 500
            await asyncio.sleep(0.02)
            assert cache.size_bytes <= 1 << 20
            served.append(sum(bool(result.batches) for result in results))
            offsets = [result.next_offset for result in results]
        assert max(served) > 1
        assert cluster.stores.requests["get"] <= 3 * 40


async def test_a_slow_store_delays_neither_produce_nor_local_reads() -> None:
    """KAFKA-15859."""
    async with backed_up_cluster() as cluster, asyncio.TaskGroup() as tasks:
        await tier(cluster, 20)
        cluster.stores.latency_s = 10_000
        find = cluster.broker.offsets.find
        lookups = [tasks.create_task(find(ANYBODY, TOPIC, 0, OffsetQuery.TIMESTAMP, 1)) for _ in range(50)]
        await cluster.fill(range(20, 24))
        positions = [FetchPosition(TOPIC, 0, offset, -1, 1000) for offset in (0, 20)]
        results = await cluster.broker.fetch.fetch(ANYBODY, positions, max_wait_s=30, min_bytes=1, max_bytes=1000)
        assert [(result.error, result.next_offset > 20) for result in results] == [(None, False), (None, True)]
        assert not any(lookup.done() for lookup in lookups)
        assert isinstance((await lookups[0]).error, ObjectStoreError)


async def test_a_subscription_continues_from_remote_to_local_records() -> None:
    async with backed_up_cluster() as cluster, asyncio.timeout(LIMIT_S):
        await tier(cluster, 40)
        await cluster.configure({"local.retention.bytes": "-2"})
        await cluster.fill(range(40, 50))
        subscriptions, offset = FetchSubscriptions(ANYBODY, cluster.broker.fetch, lambda: None), 0
        subscriptions.add(FetchPosition(TOPIC, 0, 0, -1, 1000))
        while offset < 50:
            await until(lambda: subscriptions.ready, 1.0, "records")
            if update := await subscriptions.take_update(1000):
                assert update.result.error is None
                offset = update.next_position.offset


async def test_a_chunk_knows_the_aborted_transactions_that_end_in_later_objects() -> None:
    """KAFKA-16780."""
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED)
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("aborted")
        await cluster.fill(range(1, 41))
        await until_obstacle(cluster, "the open transaction at offset 0")
        await producer.end(commit=False)
        await producer.send("committed")
        await producer.end(commit=True)
        await cluster.until_remote(44)
        assert await cluster.read() == numbered(range(1, 41)) | {42: "committed"}
        await cluster.restart_all()
        at_marker = await cluster.fetch_once(41, isolation=Isolation.READ_STABLE)
        assert at_marker.aborted == [(producer.id.producer_id, 0, 41)]
        await cluster.restart_all()
        for key in [key for key in cluster.objects() if "/0-" not in key]:
            del cluster.stores.objects[key]
        fetched = await cluster.fetch_once(0, isolation=Isolation.READ_STABLE)
        assert fetched.aborted == [(producer.id.producer_id, 0, 41)]


async def test_lookups_by_time_cover_both_tiers() -> None:
    """KAFKA-17552."""
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED)
        times = [*cluster.rng.sample(range(1, 100), 60), 20, 99]
        times[10], times[11] = 200, 150
        for offset, at_ms in enumerate(times):
            if offset == 60:
                await cluster.until_remote(60)
                await cluster.configure({"local.retention.bytes": "-2"})
            await cluster.write("v", at_ms=at_ms)
        for start in (0, 11, 12, 59):
            await cluster.delete_before(start)
            assert await cluster.offset_of(OffsetQuery.MAX_TIMESTAMP) == times.index(max(times[start:]), start)
            for at_ms in range(0, 220, 11):
                expected = next((offset for offset in range(start, 62) if times[offset] >= at_ms), -1)
                assert await cluster.offset_of(OffsetQuery.TIMESTAMP, at_ms) == expected


@pytest.mark.parametrize("configs", [SMALL_SEGMENTS, TIERED, COMPACTED], ids=["local", "tiered", "compacted"])
@pytest.mark.parametrize("uncommitted", [0, 50])
async def test_an_unclean_leader_uses_no_uploaded_offset_again(configs: dict[str, str], uncommitted: int) -> None:
    async with backed_up_cluster(5) as cluster:
        await cluster.create(configs | {"unclean.leader.election.enable": "true"})
        await cluster.write(0, 1, key="first")
        stale, others = cluster.leader(TOPIC), cluster.replica().leader().replicas[1:]
        if uncommitted:
            for node_id in others:
                cluster.cut(stale.node_id, node_id)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(cluster.write(*["uncommitted"] * uncommitted), 0.3)
        await cluster.kill(stale.node_id)
        await cluster.fill(range(2, 40))
        await cluster.back_up()
        cluster.stores.is_down = True
        await cluster.kill(*others)
        cluster.heal_all()
        await cluster.start(stale.node_id)
        await until(lambda: leader_id(cluster) == stale.node_id, LIMIT_S, "the unclean election")
        await cluster.start(*others)
        offset = await cluster.write("new")
        cluster.stores.is_down = False
        await cluster.back_up()
        await cluster.restore(topic=TOPIC, new_name="copy")
        for topic in (TOPIC, "copy"):
            records = await cluster.read(topic)
            assert records.items() <= (numbered(range(40)) | {40: "new"}).items()
            assert (offset, records.keys() >= ({1, 40} if configs is COMPACTED else set(range(41)))) == (40, True)
        assert [stray.end_offset for stray in await cluster.leader(TOPIC).replicas.stray_logs.all()] == [52][
            :uncommitted
        ]


async def test_nothing_is_freed_while_a_node_sees_another_folder() -> None:
    async with backed_up_cluster(3, url="file:///backup") as cluster:
        await cluster.create(TIERED)
        follower = cluster.replica().leader().replicas[1]
        await cluster.kill(follower)
        shared, cluster.stores = cluster.stores, SimObjectStores(cluster.rng)
        await cluster.start(follower)
        await cluster.fill(range(20))
        await until_obstacle(cluster, f"node {follower}: file:///backup lacks an object")
        await cluster.kill(follower)
        await until_obstacle(cluster, f"node {follower} is down")
        assert cluster.replica().log.local_start_offset == 0
        cluster.stores = shared
        await cluster.start(follower)
        await until_in_sync(cluster, 1)
        await cluster.until_remote(20)


async def test_invalid_settings_are_refused_with_the_reason() -> None:
    async with backed_up_cluster(url="") as cluster:
        with pytest.raises(InvalidConfigError, match="needs an object store"):
            await cluster.create(TIERED)
        with pytest.raises(InvalidConfigError, match="give s3://") as raised:
            await cluster.configure({"remote.storage.url": "s3://key:hunter2@bucket"}, None)
        assert "hunter2" not in str(raised.value)
        cluster.stores.is_down = True
        with pytest.raises(InvalidConfigError, match=r"cannot be used: .*503"):
            await cluster.configure({"remote.storage.url": "s3://bucket"}, None)
        cluster.stores.is_down = False
        await cluster.configure({"remote.storage.url": "s3://bucket/"}, None)
        for topic, configs, reason in (
            (TOPIC, COMPACTED, "compacted topic"),
            (TOPIC, {"local.retention.ms": "11", "retention.ms": "10"}, "exceeds retention.ms=10"),
            ("g.t.retry-log", {}, "stay on the disks"),
        ):
            with pytest.raises(InvalidConfigError, match=reason):
                await cluster.create(TIERED | configs, topic)


async def test_idle_partitions_cause_no_requests() -> None:
    async def requests(partitions: int) -> Counter[str]:
        async with backed_up_cluster() as cluster:
            await cluster.create(TIERED, partitions=partitions)
            await asyncio.gather(*(cluster.fill(range(2), number=number) for number in range(partitions)))
            await asyncio.gather(*(cluster.until_remote(2, number) for number in range(partitions)))
            await cluster.back_up()
            await cluster.restart_all()
            cluster.stores.requests.clear()
            await asyncio.sleep(SEVERAL_CHECKS_S)
            await cluster.back_up()
            return cluster.stores.requests

    assert await requests(30) == await requests(1)


async def test_a_group_before_the_last_remote_marker_has_no_lag() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED)
        producer = await RawProducer(cluster, is_v2=True).init()
        for commit in (True, False):
            await producer.send("v")
            await producer.end(commit=commit)
        await cluster.until_remote(4)
        assert [(await find_next_record(cluster.replica(), offset)).offset for offset in (0, 1)] == [0, 4]


async def test_full_disks_free_themselves_although_a_transaction_is_open() -> None:
    """Only records before the transaction are uploaded, so its abort must be written to the reserve."""
    async with backed_up_cluster(nodes=3) as cluster:
        await cluster.create(TIERED)
        producer = await RawProducer(cluster, True).init(10_000)
        await producer.send("open")
        await cluster.write("x" * 100_000)
        for node in cluster.nodes:
            node.disk.capacity = node.disk.used_bytes() + RESERVE_BYTES - 50_000

        def full() -> list[bool]:
            return [broker.replicas.disk_guard.full for broker in cluster.brokers()]

        await until(lambda: all(full()), LIMIT_S, "full disks")
        await until(lambda: not any(full()), LIMIT_S, "free space")
        await cluster.write("y")
