"""Consume and Pull for simple clients: those that acknowledge single records, are redeployed, or run from a timer."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ottla.cluster.listeners.grpc.handlers.messaging import consume
from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.messaging.consumers.commit_rounds import ROUND_S
from ottla.cluster.messaging.consumers.partition_owner import NodePartitionOwner
from ottla.cluster.messaging.consumers.pulled_group import IDLE_S
from ottla.cluster.messaging.log_access.batch_read import BatchRead
from ottla.cluster.peers.network import PeerGoneError
from ottla.retries import topic_names
from ottla.simulator.cluster import SimCluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.clients import GROUP, Journal, Line
from tests.simulation.messages.queues import next_records, now_s
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler, publish_handler, pull_handler
from tests.support.small_cluster import small_cluster

pytestmark = pytest.mark.virtual_time


class Client:
    """Calls the first running node."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster

    async def publish(self, count: int) -> None:
        broker = self.cluster.brokers()[0]
        listener = publish_handler(broker)
        records = [log_pb2.Record(key_text=f"{number}", value_text="1") for number in range(count)]
        await listener.publish(ANYBODY, pb.PublishRequest(topic=TOPIC, records=records), 5.0)

    @property
    def _pulls(self) -> GrpcPull:
        return pull_handler(self.cluster.brokers()[0])

    async def pull(self, wait_ms: int = 1, timeout_s: float | None = None) -> Sequence[pb.ReceivedRecord]:
        request = pb.PullRequest(group=GROUP, topics=[TOPIC], max_wait_ms=wait_ms)
        return (await self._pulls.pull(ANYBODY, request, timeout_s)).records

    async def settle(self, **fields: Any) -> None:
        await self._pulls.acknowledge(ANYBODY, pb.AcknowledgeRequest(group=GROUP, **fields), None)

    @asynccontextmanager
    async def stream(self, group: str = GROUP, **options: Any) -> AsyncIterator[Line]:
        broker = self.cluster.brokers()[0]
        line: Any = Line(self.cluster.stream("client"), Journal())
        line.say(pb.ConsumeRequest(subscribe=pb.Subscription(group=group, topics=[TOPIC], text=True, **options)))
        listener = consume_handler(broker)
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(listener.serve(ANYBODY, line))
            yield line
            serving.cancel()


@asynccontextmanager
async def client_with_backlog(count: int) -> AsyncIterator[Client]:
    client = Client(await small_cluster(1))
    if count:
        await client.publish(count)
    yield client
    await client.cluster.stop()


async def test_single_acknowledgements_do_not_cause_responses_with_single_records() -> None:
    async with client_with_backlog(300) as client, client.stream(max_outstanding_records=100) as line:
        sizes: list[int] = []
        while sum(sizes) < 300:
            sizes.append(len(records := await next_records(line)))
            for record in records:
                line.say(pb.ConsumeRequest(ack=[record.ack_id]))
        assert len(sizes) < 30


@pytest.mark.parametrize(("acknowledged", "is_paused"), [(range(50), False), ([49], False), ([0], True)])
async def test_only_a_busy_client_waits_for_its_next_records(
    acknowledged: Sequence[int], is_paused: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(consume, "REFILL_PAUSE_S", 1.0)
    async with client_with_backlog(60) as client, client.stream(max_outstanding_records=50) as line:
        records = await next_records(line)
        line.say(pb.ConsumeRequest(ack=[records[index].ack_id for index in acknowledged]))
        began_s = now_s()
        await next_records(line)
        assert now_s() - began_s == pytest.approx(1.0 if is_paused else 0.0, abs=0.01)


async def test_a_new_group_gets_the_records_after_its_assignment(monkeypatch: pytest.MonkeyPatch) -> None:
    start_position = NodePartitionOwner.start_position

    async def slow_start_position(owner: NodePartitionOwner) -> object:
        await asyncio.sleep(1)
        return await start_position(owner)

    monkeypatch.setattr(NodePartitionOwner, "start_position", slow_start_position)
    async with (
        client_with_backlog(3) as client,
        client.stream(start=pb.START_POSITION_LATEST, show_assignments=True) as line,
    ):
        began_s = now_s()
        assert (await line.hear()).assigned
        assert now_s() - began_s < 2
        await client.publish(1)
        assert [received.record.offset for received in await next_records(line)] == [3]


async def test_redeployments_leave_prefetched_records_all_their_nacks() -> None:
    async with client_with_backlog(2) as client:
        for _ in range(2):
            async with client.stream(max_deliveries=3) as line:
                assert len(await next_records(line)) == 2
        async with client.stream(max_deliveries=3) as line:
            (first,) = await next_records(line)
            line.say(pb.ConsumeRequest(ack=[first.ack_id]))
            for delivery in (3, 4, 5):
                (second,) = await next_records(line)
                assert second.delivery == delivery
                line.say(pb.ConsumeRequest(nack=[pb.Nack(ack_id=second.ack_id)]))
            assert not (await line.hear()).records
        assert client.cluster.brokers()[0].image.topic(topic_names.dead_letters(GROUP))


@pytest.mark.parametrize("nacks", [True, False])
async def test_deliveries_are_counted_across_idle_periods(nacks: bool) -> None:
    """The fourth delivery comes from the retry log, which takes longer than the pull waits."""
    async with client_with_backlog(1) as client:
        for delivery in (1, 2, 3, 4):
            (record,) = await client.pull(1 if delivery == 4 else 5000)
            assert record.delivery == delivery
            if nacks:
                await client.settle(nack=[pb.Nack(ack_id=record.ack_id)])
            await asyncio.sleep(IDLE_S + 5)


async def test_deliveries_are_counted_across_a_planned_stop() -> None:
    async with client_with_backlog(1) as client:
        (record,) = await client.pull(5000)
        await client.settle(nack=[pb.Nack(ack_id=record.ack_id)])
        (coordinator,) = (broker for broker in client.cluster.brokers() if broker.coordinators.has(GROUP))
        await client.cluster.node(coordinator.node_id).leave()
        assert [record.delivery for record in await client.pull()] == [2]


async def test_short_pulls_get_a_whole_backlog_and_write_nothing_to_the_retry_log() -> None:
    async with client_with_backlog(250) as client:
        count = 0
        while records := await client.pull():
            count += len(records)
            await client.settle(ack=[record.ack_id for record in records])
        assert count == 250
        replicas, name = client.cluster.brokers()[0].replicas.partitions, topic_names.retry_log(GROUP, TOPIC)
        assert [replica.high_watermark for replica in replicas.values() if replica.topic == name] == [1], "the claim"


@pytest.mark.parametrize("leased", [0, 1])
async def test_a_group_without_available_records_answers_after_the_wait(leased: int) -> None:
    async with client_with_backlog(leased) as client:
        assert len(await client.pull()) == leased
        began_s = now_s()
        assert not await client.pull(100)
        assert now_s() - began_s == pytest.approx(0.1, abs=0.015)


@pytest.mark.parametrize(("timeout_s", "expected_s"), [(None, 5.0), (1.0, 0.9)])
async def test_a_pull_fails_if_a_partition_cannot_be_read(
    timeout_s: float | None, expected_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with client_with_backlog(1) as client:
        monkeypatch.setattr(BatchRead, "fetch_batches", lambda _: asyncio.Event().wait())
        began_s = now_s()
        with pytest.raises(PeerGoneError, match=f"not all partitions of group {GROUP} could be read"):
            await client.pull(timeout_s=timeout_s)
        assert expected_s <= now_s() - began_s < expected_s + 0.6


async def test_a_stream_on_one_partition_holds_nine_tasks() -> None:
    async with client_with_backlog(1) as client:
        async with client.stream():
            await asyncio.sleep(5)
            with_stream = asyncio.all_tasks()
        await asyncio.sleep(5)
        ended = [task.get_coro().__qualname__ for task in with_stream if task.done()]
        assert len([name for name in ended if not name.startswith("BrokerLease")]) <= 9, ended


async def test_the_busy_streams_of_a_node_share_their_commits_and_acked_means_committed() -> None:
    loop, waits_s, writes = asyncio.get_running_loop(), [], set()

    async def work(group: str) -> None:
        acked_s = {}
        async with client.stream(group) as line:
            while True:
                response = await line.hear()
                if response.records:
                    line.say(pb.ConsumeRequest(ack=[record.ack_id for record in response.records]))
                acked_s |= {record.ack_id: (loop.time(), record.record.offset) for record in response.records}
                for sent_s, offset in map(acked_s.pop, response.acked):
                    waits_s.append(loop.time() - sent_s)
                    assert committed[group] > offset

    async def commit(caller, member, positions, *rest):
        writes.add(loop.time())
        codes = await real_commit(caller, member, positions, *rest)
        committed[member.group] = positions[0].offset
        return codes

    async with client_with_backlog(0) as client, asyncio.TaskGroup() as tasks:
        groups, committed = client.cluster.brokers()[0].messaging.deliveries._dependencies.groups, {}
        client.cluster.network.delay_s = 0.0002, 0.0004
        for node in client.cluster.nodes:
            node.disk.sync_seconds = 0.001, 0.001
        real_commit, groups.commit = groups.commit, commit
        workers = [tasks.create_task(work(f"group-{number}")) for number in range(4)]
        await asyncio.sleep(5)
        writes.clear()
        began_s = loop.time()
        for _ in range(100):
            await client.publish(1)
        await asyncio.sleep(0.5)
        for worker in workers:
            worker.cancel()
    assert len(waits_s) == 400
    assert len(writes) <= (max(writes) - began_s) / ROUND_S + 2
    assert max(waits_s) < ROUND_S + 0.03
