"""What the cluster and its operator can do about objects that the store has lost."""

import pytest

from ottla.cluster.object_storage.keys import ObjectName
from ottla.lab.sim_cluster import until
from tests.simulation.object_storage.backed_up import (
    LIMIT_S,
    TIERED,
    URL,
    BackedUpCluster,
    backed_up_cluster,
    numbered,
    restored,
)
from tests.simulation.transactions.clients import simulated

SKIP = {"restore.skip.damaged.objects": "true"}


def lose_object(cluster: BackedUpCluster, index: int) -> range:
    name = ObjectName.parse(key := cluster.objects()[index])
    assert name is not None
    del cluster.stores.objects[key]
    return range(name.base_offset, name.end_offset)


async def tier_a_part(cluster: BackedUpCluster, remote: int) -> None:
    await cluster.create(TIERED)
    await cluster.fill(range(remote))
    await cluster.until_remote(remote)
    await cluster.configure({"local.retention.bytes": "1000000"})
    await cluster.fill(range(remote, 80))


@pytest.mark.parametrize("remote", [0, 20])
@pytest.mark.parametrize("found_by", ["verify", "local retention"])
@simulated
async def test_a_lost_object_is_uploaded_again_from_the_disk(remote: int, found_by: str) -> None:
    async with backed_up_cluster() as cluster:
        await tier_a_part(cluster, remote)
        point = await cluster.back_up()
        lose_object(cluster, -2)
        if found_by == "verify":
            assert await cluster.verify(point)
        else:
            await cluster.configure(TIERED)
            await cluster.until_remote(80)
        assert not await cluster.verify(await cluster.back_up())
        assert await cluster.read() == numbered(range(80))


@pytest.mark.parametrize("remote", [0, 20])
@simulated
async def test_a_new_store_gets_the_local_records_after_the_loss_of_the_old_one(remote: int) -> None:
    async with backed_up_cluster() as cluster:
        await tier_a_part(cluster, remote)
        await cluster.back_up()
        cluster.stores.objects.clear()
        await cluster.configure({"remote.storage.url": "s3://new"} | (SKIP if remote else {}), None)
        await cluster.until_independent()
        await cluster.configure(TIERED)
        await cluster.until_remote(80)
        assert await cluster.read() == numbered(range(remote, 80))


@pytest.mark.parametrize("url", [URL, ""], ids=["copy", "download"])
@pytest.mark.parametrize("index", [0, 2, -1])
@simulated
async def test_a_restore_waits_at_a_lost_object_until_the_operator_accepts_the_loss(url: str, index: int) -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.fill(range(80))
        await source.back_up()
        lost = lose_object(source, index)
        async with restored(source, url) as cluster:
            leaders = cluster.broker.object_storage.runtime.leaders
            await until(lambda: "restore.skip.damaged.objects" in "".join(leaders.problems()), LIMIT_S, "the problem")
            await cluster.configure(SKIP, None)
            await cluster.until_independent()
            await cluster.fill(range(80, 82))
            assert await cluster.read() == numbered(range(lost.start)) | numbered(range(lost.stop, 82))
