"""The topic that a schedule had in early releases can be another group's today."""

import asyncio

import pytest

import ottla
from tests.simulation.brokers import connect_clients
from tests.simulation.messages.queues import job_queue

pytestmark = pytest.mark.virtual_time


async def test_a_new_schedule_does_not_take_a_topic_with_its_old_name():
    async with job_queue() as queue, ottla.Admin(bootstrap := connect_clients(queue.cluster)) as admin:
        await admin.create_topic("a.b.tick.schedule", partitions=1)
        app = ottla.App("a.b", bootstrap=bootstrap)

        @app.every("1h")
        async def tick() -> None:
            pass

        async with app:
            await asyncio.sleep(5)
        names = {topic.name for topic in await admin.topics() if topic.name.startswith("a--b.")}
        assert names == {"a--b.dead-letters", "a--b.tick.schedule", "a--b.a--b.tick.schedule.retry-log"}
