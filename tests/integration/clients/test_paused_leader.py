"""A reader leaves a leader that stays paused, and gets the records of the next one. Its speed is not tested."""

import asyncio

import pytest

from ottla import Admin, Consumer, Producer
from ottla.local.cluster import LocalCluster
from tests.integration.load import full_isr, leader

pytestmark = pytest.mark.level("nightly")

LIMIT_S = 60.0


def test_a_reader_goes_on_with_the_next_leader(own_cluster: LocalCluster) -> None:
    """The reader's connection is idle, so only pings detect the pause. It used to hang until the pause ended."""

    async def scenario() -> None:
        bootstrap = own_cluster.bootstrap
        async with Admin(bootstrap) as admin, Producer(bootstrap) as producer, Consumer(bootstrap) as consumer:
            await admin.create_topic("t", partitions=1, replication_factor=3)
            await full_isr(admin, "t")
            consumer.assign([("t", 0)])
            await (await producer.send("t", b"before", partition=0))
            assert [each.value for each in await consumer.poll(LIMIT_S)] == [b"before"]
            paused = await leader(admin, "t")
            own_cluster.pause(paused)
            await (await producer.send("t", b"meanwhile", partition=0))
            found = await consumer.poll(LIMIT_S)
            own_cluster.resume(paused)
            assert [each.value for each in found] == [b"meanwhile"]

    asyncio.run(scenario())
