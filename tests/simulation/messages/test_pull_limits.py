"""max.deliveries.per.second and max.in.progress hold for all workers of Pull together."""

import asyncio

import pytest

from ottla.client.errors import BrokerError
from ottla.client.group_diagnosis import diagnose
from ottla.client.group_survey import survey
from ottla.v1 import admin_pb2
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.queues import GROUP, jobs, next_records, now_s, operated_queue
from tests.simulation.messages.test_leases import CHANGES, LONG_MS, change_coordinator

pytestmark = pytest.mark.virtual_time

MANY = [str(number) for number in range(100)]


@pytest.mark.parametrize("change", ["none", "move"])
async def test_no_second_has_more_deliveries_than_the_limit_and_few_have_less(change: str) -> None:
    times_s: list[float] = []

    async def work(max_records: int) -> None:
        while records := await queue.pull(max_records=max_records, ack_deadline_ms=LONG_MS):
            times_s.extend([now_s()] * len(records))
            await queue.ack(records)

    async def disturb() -> None:
        await asyncio.sleep(4)
        sentences = str(diagnose(await survey(admin, GROUP, queue.cluster.wall_ms())))
        assert 'the limit "rate" keeps ready jobs' in sentences
        assert "limited by max.deliveries.per.second=10" in sentences
        await change_coordinator(queue, change)

    async with operated_queue(*MANY) as (queue, admin):
        await admin.limit_group(GROUP, max_deliveries_per_second=10)
        await asyncio.gather(work(1), work(3), work(100), disturb())
    assert len(times_s) == len(MANY)
    assert min(later - earlier for earlier, later in zip(times_s, times_s[10:], strict=False)) > 0.95
    assert times_s[-1] - times_s[0] < (9.5 if change == "none" else 12)


async def test_a_short_pull_of_an_idle_group_gets_its_job() -> None:
    async with operated_queue("job") as (queue, admin):
        await admin.limit_group(GROUP, max_deliveries_per_second=1)
        assert jobs(await queue.pull(max_wait_ms=1)) == ["job"]


async def test_each_lease_that_ends_lets_one_job_go_and_a_change_applies_to_a_waiting_pull() -> None:
    async with operated_queue(*MANY) as (queue, admin):
        await admin.limit_group(GROUP, max_in_progress=3)
        held = await queue.pull(ack_deadline_ms=LONG_MS)
        assert (len(held), await queue.pull(max_wait_ms=1000)) == (3, [])
        assert 'the limit "in-progress" keeps' in str(diagnose(await survey(admin, GROUP, queue.cluster.wall_ms())))
        await queue.ack(held[:1])
        assert len(await queue.pull(ack_deadline_ms=2000)) == 1
        assert len(await queue.pull(ack_deadline_ms=LONG_MS)) == 1, "after the deadline"
        resource = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name=GROUP)
        async with asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(queue.pull(ack_deadline_ms=LONG_MS))
            await asyncio.sleep(1)
            await admin.alter_configs(resource, set_={"max.in.progress": "5"})
            changed_s = now_s()
        assert (len(waiting.result()), now_s() - changed_s < 1) == (2, True)
        await admin.limit_group(GROUP, max_in_progress=-1)
        assert len(await queue.pull()) == len(MANY) - 6


@pytest.mark.parametrize("change", CHANGES)
async def test_leases_that_were_handed_over_count_before_any_partition_leases(change: str) -> None:
    async with operated_queue(*MANY) as (queue, admin):
        await admin.create_partitions(TOPIC, 4, move_keys=True)
        await admin.limit_group(GROUP, max_in_progress=3)
        held = await queue.pull(ack_deadline_ms=LONG_MS)
        for partition in (1, 2, 3):
            await queue.publish("other", partition=partition)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(change_coordinator(queue, change))
            while now_s() < 30:
                queue.brokers = [broker for broker in queue.cluster.brokers() if not broker.coordinators.has(GROUP)]
                assert not await queue.pull(max_wait_ms=5000)
        queue.brokers = ()
        await queue.ack(held)
        assert len(await queue.pull()) == 3


async def test_a_stream_prevents_a_limit_and_one_that_joins_later_is_reported() -> None:
    async with operated_queue("job") as (queue, admin):
        with pytest.raises(BrokerError, match=r"max.in.progress=0: .* pause the group"):
            await admin.limit_group(GROUP, max_in_progress=0)
        await admin.limit_group(GROUP, max_in_progress=1)
        async with queue.stream() as line:
            await next_records(line)
            group = await survey(admin, GROUP, queue.cluster.wall_ms())
            assert f"limits do not hold for 1 member ({group.members[0].member_id})" in str(diagnose(group))
            with pytest.raises(BrokerError, match=rf"\(only Pull does\): stop {group.members[0].member_id}"):
                await admin.limit_group(GROUP, max_in_progress=2)
            await admin.limit_group(GROUP, max_in_progress=-1)
