"""How many records a stream gets by default, and how many pulls may wait."""

import asyncio
from collections import Counter

import pytest

from ottla.cluster.limits.stream_limiter import STREAM_BYTES, StreamLimiter
from ottla.cluster.messaging.consumers.pulled_group import TooManyPullsError
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.messages.clients import Line
from tests.simulation.messages.queues import job_queue, jobs, next_records, now_s

pytestmark = pytest.mark.virtual_time


def backlog(count: int) -> list[str]:
    return [f"{number}" for number in range(count)]


async def collect(line: Line, count: int) -> list[str]:
    ack_ids: list[str] = []
    while len(ack_ids) < count:
        ack_ids += [each.ack_id for each in await next_records(line)]
    return ack_ids


@pytest.mark.parametrize(("work_s", "stop_after"), [(0.05, 1), (0.05, 150), (0.25, 1), (0.25, 32)])
async def test_a_default_worker_repeats_nothing_in_a_planned_stop(work_s: float, stop_after: int) -> None:
    runs = Counter[str]()

    async def work(line: Line) -> None:
        """Like a simple client, it reads the next response only when it has finished the last one."""
        while runs.total() < 300 and not (response := await line.hear()).leaving:
            for record in response.records:
                await asyncio.sleep(work_s)
                runs[record.record.value_text] += 1
                line.say(pb.ConsumeRequest(ack=[record.ack_id]))

    async with job_queue(*backlog(300)) as queue:
        broker = queue.broker()
        async with queue.stream(broker) as line, asyncio.TaskGroup() as tasks:
            tasks.create_task(work(line))
            await until(lambda: runs.total() >= stop_after, 60, "some work")
            await queue.cluster.node(broker.node_id).leave()
        assert 0 < runs.total() < 300
        async with queue.stream() as line:
            await work(line)
    assert runs == Counter(backlog(300))


async def test_a_worker_that_collects_a_thousand_records_gets_them_and_no_more() -> None:
    async with job_queue(*backlog(2500)) as queue, queue.stream() as line:
        assert len(await next_records(line)) == 16
        began_s = now_s()
        ack_ids = await collect(line, 1000 - 16)
        assert now_s() - began_s == pytest.approx(6, abs=0.5)
        assert not (await line.hear()).records
        line.say(pb.ConsumeRequest(ack_through=ack_ids[-1:]))
        began_s = now_s()
        assert len(await collect(line, 1000)) == 1000
        assert now_s() - began_s < 0.5


async def test_the_window_of_a_fast_worker_grows_at_once_and_shrinks_when_it_slows_down() -> None:
    async with job_queue(*backlog(3000)) as queue, queue.stream() as line:
        ack_ids = await collect(line, 16)
        began_s = now_s()
        for window in (16, 32, 64, 128, 256, 512):
            line.say(pb.ConsumeRequest(ack=ack_ids))
            ack_ids = await collect(line, int(0.9 * window))
        assert now_s() - began_s < 0.5
        for _ in range(40):
            await asyncio.sleep(0.5)
            line.say(pb.ConsumeRequest(ack=[ack_ids.pop()]))
            while line.has_more:
                ack_ids += [each.ack_id for each in (await line.hear()).records]
        line.say(pb.ConsumeRequest(ack=ack_ids[16:]))
        (consumer,) = (
            each for broker in queue.cluster.brokers() for each in broker.messaging.deliveries._consumers.values()
        )
        assert consumer.limit.records == 16


async def test_an_explicit_limit_stays() -> None:
    async with job_queue(*backlog(100)) as queue, queue.stream(max_outstanding_records=20) as line:
        assert len(await next_records(line)) == 20
        assert not (await line.hear()).records


async def test_idle_workers_do_not_shut_out_a_group_that_has_jobs() -> None:
    streams = StreamLimiter(8 * STREAM_BYTES)
    async with job_queue("a", "b") as queue, asyncio.TaskGroup() as tasks:
        queue.waiting = streams.waiting_pulls
        idle = {"group": "idle", "start": pb.START_POSITION_LATEST}
        waits = [tasks.create_task(queue.pull(**idle)) for _ in range(4)]
        await asyncio.sleep(1)
        assert not any(wait.done() for wait in waits)
        with pytest.raises(TooManyPullsError, match="group idle has no record now, and 4 pulls"):
            await queue.pull(**idle)
        assert not await queue.pull(**idle, max_wait_ms=1)
        assert jobs(await queue.pull()) == ["a", "b"]
