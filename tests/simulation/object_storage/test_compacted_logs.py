"""Uploads of compacted logs, also by a leader whose `compacted_offset` does not say that batches were removed."""

import asyncio

import pytest

from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import COMPACTED, LIMIT_S, BackedUpCluster, backed_up_cluster, restored

pytestmark = pytest.mark.virtual_time

PAUSED = {"min.compaction.lag.ms": "3600000"}
FIRST_UPLOAD, GAP, END = range(4), range(4, 6), 40
"""Offsets: those that the first objects have, those that the second leader lacks, and the end of all writes."""


async def create_without_node_3(cluster: BackedUpCluster) -> None:
    configs = COMPACTED | PAUSED | {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1, 2, 3),), configs=configs),)))
    await cluster.kill(3)


async def compact(cluster: BackedUpCluster, offsets: range) -> None:
    """Write and upload these offsets, and let compaction run until it has reached them."""
    await cluster.fill(offsets)
    await cluster.back_up()
    await cluster.configure({"min.compaction.lag.ms": "0"})
    await until(lambda: cluster.replica().log.compacted_offset > offsets.start, LIMIT_S, "compaction")
    await cluster.configure(PAUSED)


async def elect_a_copy(cluster: BackedUpCluster, *, others: list[int]) -> None:
    """Let node 3 lead. It copies the compacted log, so it has never compacted anything itself."""
    await cluster.start(3)
    await until(lambda: 3 in cluster.replica().leader().isr, LIMIT_S, "the copy")
    await cluster.kill(*others)
    await cluster.write("new")
    assert cluster.replica().log.compacted_offset == 0


async def require_repair(cluster: BackedUpCluster, *, lost: list[str]) -> None:
    """Lose these objects, and check that the backup gets the records of the log again."""
    point, records = await cluster.back_up(), await cluster.read()
    for key in lost:
        del cluster.stores.objects[key]
    assert await cluster.problems_of(point) != []
    await cluster.until_healthy()
    assert await cluster.problems_of(await cluster.back_up()) == []
    async with restored(cluster) as successor:
        assert (await successor.read()).items() >= records.items()


async def test_a_restore_point_does_not_wait_for_a_long_compaction(monkeypatch) -> None:
    async def endless(steps, is_valid, is_urgent) -> None:
        began.set()
        await until(lambda: not is_valid(), 100 * LIMIT_S, "the interruption")

    async with backed_up_cluster(5) as cluster:
        await create_without_node_3(cluster)
        await cluster.fill(FIRST_UPLOAD)
        await cluster.back_up()
        # The next restore point must upload this log again, because the objects have records that it has lost.
        await compact(cluster, range(FIRST_UPLOAD.stop, END))
        log, began = cluster.replica().log, asyncio.Event()
        with monkeypatch.context() as patch:
            patch.setattr(log.disk, "in_background", endless)
            await cluster.fill(range(END, 2 * END))
            await cluster.configure({"min.compaction.lag.ms": "0"})
            await began.wait()
            point = await cluster.back_up()
        assert await cluster.problems_of(point) == []
        await until(lambda: log.compacted_offset > END, LIMIT_S, "the next compaction")


async def test_a_lost_object_is_uploaded_again_although_its_last_batch_was_removed() -> None:
    async with backed_up_cluster(5) as cluster:
        await create_without_node_3(cluster)
        await cluster.fill(FIRST_UPLOAD)
        await cluster.back_up()
        first_objects = cluster.objects()
        await compact(cluster, range(FIRST_UPLOAD.stop, END))
        await elect_a_copy(cluster, others=[1, 2])
        await require_repair(cluster, lost=first_objects)


async def test_a_backup_is_replaced_although_the_batch_before_a_gap_was_removed() -> None:
    async with backed_up_cluster(5) as cluster:
        await create_without_node_3(cluster)
        await cluster.fill(FIRST_UPLOAD)
        # Only node 1 and the store get the next records. Node 2 then leads without them, which leaves a gap.
        await cluster.kill(2)
        await cluster.fill(GAP)
        await cluster.back_up()
        await cluster.kill(1)
        await cluster.start(2)
        await compact(cluster, range(GAP.stop, END))
        # Once the backup has a compacted log, a repair uploads the whole log, in parts that end at the gaps.
        await cluster.back_up()
        await elect_a_copy(cluster, others=[2])
        await cluster.back_up()
        assert cluster.replica().remote.compacted_offset > 0
        assert cluster.replica().remote.gaps == ((GAP.start, GAP.stop),)
        await require_repair(cluster, lost=cluster.objects()[-1:])
