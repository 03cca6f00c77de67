"""A new cluster is usually checked before it is restored."""

from ottla.client import cluster_check
from tests.simulation.object_storage.backed_up import backed_up_cluster
from tests.simulation.transactions.clients import simulated


@simulated
async def test_a_cluster_is_still_empty_after_its_check() -> None:
    async with backed_up_cluster() as source, backed_up_cluster(seed=2, stores=source.stores) as cluster:
        for checked in (source, cluster):
            await checked.create({}, cluster_check.TOPIC)
        await source.create({})
        await source.write("kept")
        await source.back_up()
        await cluster.restore()
        assert await cluster.read() == {0: "kept"}
