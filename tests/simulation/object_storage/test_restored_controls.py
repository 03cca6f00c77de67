"""A restored cluster has the pause, the limits and the purge of a group."""

import pytest

from ottla.client.admin import Admin
from ottla.kraft.metadata.group_controls import purged_end
from tests.simulation.brokers import TOPIC, connect_clients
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
