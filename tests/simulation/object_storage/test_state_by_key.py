"""Get with records in an object store, and a change with its timer in a restore point."""

import asyncio
from unittest.mock import patch

import pytest

from ottla.cluster.services.offsets import OffsetQuery
from tests.simulation.messages.delays import create_delays_topic
from tests.simulation.messages.keys import value_of
from tests.simulation.object_storage.backed_up import TIERED, backed_up_cluster, restored
from tests.simulation.transactions.test_atomic_conditional import JOBS, KEY, all_jobs, change, cursor_of, send

pytestmark = pytest.mark.virtual_time


async def test_get_answers_only_from_records_that_follow_all_remote_ones():
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED)
        await cluster.write("old", key="remote")
        assert await value_of(cluster, "remote", 1) == "old"
        await cluster.fill(range(1, 21))
        await cluster.until_remote(21)
        await cluster.configure({"local.retention.bytes": "1000000"})
        await cluster.write("new", key="local")
        await cluster.write(None)
        assert [await value_of(cluster, key, 1) for key in ("local", "k")] == ["new", None]
        for key in ("remote", "never written"):
            assert "are only in the object store: use Read" in await value_of(cluster, key, 1)
        await cluster.delete_before(21)
        assert await value_of(cluster, "remote", 1) is None


async def test_a_restore_has_the_timers_of_committed_changes_and_none_of_an_open_one():
    async with backed_up_cluster() as source:
        await source.create({})
        await source.create({}, JOBS)
        await create_delays_topic(source)
        await send(source, change("committed", await cursor_of(source, node=1)), 1)
        request, appended = change("open", await cursor_of(source, node=1)), asyncio.Event()

        async def never_end(*_):
            appended.set()
            await asyncio.Event().wait()

        with patch.object(source.broker.messaging.atomic_publish._end, "call_target", never_end):
            async with asyncio.TaskGroup() as tasks:
                sending = tasks.create_task(send(source, request, 1))
                await appended.wait()
                await source.back_up()
                sending.cancel()
        async with restored(source) as cluster:
            await cluster.offset_of(OffsetQuery.LATEST)
            assert await value_of(cluster, KEY, 1) == "committed"
            assert await all_jobs(cluster) == ["job committed", "timer committed"]
