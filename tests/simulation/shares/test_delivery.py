"""What a share consumer gets from a healthy cluster."""

import asyncio

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata.topic_names import SHARE_STATE_TOPIC
from ottla.lab.sim_cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.shares.clients import ACCEPT, REJECT, RELEASE, RENEW, RawShareConsumer, share_cluster

pytestmark = pytest.mark.virtual_time


async def test_members_share_a_partition_and_only_released_records_return() -> None:
    async with share_cluster() as cluster:
        assert cluster.leader(TOPIC).image.topic(SHARE_STATE_TOPIC) is None
        await cluster.produce(2)
        first, second = RawShareConsumer(cluster, "a"), RawShareConsumer(cluster, "b")
        await first.heartbeat()
        await second.heartbeat()
        assert first.assigned == second.assigned == [0], "the first heartbeat brings the partitions"
        await cluster.produce(4)
        assert await first.fetch(max_records=3) == {2: 1, 3: 1, 4: 1}
        assert await second.fetch() == {5: 1}
        assert await second.acknowledge(ACCEPT, 2) == ErrorCode.INVALID_RECORD_STATE
        assert not await first.acknowledge(RELEASE, 2)
        assert not await first.acknowledge(REJECT, 3)
        assert await cluster.offsets() == {0: (2, 3)}
        assert await second.fetch(accepted=[5]) == {2: 2}
        assert await first.fetch(accepted=[4]) == {}
        assert not await second.acknowledge(ACCEPT, 2)
        assert not await second.acknowledge(ACCEPT, 2), "a repetition before the start offset succeeds"
        assert await cluster.offsets() == {0: (6, 0)}


async def test_a_lock_expires_unless_it_is_renewed() -> None:
    async with share_cluster() as cluster:
        slow, waiting = await RawShareConsumer(cluster, "a").join(), RawShareConsumer(cluster, "b")
        await cluster.produce(2)
        assert await slow.fetch() == {0: 1, 1: 1}
        began_s = asyncio.get_running_loop().time()
        assert await waiting.fetch(max_wait_ms=20_000) == {}
        assert not await slow.acknowledge(RENEW, 1)
        assert await waiting.fetch(max_wait_ms=60_000) == {0: 2}
        assert asyncio.get_running_loop().time() - began_s == pytest.approx(30, abs=0.2)
        assert await slow.acknowledge(ACCEPT, 0, 1) == ErrorCode.INVALID_RECORD_STATE
        assert not await slow.acknowledge(ACCEPT, 1), "the refused request has changed nothing"


async def test_q8_a_record_that_crashes_its_consumers_takes_no_other_with_it() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(3)
        sessions, deliveries = cluster.leader(TOPIC).shares.fetch.sessions, []
        while records := await consumer.fetch():
            deliveries.append(records)
            if 1 in records:
                consumer.disconnect()
                await until(lambda: not len(sessions), 1, "the end of the session")
            else:
                assert not await consumer.acknowledge(ACCEPT, *records)
        assert deliveries == [*(dict.fromkeys(range(3), count) for count in (1, 2, 3, 4)), {0: 5}, {1: 5}, {2: 5}]
        assert await cluster.offsets() == {0: (3, 0)}
        assert cluster.leader(TOPIC).environment.counters.shares.over_delivery_limit == 1
