"""Records, delays and cursors at nodes that have started with a wrong clock."""

import asyncio

import pytest

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.messaging.reading.cursor import parse_cursor
from ottla.errors import OttlaError
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.delays import at, create_delays_topic, publish_once, publish_with_retries, request
from tests.simulation.messages.readers import snapshot
from tests.simulation.replicated_topic import replicated_topic
from tests.simulation.wrong_clocks import DAY_MS, HOUR_MS, outage_with_a_wrong_clock, restart_with_a_wrong_clock
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize("days", [-30, 30])
@pytest.mark.parametrize("delay_ms", [0, 3000])
async def test_a_node_dates_no_record_before_it_has_compared_its_clock(days, delay_ms):
    async with replicated_topic((1, 2, 3)) as cluster:
        await create_delays_topic(cluster)
        broker = await restart_with_a_wrong_clock(cluster, days)
        sent_ms = cluster.wall_ms()
        await publish_once(broker, request("a", "a", delay_ms=delay_ms))
        await asyncio.sleep(5.0)
        (record,) = await cluster.records(TOPIC)
        assert sent_ms + delay_ms <= record.timestamp_ms <= cluster.wall_ms()


@pytest.mark.parametrize("days", [-30, 30])
async def test_a_node_dates_no_cursor_of_get_before_it_has_compared_its_clock(days):
    async with replicated_topic((1, 2, 3)) as cluster:
        broker = await restart_with_a_wrong_clock(cluster, days)
        sent_ms = cluster.wall_ms()
        answer = await broker.messaging.gets.get(ANYBODY, TOPIC, b"k", None, 10.0)
        assert abs(parse_cursor(answer.cursor).synced_ms - sent_ms) < 10_000


@pytest.mark.parametrize("days", [-30, 30])
async def test_a_node_dates_no_cursor_of_read_before_it_has_compared_its_clock(days):
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(range(3))
        await restart_with_a_wrong_clock(cluster, days)
        sent_ms = cluster.wall_ms()
        for response in (await snapshot(cluster, 3)).responses:
            assert abs(parse_cursor(response.cursor).synced_ms - sent_ms) < 10_000


async def test_a_node_that_cannot_compare_its_clock_names_that_reason():
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.kill(1, 2, 3)
        (node := cluster.node(3)).start()
        await until(lambda: node.broker is not None, 5.0, "the start")
        with pytest.raises(OttlaError, match="has not compared its clock") as refusal:
            await publish_once(node.broker, request("a", "a"))
        assert refusal.value.retriable


@pytest.mark.parametrize("days", [-30, 30])
async def test_a_delay_does_not_start_while_clocks_differ_without_a_majority(days):
    async with replicated_topic((1, 2, 3)) as cluster:
        await create_delays_topic(cluster)
        await outage_with_a_wrong_clock(cluster, days)
        for broker in cluster.brokers():
            with pytest.raises(OttlaError, match="clocks differ by 2592000 s") as refusal:
                await publish_once(broker, request("a", "a", delay_ms=HOUR_MS))
            assert refusal.value.retriable
        await publish_with_retries(cluster, "b", request("b", "b", deliver_at=at(cluster.wall_ms() + 1000)))
        await cluster.start(3)
        await publish_with_retries(cluster, "a", request("a", "a", delay_ms=HOUR_MS))
        await asyncio.sleep(10.0)
        assert await cluster.read() == {0: "b"}


async def test_a_coordinator_that_doubts_its_clock_keeps_the_time_of_the_node_that_took_the_delay(monkeypatch):
    async with replicated_topic((1, 2, 3)) as cluster:
        await create_delays_topic(cluster)
        coordinator = cluster.leader(DELAYS_TOPIC)
        other = next(broker for broker in cluster.brokers() if broker is not coordinator)
        with monkeypatch.context() as patch:
            patch.setattr(ClusterClock, "uncertain_ms", property(lambda clock: DAY_MS * (clock is coordinator.clock)))
            await publish_once(other, request("a", "a", delay_ms=10_000))
        await asyncio.sleep(9.0)
        assert await cluster.read() == {}
        await asyncio.sleep(3.0)
        assert await cluster.read() == {0: "a"}
