"""A restore brings the records of a topic without tiering to the disks, unless it keeps them in the store."""

import pytest

from ottla.client.cluster_check import check_cluster
from ottla.cluster.object_storage.chains import chain_store
from ottla.cluster.object_storage.leaders.uploads import Uploader
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.kraft.metadata import restore
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.requests import DeleteTopics
from ottla.simulator.cluster import until
from tests.cluster.security.authorization.secured import BOOTSTRAP
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import (
    LIMIT_S,
    TIERED,
    BackedUpCluster,
    backed_up_cluster,
    collect_garbage,
    connected,
    restored,
)
from tests.simulation.topic_cluster import numbered
from tests.simulation.transactions.clients import RawProducer

pytestmark = pytest.mark.virtual_time


async def back_up_and_delete(cluster: BackedUpCluster) -> None:
    await cluster.create({})
    await cluster.fill(range(80))
    await cluster.back_up()
    await cluster.change(DeleteTopics(names=(TOPIC,)))


async def test_a_restored_topic_survives_the_loss_of_the_store_and_of_its_leader() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.create({})
        producer = await RawProducer(cluster, is_v2=True).init()
        for commit in (False, True, False):
            await producer.send(f"committed: {commit}")
            await producer.end(commit=commit)
        await cluster.until_stable()
        await cluster.back_up()
        await cluster.restore(topic=TOPIC, new_name="copy")
        await cluster.until_independent()
        for key in cluster.objects():
            del cluster.stores.objects[key]
        await cluster.kill(leader := cluster.leader("copy").node_id)
        assert await cluster.read("copy") == {2: "committed: True"}
        await cluster.start(leader)
        await cluster.back_up()
        await cluster.until_healthy()
        await cluster.restore(topic="copy", new_name="again")
        assert await cluster.read("again") == {2: "committed: True"}


async def test_a_downloaded_topic_is_in_every_restore_point_before_it_uploads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> None:
        raise BackupError("the store takes no records")

    async with backed_up_cluster() as cluster:
        await back_up_and_delete(cluster)
        monkeypatch.setattr(Uploader, "upload_chunks", refuse)
        await cluster.restore(topic=TOPIC)
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await cluster.until_independent()
        await cluster.back_up()
        await collect_garbage(cluster, after_a_day=True)
        async with restored(cluster, "") as successor:
            assert await successor.read() == numbered(range(80))


async def test_a_download_shows_its_progress_and_continues_after_a_power_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chain_store, "WINDOW_CHUNKS", 1)
    async with connected() as (cluster, admin):
        await back_up_and_delete(cluster)
        cluster.stores.latency_s = 0.5
        size_bytes = (await admin.restore(topic=TOPIC)).restore_point.size_bytes
        assert (await admin.backup_status()).download_bytes == size_bytes
        replicas = cluster.broker.replicas.partitions.values()
        await until(
            lambda: any(replica.remote.is_downloading and replica.high_watermark for replica in replicas),
            LIMIT_S,
            "the first records",
        )
        assert 0 < (await admin.backup_status()).download_bytes < size_bytes
        await cluster.restart_all()
        cluster.stores.is_down = True
        assert await cluster.read() == numbered(range(80))


@pytest.mark.parametrize("keep_in_store", [False, True])
async def test_the_check_warns_if_the_store_has_the_only_copy_without_tiering(keep_in_store: bool) -> None:
    async with connected() as (cluster, admin):
        await cluster.create(TIERED, "tiered")
        await cluster.fill(range(20), "tiered")
        await back_up_and_delete(cluster)
        await admin.restore(topic="tiered", new_name="copy")
        await admin.restore(topic=TOPIC, keep_in_store=keep_in_store)
        await cluster.until_independent()
        finding = await check_cluster(BOOTSTRAP)
        assert not finding.problems
        assert ["only copy of some records of t," in warning for warning in finding.warnings] == [True] * keep_in_store
        await cluster.delete_before(80)
        assert not (await check_cluster(BOOTSTRAP)).warnings


async def test_a_restore_begins_only_if_all_topics_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore, "RECORDS_PER_ENTRY", 20)
    async with backed_up_cluster() as source:
        for topic in map(str, range(20)):
            await source.create({}, topic)
            await source.write("v" * 100_000, topic=topic)
        await source.back_up()
    async with backed_up_cluster(seed=2, stores=source.stores) as cluster:
        disk = cluster.node(1).disk
        disk.capacity = disk.used_bytes() + RESERVE_BYTES + 1_500_000
        for validate_only in (True, False):
            with pytest.raises(InvalidRequestError, match=r"node 1 needs 2,00.* has 1,[45].* --keep-in-store"):
                await cluster.restore(validate_only=validate_only)
        assert not cluster.broker.image.restore.key
        await cluster.restore(keep_in_store=True)
        with pytest.raises(InvalidRequestError, match="has begun with --keep-in-store"):
            await cluster.restore()
        assert await cluster.read("19") == {0: "v" * 100_000}


async def test_a_running_download_counts_against_the_free_space() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.write("v" * 500_000)
        await cluster.back_up()
        cluster.lose_object(0)
        disk = cluster.node(1).disk
        disk.capacity = disk.used_bytes() + RESERVE_BYTES + 800_000
        await cluster.restore(topic=TOPIC, new_name="first")
        await cluster.until_problem("of first-0")
        with pytest.raises(InvalidRequestError, match="node 1 needs 500,"):
            await cluster.restore(topic=TOPIC, new_name="second")
