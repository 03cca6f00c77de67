"""A busy key, slow jobs or an outage of the workers stop no other job. The limits have their real values."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from itertools import batched

import pytest

from ottla.cluster.messaging.consumers.node_logs import NodeLogs
from ottla.cluster.messaging.log_access.partition_leader_client import GetOffsetRange
from ottla.kraft.metadata.requests import CreatePartitions
from ottla.retries import topic_names
from ottla.retries.core.key_scheduler import WAITING_MAX
from ottla.retries.core.partition_work import QueueLimit
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.messages.queues import GROUP, Queue, job_queue, next_records, now_s
from tests.support.callers import ANYBODY
from tests.support.listeners import publish_handler

pytestmark = pytest.mark.virtual_time
ci, nightly = pytest.mark.level("ci"), pytest.mark.level("nightly")

HOUR_MS = 3_600_000
JOB_WAIT_S, ACK_WAIT_S = 2, 1


@asynccontextmanager
async def queue_on_usual_disks(*published: str) -> AsyncIterator[Queue]:
    async with job_queue(*published) as queue:
        for node in queue.cluster.nodes:
            node.disk.sync_seconds = (0.001, 0.005)
        yield queue


async def publish(queue: Queue, keys: Sequence[str], size: int = 0) -> None:
    for portion in batched(keys, 500, strict=False):
        records = [log_pb2.Record(key_text=key, value=bytes(size)) for key in portion]
        await publish_handler(queue.broker()).publish(
            ANYBODY, pb.PublishRequest(topic=queue.topic, records=records), 30
        )


async def pull(queue: Queue, max_wait_ms: int = 5000) -> Sequence[pb.ReceivedRecord]:
    return await queue.pull(max_records=1000, ack_deadline_ms=HOUR_MS, max_wait_ms=max_wait_ms)


async def ack_in_time(queue: Queue, records: Sequence[pb.ReceivedRecord]) -> None:
    began_s = now_s()
    await queue.ack(records)
    assert now_s() - began_s < ACK_WAIT_S


async def finish_fast_jobs(queue: Queue, count: int) -> list[pb.ReceivedRecord]:
    """Acknowledge the jobs whose keys begin with "fast" as they come, and return the others, which stay in progress."""
    slow = []
    while count:
        began_s, records = now_s(), await pull(queue)
        assert records, f"{count} jobs are held back"
        assert now_s() - began_s < JOB_WAIT_S
        fast = [each for each in records if each.record.key_text.startswith("fast")]
        slow += [each for each in records if not each.record.key_text.startswith("fast")]
        await ack_in_time(queue, fast)
        count -= len(fast)
    return slow


async def retry_log(queue: Queue) -> range:
    query = GetOffsetRange(topic_names.retry_log(GROUP, queue.topic), 0)
    offsets = await queue.broker().messaging.leaders.call(query)
    return range(offsets.start, offsets.end)


async def limits(queue: Queue) -> list[str]:
    groups = [await broker.messaging.queues.hosted_work(GROUP) for broker in queue.cluster.brokers()]
    return [hosted.work.limit for each in groups for hosted in each.get(GROUP, ())]


async def crash_coordinator(queue: Queue) -> None:
    (broker,) = [each for each in queue.cluster.brokers() if await each.messaging.queues.hosted_work(GROUP)]
    await queue.cluster.kill(broker.node_id)


def offsets(records: Sequence[pb.ReceivedRecord]) -> list[int]:
    return [each.record.offset for each in records]


def alternating(slow_key: Callable[[int], str], count: int) -> list[str]:
    return [key for number in range(count) for key in (slow_key(number), f"fast {number}")]


async def test_other_keys_pass_a_busy_one_which_then_continues_in_order() -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, alternating(lambda _: "busy", 700))
        records = await finish_fast_jobs(queue, 700)
        for offset in range(0, 40, 2):
            assert [(each.record.offset, each.delivery) for each in records] == [(offset, 1)]
            await queue.ack(records)
            records = await pull(queue)
        await crash_coordinator(queue)
        assert offsets(await pull(queue, 20_000)) == [40]


async def test_other_keys_pass_a_busy_one_on_a_stream() -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, alternating(lambda _: "busy", 700))
        async with queue.stream() as line:
            seen = set()
            while len(seen) < 701:
                records = await next_records(line)
                seen.update(offsets(records))
                line.say(pb.ConsumeRequest(ack=[each.ack_id for each in records if each.record.key_text != "busy"]))
        assert seen == {0, *range(1, 1400, 2)}


@pytest.mark.parametrize("count", [700, pytest.param(10_000, marks=ci)])
async def test_slow_jobs_hold_up_no_fast_one_and_a_crash_repeats_only_the_unfinished(count: int) -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, alternating(lambda number: f"slow {number}", count), size=1000)
        slow = await finish_fast_jobs(queue, count)
        assert sorted(offsets(slow)) == list(range(0, 2 * count, 2))
        for portion in batched(slow[100:], 1000, strict=False):
            await ack_in_time(queue, portion)
        await crash_coordinator(queue)
        assert sorted(offsets(await work_off(queue))) == offsets(slow[:100])


async def work_off(queue: Queue) -> list[pb.ReceivedRecord]:
    done = []
    while records := await pull(queue, 20_000):
        await queue.ack(records)
        done += records
    return done


async def test_acknowledgements_count_although_they_leave_more_ranges_than_a_commit_can_list() -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, [str(number) for number in range(3200)])
        records: list[pb.ReceivedRecord] = []
        while len(records) < 3200:
            records += await pull(queue)
        await ack_in_time(queue, records[1::2])
        await crash_coordinator(queue)
        assert sorted(offsets(await work_off(queue))) == offsets(records[::2])


@pytest.mark.parametrize(("backlog", "size"), [(6000, 1000), pytest.param(50_000, 1000, marks=ci)])
async def test_a_job_passes_a_backlog_that_exceeds_the_read_ahead(backlog: int, size: int) -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, ["busy"] * backlog + ["fast"], size)
        assert offsets(await pull(queue)) == [0]
        assert offsets(await pull(queue, 20_000)) == [backlog]
        await publish(queue, ["busy", "fast too"])
        assert not await finish_fast_jobs(queue, 1)
        assert await limits(queue) == [""]


@ci
async def test_a_backlog_with_few_keys_that_all_advance_is_not_copied() -> None:
    rng = random.Random(1)
    async with queue_on_usual_disks() as queue:
        await publish(queue, [str(rng.randrange(50)) for _ in range(12_000)], size=1000)
        assert len(await work_off(queue)) == 12_000
        assert len(await retry_log(queue)) == 1, "it has only the claim"


async def test_pipelined_delivery_names_the_limit_that_holds_its_jobs() -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, alternating(lambda _: "slow", 400))
        async with queue.stream(order=pb.DELIVERY_ORDER_PIPELINED, max_outstanding_records=350) as line:
            fast = 0
            while fast < 300:
                acks = [each.ack_id for each in await next_records(line) if each.record.key_text != "slow"]
                line.say(pb.ConsumeRequest(ack=acks))
                fast += len(acks)
            await asyncio.sleep(JOB_WAIT_S)
            assert await limits(queue) == [QueueLimit.RANGES]
            assert len(await retry_log(queue)) == 1


@nightly
async def test_the_most_unfinished_jobs_of_a_partition_are_named_as_its_limit() -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, ["busy"] * (WAITING_MAX + 1000) + ["fast"])
        assert offsets(await pull(queue)) == [0]
        assert not await pull(queue, 20_000)
        assert await limits(queue) == [QueueLimit.UNFINISHED]


@pytest.mark.parametrize("count", [pytest.param(8000, marks=ci), pytest.param(WAITING_MAX, marks=nightly)])
async def test_no_acknowledgement_waits_for_the_cleaning_after_an_outage(count: int) -> None:
    async with queue_on_usual_disks() as queue:
        await publish(queue, [str(number) for number in range(count)])
        done: list[int] = []
        while len(done) < count:
            records = await pull(queue, 20_000)
            await queue.nack([each for each in records if each.delivery == 1], 10_000)
            await ack_in_time(queue, retries := [each for each in records if each.delivery > 1])
            done += offsets(retries)
        assert sorted(done) == list(range(count))
        assert (await retry_log(queue)).start > count
        await crash_coordinator(queue)
        assert not await pull(queue, 20_000)


async def test_a_retry_log_that_hangs_delays_no_other_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    async with queue_on_usual_disks("retried") as queue:
        await queue.broker().admin.change(ANYBODY, CreatePartitions(topic=queue.topic, total_count=2), 30)
        await queue.nack(await pull(queue), 6000)
        (retry,) = await pull(queue, 20_000)
        monkeypatch.setattr(NodeLogs, "send", lambda *_: asyncio.Future())
        async with asyncio.TaskGroup() as tasks:
            hanging = tasks.create_task(queue.ack([retry]))
            await queue.publish("other", partition=1)
            await ack_in_time(queue, await pull(queue, 20_000))
            assert not hanging.done()
            hanging.cancel()


async def test_a_key_that_was_stuck_drains_at_least_half_as_fast_as_any() -> None:
    async def seconds_for_backlog(queue: Queue, group: str, *, is_stuck: bool) -> float:
        async with queue.stream(group=group) as line:
            (record,) = await next_records(line)
            if is_stuck:
                line.say(pb.ConsumeRequest(nack=[pb.Nack(ack_id=record.ack_id, delay_ms=6000)]))
                (record,) = await next_records(line)
            began_s = now_s()
            for offset in range(1, 300):
                line.say(pb.ConsumeRequest(ack=[record.ack_id]))
                (record,) = await next_records(line)
                assert record.record.offset == offset
            return now_s() - began_s

    async with queue_on_usual_disks() as queue:
        await publish(queue, ["busy"] * 300)
        usual_s = await seconds_for_backlog(queue, "usual", is_stuck=False)
        assert await seconds_for_backlog(queue, "stuck", is_stuck=True) < 2 * usual_s


@nightly
async def test_retries_with_a_jitter_share_their_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    rng, read, decoded = random.Random(1), NodeLogs.read, []

    async def counted_read(*arguments):
        decoded.append(len(records := await read(*arguments)))
        return records

    monkeypatch.setattr(NodeLogs, "read", counted_read)
    async with queue_on_usual_disks() as queue:
        await publish(queue, [str(number) for number in range(20_000)], size=200)
        for _ in range(20_000):
            if not (records := await pull(queue, 1000)):
                break
            await queue.settle(nack=[pb.Nack(ack_id=r.ack_id, delay_ms=rng.randint(24_000, 30_000)) for r in records])
        await asyncio.sleep(20)
        assert len(await work_off(queue)) == 20_000
        assert sum(decoded) < 10 * 20_000, "a read for each would decode a batch of about 35"
