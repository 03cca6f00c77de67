"""A loop over `Table.watch` ends up with the table's entries, however slow it is."""

import asyncio

import pytest

import ottla
from ottla.v1 import common_pb2
from tests.simulation.messages.test_table import KEY, opened, write

pytestmark = pytest.mark.virtual_time


async def waiting_changes(table, watcher):
    await table.refresh()
    return list(table.take_changes(watcher))


async def test_a_loop_gets_the_entries_and_then_each_change():
    async with opened() as (cluster, table):
        await table.update(KEY, lambda _: b"anna")
        changes = table.watch()
        assert await anext(changes) == (KEY, b"anna")
        for value in ("bert", None, ""):
            await write(cluster, value)
            assert await anext(changes) == (KEY, value if value is None else value.encode())
        waiting = asyncio.ensure_future(anext(changes))
        await table.stop()
        with pytest.raises(ottla.ClosedError):
            await waiting


async def test_a_slow_loop_gets_the_latest_values_and_no_key_that_came_and_went():
    async with opened() as (cluster, table):
        watcher = table.add_watcher()
        await cluster.publish("1", "2", "3", key=KEY)
        await cluster.publish("here", None, key=b"gone")
        assert await waiting_changes(table, watcher) == [(KEY, b"3")]
        del watcher
        assert not table._reader.watchers


async def test_a_rebuild_appears_as_its_differences(monkeypatch):
    async with opened() as (cluster, table):
        await write(cluster, "same", b"kept")
        await table.refresh()
        table._reader.state.values[b"missed deletion"] = b"stale"
        watcher = table.add_watcher()
        assert len(await waiting_changes(table, watcher)) == 2
        with monkeypatch.context() as patch:
            patch.setattr(table._reader, "_apply", lambda *_: patch.undo() or raise_out_of_range())
            await write(cluster, "new")
            await asyncio.sleep(1)
        assert dict(await waiting_changes(table, watcher)) == {b"missed deletion": None, KEY: b"new"}


def raise_out_of_range():
    raise ottla.BrokerError(common_pb2.Error(code=common_pb2.ERROR_CODE_OFFSET_OUT_OF_RANGE, message="deleted"))


async def test_a_key_in_two_partitions_ends_the_loop():
    async with opened() as (cluster, table):
        await write(cluster, "anna")
        changes = table.watch()
        assert await anext(changes) == (KEY, b"anna")
        await cluster.publish("bert", key=KEY, partition=1)
        with pytest.raises(ottla.MisplacedKeyError):
            await anext(changes)
