"""A trim of finished records, and `retention.finished.ms`, delete only what no group needs."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ottla.client.admin import Admin
from ottla.client.consumer import Consumer
from ottla.client.errors import BrokerError
from ottla.client.maintenance.trimming import (
    FINISHED,
    bytes_beyond_retention,
    trim_topic,
    waiting_delays,
    waiting_retries,
)
from ottla.client.producer import Producer
from ottla.client.repair import describe_log_dirs
from ottla.client.retention_check import disk_warnings
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.cluster.services.delete_records import RecordsToDelete
from ottla.common.formats import LEVEL_9
from ottla.errors import ErrorCode
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.queues import GROUP, job_queue, jobs
from tests.simulation.messages.trims import admin_of, trim_finished
from tests.simulation.object_storage.backed_up import URL, BackedUpCluster, backed_up_cluster
from tests.simulation.shares.clients import ACCEPT, RELEASE, RawShareConsumer, share_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time
KEY = "retention.finished.ms"


@asynccontextmanager
async def ten_jobs(partitions: int = 1, url: str = "", **settings: Any) -> AsyncIterator[tuple[BackedUpCluster, Admin]]:
    async with backed_up_cluster(3, url=url, **settings) as cluster, admin_of(cluster) as admin:
        await cluster.create({}, partitions=partitions)
        for number in range(partitions):
            await cluster.fill(range(10), number=number)
        yield cluster, admin


async def test_the_slowest_group_decides_and_one_without_a_commit_holds_its_partition() -> None:
    async with ten_jobs(2) as (_, admin):
        assert await trim_finished(admin) == 2 * [(0, "no group reads the topic")]
        await admin.alter_group_offsets("fast", {(TOPIC, 0): 10, (TOPIC, 1): 10})
        await admin.alter_group_offsets("slow", {(TOPIC, 0): 3})
        assert await trim_finished(admin) == [
            (3, "group 'slow' has not finished the next one"),
            (0, "group 'slow' has committed nothing here"),
        ]
        await admin.delete_group("slow")
        assert await trim_finished(admin) == 2 * [(10, "")]


async def test_a_group_that_has_only_subscribed_holds_everything() -> None:
    async with ten_jobs() as (cluster, admin):
        await admin.alter_group_offsets("fast", {(TOPIC, 0): 10})
        async with Consumer(cluster.address(1), group_id="new", enable_auto_commit=False) as consumer:
            await consumer.subscribe([TOPIC])
            assert await consumer.poll(30)
            assert await trim_finished(admin) == [(0, "group 'new' has committed nothing here")]


async def test_nothing_is_deleted_while_a_coordinator_is_away() -> None:
    async with ten_jobs() as (cluster, admin):
        await admin.alter_group_offsets("fast", {(TOPIC, 0): 10})
        leader, coordinator = cluster.leader(TOPIC), cluster.leader(OFFSETS_TOPIC)
        coordinator.coordinators.shard_at(0).close()
        (result,) = await leader.forwarded_deletes.delete_all(ANYBODY, [RecordsToDelete(TOPIC, 0, FINISHED)])
        assert (result.error.code, result.error.retriable) == (ErrorCode.COORDINATOR_NOT_AVAILABLE, True)
        assert cluster.replica().start_offset == 0


async def test_any_node_takes_the_request_but_not_from_a_kafka_client() -> None:
    async with ten_jobs() as (cluster, admin):
        await admin.alter_group_offsets("g", {(TOPIC, 0): 4})
        request, leader = [RecordsToDelete(TOPIC, 0, FINISHED)], cluster.leader(TOPIC)
        assert (await leader.delete_records.delete_all(ANYBODY, request, 5))[
            0
        ].error.code is ErrorCode.OFFSET_OUT_OF_RANGE
        other = next(broker for broker in cluster.brokers() if broker is not leader)
        assert (await other.forwarded_deletes.delete_all(ANYBODY, request))[0].log_start_offset == 4


async def test_a_retry_outlasts_its_original_and_is_counted() -> None:
    async with job_queue("done", "failed", "done too", "running", "waiting") as queue, admin_of(queue.cluster) as admin:
        done, failed, done_too, _ = await queue.pull(max_records=4, ack_deadline_ms=60_000)
        await queue.nack([failed], delay_ms=50_000)
        await asyncio.sleep(20)
        await queue.ack([done, done_too])
        async with Producer(queue.cluster.address(1)) as producer:
            await asyncio.gather(*(producer.send_and_wait(TOPIC, b"later", delay=3600) for _ in range(3)))
        assert await trim_finished(admin) == [(3, f"group '{GROUP}' has not finished the next one")]
        assert await waiting_retries(admin, TOPIC, [0]) == {GROUP: 1}
        assert await waiting_delays(admin, TOPIC, [0]) == 3
        assert sorted(await queue.work(max_wait_ms=50_000)) == ["failed", "running", "waiting"]


async def test_the_jobs_that_a_share_group_has_given_up_stay() -> None:
    async with share_cluster() as cluster, admin_of(cluster) as admin:
        await cluster.configure_group({"share.delivery.count.limit": "2"})
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(5)
        assert len(await consumer.fetch()) == 5
        assert not await consumer.acknowledge(ACCEPT, 0, 1, 3, 4)
        assert not await consumer.acknowledge(RELEASE, 2)
        assert not await consumer.acknowledge(RELEASE, *await consumer.fetch())
        assert await cluster.offsets() == {0: (5, 0)}
        assert await trim_finished(admin) == [(2, "group 'queue' has given up jobs among them")]
        await admin.delete_records(TOPIC, 0, 3)
        assert await trim_finished(admin) == [(5, "")]


@pytest.mark.parametrize(
    ("topic", "configs"), [("state", {"cleanup.policy": "compact,delete"}), ("workers.dead-letters", {})]
)
async def test_state_and_the_topics_of_groups_are_refused(topic: str, configs: dict[str, str]) -> None:
    async with ten_jobs() as (cluster, admin):
        with pytest.raises(BrokerError, match=KEY):
            await admin.create_topic(topic, configs=configs | {KEY: "0"})
        await cluster.create(configs, topic)
        with pytest.raises(BrokerError, match=KEY):
            await admin.alter_topic_configs(topic, set_={KEY: "0"})
        with pytest.raises(BrokerError) as raised:
            await admin.delete_records(topic, 0, FINISHED)
        assert raised.value.code == ErrorCode.POLICY_VIOLATION


async def test_both_wait_for_the_metadata_level() -> None:
    async with ten_jobs(initial_metadata_level=LEVEL_9 - 1) as (_, admin):
        with pytest.raises(BrokerError, match="level 9"):
            await admin.alter_topic_configs(TOPIC, set_={KEY: "0"})
        with pytest.raises(BrokerError, match="level 9"):
            await admin.delete_records(TOPIC, 0, FINISHED)


@pytest.mark.parametrize("url", ["", URL])
async def test_the_retention_counts_from_the_commit_and_outlasts_restarts(url: str) -> None:
    async with ten_jobs(url=url) as (cluster, admin):
        await cluster.configure({KEY: "60000"})
        await asyncio.sleep(70)
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        await admin.alter_group_offsets("g", {(TOPIC, 0): 4})
        await asyncio.sleep(20)
        await admin.alter_group_offsets("g", {(TOPIC, 0): 7})
        await asyncio.sleep(10)
        await cluster.restart_all()
        await until(lambda: cluster.replica().start_offset, 100, "the first deletion")
        assert (cluster.replica().start_offset, now_s() - began_s) == (4, pytest.approx(61, abs=1))
        await admin.alter_group_offsets("g", {(TOPIC, 0): 5})
        await asyncio.sleep(100)
        assert {cluster.replica(broker=broker).start_offset for broker in cluster.brokers()} == {5}


async def test_the_tools_say_what_frees_a_full_disk() -> None:
    async with job_queue() as queue, admin_of(queue.cluster) as admin:
        await admin.alter_topic_configs(TOPIC, set_={"retention.ms": "-1"})
        for number in range(10):
            await queue.publish(str(number) * 100_000)
        await asyncio.sleep(1)
        for node in queue.cluster.nodes:
            node.disk.capacity = node.disk.used_bytes() + RESERVE_BYTES - 300_000
        await queue.ack(await queue.pull(max_records=6))
        assert await bytes_beyond_retention(admin, TOPIC, -1, 300_000) == pytest.approx(3 * 700_000, rel=0.01)
        assert await bytes_beyond_retention(admin, TOPIC, 1, -1) == pytest.approx(3 * 1_000_000, rel=0.01)
        assert await bytes_beyond_retention(admin, TOPIC, 3_600_000, -1) == 0
        log_dirs, _ = await describe_log_dirs(admin, with_replicas=True)
        for log_dir in log_dirs:
            log_dir.usable_bytes = 1
        assert f"`ottla topics trim {TOPIC} --finished`" in (await disk_warnings(admin, log_dirs))[0]
        used = [node.disk.used_bytes() for node in queue.cluster.nodes]
        (result,) = await trim_topic(admin, TOPIC, [], before_offset=FINISHED)
        assert result.freed_bytes == pytest.approx(600_000, rel=0.01)
        await asyncio.sleep(60)
        for node, before in zip(queue.cluster.nodes, used, strict=True):
            assert before - node.disk.used_bytes() == pytest.approx(result.freed_bytes, rel=0.05)
        assert [job[0] for job in jobs(await queue.pull())] == list("6789")
