"""A Consume stream ends when it should, and leaves nothing in its node's memory."""

import asyncio
import gc
import string
from collections.abc import Iterator
from typing import Any
from weakref import WeakSet

import pytest

from ottla.cluster.messaging.consumers.assigned_partitions import AssignedPartitions
from ottla.cluster.messaging.consumers.hosted_consumer import HostedConsumer
from ottla.cluster.messaging.consumers.in_flight_records import InFlightRecords
from ottla.cluster.messaging.consumers.outstanding_records import OutstandingRecords
from ottla.common.concurrency import without_cycles
from ottla.retries.core.engine import RetryEngine
from ottla.retries.dispatcher import Dispatcher
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.messages.clients import Journal, Line, Publisher, subscribe
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler
from tests.support.small_cluster import small_cluster

STREAMS = 3
HOLDS_RECORDS = (HostedConsumer, AssignedPartitions, OutstandingRecords, InFlightRecords, Dispatcher, RetryEngine)
LEAVE_S = 30.0


def record_holders() -> WeakSet[Any]:
    """Return all objects in this process that hold records. Earlier tests may have left some."""
    return WeakSet(each for each in gc.get_objects() if type(each) in HOLDS_RECORDS)


@pytest.fixture
def _no_collector() -> Iterator[None]:
    """Disable the garbage collector: a long-running node may not collect its frozen objects for an hour."""
    gc.collect()
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("_no_collector")
@pytest.mark.virtual_time
async def test_a_cancelled_stream_frees_its_records_without_the_garbage_collector() -> None:
    cluster = await small_cluster(1)
    journal = Journal()
    for key in "abc":
        await Publisher(cluster, journal, key).publish(key, 1)
    broker = cluster.brokers()[0]
    listener = consume_handler(broker)
    made, before = WeakSet[Any](), record_holders()
    for _ in range(STREAMS):
        line: Any = Line(cluster.stream("client"), journal)
        line.say(subscribe(1))
        work = without_cycles(listener.serve(ANYBODY, line))
        serving = asyncio.get_running_loop().create_task(work)
        while not (await line.hear()).records:
            pass
        made.update(record_holders() - before)
        assert broker.messaging.deliveries.record_memory.used > 0
        serving.cancel()
        await asyncio.wait((serving,))
    assert len(made) >= len(HOLDS_RECORDS)
    await until(lambda: not made, LEAVE_S, "the end of all that holds records")
    assert (broker.messaging.deliveries.record_memory.used, broker.messaging.deliveries.record_memory.partitions) == (
        0,
        0,
    )
    await cluster.stop()


@pytest.mark.virtual_time
async def test_a_drained_stream_ends_although_a_record_did_not_fit_into_the_last_response() -> None:
    cluster = await small_cluster(1)
    journal = Journal()
    for key in string.ascii_letters:
        await Publisher(cluster, journal, key).publish(key, 1)
    broker = cluster.brokers()[0]
    listener = consume_handler(broker)
    line: Any = Line(cluster.stream("client"), journal)
    request = subscribe(100)
    request.subscribe.max_response_bytes = 200
    line.say(request)
    async with asyncio.timeout(LEAVE_S), asyncio.TaskGroup() as tasks:
        tasks.create_task(listener.serve(ANYBODY, line))
        received, acked = 0, 0
        while not received or acked < received or line.has_more:
            response = await line.hear()
            received, acked = received + len(response.records), acked + len(response.acked)
            line.say(pb.ConsumeRequest(ack=[record.ack_id for record in response.records], drain=received > 0))
    assert received < len(string.ascii_letters)
    await cluster.stop()
