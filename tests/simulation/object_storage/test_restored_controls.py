"""A restored cluster has the pause, the limits and the purge of a group, and the scheduled records."""

import pytest

from ottla.client.admin import Admin
from ottla.kraft.metadata.group_controls import purged_end
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.delays import committed, publish_once, request
from tests.simulation.messages.queues import GROUP, Queue, jobs
from tests.simulation.messages.test_leases import LONG_MS
from tests.simulation.object_storage.backed_up import backed_up_cluster, restored

pytestmark = pytest.mark.virtual_time


async def test_a_restored_group_is_paused_and_limited_and_runs_no_purged_job() -> None:
    async with backed_up_cluster(3) as source:
        await source.create({})
        queue = Queue(source)
        await queue.publish("in progress", "purged")
        # It holds the group's offset back, so only the mark says that these jobs are finished.
        await queue.pull(max_records=1, ack_deadline_ms=10 * LONG_MS)
        async with Admin(connect_clients(source)) as admin:
            await admin.limit_group(GROUP, max_in_progress=1)
            pause = await admin.pause_group(GROUP)
            await admin.purge_group(GROUP, await admin.plan_purge(GROUP))
        await queue.publish("newer", "newest")
        await source.back_up()
        async with restored(source) as cluster, Admin(connect_clients(cluster)) as admin:
            await cluster.until_independent()
            assert purged_end(cluster.broker.image, GROUP, TOPIC, 0) == 2
            queue = Queue(cluster)
            assert not await queue.pull()
            assert await admin.resume_group(GROUP) == pause
            assert jobs(await queue.pull()) == ["newer"]


async def test_restored_schedules_go_on_and_cancelled_records_stay_cancelled() -> None:
    async with backed_up_cluster(3) as source:
        await source.create({})
        async with Admin(connect_clients(source)) as admin:
            cancelled = request("published", "a request", delay_ms=90_000)
            await publish_once(source.broker, cancelled)
            await admin.cancel_scheduled(TOPIC, all_=True)
            for value in (b"replaced", b"timer"):
                await admin.schedule(TOPIC, "timer", value, delay=90)
            await admin.schedule(TOPIC, "distant", b"distant", delay="1d")
            cron = await admin.schedule(TOPIC, "tick", b"run", cron="*/20 * * * * *")
            await until(lambda: committed(source), 30, "a run")
        await source.back_up()
        async with restored(source) as cluster, Admin(connect_clients(cluster)) as admin:
            await cluster.until_independent()
            await publish_once(cluster.broker, cancelled)
            again = await admin.schedule(TOPIC, "tick", b"run", cron="*/20 * * * * *")
            assert (again.previous, again.id) == (pb.SCHEDULED_OUTCOME_UNCHANGED, cron.id)
            assert (await admin.cancel_scheduled(TOPIC, "distant")).outcome == pb.SCHEDULED_OUTCOME_CANCELLED
            await until(lambda: len(committed(cluster)) == 8, 200, "the timer and seven runs")
            assert [entry.value for entry in committed(cluster) if entry.value != "run"] == ["timer"]
            times_ms = [entry.timestamp_ms for entry in committed(cluster) if entry.value == "run"]
            assert times_ms == list(range(times_ms[0], times_ms[0] + 140_000, 20_000))
