"""`max_processing_ms` moves the partitions of a Consume client that hangs, and only of such a client."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest

from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.errors import status_code
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.messaging.log_access.partition_leader_client import DeleteRecordsBefore
from ottla.errors import OttlaError
from ottla.simulator.cluster import SimCluster
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.clients import Journal, Line, Publisher, subscribe
from tests.simulation.messages.queues import now_s
from tests.support.callers import ANYBODY
from tests.support.dispatchers import any_slot
from tests.support.listeners import consume_handler
from tests.support.small_cluster import small_cluster

pytestmark = pytest.mark.virtual_time

LIMIT_S = 5.0
LATE_S = 2.0
"""The timer's extra steps, and a rebalance."""


class Client(Line):
    """A client that can stop reading. `status` has the details of the error that has ended its stream."""

    def __init__(self, cluster: SimCluster) -> None:
        super().__init__(cluster.stream("client"), Journal())
        self.status = ""
        self.reads = asyncio.Event()
        self.reads.set()
        self.responses = asyncio.Queue[pb.ConsumeResponse]()

    async def write(self, message: pb.ConsumeResponse) -> None:
        await self.reads.wait()
        assert not message.leaving
        self.responses.put_nowait(message)

    async def next_record(self) -> pb.ReceivedRecord:
        while not (records := (await self.responses.get()).records):
            pass
        (record,) = records
        return record


class Group:
    """The streams of one group at the first node of a cluster."""

    def __init__(self, cluster: SimCluster, tasks: asyncio.TaskGroup) -> None:
        self.cluster = cluster
        self.streams: list[asyncio.Task[None]] = []
        self.quota_wait_s = 0.0
        self._tasks = tasks

    async def publish(self, key: str) -> None:
        await Publisher(self.cluster, Journal(), key).publish(key, 1)

    def join(self, limit_s: float = LIMIT_S, **options: int) -> Client:
        client, request = Client(self.cluster), subscribe(10)
        request.subscribe.MergeFrom(pb.Subscription(max_processing_ms=int(limit_s * 1000), **options))
        client.say(request)
        self.streams.append(self._tasks.create_task(self._serve(client)))
        return client

    async def _serve(self, client: Client) -> None:
        broker = self.cluster.brokers()[0]
        quotas: Any = SimpleNamespace(
            is_empty=False,
            consumer_wait_s=lambda _: self.quota_wait_s,
            throttle_s=lambda *_: 0,
            charge_quota=lambda *_: None,
        )

        async def read(_max_bytes: int) -> bytes:
            return (await client.read()).SerializeToString()

        async def write(response: bytes) -> None:
            await client.write(pb.ConsumeResponse.FromString(response))

        context: Any = SimpleNamespace(read=read, write=write, peer=client.peer())
        try:
            await consume_handler(broker).serve(
                ANYBODY, Stream(ANYBODY, context, METHODS["Consume"], quotas, any_slot())
            )
        except OttlaError as error:
            if status_code(error) is not grpc.StatusCode.UNAVAILABLE:
                raise
            client.status = str(error)


@asynccontextmanager
async def group_with_record(limit_s: float = LIMIT_S) -> AsyncIterator[Group]:
    cluster = await small_cluster(1)
    async with asyncio.timeout(20 * limit_s), asyncio.TaskGroup() as tasks:
        group = Group(cluster, tasks)
        await group.publish("a")
        yield group
        for stream in group.streams:
            stream.cancel()
    await cluster.stop()


async def test_a_silent_client_loses_its_partition_and_learns_why() -> None:
    async with group_with_record() as group:
        silent = group.join(max_deliveries=5)
        await silent.next_record()
        received_s = now_s()
        record = await group.join(max_deliveries=5).next_record()
        assert LIMIT_S <= now_s() - received_s < LIMIT_S + LATE_S
        assert (record.record.key_text, record.delivery) == ("a", 2)
        assert "5000 ms (max_processing_ms)" in silent.status


@pytest.mark.parametrize("blocked", ["records", "acked"])
async def test_a_client_that_does_not_read_loses_its_partition(blocked: str) -> None:
    async with group_with_record() as group:
        stuck = group.join()
        first = await stuck.next_record()
        stuck.say(pb.ConsumeRequest(ack=[first.ack_id]))
        while blocked == "records" and not (await stuck.responses.get()).acked:
            pass
        stuck.reads.clear()
        stuck_s = now_s()
        await asyncio.sleep(0.5)
        await group.publish("b")
        assert (await group.join().next_record()).record.key_text == "b"
        assert LIMIT_S <= now_s() - stuck_s < LIMIT_S + LATE_S + 0.5
        stuck.reads.set()
        await group.streams[0]
        assert "max_processing_ms" in stuck.status


async def test_empty_requests_extend_the_time_and_an_idle_stream_has_no_limit() -> None:
    async with group_with_record() as group:
        client = group.join()
        record = await client.next_record()
        for _ in range(4):
            await asyncio.sleep(LIMIT_S - 0.01)
            client.say(pb.ConsumeRequest())
        client.say(pb.ConsumeRequest(ack=[record.ack_id]))
        await asyncio.sleep(5 * LIMIT_S)
        await group.publish("b")
        await client.next_record()
        await asyncio.sleep(LIMIT_S)
        assert not client.status
        await group.streams[0]


@pytest.mark.level("ci")
@pytest.mark.parametrize("options", [{"max_deliveries": 1}, {"order": pb.DELIVERY_ORDER_PIPELINED}], ids=str)
async def test_without_the_option_a_job_gets_five_minutes_and_then_ten(options: dict[str, int]) -> None:
    async with group_with_record(300) as group:
        hung = group.join(0, **options)
        await hung.next_record()
        received_s, slow = now_s(), group.join(0, **options)
        record = await slow.next_record()
        assert 300 <= now_s() - received_s < 310
        assert "300000 ms (max_processing_ms)" in hung.status
        assert record.last_failure.message == "its consumer was silent for 5 minutes"
        await asyncio.sleep(599)
        slow.say(pb.ConsumeRequest(ack=[record.ack_id]))
        while not (acked := (await slow.responses.get()).acked):
            pass
        assert acked == [record.ack_id]


async def test_a_record_that_waits_for_the_next_response_is_not_sent_after_a_trim() -> None:
    async with group_with_record() as group:
        for key in "bc":
            await group.publish(key)
        client = group.join(60, max_response_bytes=80)
        client.reads.clear()
        await asyncio.sleep(1)
        await group.cluster.brokers()[0].messaging.leaders.call(DeleteRecordsBefore(TOPIC, 0, 2))
        await asyncio.sleep(2)
        client.reads.set()
        assert [(await client.next_record()).record.key_text for _ in range(2)] == ["a", "c"]


async def test_the_time_in_which_a_quota_withholds_records_does_not_count() -> None:
    """The second record does not fit into the first response, so it is in flight but not sent."""
    async with group_with_record() as group:
        await group.publish("b")
        client = group.join(max_response_bytes=80)
        client.reads.clear()
        await asyncio.sleep(1)
        group.quota_wait_s = 1.0
        client.reads.set()
        client.say(pb.ConsumeRequest(ack=[(await client.next_record()).ack_id]))
        await asyncio.sleep(3 * LIMIT_S)
        assert client.responses.empty()
        group.quota_wait_s = 0.0
        assert (await client.next_record()).record.key_text == "b"
        assert not client.status
