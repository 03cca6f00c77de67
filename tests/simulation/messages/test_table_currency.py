"""A table shows no value as current that is not, or says so: after a compaction, a pause, or a stray tombstone."""

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from ottla.client.table.reader import SILENCE_S
from ottla.cluster.messaging.reading.topic_reader import TopicReader
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import ANY_NODE, FOLLOWER, running
from tests.simulation.messages.readers import Reader
from tests.simulation.messages.test_conditional import COMPACTED, compact, replica
from tests.simulation.messages.test_table import KEY, attempts, opened, table_of, write

pytestmark = pytest.mark.virtual_time


@contextmanager
def slow_reads(is_open):
    """Let the nodes read one batch each 10 ms for all calls of Read, and only while an event is set."""
    open_batches = TopicReader.open_batches

    async def wait_first(reader, _):
        await is_open.wait()
        await asyncio.sleep(0.01)
        await open_batches(reader, 1)

    with (
        patch.object(TopicReader, "open_batches", wait_first),
        patch("ottla.cluster.messaging.reading.topic_reader.SHARED_BYTES_MAX", 1),
    ):
        yield


async def supersede(cluster):
    """Let compaction remove the key's record in favour of one that follows other keys."""
    for number in range(5):
        await write(cluster, "between", b"other %d" % number)
    await write(cluster, "newest")
    end_offset = replica(cluster).log.log_end_offset
    await compact(cluster)
    copy = cluster.broker(FOLLOWER).partitions.serve(TOPIC, 0).log
    await until(lambda: copy.compacted_offset >= end_offset, 600, "the follower's compaction")


async def test_an_update_whose_record_was_compacted_waits_for_the_later_one():
    async with opened() as (cluster, table):
        await table.update(KEY, lambda _: b"old")
        is_open = asyncio.Event()

        async def fall_behind(send):
            # The record that the reader waits for is not the update's.
            await write(cluster, "before", b"first")
            published = await send()
            await supersede(cluster)
            is_open.set()
            return published

        with slow_reads(is_open), attempts(fall_behind):
            await table.update(KEY, lambda _: b"own")
            assert table[KEY] == b"newest"


@ANY_NODE
@pytest.mark.parametrize("stops", [False, True])
async def test_a_read_has_caught_up_only_with_the_records_that_have_replaced_those_it_was_due(node, stops):
    async with running(configs=COMPACTED) as cluster:
        await write(cluster, "old")
        with slow_reads(is_open := asyncio.Event()):
            reader = Reader(cluster, node, stop_when_caught_up=stops)
            await reader.read_until(lambda: reader.responses)
            await supersede(cluster)
            is_open.set()
            await reader.catch_up()
        assert "old" not in reader.values
        assert "newest" in reader.values


@pytest.mark.parametrize("clock", ["monotonic", "wall"])
async def test_a_table_is_stale_from_a_pause_until_it_has_caught_up(clock, monkeypatch):
    """The monotonic clock stands still while a laptop sleeps."""
    async with opened() as (cluster, table):
        await table.update(KEY, lambda _: b"allowed")
        with slow_reads(is_open := asyncio.Event()):
            for number in range(5):
                await write(cluster, "between", b"other %d" % number)
            await write(cluster, "revoked")
            assert not table.is_stale
            if clock == "wall":
                monkeypatch.setattr("ottla.client.table.reader.wall_ms", lambda: cluster.wall_ms() + 10_000)
            else:
                asyncio.get_running_loop().hold_up(SILENCE_S + 0.1)
            is_open.set()
            assert table.is_stale
            async with asyncio.timeout(10):
                await table._reader.wait_until(lambda: not table.is_stale)
            assert table[KEY] == b"revoked"


@pytest.mark.parametrize(("value_partition", "tombstone_partition"), [(0, 1), (1, 0)])
async def test_a_table_warns_of_a_tombstone_whose_key_has_a_value_only_elsewhere(
    value_partition, tombstone_partition, caplog
):
    async with opened() as (cluster, table):
        await cluster.publish("deleted", key=KEY, partition=value_partition)
        await cluster.publish(None, key=KEY, partition=tombstone_partition)
        await table.refresh()
        # This one reads the partitions in another order than they were written.
        async with table_of(cluster) as later:
            assert table == later == {KEY: b"deleted"}
        assert len(caplog.messages) == 2
        for warning in caplog.messages:
            assert f"{KEY!r} has a tombstone in partition {tombstone_partition}" in warning
            assert f"`ottla topics copy {TOPIC} NEW --by-key`" in warning


async def test_the_warnings_of_tombstones_become_rare(caplog):
    async with opened() as (cluster, table):
        await write(cluster, "deleted")
        for _ in range(30):
            await cluster.publish(None, key=KEY, partition=1)
            await table.refresh()
        assert len(caplog.messages) == 2


async def test_a_key_that_is_moved_or_deleted_twice_causes_no_warning(caplog):
    async with opened() as (cluster, table):
        await cluster.publish("misplaced", key=KEY, partition=1)
        await write(cluster, "moved")
        await cluster.publish(None, key=KEY, partition=1)
        for value in (None, None, "again"):
            await write(cluster, value, b"other")
        await table.refresh()
        async with table_of(cluster) as later:
            assert table == later == {KEY: b"moved", b"other": b"again"}
        assert not caplog.messages
