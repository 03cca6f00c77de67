"""The producer sends a lone record at once, and many records in few requests."""

import asyncio

import pytest

import ottla
from ottla.client.broker_link import BrokerLink
from ottla.client.delayed.sender import LANES
from ottla.cluster.messaging.delays.delay_service import DelayService
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import running
from tests.simulation.messages.test_table import addresses

pytestmark = pytest.mark.virtual_time


@pytest.fixture
def times_of(monkeypatch):
    """Record when a method is called."""

    def watch(owner, name):
        times_s, method = [], getattr(owner, name)

        def record(*arguments):
            times_s.append(asyncio.get_running_loop().time())
            return method(*arguments)

        monkeypatch.setattr(owner, name, record)
        return times_s

    return watch


@pytest.mark.parametrize(("linger_ms", "wait_s"), [(None, 0), (20, 0.02)])
async def test_an_idle_producer_lingers_only_if_it_was_asked_to(times_of, linger_ms, wait_s):
    async with running() as cluster, ottla.Producer(addresses(cluster), linger_ms=linger_ms) as producer:
        await producer.send_and_wait(TOPIC, b"first")
        sent_s, began_s = times_of(BrokerLink, "send"), asyncio.get_running_loop().time()
        await producer.send_and_wait(TOPIC, b"lone")
        assert sent_s == [pytest.approx(began_s + wait_s, abs=1e-4)]


async def test_a_flush_ends_the_linger_only_for_the_records_before_it(times_of):
    async with running() as cluster, ottla.Producer(addresses(cluster), linger_ms=5000) as producer:
        await producer.send_and_wait(TOPIC, b"first")
        sent_s, began_s = times_of(BrokerLink, "send"), asyncio.get_running_loop().time()
        await producer.send(TOPIC, b"flushed")
        await producer.flush()
        await producer.send_and_wait(TOPIC, b"later")
        assert [round(time_s - began_s) for time_s in sent_s] == [0, 5]


async def test_a_stream_of_records_still_fills_batches(times_of):
    async with running() as cluster, ottla.Producer(addresses(cluster)) as producer:
        await producer.send_and_wait(TOPIC, b"first", partition=0)
        sent_s = times_of(BrokerLink, "send")
        for _ in range(500):
            await producer.send(TOPIC, b"one of many", partition=0)
            await asyncio.sleep(0.00005)
        await producer.flush()
        assert len(sent_s) < 50


async def test_delayed_records_of_many_keys_share_requests_and_keep_their_order(times_of):
    keys, requests = [b"%d" % number for number in range(500)], times_of(DelayService, "submit")
    async with running() as cluster:
        async with ottla.Producer(addresses(cluster)) as producer:
            for value in (b"first", b"second"):
                for key in keys:
                    await producer.send(TOPIC, value, key=key, delay=1)
        assert len(requests) <= LANES
        values = {key: [] for key in keys}
        async with ottla.Consumer(addresses(cluster)) as consumer:
            consumer.assign(await consumer.partitions_of(TOPIC))
            while records := await consumer.poll(5):
                for record in records:
                    values[record.key].append(record.value)
        assert values == {key: [b"first", b"second"] for key in keys}
