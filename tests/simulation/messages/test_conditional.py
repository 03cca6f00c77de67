"""PublishConditional appends only if nobody else has written the keys, and says ABORTED only when that is certain."""

import asyncio
from typing import Any
from unittest.mock import patch

import grpc.aio
import pytest

from ottla.cluster.messaging.conditional import key_scan
from ottla.cluster.messaging.conditional.conditional_leader import ConditionalLeader
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.records.batch import HEADER_BYTES, assign, parse_header, seal
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder
from ottla.records.transactions import Marker, ProducerIdAndEpoch
from ottla.simulator.cluster import SimCluster, until
from ottla.storage.log_state import LogState
from ottla.storage.producers.request_ids import RequestTable
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from tests.cluster.security.authorization.secured import allow, deny
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import ANY_NODE, FOLLOWER, LEADER, OTHER, Cluster, running
from tests.simulation.messages.readers import snapshot, stub_of
from tests.simulation.transactions.clients import RawProducer, transaction_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

COMPACTED = {"cleanup.policy": "compact", "segment.bytes": "200", "min.cleanable.dirty.ratio": "0"}


async def book(cluster: SimCluster, cursor: str, name: str, *keys: str | None, node: int = OTHER, **fields: Any) -> str:
    """Send a request whose id and values are `name`, and return its first offset or its status."""
    records = [Record(key_text=key, value_text=name) for key in keys]
    publish = pb.PublishRequest(records=records, request_id=name, **{"topic": TOPIC, "partition": 0, **fields})
    try:
        request = pb.PublishConditionalRequest(publish=publish, cursor=cursor)
        response = await stub_of(cluster, node).PublishConditional(request, timeout=20)
    except grpc.aio.AioRpcError as error:
        return f"{error.code().name}: {error.details()}"
    return f"offset {response.published.records[0].offset}"


async def cursor_of(cluster: SimCluster, **fields: Any) -> str:
    return (await snapshot(cluster, OTHER, **fields)).cursor


def replica(cluster: Cluster) -> Partition:
    return cluster.broker(LEADER).partitions.serve(TOPIC, 0)


def produce(cluster: Cluster, batch: bytes) -> None:
    """Append as a Kafka client does, without waiting for the commit."""
    batches = [PartitionBatches(TOPIC, 0, batch)]
    assert cluster.broker(LEADER).produce.append_records(ANYBODY, batches, ACKS_ALL)[0].error is None


def batch_of(cluster: SimCluster, *keys: str, compression: Compression = Compression.NONE) -> bytes:
    builder = BatchBuilder()
    for key in keys:
        builder.append(cluster.wall_ms(), key.encode(), b"kafka")
    return builder.build(compression=compression)


async def compact(cluster: Cluster) -> None:
    """Wait until the records that exist now are compacted."""
    log = replica(cluster).log
    end_offset = log.log_end_offset
    while log.state.segments[-1].base_offset < end_offset:
        await cluster.publish("roll", key_text=f"roll {log.log_end_offset}")
    await until(lambda: log.compacted_offset >= end_offset, 600, "a compaction")


@ANY_NODE
async def test_only_a_record_with_one_of_the_keys_after_the_cursor_is_a_conflict(node: int) -> None:
    async with running() as cluster:
        await cluster.publish("before", "the cursor", key_text="12A")
        await cluster.publish("no key")
        await cluster.publish("other partition", partition=1, key_text="12A")
        cursor = await cursor_of(cluster)
        produce(cluster, batch_of(cluster, "12", "12AB"))
        assert await book(cluster, cursor, "anna", "12A", "12B", node=node) == "offset 5"
        status = await book(cluster, cursor, "ben", "1A", "12B", node=node)
        assert status.startswith(f"ABORTED: the key '12B' was written at offset 6 of {TOPIC}-0")
        assert await book(cluster, await cursor_of(cluster), "ben again", "12B", node=node) == "offset 7"


async def test_the_cursor_of_a_read_with_keys_is_good_only_for_these() -> None:
    async with running() as cluster:
        cursor = await cursor_of(cluster, key_texts=["12A", "12B"])
        status = await book(cluster, cursor, "anna", "12A", "12C")
        assert status.startswith("INVALID_ARGUMENT: this request needs the key '12C', but the cursor")
        assert await book(cluster, cursor, "ben", "12A", "12B") == "offset 0"


async def test_a_read_that_began_with_tail_gives_no_condition_even_after_it_was_resumed() -> None:
    async with running() as cluster:
        cursor = await cursor_of(cluster, tail=1)
        for fields in ({}, {"key_text": "12A"}, {"key_text": "12A", "partitions": [0]}):
            assert "from a Read that began with `tail`" in await book(cluster, cursor, "anna", "12A")
            cursor = await cursor_of(cluster, cursor=cursor, **fields)
        assert (await book(cluster, cursor, "anna", "12A")).startswith("INVALID_ARGUMENT")
        latest = await cursor_of(cluster, start=pb.START_POSITION_LATEST)
        # A cursor overrides `tail`, so this read skips nothing.
        assert await book(cluster, await cursor_of(cluster, cursor=latest, tail=1), "ben", "12A") == "offset 0"


async def test_a_cursor_may_point_into_a_batch() -> None:
    async with running() as cluster:
        await cluster.publish("committed")
        produce(cluster, batch_of(cluster, "before", "after"))
        cursor = (await snapshot(cluster, OTHER, start_offsets={0: 2})).responses[0].cursor
        assert (await book(cluster, cursor, "anna", "after")).startswith("ABORTED")
        assert await book(cluster, cursor, "ben", "before") == "offset 3"


async def test_of_concurrent_requests_one_wins_each_key_and_all_share_a_sync() -> None:
    async with running() as cluster:
        cursor, log = await cursor_of(cluster), replica(cluster).log
        with patch.object(LogState, "begin_flush", autospec=True, side_effect=LogState.begin_flush) as flush:
            results = await asyncio.gather(
                *(book(cluster, cursor, f"request {n}", f"seat {n % 10}", node=1 + n % 3) for n in range(60))
            )
        assert sorted(result for result in results if not result.startswith("ABORTED")) == [
            f"offset {offset}" for offset in range(10)
        ]
        assert sum(call.args[0] is log.state for call in flush.call_args_list) in range(1, 5)


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.ZSTD])
async def test_a_record_that_is_appended_during_the_scan_is_a_conflict(compression: Compression) -> None:
    async with running(configs={"compression.type": "gzip" if compression else "producer"}) as cluster:
        cursor, scan_batches = await cursor_of(cluster), ConditionalLeader._scan_next_batches
        produce(cluster, batch_of(cluster, *["other"] * 3000, compression=compression))
        late = [batch_of(cluster, "12A", compression=compression)]

        async def scan_and_append(*arguments: Any) -> None:
            await scan_batches(*arguments)
            while late:
                produce(cluster, late.pop())

        with patch.object(ConditionalLeader, "_scan_next_batches", scan_and_append):
            assert "'12A' was written at offset 3000" in await book(cluster, cursor, "anna", "12A")
        assert await book(cluster, cursor, "ben", *["12B"] * 3000) == "offset 3001"


async def test_a_retry_gets_its_offsets_whatever_has_happened_to_its_key_or_cursor() -> None:
    async with running() as cluster:
        cursor = await cursor_of(cluster)
        assert await book(cluster, cursor, "anna", "12A") == "offset 0"
        await cluster.publish("later", key_text="12A")
        with patch.object(RequestTable, "get", return_value=None):
            assert await book(cluster, cursor, "anna", "12A") == "offset 0"
        assert "give each request its own id" in await book(cluster, cursor, "anna", "12B")
        await cluster.admin.delete_records(TOPIC, 0)
        assert await book(cluster, cursor, "anna", "12A", node=FOLLOWER) == "offset 0"
        assert (await book(cluster, cursor, "ben", "12B")).startswith(
            f"OUT_OF_RANGE: offset 0 of {TOPIC}-0 was deleted"
        )


@pytest.mark.parametrize("is_own", [False, True])
async def test_no_answer_rests_on_a_record_that_a_failover_loses(is_own: bool) -> None:
    async with running() as cluster, asyncio.TaskGroup() as tasks:
        cursor = await cursor_of(cluster)
        cluster.pause(FOLLOWER)
        first = tasks.create_task(book(cluster, cursor, "anna" if is_own else "ben", "12A", node=LEADER))
        await until(lambda: replica(cluster).log.log_end_offset == 1, 1, "the append")
        second = tasks.create_task(book(cluster, cursor, "anna", "12A"))
        done, _ = await asyncio.wait([first, second], timeout=0.3)
        assert not done
        await cluster.kill(LEADER)
        await cluster.kill(FOLLOWER)
        await cluster.start(FOLLOWER)
        await second
        assert await book(cluster, cursor, "anna", "12A") == "offset 0"
        assert (await snapshot(cluster, OTHER)).values == ["anna"]


async def test_after_compaction_a_conflict_may_hide_an_earlier_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    # Compaction keeps the headers of remembered requests, and of the first batch of an epoch.
    monkeypatch.setattr(RequestTable, "add", lambda *_: None)
    async with running(configs=COMPACTED | {"segment.bytes": "300"}) as cluster:
        await cluster.publish("first", key_text="1A")
        cursor = await cursor_of(cluster)
        assert await book(cluster, cursor, "anna", "12A") == "offset 1"
        await cluster.publish("later", key_text="12A")
        await compact(cluster)
        assert (await book(cluster, cursor, "anna", "12A")).startswith("FAILED_PRECONDITION")
        # The log of a replica that has copied a compacted one does not know how far that was.
        with patch.object(type(replica(cluster).log), "compacted_offset", 0):
            assert "compaction has passed" in await book(cluster, cursor, "anna", "12A")
        assert (await book(cluster, cursor, "ben", "12B")).startswith("offset")


async def test_a_cursor_before_a_removed_tombstone_is_too_old() -> None:
    async with running(configs=COMPACTED | {"delete.retention.ms": "0"}) as cluster:
        cursor = await cursor_of(cluster)
        await cluster.publish(None, key_text="12A")
        while not replica(cluster).log.state.purged_offset:
            await compact(cluster)
        assert (await book(cluster, cursor, "anna", "12A")).startswith(
            "FAILED_PRECONDITION: compaction may have removed"
        )
        assert (await book(cluster, await cursor_of(cluster), "anna", "12A")).startswith("offset")


async def test_records_of_open_and_aborted_transactions_conflict_until_the_cursor_has_passed_them() -> None:
    async with transaction_cluster() as cluster:
        producer, cursor = await RawProducer(cluster, is_v2=True).init(), await cursor_of(cluster)
        await producer.send("aborted")
        assert (await book(cluster, cursor, "open", "k")).startswith("ABORTED")
        await producer.end(commit=False)
        assert (await book(cluster, cursor, "ended", "k")).startswith("ABORTED")
        assert await book(cluster, await cursor_of(cluster), "passed", "k") == "offset 2"


def test_a_scan_does_not_pass_a_transaction_whose_records_may_be_removed() -> None:
    marker = bytearray(Marker(ProducerIdAndEpoch(1, 0), False, 0).batch(0))
    assign(marker, 0, 5, 0)
    key_scan.KeyScan("seats-0", 5, 2, {b"12A"}).scan_batches(marker)
    with pytest.raises(key_scan.CursorTooOldError, match="aborted records"):
        key_scan.KeyScan("seats-0", 4, 2, {b"12A"}).scan_batches(marker)


@pytest.mark.parametrize("limit", ["SCAN_RECORDS_MAX", "SCAN_BYTES_MAX"])
async def test_the_scan_is_bounded(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_scan, limit, 100)
    async with running() as cluster:
        cursor = await cursor_of(cluster)
        for _ in range(2):
            produce(cluster, batch_of(cluster, *["other"] * 60, compression=Compression.GZIP))
        await cluster.publish("commits the others")
        assert (await book(cluster, cursor, "anna", "12A")).startswith(f"FAILED_PRECONDITION: {TOPIC}-0 has more than")
        assert await book(cluster, await cursor_of(cluster), "anna", "12A") == "offset 121"


async def test_a_distant_cursor_is_refused_without_a_scan_unless_its_request_is_stored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(key_scan, "SCAN_RECORDS_MAX", 3)
    async with running() as cluster:
        cursor = await cursor_of(cluster)
        await cluster.publish("a", "b", "c")
        assert await book(cluster, cursor, "anna", "12A") == "offset 3"
        with patch.object(key_scan.KeyScan, "scan_batches", side_effect=AssertionError):
            assert (await book(cluster, cursor, "ben", "12B")).startswith("FAILED_PRECONDITION")
            assert await book(cluster, cursor, "anna", "12A") == "offset 3"


async def test_records_that_compaction_has_removed_do_not_make_a_cursor_distant(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(key_scan, "SCAN_RECORDS_MAX", 15)
    async with running(configs=COMPACTED | {"segment.bytes": "1000"}) as cluster:
        cursor = await cursor_of(cluster)
        produce(cluster, batch_of(cluster, *["other"] * 40))
        await compact(cluster)
        assert (await book(cluster, cursor, "anna", "12A")).startswith("offset")


@ANY_NODE
async def test_a_short_scan_does_not_wait_for_a_long_one_whose_caller_then_leaves(node: int) -> None:
    async with running() as cluster, asyncio.TaskGroup() as tasks:
        old, steps, scan_batches = await cursor_of(cluster), list[int](), ConditionalLeader._scan_next_batches
        for _ in range(40):
            await cluster.publish("a" * 70_000)
        fresh = await cursor_of(cluster)

        async def scan_slowly(leader: ConditionalLeader, caller: Any, partition: Any, scan: key_scan.KeyScan) -> None:
            steps.append(scan.next_offset)
            await asyncio.sleep(0.1)
            await scan_batches(leader, caller, partition, scan)

        with patch.object(ConditionalLeader, "_scan_next_batches", scan_slowly):
            long = tasks.create_task(book(cluster, old, "anna", "12A", node=node))
            await until(lambda: bool(steps), 1, "the long scan")
            assert await book(cluster, fresh, "ben", "12B", node=node) == "offset 40"
            assert max(steps) < 3
            long.cancel()
            await asyncio.sleep(10)
        assert max(steps) < 10


async def test_a_batch_that_cannot_be_decoded_may_have_the_key() -> None:
    async with running() as cluster:
        cursor = await cursor_of(cluster)
        batch = batch_of(cluster, "other", "12A")
        produce(cluster, seal(parse_header(batch), batch[HEADER_BYTES:-1]))
        await cluster.publish("commits the batch")
        assert (await book(cluster, cursor, "anna", "12A")).startswith("FAILED_PRECONDITION: the batch at offset 0")
        assert await book(cluster, await cursor_of(cluster), "anna", "12A") == "offset 3"


async def test_the_scan_counts_against_the_quota() -> None:
    async with running() as cluster:
        cursor, loop = await cursor_of(cluster), asyncio.get_running_loop()
        await cluster.publish("a" * 150_000)
        await cluster.admin.alter_client_quotas({"user": None}, set_={"consumer_byte_rate": 10_000})
        await cluster.broker(LEADER).admin.catch_up()
        began_s = loop.time()
        assert [await book(cluster, cursor, seat, seat) for seat in ("12A", "12B")] == ["offset 1", "offset 2"]
        assert 4 < loop.time() - began_s < 6


async def test_a_truncated_log_and_a_new_topic_fail_as_in_read() -> None:
    async with running() as cluster:
        await cluster.node(FOLLOWER).leave()
        await cluster.publish("lost")
        cursor = await cursor_of(cluster)
        await cluster.kill(LEADER)
        await cluster.start(FOLLOWER)
        await cluster.publish("other")
        assert f"OUT_OF_RANGE: {TOPIC}-0 was truncated" in await book(cluster, cursor, "anna", "12A")
        await cluster.start(LEADER)
        await cluster.admin.delete_topic(TOPIC)
        await cluster.create()
        await cluster.publish("new")
        assert f"OUT_OF_RANGE: the topic {TOPIC} was deleted" in await book(cluster, cursor, "anna", "12A")


@pytest.mark.parametrize("denied", [Operation.READ, Operation.WRITE])
async def test_the_caller_needs_both_rights_at_its_node_and_at_the_leader(denied: Operation) -> None:
    async with running(authorizer_class_name="standard") as cluster:
        acls = cluster.broker(LEADER).acls
        await acls.create_acls(THIS_BROKER, [allow(Operation.ALL, ResourceKind.TOPIC, TOPIC, "User:*")], 5)
        await cluster.broker(OTHER).admin.catch_up()
        cursor = await cursor_of(cluster)
        assert await book(cluster, cursor, "anna", "12A") == "offset 0"
        await acls.create_acls(THIS_BROKER, [deny(denied, ResourceKind.TOPIC, TOPIC, "User:*")], 5)
        await cluster.broker(OTHER).admin.catch_up()
        for stale in (LEADER, OTHER):
            with patch.object(cluster.broker(stale).authorizer, "authorize"):
                assert (await book(cluster, cursor, "ben", "12A")).startswith("PERMISSION_DENIED")


async def test_mistakes_are_named() -> None:
    async with running() as cluster:
        cursor, seats = await cursor_of(cluster), [str(number) for number in range(9)]
        mistakes = [
            (book(cluster, "", "a", "12A"), "INVALID_ARGUMENT: the request has no cursor"),
            (book(cluster, "12", "a", "12A"), "INVALID_ARGUMENT: the text of 2 characters"),
            (book(cluster, cursor, "", "12A"), "INVALID_ARGUMENT: publish has no request id"),
            (book(cluster, cursor, "a"), "INVALID_ARGUMENT: the request has no records"),
            (book(cluster, cursor, "a", "12A", None), "INVALID_ARGUMENT: records[1] has no key"),
            (
                book(cluster, cursor, "a", "12A", delay_ms=1),
                "INVALID_ARGUMENT: a conditional publish cannot be delayed",
            ),
            (book(cluster, cursor, "a", *seats, partition=None), "INVALID_ARGUMENT: the keys belong to 2 partitions"),
            (book(cluster, cursor, "a", "12A", topic="typo"), "NOT_FOUND"),
            (
                book(cluster, await cursor_of(cluster, partitions=[1]), "a", "12A"),
                "FAILED_PRECONDITION: the cursor has no",
            ),
        ]
        for status, expected in mistakes:
            assert (await status).startswith(expected)
        assert not (await snapshot(cluster, OTHER)).values
