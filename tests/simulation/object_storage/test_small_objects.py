"""A quiet partition has an object for each restore point. Requests for these must not wait for each other."""

import asyncio
from collections.abc import Awaitable

import pytest

from ottla.cluster.object_storage.chains import object_format
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.cluster.object_storage.keys import partition_folder
from ottla.cluster.services.fetch import FetchPosition
from ottla.kraft.metadata.remote_log import ObjectChain, RemoteLog
from ottla.kraft.metadata.requests import AlterRemoteLogs, RemoteLogChange
from ottla.records.batch import assign
from ottla.records.record import BatchBuilder
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import URL, BackedUpCluster, backed_up_cluster, restored
from tests.support.callers import ANYBODY

WEEK, YEAR = 7 * 288, 365 * 288
"""In objects."""


async def upload_a_week(cluster: BackedUpCluster) -> None:
    """Give the partition objects with one record each. Only the store has them."""
    identity, chains = cluster.replica().identity, ChainStore(cluster.broker.object_storage.runtime.stores)
    folder, builder = partition_folder(cluster.broker.image.cluster_id, *identity), BatchBuilder()
    builder.append(1, None, b"x" * 1000)
    chain: ObjectChain | None = None
    for offset in range(WEEK):
        assign(batch := bytearray(builder.build()), 0, offset, 0)
        chunks = [Chunk.of(range(offset, offset + 1), cluster.wall_ms(), memoryview(batch), [])]
        chain = await (
            chains.extend_chain(chain, chunks, 0)
            if chain
            else chains.begin_chain(URL, f"{folder}/a", chunks, 0, cluster.wall_ms())
        )
    assert chain is not None
    log = RemoteLog(chains=(chain,), version=1, restored_ms=1)
    await cluster.change(AlterRemoteLogs(changes=(RemoteLogChange(*identity, 0, 0, log),)))
    await cluster.restart_all()


async def seconds(work: Awaitable[object]) -> float:
    began_s = asyncio.get_running_loop().time()
    await work
    return asyncio.get_running_loop().time() - began_s


@pytest.mark.virtual_time
async def test_small_objects_are_read_verified_and_restored_many_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The times are virtual, with 30 ms for a request on average."""
    monkeypatch.setattr(object_format, "FAN_OUT", 16)
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        cluster.stores.latency_s = 0.0001
        await upload_a_week(cluster)
        cluster.stores.latency_s = 0.03
        point, offset = await cluster.back_up(), 0

        async def consume() -> None:
            nonlocal offset
            while offset < WEEK:
                position = FetchPosition(TOPIC, 0, offset, -1, 1 << 20)
                (fetched,) = await cluster.broker.fetch.fetch(
                    ANYBODY, [position], max_wait_s=1, min_bytes=1, max_bytes=1 << 20
                )
                offset = max(offset, fetched.next_offset)

        read_s, verify_s = await seconds(consume()), await seconds(cluster.problems_of(point))
        print(f"a year is read in {read_s * YEAR / WEEK:.0f} s, 1,000 weeks are verified in {verify_s * 1000:.0f} s")
        assert (read_s * YEAR / WEEK < 180, verify_s * 1000 < 3600) == (True, True)
        async with restored(cluster, "") as successor:
            assert await seconds(successor.until_independent()) < WEEK * 0.03 / 10
            assert len(await successor.read()) == WEEK
