"""Read misses no record and repeats none, at a leader, at a follower and at a node without a replica."""

import asyncio
from contextlib import suppress
from typing import Any
from unittest.mock import patch

import pytest

from ottla.client.admin import Admin
from ottla.cluster.counters import TrafficCounters
from ottla.cluster.limits.send_budget import SendBudget, UnreadResponsesError
from ottla.cluster.listeners.grpc.handlers.messaging.read import GrpcRead
from ottla.cluster.messaging.log_access import batch_unpacker
from ottla.cluster.messaging.log_access.log_continuity import Continuation
from ottla.cluster.messaging.log_access.partition_leader_client import LeaderAnswer, PartitionLeaderClient, ReadBatches
from ottla.cluster.messaging.reading import read_service
from ottla.cluster.messaging.reading.cursor import parse_cursor
from ottla.cluster.security.audit.events import AuditEvent
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.errors import OttlaError
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.records.compression import Compression
from ottla.records.key_partition import partition_for_key
from ottla.records.record import BatchBuilder, decode_records
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Header, Record
from tests.cluster.security.authorization.secured import allow, deny
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.known_roles import ANY_NODE, FOLLOWER, LEADER, OTHER, running
from tests.simulation.messages.readers import Reader, snapshot, stub_of
from tests.simulation.transactions.clients import RawProducer, transaction_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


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
            ({"tail": 0}, ""),
            ({"tail": 2}, "bcx"),
            ({"tail": 1, "start": pb.START_POSITION_LATEST}, "cx"),
            ({"tail": 1, "start_offsets": {0: 0}}, "abcx"),
            ({"key_text": "k"}, "c"),
            ({"key": b""}, ""),
        ]
        for fields, values in starts:
            reader = await snapshot(cluster, node, **fields)
            assert ("".join(reader.values), len(reader.responses[0].records)) == (values, 0), fields
            keys = {name: value for name, value in fields.items() if name.startswith("key")}
            assert (await snapshot(cluster, node, cursor=reader.cursor, tail=9, **keys)).values == [], fields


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
        await cluster.admin.create_partitions(TOPIC, 3, move_keys=True)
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


async def test_the_text_of_headers_counts_towards_the_size_of_a_response() -> None:
    async with running() as cluster:
        await cluster.publish(*"abcd", headers=[Header(key="id", value_text="x" * 3000)])
        reader = await snapshot(cluster, OTHER, max_response_bytes=16_384)
        headers = [each.record.headers[0] for response in reader.responses for each in response.records]
        assert [header.value_text for header in headers] == ["x" * 3000] * 4
        assert max(response.ByteSize() for response in reader.responses) <= 16_384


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
        status = await Reader(cluster, node, cursor=reader.cursor, skip_deleted=True).end()
        assert status.startswith(f"OUT_OF_RANGE: the topic {TOPIC} was deleted and created again")


@ANY_NODE
async def test_a_reader_skips_deleted_records_on_request_and_is_told_once(node: int) -> None:
    async with running() as cluster:
        await cluster.publish("old", partition=1)
        cursor = (await snapshot(cluster, node)).cursor
        await cluster.publish("deleted", "a")
        await cluster.publish("b", partition=1)
        await cluster.admin.delete_records(TOPIC, 0, 1)
        reader = await snapshot(cluster, node, cursor=cursor, skip_deleted=True)
        assert (reader.values, reader.skips, [*reader.responses[0].skipped_partitions]) == (["a", "b"], [0], [0])
        resumed = await snapshot(cluster, node, cursor=reader.responses[0].cursor, skip_deleted=True)
        assert (resumed.values, resumed.skips) == (["a", "b"], [])
        tail = await snapshot(cluster, node, tail=2)
        assert (tail.values, tail.skips) == (["a", "old", "b"], [])


@pytest.mark.parametrize("stops", [False, True])
@ANY_NODE
async def test_a_slow_reader_skips_the_records_that_are_deleted_during_its_call(node: int, stops: bool) -> None:
    async with running() as cluster:
        for letter in "abcde":
            await cluster.publish(letter * 30_000)
        await cluster.admin.alter_client_quotas({"user": None}, set_={"consumer_byte_rate": 5_000})
        reader = Reader(cluster, node, skip_deleted=True, stop_when_caught_up=stops)
        await reader.read_until(lambda: reader.values)
        await cluster.admin.delete_records(TOPIC, 0, 5 if stops else 4)
        await reader.catch_up()
        # The second record was on its way.
        assert ("".join(value[0] for value in reader.values), reader.skips) == ("ab" if stops else "abe", [0])


async def test_a_waiting_reader_skips_deleted_records() -> None:
    async with transaction_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("deleted")
        readers = [Reader(cluster, node, skip_deleted=True, keepalive_ms=1000) for node in (1, 2, 3)]
        for reader in readers:
            await reader.read_until(lambda: len(reader.responses) == 2)  # noqa: B023 - it is called at once
        await admin.delete_records(TOPIC, 0, 1)
        await producer.send("kept")
        await producer.end(commit=True)
        for reader in readers:
            assert ((await reader.read_value("kept", 10)).values, reader.skips) == (["kept"], [0])


async def test_a_call_for_some_partitions_keeps_the_other_positions() -> None:
    async with running() as cluster:
        await cluster.publish("old")
        for selection in ([], [0, 1]):
            cursor = (await snapshot(cluster, OTHER, partitions=selection)).cursor
            await cluster.publish("a")
            await cluster.publish("b", partition=1)
            narrow = await snapshot(cluster, OTHER, cursor=cursor, partitions=[1])
            assert narrow.values == ["b"]
            assert (await snapshot(cluster, OTHER, cursor=narrow.cursor, partitions=selection)).values == ["a"]


async def test_a_reader_of_a_keys_partition_ends_when_the_key_moves() -> None:
    stays, moves = (
        next(key for key in map(str, range(100)) if [partition_for_key(key.encode(), n) for n in (2, 3)] == partitions)
        for partitions in ([0, 0], [0, 1])
    )
    async with running() as cluster:
        readers, cursors = {}, {}
        for key in (stays, moves):
            await cluster.publish("chosen", key_text=key)
            await cluster.publish("elsewhere", key_text=key, partition=1)
            readers[key] = await Reader(cluster, OTHER, key_text=key, key_partition_only=True).catch_up()
            assert readers[key].values == ["chosen"]
            # The second cursor is for the whole topic.
            cursors[key] = readers[key].cursor, (await snapshot(cluster, OTHER, key_text=key)).cursor
        await cluster.admin.create_partitions(TOPIC, 3, move_keys=True)
        await cluster.publish("new", key_text=stays)
        await readers[stays].read_value("new")
        moved = f"OUT_OF_RANGE: the key now belongs to {TOPIC}-1"
        assert (await readers[moves].end(1)).startswith(moved)
        for cursor in cursors[moves]:
            reader = Reader(cluster, LEADER, key_text=moves, key_partition_only=True, cursor=cursor)
            assert (await reader.end()).startswith(moved)
        for cursor in cursors[stays]:
            resumed = await snapshot(cluster, LEADER, key_text=stays, key_partition_only=True, cursor=cursor)
            assert resumed.values == ["new"]


async def test_a_cursor_continues_only_reads_of_keys_that_it_has_covered() -> None:
    async with running() as cluster:
        of_all = (await snapshot(cluster, OTHER)).cursor
        for key in "abc":
            await cluster.publish(key, key_text=key)
        both = await snapshot(cluster, OTHER, cursor=of_all, keys=[b"a"], key_texts=["b"])
        assert both.values == ["a", "b"]
        await cluster.publish("new", key_text="a")
        one = await snapshot(cluster, LEADER, cursor=both.cursor, key_text="a")
        assert one.values == ["new"]
        for cursor, keys, needed in [
            (both.cursor, [], "all keys"),
            (both.cursor, ["a", "c"], "the key 'c'"),
            (one.cursor, ["a", "b"], "the key 'b'"),
        ]:
            status = await Reader(cluster, LEADER, cursor=cursor, key_texts=keys, stop_when_caught_up=True).end()
            assert status.startswith(f"INVALID_ARGUMENT: this request needs {needed}, but the cursor")


async def test_the_keys_of_a_reader_of_their_partition_must_share_it() -> None:
    stays, moves, elsewhere = (
        next(key for key in map(str, range(100)) if [partition_for_key(key.encode(), n) for n in (2, 3)] == partitions)
        for partitions in ([0, 0], [0, 1], [1, 1])
    )
    async with running() as cluster:
        status = await Reader(cluster, OTHER, key_texts=[stays, elsewhere], key_partition_only=True).end()
        assert status.startswith("INVALID_ARGUMENT: the keys belong to 2 partitions")
        reader = await Reader(cluster, OTHER, key_texts=[stays, moves], key_partition_only=True).catch_up()
        await cluster.admin.create_partitions(TOPIC, 3, move_keys=True)
        assert (await reader.end(1)).startswith(f"OUT_OF_RANGE: the key now belongs to {TOPIC}-1")


async def test_a_cursor_that_moves_without_records_is_sent_soon_but_at_most_ten_times_a_second() -> None:
    async with running() as cluster:
        reader, now_s = await Reader(cluster, OTHER, key_text="mine").catch_up(), asyncio.get_running_loop().time
        reader.responses.clear()
        reading, began_s = asyncio.ensure_future(reader.end()), now_s()
        for _ in range(100):
            await cluster.publish("other", key_text="other")
            await asyncio.sleep(0.01)
        last = parse_cursor((await snapshot(cluster, OTHER, key_text="mine")).cursor).positions
        await until(
            lambda: bool(reader.responses) and parse_cursor(reader.cursor).positions == last, 0.2, "the moved cursor"
        )
        count = len(reader.responses)
        assert 5 < count <= 10 * (now_s() - began_s) + 1
        await asyncio.sleep(5)
        assert len(reader.responses) == count, "a cursor that stands still waits for the keepalive"
        reading.cancel()


async def test_a_scan_for_a_key_decodes_only_the_batches_that_may_have_it() -> None:
    async with running() as cluster:
        for key in ("account-70", "account-7", "account-"):
            await cluster.publish(*[key] * 120, key_text=key)
        with patch.object(batch_unpacker, "decode_records", wraps=decode_records) as decode:
            assert (await snapshot(cluster, OTHER, key_text="account-7")).values == ["account-7"] * 120
        assert decode.call_count == 1


async def test_readers_that_start_together_are_served_in_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    handle_rpc, processor = PartitionLeaderClient.handle_rpc, asyncio.Lock()

    async def take_turns(client: PartitionLeaderClient, query: Any) -> LeaderAnswer:
        async with processor:
            await asyncio.sleep(0.005)
        return await handle_rpc(client, query)

    async with running() as cluster:
        await cluster.admin.create_topic("wide", partitions=32, replication_factor=3)
        monkeypatch.setattr(read_service, "STARTING_PARTITIONS_MAX", 64)
        await snapshot(cluster, OTHER, topic="wide")
        monkeypatch.setattr(PartitionLeaderClient, "handle_rpc", take_turns)
        readers = [Reader(cluster, OTHER, topic="wide", keepalive_ms=1000, stop_when_caught_up=True) for _ in range(50)]
        ends = await asyncio.gather(*(reader.end(within_s=3) for reader in readers))
        assert 4 < ends.count("OK") < 50
        assert all(end == "OK" or end.startswith("UNAVAILABLE: other readers of wide") for end in ends)


async def test_starts_that_wait_for_a_leader_hold_up_no_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_service, "STARTING_PARTITIONS_MAX", 2)
    async with running(replicas=1) as cluster:
        await cluster.publish("a")
        await cluster.kill(OTHER)
        await until(
            lambda: cluster.broker(LEADER).image.topics_by_name[TOPIC].partitions[1].leader < 0, 30, "no leader"
        )
        waiting = [Reader(cluster, LEADER, partitions=[1]) for _ in range(20)]
        firsts = asyncio.gather(*(reader.catch_up() for reader in waiting))
        await Reader(cluster, LEADER, partitions=[0]).read_value("a", within_s=0.5)
        await cluster.start(OTHER)
        await firsts


async def test_any_node_deletes_records_and_reports_each_partition() -> None:
    async with running() as cluster:
        await cluster.publish("a", "b")
        events: list[AuditEvent] = []
        cluster.broker(LEADER).delete_records.on_audit_event.add(events.append)
        assert await cluster.delete_records(OTHER, 1, 5) == [("NONE", 1), ("OFFSET_OUT_OF_RANGE", -1)]
        assert await cluster.delete_records(FOLLOWER, 2, 5) == [("NONE", 2), ("OFFSET_OUT_OF_RANGE", -1)]
        assert [event.principal for event in events] == [ANYBODY.principal] * 2


async def test_a_caller_without_the_right_deletes_records_at_no_node() -> None:
    async with running(authorizer_class_name="standard") as cluster:
        rights = [allow(Operation.ALL, ResourceKind.TOPIC, TOPIC, "User:*")]
        rights.append(deny(Operation.DELETE, ResourceKind.TOPIC, TOPIC, "User:*"))
        await cluster.broker(OTHER).acls.create_acls(THIS_BROKER, rights, 5)
        await cluster.publish("a")
        assert await cluster.delete_records(OTHER, 1) == [("TOPIC_AUTHORIZATION_FAILED", -1)]
        # The forwarding node may have older ACLs.
        with patch.object(cluster.broker(OTHER).authorizer, "authorize"):
            assert await cluster.delete_records(OTHER, 1) == [("TOPIC_AUTHORIZATION_FAILED", -1)]
        assert (await snapshot(cluster, OTHER)).values == ["a"]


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
            status = await Reader(cluster, node, cursor=reader.cursor, skip_deleted=node == OTHER).end()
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
            ({"tail": -1}, "tail is -1"),
            ({"tail": 1, "start": pb.START_POSITION_EARLIEST}, "omit start and start_time"),
            ({"key_partition_only": True}, "set a key, and no partitions"),
            ({"key_partition_only": True, "key_text": "k", "partitions": [0]}, "set a key, and no partitions"),
            ({"keys": [b"a"], "key_texts": list("0123456789")}, "has 11 keys, and the maximum is 10"),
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
        assert (len(reads.waits), reads.open_readers) == (2, 4)
        for reader in readers:
            reader.call.cancel()
        await until(lambda: not reads.waits and not reads.open_readers, 1, "the end of all waits")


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

        async def serve_slow_client() -> None:
            with suppress(UnreadResponsesError):
                await handler.serve(ANYBODY, request, budget.reserve("", 1), never_read)

        async def read(response: pb.ReadResponse) -> None:
            counts.append(len(response.records))

        slow = [tasks.create_task(serve_slow_client()) for _ in range(50)]
        await until(budget.exhausted.is_set, 1, "a full budget")
        async with asyncio.timeout(1):
            await handler.serve(ANYBODY, request, budget.reserve("", 2), read)
        assert sum(counts) == 101
        with pytest.raises(UnreadResponsesError):
            async with asyncio.timeout(10):
                await handler.serve(ANYBODY, request, budget.reserve("", 1), read)
        assert budget.held_bytes < 8 << 20
        for task in slow:
            task.cancel()
    assert budget.held_bytes == 0
