"""A group whose records are deleted, or whose whole topic is."""

import asyncio

import pytest

from ottla import App, Message
from ottla.cluster.messaging.consumers.pulled_group import IDLE_S
from ottla.cluster.messaging.log_access import batch_read
from ottla.cluster.messaging.log_access.partition_leader_client import DeleteRecordsBefore
from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import CreateTopics, DeleteTopics, NewTopic
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.queues import Queue, job_queue, jobs, next_records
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


async def trim(queue: Queue, before: int) -> None:
    await queue.broker().messaging.leaders.call(DeleteRecordsBefore(TOPIC, 0, before))
    await asyncio.sleep(2)


@pytest.mark.parametrize("key", [None, "one key"])
@pytest.mark.parametrize("has_replica", [True, False])
async def test_pull_hands_out_no_job_that_was_read_before_a_trim(
    key: str | None, has_replica: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_replica:
        monkeypatch.setattr(batch_read, "own_replica", lambda *_: None)
    async with job_queue() as queue:
        await queue.publish(*map(str, range(5000)), key=key)
        in_progress = await queue.pull(max_records=1, ack_deadline_ms=60_000)
        await trim(queue, 4999)
        await queue.ack(in_progress)
        deleted, response = 0, pb.PullResponse()
        while not response.records:
            response = await queue.pull_response()
            deleted += response.deleted_records
        assert (jobs(response.records), deleted) == (["4999"], 4998)


async def test_a_stream_gets_no_job_that_was_read_before_a_trim() -> None:
    async with job_queue(*map(str, range(5000))) as queue, queue.stream(max_outstanding_records=2) as line:
        sent = await next_records(line)
        await trim(queue, 4999)
        line.say(pb.ConsumeRequest(ack=[each.ack_id for each in sent]))
        assert jobs(await next_records(line)) == ["4999"]


async def test_a_trim_ends_missed_and_oversized_jobs_but_leaves_those_in_the_retry_log() -> None:
    async with job_queue("retried", "missed", "x" * 2000) as queue:
        retried, _ = await queue.pull(max_response_bytes=1000, ack_deadline_ms=5000)
        await queue.nack([retried], delay_ms=10_000)
        with pytest.raises(OttlaError, match="max_response_bytes"):
            await queue.pull(max_response_bytes=1000, max_wait_ms=100)
        await trim(queue, 3)
        assert await queue.work() == ["retried"]


@pytest.mark.parametrize("batch", [False, True])
async def test_a_handler_gets_no_job_that_was_read_before_a_trim(batch: bool) -> None:
    async with job_queue(*map(str, range(5000))) as queue:
        app, handled, may_end = App("billing", bootstrap=connect_clients(queue.cluster)), [], asyncio.Event()

        async def handle_many(messages: list[Message]) -> None:
            handled.extend(message.offset for message in messages)
            await may_end.wait()

        async def handle_one(message: Message) -> None:
            await handle_many([message])

        app.listen(TOPIC, **{"batch": 10} if batch else {"concurrency": 10})(handle_many if batch else handle_one)
        async with app:
            await until(lambda: len(handled) == 10, 30, "the first calls")
            await trim(queue, 4999)
            may_end.set()
            await until(lambda: 4999 in handled, 30, "the last job")
        assert handled == [*range(10), 4999]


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
