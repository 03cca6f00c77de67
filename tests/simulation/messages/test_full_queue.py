"""Workers drain a queue that has filled all disks."""

import asyncio
from itertools import batched

import grpc.aio
import pytest

import ottla
from ottla.cluster.replication.disk_guard import POLL_MAX_S, RESERVE_BYTES
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.queues import GROUP, job_queue, jobs, now_s
from tests.simulation.messages.trims import admin_of, trim_finished
from tests.simulation.replicated_topic import replicated_topic
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


async def leave_free(cluster: SimCluster, free_bytes: int, full: int = 3) -> None:
    await asyncio.sleep(1)
    for node in cluster.nodes[:full]:
        node.disk.capacity = node.disk.used_bytes() + free_bytes
    await asyncio.sleep(POLL_MAX_S + 2)
    assert all(len(broker.full_disks()) == full for broker in cluster.brokers())


async def test_jobs_are_pulled_retried_given_up_and_acknowledged() -> None:
    async with job_queue("done", "retried", "rejected") as queue:
        await leave_free(queue.cluster, RESERVE_BYTES - 1)
        done, retried, rejected = await queue.pull()
        await queue.ack([done])
        await queue.nack([retried])
        await queue.nack([rejected], reject=True)
        assert await queue.work() == ["retried"]
        assert jobs(await queue.dead_letters()) == ["rejected"]


@pytest.mark.level("ci")
@pytest.mark.parametrize("full", [2, 3])
@pytest.mark.parametrize("backlog", ["failed once", "behind one key"])
async def test_jobs_are_finished_although_their_copies_find_no_room(backlog: str, full: int) -> None:
    async with job_queue() as queue:
        unfinished = {f"{number:04}" + 10_000 * "x" for number in range(1500)}
        for part in batched(sorted(unfinished), 50, strict=True):
            await queue.publish(*part, key="busy" if backlog == "behind one key" and part[0] < "1400" else None)
        await leave_free(queue.cluster, RESERVE_BYTES - 1, full)
        while unfinished:
            pulled = await queue.pull(ack_deadline_ms=60_000)
            assert pulled, len(unfinished)
            failed = [job for job in pulled if backlog == "failed once" and job.delivery == 1]
            done, began_s = [job for job in pulled if job not in failed], now_s()
            await queue.nack(failed, delay_ms=2000)
            await queue.ack(done)
            assert now_s() - began_s < 1
            unfinished.difference_update(jobs(done))


@pytest.mark.level("ci")
@pytest.mark.parametrize("backlog", ["failed once", "behind one key"])
async def test_handlers_finish_their_jobs_although_the_copies_find_no_room(backlog: str) -> None:
    async with job_queue() as queue, admin_of(queue.cluster) as admin:
        unfinished, failed = {f"{number:04}" + 10_000 * "x" for number in range(600)}, set()
        for part in batched(sorted(unfinished), 50, strict=True):
            await queue.publish(*part, key="busy" if backlog == "behind one key" else None)
        await leave_free(queue.cluster, RESERVE_BYTES - 1)
        app, first = ottla.App(GROUP, bootstrap=connect_clients(queue.cluster)), min(unfinished)

        @app.listen(TOPIC)
        async def handle(job: str) -> None:
            if job not in failed and (backlog == "failed once" or job == first):
                failed.add(job)
                raise ottla.RetryLater("10s")
            unfinished.remove(job)

        async with app:
            await asyncio.sleep(60)
        assert not unfinished
        assert (await trim_finished(admin))[0][0] == 600


async def test_commits_continue_because_their_log_is_compacted() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        assert not await cluster.commit_offset(0)
        await leave_free(cluster, RESERVE_BYTES // 2 + 400_000)
        for offset in range(200):
            partition = OffsetCommitRequestPartition(committed_offset=offset, committed_metadata="x" * 4000)
            topics = (OffsetCommitRequestTopic(name=TOPIC, partitions=(partition,)),)
            request = OffsetCommitRequest(group_id="g", generation_id_or_member_epoch=-1, topics=topics)
            answer = await cluster.leader(OFFSETS_TOPIC).groups.commit(ANYBODY, request)
            assert not answer.topics[0].partitions[0].error_code, offset
            await asyncio.sleep(0.04)


async def test_calls_that_fail_name_the_full_disks() -> None:
    async with job_queue("first", "second") as queue:
        (job,) = await queue.pull(max_records=1, ack_deadline_ms=600_000)
        await leave_free(queue.cluster, RESERVE_BYTES // 2 - 1)
        stub = messaging_pb2_grpc.MessagingServiceStub(SimChannels(queue.cluster).open(queue.cluster.address(1)))
        for call, request in (
            (stub.Acknowledge, pb.AcknowledgeRequest(group=GROUP, ack=[job.ack_id])),
            (stub.Pull, pb.PullRequest(group="new", topics=[TOPIC], max_wait_ms=1000)),
            (stub.Publish, pb.PublishRequest(topic=TOPIC, records=[{"value_text": "job"}], request_id="1")),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await call(request, timeout=10)
            assert "the disk is full on node" in raised.value.details()
