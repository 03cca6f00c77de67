"""What a share consumer gets from a healthy cluster."""

import asyncio
from itertools import pairwise
from random import Random
from unittest.mock import patch

import pytest

from ottla.cluster.limits.quota_buckets import BURST_S
from ottla.cluster.shares.coordinators import CLEANUP_S
from ottla.cluster.shares.core import sessions
from ottla.cluster.shares.leader import IDLE_MS
from ottla.errors import ErrorCode
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE, USER, entity
from ottla.kraft.metadata.requests import AlterClientQuotas, CreatePartitions, DeleteTopics, QuotaAlteration
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from ottla.simulator.cluster import until
from ottla.simulator.object_store import SimObjectStores
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import COMPACTED, TIERED
from tests.simulation.shares.clients import ACCEPT, REJECT, RELEASE, RENEW, RawShareConsumer, share_cluster
from tests.simulation.transactions.clients import LIMIT_S, RawProducer

pytestmark = pytest.mark.virtual_time


async def test_members_share_a_partition_and_only_released_records_return() -> None:
    async with share_cluster() as cluster:
        assert cluster.leader(TOPIC).image.topic(SHARE_STATE_TOPIC) is None
        await cluster.produce(2)
        first, second = RawShareConsumer(cluster, "a"), RawShareConsumer(cluster, "b")
        await first.heartbeat()
        await second.heartbeat()
        assert first.assigned == second.assigned == [0], "the first heartbeat brings the partitions"
        await cluster.produce(4)
        assert await first.fetch(max_records=3) == {2: 1, 3: 1, 4: 1}
        assert await second.fetch() == {5: 1}
        assert await second.acknowledge(ACCEPT, 2) == ErrorCode.INVALID_RECORD_STATE
        assert not await first.acknowledge(RELEASE, 2)
        assert not await first.acknowledge(REJECT, 3)
        assert await cluster.offsets() == {0: (2, 3)}
        assert await second.fetch(accepted=[5]) == {2: 2}
        assert await first.fetch(accepted=[4]) == {}
        assert not await second.acknowledge(ACCEPT, 2)
        assert not await second.acknowledge(ACCEPT, 2), "a repetition before the start offset succeeds"
        assert await cluster.offsets() == {0: (6, 0)}


@pytest.mark.level("ci")
async def test_with_ottlas_defaults_the_jobs_outlast_an_outage_of_ten_minutes() -> None:
    async with share_cluster(defaults="ottla") as cluster:
        consumer, now = await RawShareConsumer(cluster).join(), asyncio.get_running_loop().time
        await cluster.produce(100)
        times_s = []
        while not times_s or now() < times_s[0] + 600:
            records = await consumer.fetch(max_wait_ms=100_000)
            times_s.append(now())
            assert records == dict.fromkeys(range(100), len(times_s))
            assert not await consumer.acknowledge(RELEASE, *records)
        delays_s = [later - earlier for earlier, later in pairwise(times_s)]
        assert delays_s[:8] == pytest.approx([1, 2, 4, 8, 16, 32, 60, 60], abs=0.3)
        await cluster.produce(3_000)
        assert list(await consumer.drain()) == list(range(100, 3_100)), "the others do not wait"
        assert list(await consumer.fetch(max_wait_ms=100_000)) == list(range(100))


async def test_a_lock_expires_unless_it_is_renewed() -> None:
    async with share_cluster() as cluster:
        slow, waiting = await RawShareConsumer(cluster, "a").join(), RawShareConsumer(cluster, "b")
        await cluster.produce(2)
        assert await slow.fetch() == {0: 1, 1: 1}
        began_s = asyncio.get_running_loop().time()
        assert await waiting.fetch(max_wait_ms=20_000) == {}
        assert not await slow.acknowledge(RENEW, 1)
        assert await waiting.fetch(max_wait_ms=60_000) == {0: 2}
        assert asyncio.get_running_loop().time() - began_s == pytest.approx(30, abs=0.2)
        assert await slow.acknowledge(ACCEPT, 0, 1) == ErrorCode.INVALID_RECORD_STATE
        assert not await slow.acknowledge(ACCEPT, 1), "the refused request has changed nothing"


async def test_q8_a_record_that_crashes_its_consumers_takes_no_other_with_it() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(3)
        sessions, deliveries = cluster.leader(TOPIC).shares.fetch.sessions, []
        while records := await consumer.fetch():
            deliveries.append(records)
            if 1 in records:
                consumer.disconnect()
                await until(lambda: not len(sessions), 1, "the end of the session")
            else:
                assert not await consumer.acknowledge(ACCEPT, *records)
        assert deliveries == [*(dict.fromkeys(range(3), count) for count in (1, 2, 3, 4)), {0: 5}, {1: 5}, {2: 5}]
        assert await cluster.offsets() == {0: (3, 0)}
        assert cluster.leader(TOPIC).environment.counters.shares.over_delivery_limit == 1


@pytest.mark.parametrize(
    ("reset", "first_offset"), [("latest", 4), ("earliest", 0), ("by_duration:PT1M", 2), ("by_duration:PT0.5S", 4)]
)
async def test_a_new_group_starts_where_its_setting_says(reset: str, first_offset: int) -> None:
    async with share_cluster() as cluster:
        assert await cluster.configure_group({"share.auto.offset.reset": reset}) is None
        for age_ms in (120_000, 30_000):
            await cluster.write("a", "b", at_ms=cluster.wall_ms() - age_ms)
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(1)
        assert list(await consumer.drain()) == list(range(first_offset, 5))


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        ("share.auto.offset.reset", "by_duration:1h", "such as `by_duration:PT1H`"),
        ("share.record.lock.duration.ms", "2000", "group.share.min.record.lock.duration.ms=15000"),
        ("errors.deadletterqueue.topic.name", "dlq.jobs", "no dead-letter queue (KIP-1191)"),
    ],
)
async def test_a_wrong_group_setting_is_refused_with_its_reason(key: str, value: str, reason: str) -> None:
    async with share_cluster() as cluster:
        refusal = await cluster.configure_group({key: value})
        assert reason in refusal.message


async def test_read_committed_waits_for_open_transactions_and_skips_aborted_ones() -> None:
    async with share_cluster() as cluster:
        await cluster.configure_group({"share.isolation.level": "read_committed"})
        consumer = await RawShareConsumer(cluster).join()
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("aborted")
        await cluster.produce(1)
        assert await consumer.fetch() == {}
        await producer.end(commit=False)
        await producer.send("committed")
        await producer.end(commit=True)
        assert await consumer.drain() == {1: 1, 3: 1}
        assert await cluster.offsets() == {0: (5, 0)}


async def test_with_ottlas_defaults_a_new_group_gets_the_waiting_jobs_except_aborted_ones() -> None:
    async with share_cluster(defaults="ottla") as cluster:
        await cluster.produce(1)
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("aborted")
        await cluster.produce(1)
        await producer.end(commit=False)
        consumer = await RawShareConsumer(cluster).join()
        assert await consumer.drain() == {0: 1, 2: 1}


async def test_q8_compaction_neither_stops_a_group_nor_repeats_records() -> None:
    async with share_cluster(configs=COMPACTED) as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.write("old", key="changes")
        assert await consumer.fetch() == {0: 1}
        assert not await consumer.acknowledge(RELEASE, 0)
        for number in range(150):
            await cluster.write(number, key="stays" if number == 70 else "changes")
        log = cluster.replica().log
        await until(lambda: log.compacted_offset == log.state.segments[-1].base_offset, LIMIT_S, "the compaction")
        remaining = list(await cluster.read())
        assert remaining[0] == 71
        assert list(await consumer.drain()) == remaining
        assert await cluster.offsets() == {0: (151, 0)}


async def test_deleted_records_are_complete_even_if_they_are_locked() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(6)
        assert await consumer.fetch(max_records=2) == {0: 1, 1: 1}
        await cluster.delete_before(4)
        assert await cluster.offsets() == {0: (4, 2)}
        assert not await consumer.acknowledge(RELEASE, 0, 1)
        assert await consumer.drain() == {4: 1, 5: 1}


async def test_records_in_the_object_store_are_delivered() -> None:
    async with share_cluster(configs=TIERED, stores=SimObjectStores(Random(1))) as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.fill(range(60))
        await cluster.until_remote(40)
        assert await consumer.drain() == dict.fromkeys(range(60), 1)


async def test_a_partition_that_is_added_later_is_read_from_its_first_record() -> None:
    async with share_cluster() as cluster:
        await (await RawShareConsumer(cluster).join()).leave()
        await cluster.change(CreatePartitions(topic=TOPIC, total_count=2))
        await cluster.produce(2, partition=1)
        consumer = await RawShareConsumer(cluster, partition=1).join()
        assert consumer.assigned == [0, 1]
        assert await consumer.drain() == {0: 1, 1: 1}


@pytest.mark.parametrize("sees_the_deletion", [False, True])
async def test_a_topic_with_the_name_of_a_deleted_one_is_read_from_its_first_record(sees_the_deletion: bool) -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(3)
        assert len(await consumer.drain()) == 3
        await cluster.change(DeleteTopics(names=(TOPIC,)))
        if sees_the_deletion:
            await consumer.heartbeat()
            assert consumer.assigned == []
            await cluster.kill(node_id := cluster.leader(OFFSETS_TOPIC).node_id)
            await cluster.start(node_id)
        await cluster.create({})
        await cluster.produce(2)
        await consumer.heartbeat()
        assert await consumer.drain() == {0: 1, 1: 1}
        await until(lambda: len(cluster.stored_keys()) == 1, 2 * CLEANUP_S, "the deletion of the old state")
        assert cluster.stored_keys()[0].topic_id == cluster.topic_id


async def test_a_deleted_group_leaves_no_state_and_its_old_member_cannot_create_one() -> None:
    async with share_cluster(partitions=2) as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        assert await consumer.fetch(max_records=1) == {0: 1}
        assert await cluster.delete_group() == await cluster.reset(0) == ErrorCode.NON_EMPTY_GROUP
        await consumer.leave()
        assert await cluster.delete_group() == ErrorCode.NONE
        (entry,) = (await consumer.send_fetch()).responses[0].partitions
        assert (entry.error_code, entry.acquired_records) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ())
        assert cluster.stored_keys() == []
        assert await cluster.delete_group() == ErrorCode.GROUP_ID_NOT_FOUND
        await consumer.join()
        assert await cluster.offsets() == {0: (2, 0), 1: (0, 0)}


async def test_a_fetch_for_an_unknown_group_creates_no_topic() -> None:
    async with share_cluster() as cluster:
        (entry,) = (await RawShareConsumer(cluster).send_fetch(max_wait_ms=10_000)).responses[0].partitions
        assert entry.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert cluster.broker.image.topic(SHARE_STATE_TOPIC) is None


async def test_a_fetch_waits_for_its_minimum_of_bytes_without_locking_records() -> None:
    async with share_cluster() as cluster:
        patient, other = await RawShareConsumer(cluster, "a").join(), RawShareConsumer(cluster, "b")
        await cluster.produce(1)
        async with asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(patient.fetch(min_bytes=1_000, max_wait_ms=20_000))
            assert await other.fetch(min_bytes=1_000, max_wait_ms=2_000) == {0: 1}
            await cluster.produce(200)
            async with asyncio.timeout(1):
                assert len(await waiting) == 200


@pytest.mark.parametrize("min_bytes", [1, 1_000])
async def test_a_session_without_partitions_does_not_wait_for_records(min_bytes: int) -> None:
    """librdkafka may open its session with a new leader before it has moved the partition there."""
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(1)
        async with asyncio.timeout(0.1):
            assert await consumer.fetch(topics=(), min_bytes=min_bytes) == {}
        assert await consumer.fetch() == {0: 1}


async def test_a_consumer_is_throttled_by_its_byte_rate() -> None:
    async with share_cluster() as cluster:
        quota = QuotaAlteration(entity=entity({USER: None}), ops=((CONSUMER_BYTE_RATE, 2_000.0),))
        await cluster.change(AlterClientQuotas(alterations=(quota,)))
        consumer = await RawShareConsumer(cluster).join()
        for _ in range(20):
            await cluster.write("x" * 2_000)
        began_s, received, throttles_ms = asyncio.get_running_loop().time(), 0, []
        while received < 20:
            response = await consumer.send_fetch(max_records=1)
            received += sum(len(entry.acquired_records) for topic in response.responses for entry in topic.partitions)
            throttles_ms.append(response.throttle_time_ms)
        assert max(throttles_ms) > 0
        assert asyncio.get_running_loop().time() - began_s == pytest.approx(20 - BURST_S, abs=2)


async def test_an_idle_share_partition_leaves_the_memory() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        assert await consumer.fetch(max_records=1) == {0: 1}
        leaders = cluster.leader(TOPIC).shares.leaders
        await until(lambda: not list(leaders.all_leaders()), 3 * IDLE_MS / 1000, "the end of the share-partition")
        assert await consumer.drain() == {0: 2, 1: 1}


async def test_a_reset_beyond_the_log_skips_no_later_record() -> None:
    async with share_cluster() as cluster:
        await cluster.produce(3)
        assert (await cluster.reset(-2), await cluster.reset(100)) == (ErrorCode.INVALID_REQUEST, ErrorCode.NONE)
        await cluster.produce(2)
        assert await (await RawShareConsumer(cluster).join()).drain() == {3: 1, 4: 1}


async def test_a_fetch_that_finds_no_room_for_its_session_waits_before_it_is_refused() -> None:
    async with share_cluster() as cluster:
        consumer, loop = await RawShareConsumer(cluster).join(), asyncio.get_running_loop()
        await consumer.fetch()
        with patch.object(sessions, "TOTAL_SIZE_MAX", sessions.SESSION_SIZE + 1):
            began_s = loop.time()
            response = await RawShareConsumer(cluster, "b").send_fetch(max_wait_ms=700)
        assert response.error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED
        assert 0.7 <= loop.time() - began_s < 0.8


@pytest.mark.parametrize("sees_the_deletion", [False, True])
async def test_a_topic_that_is_created_again_while_only_other_members_run_is_read_from_its_first_record(
    sees_the_deletion: bool,
) -> None:
    async with share_cluster() as cluster:
        await cluster.create({}, "other")
        other = await RawShareConsumer(cluster, "b", topic="other").join()
        await (await RawShareConsumer(cluster).join()).leave()
        await cluster.change(DeleteTopics(names=(TOPIC,)))
        if sees_the_deletion:
            assert not (await other.heartbeat()).error_code
        await cluster.create({})
        await cluster.produce(2)
        assert not (await other.heartbeat()).error_code
        assert await (await RawShareConsumer(cluster).join()).drain() == {0: 1, 1: 1}
