"""Get returns a key's latest committed record, or says why it cannot know it."""

import asyncio
from itertools import batched, islice
from unittest.mock import patch

import pytest

from ottla.cluster.messaging.keys import key_index, node_indexes, partition_index
from ottla.cluster.messaging.keys.get_service import SMALL_BYTES
from ottla.cluster.messaging.keys.key_table import KEY_BYTES
from ottla.cluster.settings import cgroup_limits
from ottla.kraft.metadata.requests import CreatePartitions
from ottla.records.batch import HEADER_BYTES, parse_header, seal
from ottla.records.compression import Compression
from ottla.simulator.cluster import until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, controller_id
from tests.simulation.messages.keys import get, keys_in, put, value_of
from tests.simulation.messages.known_roles import ANY_NODE, FOLLOWER, LEADER, OTHER, running
from tests.simulation.messages.readers import stub_of
from tests.simulation.messages.test_conditional import COMPACTED, batch_of, book, compact, produce, replica
from tests.simulation.replicated_topic import replicated_topic
from tests.simulation.transactions.clients import RawProducer, transaction_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

KEY, SECOND, THIRD = islice(keys_in(0, 2), 3)
ELSEWHERE = next(keys_in(1, 2))


def used_bytes(cluster, node=LEADER):
    return cluster.broker(node).messaging.key_indexes.used_bytes


@ANY_NODE
async def test_a_key_has_its_latest_value_until_a_tombstone(node):
    async with running() as cluster:
        assert await value_of(cluster, KEY, node) is None
        for value in ("one", "x" * 2 * SMALL_BYTES, "three"):
            await put(cluster, KEY, value)
            await put(cluster, SECOND, "other")
            assert await value_of(cluster, KEY, node) == value
        await put(cluster, KEY, None)
        assert [await value_of(cluster, key, node) for key in (KEY, SECOND, ELSEWHERE)] == [None, "other", None]


async def test_the_cursor_is_good_for_one_change_of_its_own_key():
    async with running() as cluster:
        absent = (await get(cluster, KEY)).cursor
        assert "this request needs the key" in await book(cluster, absent, "other key", SECOND)
        await put(cluster, SECOND, "no conflict")
        assert await book(cluster, absent, "first", KEY) == "offset 1"
        assert (await book(cluster, absent, "second", KEY)).startswith("ABORTED")
        assert await book(cluster, (await get(cluster, KEY)).cursor, "third", KEY) == "offset 2"


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.ZSTD])
async def test_a_record_is_found_in_a_large_batch_and_is_shown_only_once_it_is_committed(compression):
    async with running() as cluster:
        keys = list(islice(keys_in(0, 2), 3000))
        await put(cluster, "uncommitted", "old", partition=0)
        assert await value_of(cluster, "uncommitted", partition=0) == "old"
        replica(cluster).hold_commits()
        produce(cluster, batch_of(cluster, *keys, "uncommitted", compression=compression))
        assert "its record is not committed yet" in await get(cluster, "uncommitted", timeout=1, partition=0)
        replica(cluster).release_commits()
        answer = await get(cluster, "uncommitted", LEADER, partition=0)
        assert replica(cluster).high_watermark > answer.record.offset == 3001
        assert (await get(cluster, keys[1500], partition=0)).record.offset == 1501


@pytest.mark.parametrize("commit", [True, False])
async def test_only_the_key_of_an_open_transaction_waits_and_its_cursor_passes_the_aborted_record(commit):
    async with transaction_cluster() as cluster:
        await cluster.write("before")
        await cluster.write("free", key="other")
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("in the transaction")
        other = await get(cluster, "other", partition=0)
        assert other.record.value_text == "free"
        assert await book(cluster, other.cursor, "changed", "other") == "offset 3"
        assert "an open transaction has written the key" in await get(cluster, "k", timeout=3, partition=0)
        async with asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(get(cluster, "k", partition=0))
            await producer.end(commit=commit)
        assert waiting.result().record.value_text == ("in the transaction" if commit else "before")
        assert (await book(cluster, waiting.result().cursor, "next", "k")).startswith("offset")


async def test_a_key_that_is_always_in_some_transaction_can_be_read():
    async with transaction_cluster() as cluster:
        first, second = [await RawProducer(cluster, True, name).init() for name in "ab"]
        await first.send("first")
        async with asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(value_of(cluster, "k", partition=0))
            await asyncio.sleep(1.5)
            await second.send("second")
            await asyncio.sleep(1.5)
            await first.end(commit=True)
        assert waiting.result() == "first"


async def test_callers_that_give_up_do_not_end_the_confirmation_that_others_wait_for():
    async with running() as cluster:
        await put(cluster, KEY, "value")
        confirmations = cluster.broker(LEADER).messaging.get_leader.confirmations
        with patch.object(confirmations, "_operation", lambda: asyncio.sleep(0.3)):
            async with asyncio.TaskGroup() as tasks:
                for _ in range(10):
                    tasks.create_task(get(cluster, KEY, timeout=0.3))
                    patient = tasks.create_task(value_of(cluster, KEY, timeout=1))
                    await asyncio.sleep(0.1)
        assert patient.result() == "value"


@pytest.mark.parametrize("commit", [True, False])
async def test_after_the_loss_of_a_marker_get_agrees_with_readers(commit):
    async with transaction_cluster() as cluster:
        await cluster.write("before")
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("in the transaction")
        await producer.end(commit=commit)
        await cluster.until_stable()
        with patch.object(partition_index, "marker_at", return_value=None):
            assert await value_of(cluster, "k", partition=0) == cluster.values()[-1]


async def test_a_paused_leader_never_answers_from_its_old_log():
    async with running() as cluster:
        await put(cluster, KEY, "old")
        assert await value_of(cluster, KEY, LEADER) == "old"
        cluster.pause(LEADER)
        await put(cluster, KEY, "new")
        async with asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(value_of(cluster, KEY, LEADER))
            await asyncio.sleep(0.1)
            cluster.resume(LEADER)
        assert waiting.result() == "new"


async def test_a_leader_that_still_has_its_lease_but_was_replaced_does_not_answer():
    async with replicated_topic((1, 2, 3)) as cluster:
        controller = controller_id(cluster)
        old, new = (node_id for node_id in cluster.ids if node_id != controller)
        await cluster.move_to(old, new, controller)
        await cluster.write("early")
        assert await value_of(cluster, "k", old) == "early"
        cluster.split(old, controller)
        cluster.split(old, new)
        await cluster.change_assignment(new, controller)
        await until(lambda: cluster.replica_on(new).leader_epoch > cluster.replica_on(old).leader_epoch, 1, "the move")
        await cluster.write("late")
        assert cluster.node(old).broker.lease.holds
        assert (await value_of(cluster, "k", old, timeout=2)).startswith("UNAVAILABLE")


async def test_the_index_of_a_former_leader_does_not_survive_the_truncation_of_its_log():
    async with running() as cluster:
        await put(cluster, KEY, "committed")
        assert await value_of(cluster, KEY, LEADER) == "committed"
        for node in (FOLLOWER, OTHER):
            cluster.cut(LEADER, node)
        produce(cluster, batch_of(cluster, KEY, THIRD))
        index = cluster.broker(LEADER).messaging.key_indexes.index_of(replica(cluster), 2)
        assert (await index.find_key(KEY.encode())).latest.offset == 1
        await put(cluster, SECOND, "takes its offset")
        cluster.heal_all()
        await until(lambda: LEADER in cluster.broker(OTHER).image.partition(TOPIC, 0).isr, 30, "its return")
        await cluster.admin.elect_leaders()
        assert [await value_of(cluster, key) for key in (KEY, SECOND, THIRD)] == ["committed", "takes its offset", None]
        assert replica(cluster).leader()


async def test_compaction_and_deletion_show_at_once_and_the_index_forgets_what_they_remove():
    async with running(
        configs={**COMPACTED, "cleanup.policy": "compact,delete", "delete.retention.ms": "0"}
    ) as cluster:
        await put(cluster, THIRD, "trimmed")
        for key, value in ((KEY, "one"), (SECOND, "deleted"), (KEY, "two"), (SECOND, None)):
            await put(cluster, key, value)
        assert await value_of(cluster, THIRD) == "trimmed"
        await cluster.delete_records(LEADER, 1)
        assert await value_of(cluster, THIRD) is None
        while replica(cluster).log.state.purged_offset < 5:
            await compact(cluster)
        assert [await value_of(cluster, key, partition=0) for key in (KEY, SECOND, THIRD)] == ["two", None, None]
        live = 1 + replica(cluster).log.log_end_offset - 5
        await until(lambda: used_bytes(cluster) == partition_index.EMPTY_BYTES + live * KEY_BYTES, 200, "less memory")


async def test_a_misplaced_key_stops_the_partition_until_it_is_deleted():
    async with running() as cluster:
        await put(cluster, KEY, "value")
        first, second = islice(keys_in(1, 2), 2)
        for key in (first, second):
            await put(cluster, key, "by another partitioner", partition=0)
        for key in (second, first):
            status = await value_of(cluster, KEY)
            assert status.startswith(f"FAILED_PRECONDITION: {TOPIC}-0 has the key {key!r}")
            assert "partitioner=murmur2_random" in status
            assert await value_of(cluster, key, partition=0) == "by another partitioner"
            await put(cluster, key, None, partition=0)
        assert await value_of(cluster, KEY) == "value"


async def test_a_grown_topic_needs_the_partition():
    async with running() as cluster:
        await put(cluster, KEY, "value")
        await cluster.broker(OTHER).admin.change(ANYBODY, CreatePartitions(topic=TOPIC, total_count=3), 5.0)
        assert (await value_of(cluster, KEY)).startswith(f"FAILED_PRECONDITION: {TOPIC} has gained partitions")
        assert await value_of(cluster, KEY, partition=0) == "value"


async def test_a_batch_that_cannot_be_decoded_hides_only_earlier_records():
    async with running() as cluster:
        await put(cluster, KEY, "earlier")
        # A leader checks only the beginning of such a batch.
        batch = batch_of(cluster, THIRD, KEY)
        produce(cluster, seal(parse_header(batch), batch[HEADER_BYTES:-3]))
        await put(cluster, SECOND, "later")
        assert "the batch that ends at offset 2 cannot be decoded" in await value_of(cluster, KEY)
        assert await value_of(cluster, SECOND) == "later"


async def test_a_collision_of_hashes_gives_no_wrong_answer(monkeypatch):
    for module in (key_index, partition_index):
        monkeypatch.setattr(module, "digest_of", lambda _key: bytes(16))
    async with running() as cluster:
        await put(cluster, KEY, "value")
        for value in ("value of another key", None):
            await put(cluster, SECOND, value)
            assert await value_of(cluster, SECOND) == value
            assert "has the same hash" in await value_of(cluster, KEY)


async def test_only_a_partition_in_use_has_an_index_and_the_newest_gives_way_unless_another_is_idle():
    async with running() as cluster:
        await cluster.admin.create_topic("large", assignments=[[LEADER]])
        records = [{"key_text": str(number), "value": b"1"} for number in range(2000)]
        await stub_of(cluster, LEADER).Publish(pb.PublishRequest(topic="large", records=records))
        await put(cluster, KEY, "value")
        assert used_bytes(cluster) == 0
        cluster.broker(LEADER).messaging.key_indexes._share_bytes = 2000 * KEY_BYTES + partition_index.EMPTY_BYTES
        assert await value_of(cluster, KEY) == "value"
        status = await value_of(cluster, "7", topic="large")
        assert status.startswith("FAILED_PRECONDITION: the index of the keys of large-0 does not fit")
        assert used_bytes(cluster) == partition_index.EMPTY_BYTES + KEY_BYTES
        await asyncio.sleep(node_indexes.IN_USE_S + 1)
        assert await value_of(cluster, "7", topic="large") == "1"


@pytest.mark.level("ci")
async def test_a_node_with_512_mb_has_room_for_the_keys_that_its_refusal_names(monkeypatch):
    monkeypatch.setattr(cgroup_limits, "memory_limit", lambda: 512 << 20)
    async with running() as cluster:
        await cluster.admin.create_topic("large", assignments=[[LEADER]])

        async def publish(numbers):
            for portion in batched(numbers, 10_000, strict=False):
                records = [{"key_text": str(number), "value": b"1"} for number in portion]
                await stub_of(cluster, LEADER).Publish(pb.PublishRequest(topic="large", records=records))

        await publish(range(163_000))
        assert await value_of(cluster, "7", topic="large") == "1"
        await publish(range(163_000, 164_000))
        assert "has room for 163,840 keys" in await value_of(cluster, "7", topic="large")


@pytest.mark.level("nightly")
async def test_an_index_ends_after_an_hour_without_calls():
    async with running() as cluster:
        await put(cluster, KEY, "value")
        assert await value_of(cluster, KEY) == "value"
        await asyncio.sleep(3590)
        assert used_bytes(cluster)
        await until(lambda: not used_bytes(cluster), 20, "the end of the index")
        assert await value_of(cluster, KEY) == "value"


async def test_a_wrong_request_is_told_what_is_wrong():
    async with running() as cluster:
        for fields, expected in (
            ({"key_text": None}, "INVALID_ARGUMENT: the request has no key"),
            ({"key": b"k"}, "INVALID_ARGUMENT: a record has both key and key_text"),
            ({"topic": ""}, "INVALID_ARGUMENT: the request has no topic"),
            ({"topic": "none"}, "NOT_FOUND: there is no topic 'none'"),
            ({"partition": 2}, f"NOT_FOUND: {TOPIC} has no partition 2"),
            ({"partition": -1}, f"NOT_FOUND: {TOPIC} has no partition -1"),
        ):
            assert (await get(cluster, KEY, **fields)).startswith(expected)
        await put(cluster, "", "of the empty key")
        assert await value_of(cluster, "") == "of the empty key"
