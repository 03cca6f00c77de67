"""A group whose records are deleted, or whose whole topic is."""

import asyncio

import pytest

from ottla.cluster.messaging.consumers.pulled_group import IDLE_S
from ottla.cluster.messaging.log_access.partition_leader_client import DeleteRecordsBefore
from ottla.kraft.metadata.requests import CreateTopics, DeleteTopics, NewTopic
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.queues import Queue, job_queue, jobs
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time


async def trim_after_the_first_and_third_job(queue: Queue, before: int) -> None:
    first, _, third = await queue.pull(max_records=3)
    await queue.ack([first, third])
    await asyncio.sleep(IDLE_S + 5)
    await queue.broker().messaging.leaders.call(DeleteRecordsBefore(TOPIC, 0, before))
    # The followers learn the new start with their next fetch.
    await asyncio.sleep(2)


@pytest.mark.parametrize(("before", "left"), [(5, ["f"]), (6, [])])
async def test_the_next_pull_counts_the_unfinished_jobs_that_were_deleted(before: int, left: list[str]) -> None:
    async with job_queue(*"abcdef") as queue:
        await trim_after_the_first_and_third_job(queue, before)
        response = await queue.pull_response()
        assert (jobs(response.records), response.deleted_records) == (left, before - 2)
        await queue.ack(response.records)
        assert await queue.pull_response() == pb.PullResponse()


async def test_a_stream_counts_the_unfinished_jobs_that_were_deleted() -> None:
    async with job_queue(*"abcdef") as queue:
        await trim_after_the_first_and_third_job(queue, 5)
        async with queue.stream() as line:
            responses = [await line.hear()]
            while not responses[-1].records:
                responses.append(await line.hear())
            assert [each.deleted_records for each in responses if each.HasField("deleted_records")] == [3]


async def test_a_trim_of_finished_jobs_is_not_reported() -> None:
    async with job_queue(*"abcdef") as queue:
        await trim_after_the_first_and_third_job(queue, 1)
        assert not (await queue.pull_response()).HasField("deleted_records")


async def recreate(queue: Queue) -> None:
    admin = queue.broker().admin
    await admin.change(ANYBODY, DeleteTopics(names=(TOPIC,)), 5.0)
    await admin.change(ANYBODY, CreateTopics(topics=(NewTopic(name=TOPIC, partitions=1),)), 5.0)


@pytest.mark.parametrize("seed", seeds(6))
async def test_no_job_of_a_topic_that_is_created_again_is_skipped(seed: int) -> None:
    async with job_queue("old 0", "old 1", "old 2", seed=seed) as queue:
        *_, last = old = await queue.pull(max_records=3, ack_deadline_ms=600_000)
        await queue.ack(old[:2])
        await asyncio.sleep(queue.cluster.stream("pause").uniform(0, 5))
        await recreate(queue)
        new = [f"new {number}" for number in range(5)]
        await queue.publish(*new)
        assert await queue.settle(ack=[last.ack_id]) == [last.ack_id]
        assert sorted(await queue.work()) == new
