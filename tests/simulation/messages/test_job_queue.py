"""Pull as a job queue: `max_deliveries` and `start`."""

import asyncio
from collections import Counter

import pytest

from ottla.cluster.messaging.consumers.pulled_group import IDLE_S
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.requests import CreatePartitions, CreateTopics, NewTopic
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.queues import GROUP, deliveries, job_queue, jobs
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds
from tests.support.small_cluster import SETTLE_S

pytestmark = pytest.mark.virtual_time

LATEST, EARLIEST = pb.START_POSITION_LATEST, pb.START_POSITION_EARLIEST


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize(("workers", "limit"), [(1, 1), (1, 3), (5, 3)])
async def test_only_the_job_that_crashes_its_worker_becomes_a_dead_letter(seed: int, workers: int, limit: int) -> None:
    others = [f"job {number}" for number in range(20)]
    async with job_queue(*others[:7], "crash", *others[7:], seed=seed) as queue:
        done = await asyncio.gather(*(queue.work(max_deliveries=limit, max_records=10) for _ in range(workers)))
        assert Counter(job for each in done for job in each) == Counter(others)
        (letter,) = await queue.dead_letters()
        assert jobs([letter]) == ["crash"]
        assert any(b"deadline" in header.value for header in letter.record.headers)


async def test_a_job_that_is_leased_alone_does_not_hold_up_other_calls() -> None:
    async with job_queue("a", "b") as queue:
        assert deliveries(await queue.pull(max_deliveries=2)) == {"a": 1, "b": 1}
        first = await queue.pull(max_deliveries=2, ack_deadline_ms=600_000)
        await queue.publish("c", "d")
        later = [jobs(await queue.pull(max_deliveries=2, ack_deadline_ms=600_000)) for _ in range(2)]
        assert sorted([jobs(first), *later]) == [["a"], ["b"], ["c", "d"]]


@pytest.mark.parametrize("ending", ["nack", "deadline"])
async def test_the_limit_of_the_call_that_has_leased_a_job_applies(ending: str) -> None:
    async with job_queue("strict", "lenient", "unlimited") as queue:
        leased = [each for limit in (1, 5, 0) for each in await queue.pull(max_deliveries=limit, max_records=1)]
        assert jobs(leased) == ["strict", "lenient", "unlimited"]
        if ending == "nack":
            await queue.nack(leased)
        assert sorted(await queue.work(max_deliveries=1)) == ["lenient", "unlimited"]
        assert jobs(await queue.dead_letters()) == ["strict"]


async def test_deadlines_that_a_batch_has_missed_do_not_use_up_the_nacks_of_its_jobs() -> None:
    async with job_queue("a", "b") as queue:
        await queue.pull(max_deliveries=3)
        for delivery in (2, 3, 4):
            records = list(await queue.pull(max_deliveries=3))
            while len(records) < 2:
                records += await queue.pull(max_deliveries=3)
            assert deliveries(records) == {"a": delivery, "b": delivery}
            await queue.nack(records)
        assert not await queue.pull()
        assert sorted(jobs(await queue.dead_letters())) == ["a", "b"]


@pytest.mark.parametrize("pause", ["idle", "move"])
async def test_missed_deadlines_still_count_when_the_group_is_read_anew(pause: str) -> None:
    async with job_queue("crash", "other") as queue:
        assert len(await queue.pull(max_deliveries=2)) == 2
        (coordinator,) = (each for each in queue.cluster.brokers() if GROUP in each.messaging.pull_service._groups)
        await until(lambda: not coordinator.messaging.pull_service._groups[GROUP].leases, SETTLE_S, "the deadline")
        if pause == "move":
            await queue.cluster.node(coordinator.node_id).leave()
        await until(lambda: not coordinator.messaging.pull_service._groups, 2 * IDLE_S, "the release of the partition")
        assert deliveries(await queue.pull(max_deliveries=2, ack_deadline_ms=5000)) == {"crash": 2}
        other = await queue.pull(max_deliveries=2)
        assert deliveries(other) == {"other": 2}
        await queue.ack(other)
        assert not await queue.pull()
        assert jobs(await queue.dead_letters()) == ["crash"]


async def test_start_applies_only_to_partitions_without_a_commit() -> None:
    async with job_queue("old") as queue:
        assert not await queue.pull(start=LATEST, max_wait_ms=1)
        for start in (LATEST, EARLIEST):
            await queue.publish("new")
            brokers = queue.cluster.brokers()
            await until(
                lambda all_=brokers: not any(each.messaging.pull_service._groups for each in all_), SETTLE_S, "idle"
            )
            assert await queue.work(start=start) == ["new"]


async def test_a_new_partition_gets_the_start_of_the_most_recent_call() -> None:
    async with job_queue("old") as queue:
        assert not await queue.pull(start=LATEST, max_wait_ms=1)
        assert not await queue.pull(max_wait_ms=1)
        await queue.broker().admin.change(ANYBODY, CreatePartitions(topic=TOPIC, total_count=2), 5.0)
        await queue.publish("new", partition=1)
        assert await queue.work() == ["new"]


@pytest.mark.parametrize("seed", seeds(4))
async def test_racing_calls_agree_on_one_start_for_each_partition(seed: int) -> None:
    async with job_queue(seed=seed) as queue:
        queue.topic = "wide"
        await queue.broker().admin.change(ANYBODY, CreateTopics(topics=(NewTopic(name="wide", partitions=3),)), 5.0)
        for partition in range(3):
            await queue.publish(f"old {partition}", f"old {partition}", partition=partition)
        starts = (LATEST, EARLIEST, EARLIEST, LATEST)
        old = Counter(job for done in await asyncio.gather(*(queue.work(start=s) for s in starts)) for job in done)
        assert set(old.values()) <= {2}
        for partition in range(3):
            await queue.publish(f"new {partition}", partition=partition)
        new = [job for done in await asyncio.gather(*(queue.work(start=s) for s in starts)) for job in done]
        assert sorted(new) == ["new 0", "new 1", "new 2"]


@pytest.mark.parametrize(("option", "message"), [("max_deliveries", "is negative"), ("start", "unknown start")])
async def test_invalid_values_are_refused(option: str, message: str) -> None:
    async with job_queue() as queue:
        with pytest.raises(InvalidRequestError, match=message):
            await queue.pull(**{option: -1})
