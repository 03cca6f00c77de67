"""Read misses no record and repeats none, at a leader, at a follower and at a node without a replica."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from ottla.client.admin import Admin
from ottla.cluster.counters import TrafficCounters
from ottla.cluster.listeners.grpc.handlers.messaging.read import GrpcRead
from ottla.cluster.messaging.consumers import batch_unpacker
from ottla.cluster.messaging.consumers.log_continuity import Continuation
from ottla.cluster.messaging.consumers.partition_leader_client import LeaderAnswer, PartitionLeaderClient, ReadBatches
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.cluster.services.send_budget import SendBudget
from ottla.errors import OttlaError
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.lab.sim_cluster import SimCluster, until
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, decode_records
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from tests.cluster.security.authorization.secured import allow, deny
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.readers import Reader, snapshot, stub_of
from tests.simulation.transactions.clients import RawProducer, transaction_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

LEADER, FOLLOWER, OTHER = 1, 2, 3
ANY_NODE = pytest.mark.parametrize("node", [LEADER, FOLLOWER, OTHER])


class Cluster(SimCluster):
    """The roles above are those of partition 0. OTHER leads partition 1."""

    admin: Admin

    def broker(self, node_id: int) -> Broker:
        broker = self.node(node_id).broker
        assert broker is not None
        return broker

    async def create(self, replicas: int = 2) -> None:
        configs = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
        topic = NewTopic(
            name=TOPIC, assignments=((LEADER, FOLLOWER)[:replicas], (OTHER, LEADER)[:replicas]), configs=configs
        )
        await self.broker(OTHER).admin.change(THIS_BROKER, CreateTopics(topics=(topic,)), 5.0)

    async def publish(self, *values: str, partition: int = 0, node: int = OTHER, **fields: Any) -> None:
        records = [Record(value_text=value, **fields) for value in values]
        await stub_of(self, node).Publish(pb.PublishRequest(topic=TOPIC, partition=partition, records=records))


@asynccontextmanager
async def running(replicas: int = 2, **settings: Any) -> AsyncIterator[Cluster]:
    cluster = Cluster(1, **settings)
    cluster.static |= {"auto.leader.rebalance.enable": "false"}
    await cluster.found()
    await until(lambda: all(node.serves for node in cluster.nodes), 30.0, "all nodes")
    try:
        await cluster.create(replicas)
        async with Admin(connect_clients(cluster)) as cluster.admin:
            yield cluster
    finally:
        await cluster.stop()


@ANY_NODE
async def test_a_reader_starts_where_it_asks_to(node: int) -> None:
    async with running() as cluster:
        now_s = cluster.wall_ms() // 1000
        await cluster.publish("a", "b", timestamp_ms=1000 * (now_s - 10))
        await cluster.publish("c", key_text="k")
        await cluster.publish("x", partition=1)
        starts: list[tuple[dict[str, Any], str]] = [
            ({}, "abcx"),
            ({"start": pb.START_POSITION_LATEST}, ""),
            ({"start_time": {"seconds": now_s - 5}}, "cx"),
            ({"start_time": {"seconds": now_s + 100}}, ""),
            ({"start_offsets": {0: 1}}, "bcx"),
            ({"start_offsets": {0: 1}, "start": pb.START_POSITION_LATEST}, "bc"),
            ({"partitions": [1]}, "x"),
            ({"key_text": "k"}, "c"),
            ({"key": b""}, ""),
        ]
        for fields, values in starts:
            reader = await snapshot(cluster, node, **fields)
            assert ("".join(reader.values), len(reader.responses[0].records)) == (values, 0), fields
            assert (await snapshot(cluster, node, cursor=reader.cursor)).values == [], fields


@pytest.mark.parametrize(("size", "decodings"), [(3000, 1), (4090, 3)])
async def test_waiting_readers_share_the_decoding_of_a_small_batch(size: int, decodings: int) -> None:
    async with running() as cluster:
        # Two of the readers need two responses for the batch.
        requests = [pb.ReadRequest(topic=TOPIC, max_response_bytes=limit) for limit in (8192, 0, 8192)]
        streams = [stub_of(cluster, OTHER).Read(request) for request in requests]
        for stream in streams:
            # The start, and a keepalive, which shows that the reader waits.
            assert not (await stream.read()).records
            assert not (await stream.read()).records
        with patch.object(batch_unpacker, "decode_records", wraps=decode_records) as decode:
            await cluster.publish("a" * size, "b" * size)
            for stream in streams:
                offsets: list[int] = []
                while len(offsets) < 2:
                    offsets += [each.record.offset for each in (await stream.read()).records]
                assert offsets == [0, 1]
        assert decode.call_count == decodings


async def test_each_cursor_continues_after_its_response_at_any_node() -> None:
    async with running() as cluster:
        values = [f"{number:01500}" for number in range(12)]
        await cluster.publish(*values[:7])
        await cluster.publish(*values[7:], partition=1)
        reader, count = await snapshot(cluster, OTHER, max_response_bytes=8192), 0
        assert len(reader.responses) > 5
        for number, response in enumerate(reader.responses):
            count += len(response.records)
            assert (await snapshot(cluster, 1 + number % 3, cursor=response.cursor)).values == values[count:]


@ANY_NODE
async def test_a_live_reader_gets_new_records_new_partitions_and_keepalives(node: int) -> None:
    async with running() as cluster:
        reader = await Reader(cluster, node, start=pb.START_POSITION_LATEST, keepalive_ms=1000).catch_up()
        await reader.read_until(lambda: len(reader.responses) > 40, within_s=40)
        await cluster.publish("a")
        await reader.read_value("a", within_s=0.2)
        await cluster.admin.create_partitions(TOPIC, 3)
        await cluster.publish("new", partition=2)
        await reader.read_value("new", within_s=0.2)
        assert (await snapshot(cluster, node, cursor=reader.responses[0].cursor)).values == reader.values
        assert sum(response.caught_up for response in reader.responses) == 1


async def test_tombstones_and_expired_records_are_read() -> None:
    async with running() as cluster:
        request = pb.PublishRequest(topic=TOPIC, records=[Record(key_text="k")], ttl_ms=1)
        await stub_of(cluster, OTHER).Publish(request)
        (received,) = (await snapshot(cluster, OTHER)).responses[-1].records
        assert (received.record.key_text, received.record.HasField("value")) == ("k", False)


@pytest.mark.parametrize("commit", [True, False])
async def test_an_open_transaction_delays_the_end_which_excludes_later_records(commit: bool) -> None:
    async with transaction_cluster() as cluster:
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("before")
        reader = Reader(cluster, 1, stop_when_caught_up=True, keepalive_ms=1000)
        await reader.read_until(lambda: len(reader.responses) == 3)
        assert not any(response.caught_up or response.records for response in reader.responses)
        await stub_of(cluster, 1).Publish(
            pb.PublishRequest(topic=TOPIC, partition=0, records=[Record(value_text="after")])
        )
        await producer.end(commit=commit)
        assert (await reader.end(1), reader.values) == ("OK", ["before"] * commit)
        assert (await snapshot(cluster, 2, cursor=reader.cursor)).values == ["after"]


@ANY_NODE
async def test_deleted_records_and_a_new_topic_end_the_call(node: int) -> None:
    async with running() as cluster:
        await cluster.publish("a", "b")
        reader = await Reader(cluster, node).catch_up()
        await cluster.admin.delete_records(TOPIC, 0)
        status = await Reader(cluster, node, cursor=reader.responses[0].cursor).end()
        assert status.startswith(f"OUT_OF_RANGE: offset 0 of {TOPIC}-0 was deleted")
        assert (await snapshot(cluster, node, cursor=reader.cursor)).values == []
        await cluster.admin.delete_topic(TOPIC)
        assert await reader.end(1) == f"NOT_FOUND: the topic {TOPIC} was deleted"
        await cluster.create()
        await cluster.publish("c", "d", "e")
        status = await Reader(cluster, node, cursor=reader.cursor).end()
        assert status.startswith(f"OUT_OF_RANGE: the topic {TOPIC} was deleted and created again")


async def test_a_truncated_log_ends_the_call_even_after_it_has_grown_again() -> None:
    async with running() as cluster:
        await cluster.publish("a")
        intact = await snapshot(cluster, OTHER)
        await cluster.node(FOLLOWER).leave()
        await cluster.publish("lost")
        reader = await Reader(cluster, OTHER).catch_up()
        await cluster.kill(LEADER)
        await cluster.start(FOLLOWER)
        assert "truncated below offset 2" in await reader.end()
        await cluster.publish("b", "c")
        for node in (FOLLOWER, OTHER):
            status = await Reader(cluster, node, cursor=reader.cursor).end()
            assert status.startswith(f"OUT_OF_RANGE: {TOPIC}-0 was truncated below offset 2")
            assert (await snapshot(cluster, node, cursor=intact.cursor)).values == ["b", "c"]


@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("node", [FOLLOWER, OTHER])
async def test_a_call_continues_through_a_failover(node: int, fault: str) -> None:
    async with running() as cluster:
        await cluster.publish("a")
        reader = await Reader(cluster, node).catch_up()
        if fault == "kill":
            await cluster.kill(LEADER)
        else:
            cluster.pause(LEADER)
        await cluster.publish("b")
        assert (await reader.read_value("b")).values == ["a", "b"]


async def test_a_partition_without_a_leader_holds_up_no_other_and_is_named() -> None:
    async with running(replicas=1) as cluster:
        reader = await Reader(cluster, LEADER).catch_up()
        await cluster.kill(OTHER)
        await cluster.publish("a", node=LEADER)
        await reader.read_value("a", within_s=3)
        assert (await reader.end()).startswith(f"UNAVAILABLE: the leader of {TOPIC}-1")


async def test_a_leader_that_is_cut_off_neither_judges_a_cursor_nor_keeps_its_readers() -> None:
    async with running() as cluster:
        stale = await Reader(cluster, LEADER, keepalive_ms=1000).catch_up()
        for node in (FOLLOWER, OTHER):
            cluster.cut(LEADER, node)
            cluster.cut(node, LEADER)
        leader = cluster.broker(LEADER)
        continuation = Continuation(leader.image.topics_by_name[TOPIC].topic_id, 1)
        assert leader.lease.holds
        with pytest.raises(OttlaError) as refusal:
            await leader.messaging.leaders.handle_rpc(ReadBatches(TOPIC, 0, 1, 1000, continuation=continuation))
        assert refusal.value.retriable
        assert (await stale.end(8)).startswith("UNAVAILABLE")
        await cluster.publish("a")
        cursor = (await snapshot(cluster, OTHER)).cursor
        assert (await Reader(cluster, LEADER, cursor=cursor).end()).startswith("UNAVAILABLE")


async def test_a_leader_of_the_previous_release_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    handle_rpc = PartitionLeaderClient.handle_rpc

    async def ignore_new_fields(client: PartitionLeaderClient, query: Any) -> LeaderAnswer:
        return await handle_rpc(client, msgspec.structs.replace(query, read_start=None))

    async with running() as cluster:
        monkeypatch.setattr(PartitionLeaderClient, "handle_rpc", ignore_new_fields)
        assert f"UNAVAILABLE: the leader of {TOPIC}-0 runs release 0.2.0" in await Reader(cluster, OTHER).end()


async def test_mistakes_are_named() -> None:
    async with running() as cluster:
        await cluster.publish("a", "b" * 10_000)
        await cluster.admin.create_topic("wide", partitions=201, replication_factor=1)
        of_one = (await snapshot(cluster, OTHER, partitions=[1])).cursor
        mistakes: list[tuple[dict[str, Any], str]] = [
            ({"topic": ""}, "INVALID_ARGUMENT: the request has no topic"),
            ({"topic": "typo"}, "NOT_FOUND: there is no topic 'typo'"),
            ({"topic": "wide"}, "select some with `partitions`"),
            ({"partitions": [2]}, "has no partition 2"),
            ({"partitions": [0], "start_offsets": {1: 0}}, "partition 1, which is not selected"),
            ({"partitions": [0], "cursor": of_one}, "no position for partition 0"),
            ({"start_offsets": {0: -1}}, "has the offset -1"),
            ({"start_offsets": {0: 3}}, f"OUT_OF_RANGE: {TOPIC}-0 ends at 2"),
            ({"start_time": {"seconds": cluster.wall_ms()}}, "not milliseconds"),
            ({"start_time": {}, "start": pb.START_POSITION_LATEST}, "both start and start_time"),
            ({"cursor": "12"}, "is not a cursor"),
            ({"key": bytes(20_000)}, "the maximum for Read"),
            ({"keepalive_ms": 5}, "keepalive_ms is 5"),
            ({"max_response_bytes": 8192}, "RESOURCE_EXHAUSTED: the record at offset 1"),
        ]
        for fields, text in mistakes:
            assert text in await Reader(cluster, OTHER, **fields).end()
        await snapshot(cluster, OTHER, topic="wide", partitions=range(200))


async def test_each_response_needs_the_right_and_a_cursor_grants_none() -> None:
    async with running(authorizer_class_name="standard") as cluster:
        acls = cluster.broker(OTHER).acls
        await acls.create_acls(THIS_BROKER, [allow(Operation.ALL, ResourceKind.TOPIC, TOPIC, "User:*")], 5)
        reader = await Reader(cluster, OTHER).catch_up()
        await acls.create_acls(THIS_BROKER, [deny(Operation.READ, ResourceKind.TOPIC, TOPIC, "User:*")], 5)
        await cluster.publish("secret")
        for call in (reader, Reader(cluster, OTHER, cursor=reader.cursor), Reader(cluster, OTHER, topic="unknown")):
            assert ((await call.end()).partition(":")[0], call.values) == ("PERMISSION_DENIED", [])


async def test_a_quota_counts_filtered_records_and_keepalives_continue() -> None:
    async with running() as cluster:
        for _ in range(10):
            await cluster.publish("a" * 30_000)
        assert len((await snapshot(cluster, OTHER, key_text="none", keepalive_ms=1000)).responses) == 2
        await cluster.admin.alter_client_quotas({"user": None}, set_={"consumer_byte_rate": 10_000})
        reader = await snapshot(cluster, OTHER, key_text="none", keepalive_ms=1000)
        assert 15 < len(reader.responses) < 35
        assert len({response.cursor for response in reader.responses}) > 2, "the cursor passes filtered records"


async def test_idle_readers_share_their_waits_and_leave_nothing_behind() -> None:
    async with running() as cluster:
        readers, reads = (
            [await Reader(cluster, OTHER).catch_up() for _ in range(5)],
            cluster.broker(OTHER).messaging.reads,
        )
        readers.pop().call.cancel()
        await cluster.publish("a")
        for reader in readers:
            await reader.read_value("a")
        assert len(reads.waits) == 2
        for reader in readers:
            reader.call.cancel()
        await until(lambda: not reads.waits and not reads._readers, 1, "the end of all waits")


async def test_clients_that_do_not_read_hold_little_memory_and_delay_nobody() -> None:
    async with running() as cluster, asyncio.TaskGroup() as tasks:
        await cluster.publish("a", partition=1)
        broker, builder, budget = cluster.broker(LEADER), BatchBuilder(), SendBudget(4 << 20)
        for _ in range(20):
            builder.append(cluster.wall_ms(), None, bytes(100_000))
        batches = [PartitionBatches(TOPIC, 0, builder.build(compression=Compression.ZSTD))]
        for _ in range(5):
            await broker.produce.wait_for_replicas(broker.produce.append_records(ANYBODY, batches, ACKS_ALL), 1)
        handler = GrpcRead(broker.messaging.reads, broker.admin, broker.authorizer, broker.quotas, TrafficCounters())
        request, counts = pb.ReadRequest(topic=TOPIC, stop_when_caught_up=True), list[int]()

        async def never_read(response: pb.ReadResponse) -> None:
            if response.records:
                await asyncio.Event().wait()

        async def read(response: pb.ReadResponse) -> None:
            counts.append(len(response.records))

        slow = [
            tasks.create_task(handler.serve(ANYBODY, request, budget.reserve("", 1), never_read)) for _ in range(50)
        ]
        await until(budget.exhausted.is_set, 1, "a full budget")
        async with asyncio.timeout(1):
            await handler.serve(ANYBODY, request, budget.reserve("", 2), read)
        assert sum(counts) == 101
        assert budget.held_bytes < 8 << 20
        for task in slow:
            task.cancel()
    assert budget.held_bytes == 0
