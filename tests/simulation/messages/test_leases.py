"""Late acknowledgements, and leases while a group's coordinator stops or moves."""

import asyncio
import random
from collections import Counter

import pytest

from ottla.cluster.messaging.consumers.pulled_group import IDLE_S
from ottla.cluster.node.broker import Broker
from ottla.errors import OttlaError
from ottla.simulator.cluster import until
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.queues import GROUP, Queue, deliveries, job_queue, jobs, now_s
from tests.simulation.messages.test_pulls_during_stops import move_coordinator
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds
from tests.support.small_cluster import SETTLE_S

pytestmark = pytest.mark.virtual_time

LONG_MS = 100_000
MOMENT_S = 2.0
CHANGES = ("stop", "move")


def coordinator(queue: Queue) -> Broker:
    (broker,) = (each for each in queue.cluster.brokers() if each.coordinators.has(GROUP))
    return broker


async def change_coordinator(queue: Queue, change: str) -> None:
    cluster, before = queue.cluster, coordinator(queue)
    if change == "stop":
        await cluster.node(before.node_id).leave()
    elif change == "move":
        await move_coordinator(cluster, before.node_id % 3 + 1)
        await until(lambda: not before.coordinators.has(GROUP), SETTLE_S, "the move")


async def until_idle(queue: Queue) -> None:
    brokers = queue.cluster.brokers()
    await until(lambda: not any(each.messaging.pull_service._groups for each in brokers), 3 * IDLE_S, "an idle group")


async def fail_until_stored(queue: Queue) -> None:
    """Move the first job to the retry log."""
    for _ in range(3):
        await queue.nack(await queue.pull(max_records=1))


async def test_a_pull_takes_one_job_by_default() -> None:
    async with job_queue("a", "b") as queue:
        assert jobs(await queue.pull(max_records=0)) == ["a"]


async def test_two_default_workers_finish_a_job_of_forty_seconds() -> None:
    began: list[tuple[str, float]] = []

    async def work() -> None:
        while records := await queue.pull(max_records=0, ack_deadline_ms=0, max_wait_ms=50_000):
            began.append((jobs(records)[0], now_s()))
            await asyncio.sleep(40 if jobs(records) == ["slow"] else 0)
            await queue.ack(records)

    async with job_queue() as queue:
        await queue.publish("slow", "next", key="k")
        await asyncio.gather(work(), work())
    assert [(job, round(at_s - began[0][1])) for job, at_s in began] == [("slow", 0), ("slow", 30), ("next", 60)]


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("since", ["deadline", "idle", *CHANGES])
async def test_a_late_acknowledgement_finishes_its_job(since: str, is_stored: bool) -> None:
    async with job_queue() as queue:
        await queue.publish("late", "next", key="k")
        if is_stored:
            await fail_until_stored(queue)
        late = await queue.pull()
        await asyncio.sleep(2)
        await (until_idle(queue) if since == "idle" else change_coordinator(queue, since))
        await queue.ack(late)
        await queue.ack(late)
        assert await queue.work() == ["next"]


@pytest.mark.parametrize("change", ["none", *CHANGES])
@pytest.mark.parametrize("ending", ["ack", "nack", "reject", "deadline"])
async def test_after_a_late_acknowledgement_the_key_waits_for_the_newer_lease(ending: str, change: str) -> None:
    async with job_queue() as queue:
        await queue.publish("late", "next", key="k")
        late = await queue.pull()
        newer = await queue.pull(ack_deadline_ms=25_000, max_deliveries=2)
        await queue.ack(late)
        await change_coordinator(queue, change)
        assert not await queue.pull()
        if ending != "deadline":
            await (queue.ack(newer) if ending == "ack" else queue.nack(newer, reject=ending == "reject"))
        assert await queue.work() == ["next"]
        assert not await queue.dead_letters()


async def test_a_confirmed_late_acknowledgement_survives_a_crash() -> None:
    async with job_queue("late") as queue:
        late = await queue.pull()
        await queue.pull(ack_deadline_ms=LONG_MS)
        await queue.ack(late)
        await queue.cluster.kill(coordinator(queue).node_id)
        await queue.publish("next")
        assert await queue.work() == ["next"]


async def test_a_late_nack_or_extension_changes_nothing() -> None:
    async with job_queue("job") as queue:
        (late,) = await queue.pull()
        await queue.pull(ack_deadline_ms=10_000)
        began_s = now_s()
        await asyncio.sleep(5)
        await queue.nack([late], reject=True)
        assert await queue.settle(extend=[late.ack_id]) == [late.ack_id]
        assert deliveries(await queue.pull()) == {"job": 3}
        assert now_s() - began_s == pytest.approx(10, abs=0.5)


@pytest.mark.parametrize("is_idle", [False, True])
async def test_the_acknowledgement_of_a_dead_letter_is_lost(is_idle: bool) -> None:
    async with job_queue("job") as queue:
        (late,) = await queue.pull(max_deliveries=1)
        await (until_idle(queue) if is_idle else asyncio.sleep(2))
        assert await queue.settle(ack=[late.ack_id]) == [late.ack_id]
        assert jobs(await queue.dead_letters()) == ["job"]


@pytest.mark.parametrize("is_read_again", [False, True])
async def test_an_acknowledgement_from_before_a_reset_is_lost(is_read_again: bool) -> None:
    async with job_queue("job") as queue:
        (old,) = await queue.pull()
        await until_idle(queue)
        partition = OffsetCommitRequestPartition(partition_index=0, committed_offset=0)
        topic = OffsetCommitRequestTopic(name=TOPIC, partitions=(partition,))
        await coordinator(queue).groups.commit(ANYBODY, OffsetCommitRequest(group_id=GROUP, topics=(topic,)))
        if is_read_again:
            await queue.nack(await queue.pull())
        assert await queue.settle(ack=[old.ack_id]) == [old.ack_id]
        assert await queue.work() == ["job"]


async def test_a_late_acknowledgement_does_not_decide_how_the_group_is_read() -> None:
    async with job_queue("late", "other") as queue:
        late = await queue.pull(max_records=1, dead_letter_expired=True)
        await until_idle(queue)
        await queue.ack(late)
        assert await queue.work(dead_letter_expired=True, priorities={TOPIC: 1}) == ["other"]


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("change", CHANGES)
async def test_a_lease_survives_and_other_jobs_wait_only_a_moment(change: str, is_stored: bool) -> None:
    async with job_queue() as queue:
        await queue.publish("slow", "next", key="k")
        if is_stored:
            await fail_until_stored(queue)
        slow = await queue.pull(ack_deadline_ms=LONG_MS)
        await queue.publish("other")
        began_s = now_s()
        await change_coordinator(queue, change)
        other = await queue.pull()
        assert jobs(other) == ["other"]
        assert now_s() - began_s < MOMENT_S
        await queue.ack(other)
        assert not await queue.pull(max_wait_ms=50_000)
        await queue.ack(slow)
        assert await queue.work() == ["next"]


@pytest.mark.parametrize("change", CHANGES)
async def test_a_lease_that_has_moved_keeps_its_terms(change: str) -> None:
    async with job_queue("nacked", "extended", "missed") as queue:
        nacked, extended, _ = [
            (await queue.pull(max_records=1, ack_deadline_ms=20_000, max_deliveries=limit))[0] for limit in (0, 0, 1)
        ]
        await change_coordinator(queue, change)
        await asyncio.sleep(10)
        await queue.nack([nacked])
        assert not await queue.settle(extend=[extended.ack_id])
        extended_s = now_s()
        again = await queue.pull()
        assert deliveries(again) == {"nacked": 2}
        await queue.ack(again)
        assert deliveries(await queue.pull(max_wait_ms=50_000)) == {"extended": 2}
        assert now_s() - extended_s == pytest.approx(20, abs=0.5)
        assert jobs(await queue.dead_letters()) == ["missed"]


async def test_a_lease_behind_many_waiting_jobs_is_resumed_without_a_pull() -> None:
    async with job_queue() as queue:
        for _ in range(8):
            await queue.publish(*["x" * 1000] * 200, key="blocked")
        await queue.publish("far")
        await queue.pull(max_records=1, ack_deadline_ms=LONG_MS)
        (far,) = await queue.pull(ack_deadline_ms=LONG_MS)
        await change_coordinator(queue, "stop")
        assert not await queue.settle(extend=[far.ack_id])


async def test_pulls_continue_while_a_stopping_coordinator_waits_for_a_stream() -> None:
    async with job_queue("job") as queue:
        stopping = coordinator(queue)
        queue.brokers = [each for each in queue.cluster.brokers() if each is not stopping]
        async with queue.stream(stopping, group="streams") as line, asyncio.TaskGroup() as tasks:
            assert (await line.hear()).records
            tasks.create_task(queue.cluster.node(stopping.node_id).leave())
            assert (await line.hear()).leaving
            began_s = now_s()
            await queue.ack(records := await queue.pull())
            assert jobs(records) == ["job"]
            assert now_s() - began_s < MOMENT_S


async def test_a_stream_leaves_the_jobs_of_a_former_coordinator_alone_until_their_deadline() -> None:
    async with job_queue("job") as queue:
        await queue.pull(ack_deadline_ms=20_000)
        began_s = now_s()
        await change_coordinator(queue, "stop")
        async with queue.stream() as line:
            while not (records := (await line.hear()).records):
                pass
        assert (deliveries(records), now_s() - began_s) == ({"job": 2}, pytest.approx(20, abs=0.5))


@pytest.mark.parametrize("seed", seeds(4))
async def test_planned_stops_and_moves_repeat_no_job(seed: int) -> None:
    published = [f"{number % 10} {number}" for number in range(60)]
    runs, running, done = Counter[str](), set[str](), list[str]()

    async def work(rng: random.Random) -> None:
        while len(done) < len(published):
            for record in await until_answered(lambda: queue.pull(max_records=0, ack_deadline_ms=0, max_wait_ms=2000)):
                job, key = record.record.value_text, record.record.key_text
                assert key not in running
                runs[job] += 1
                running.add(key)
                await asyncio.sleep(rng.choice((0, 0.01, 1, 12)))
                running.remove(key)
                if rng.random() < 0.2:
                    runs[job] -= 1
                    await until_answered(lambda record=record: queue.nack([record], rng.choice((1, 6000))))
                else:
                    done.append(job)
                    await until_answered(lambda record=record: queue.ack([record]))

    async def until_answered(call):
        while True:
            try:
                return await call()
            except OttlaError as error:
                if not error.retriable:
                    raise
                await asyncio.sleep(0.05)

    async with job_queue(seed=seed) as queue, asyncio.TaskGroup() as tasks:
        for job in published:
            await queue.publish(job, key=job[0])
        for number in range(5):
            tasks.create_task(work(queue.cluster.stream(f"worker {number}")))
        rng = queue.cluster.stream("operator")
        while len(done) < len(published):
            await asyncio.sleep(rng.uniform(0.1, 6))
            await change_coordinator(queue, rng.choice(CHANGES))
            queue.cluster.start_all()
            await until(queue.cluster.is_whole, SETTLE_S, "a whole cluster")
    assert runs == Counter(published)
    assert sorted(done, key=lambda job: job[0]) == sorted(published, key=lambda job: job[0])
