"""Read never passes a tombstone that compaction has removed, and never refuses a reader that keeps up."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from unittest.mock import patch

import pytest

from ottla.cluster.listeners.grpc.handlers.messaging.read import _ReadSession
from ottla.cluster.messaging.reading.cursor import parse_cursor
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import ANY_NODE, FOLLOWER, LEADER, OTHER, Cluster, running
from tests.simulation.messages.readers import Reader, snapshot
from tests.simulation.messages.test_conditional import COMPACTED, compact, replica

pytestmark = pytest.mark.virtual_time

RETENTION_S = 5
CONFIGS = COMPACTED | {"delete.retention.ms": f"{RETENTION_S}000"}
REFUSAL = f"OUT_OF_RANGE: compaction may have removed tombstones of {TOPIC}-0"


async def delete_and_purge(cluster: Cluster, key: str) -> None:
    """Return when no replica has the key's tombstone any more."""
    await cluster.publish(None, key_text=key)
    end_offset = replica(cluster).log.log_end_offset
    logs = [cluster.broker(node).partitions.serve(TOPIC, 0).log for node in (LEADER, FOLLOWER)]
    while any(log.state.purged_offset < end_offset for log in logs):
        await compact(cluster)


async def purge_up_to_the_end(cluster: Cluster) -> None:
    """Do what the removal of a transaction marker does."""
    for node in (LEADER, FOLLOWER):
        log = cluster.broker(node).partitions.serve(TOPIC, 0).log
        await log.maintenance.raise_purged_offset(log.log_end_offset)


@ANY_NODE
async def test_an_old_cursor_before_a_removed_tombstone_is_out_of_range(node: int) -> None:
    async with running(configs=CONFIGS) as cluster:
        await cluster.publish("may log in", key_text="eve")
        cursor = (await snapshot(cluster, node)).cursor
        await asyncio.sleep(2 * RETENTION_S)
        await cluster.publish("may log in", key_text="bob")
        await snapshot(cluster, node, cursor=cursor)
        await delete_and_purge(cluster, "eve")
        refused = Reader(cluster, node, cursor=cursor)
        assert (await refused.end()).startswith(REFUSAL)
        assert not refused.responses
        assert "may log in" in (await snapshot(cluster, node, cursor=cursor, skip_deleted=True)).values
        assert "may log in" in (await snapshot(cluster, node)).values


@ANY_NODE
async def test_a_client_that_stalls_within_a_call_is_out_of_range(node: int) -> None:
    async with running(configs=CONFIGS) as cluster:
        reader, resumed, complete = await Reader(cluster, node).catch_up(), asyncio.Event(), _ReadSession._complete

        async def stall(session: _ReadSession, response: pb.ReadResponse) -> None:
            await resumed.wait()
            await complete(session, response)

        with patch.object(_ReadSession, "_complete", stall):
            # Each record needs a response of its own, so the reader stalls with open batches that reach the end.
            await cluster.publish(*["x" * 300_000] * 3, key_text="eve")
            await asyncio.sleep(1)
            await delete_and_purge(cluster, "eve")
            resumed.set()
        assert (await reader.end()).startswith(REFUSAL)


@ANY_NODE
@pytest.mark.parametrize("stays_connected", [True, False])
async def test_a_reader_that_keeps_up_is_never_refused(node: int, stays_connected: bool) -> None:
    async with running(configs=CONFIGS) as cluster:
        reader = await Reader(cluster, node, keepalive_ms=1000).catch_up()
        for second in range(6 * RETENTION_S):
            if second < 3 * RETENTION_S:
                await cluster.publish("busy", key_text="k")
            if not stays_connected:
                reader = await snapshot(cluster, node, cursor=reader.cursor)
                await asyncio.sleep(1)
                continue
            count = len(reader.responses)
            await reader.read_until(lambda: len(reader.responses) > count + 1)  # noqa: B023
        with suppress(TimeoutError):
            await reader.read_until(lambda: not stays_connected, 0.2)
        await cluster.publish("last", key_text="k")
        await purge_up_to_the_end(cluster)
        assert (await snapshot(cluster, node, cursor=reader.cursor)).values == ["last"]


async def test_a_call_for_some_partitions_does_not_renew_the_time_of_the_others() -> None:
    async with running(configs=CONFIGS) as cluster:
        await cluster.publish("may log in", key_text="eve")
        cursor = (await snapshot(cluster, OTHER)).cursor
        await delete_and_purge(cluster, "eve")
        cursor = (await snapshot(cluster, OTHER, cursor=cursor, partitions=[1])).cursor
        assert (await Reader(cluster, OTHER, cursor=cursor).end()).startswith(REFUSAL)


async def test_a_cursor_without_a_time_counts_as_old() -> None:
    def without_time(cursor: str) -> str:
        return replace(parse_cursor(cursor), synced_ms=None).to_text()

    async with running(configs=CONFIGS) as cluster:
        await cluster.publish("may log in", key_text="eve")
        before = without_time((await snapshot(cluster, OTHER)).cursor)
        await delete_and_purge(cluster, "eve")
        after = without_time((await snapshot(cluster, OTHER)).cursor)
        assert (await Reader(cluster, OTHER, cursor=before).end()).startswith(REFUSAL)
        renewed = parse_cursor((await snapshot(cluster, OTHER, cursor=after)).cursor)
        assert renewed.synced_ms == pytest.approx(cluster.wall_ms(), abs=1000)
