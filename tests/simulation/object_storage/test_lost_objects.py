"""What the cluster and its operator can do about objects that the store has lost."""

import asyncio

import pytest

from ottla.client.admin import Admin
from ottla.client.cluster_check import check_cluster
from ottla.client.errors import BrokerError
from ottla.cluster.object_storage.leaders.uploads import Uploader
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.kraft.metadata.errors import ResourceNotFoundError
from ottla.kraft.metadata.remote_changes import LOSSES_MAX
from ottla.kraft.metadata.requests import DeleteTopics
from ottla.object_store.store import ObjectStoreError
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import (
    COMPACTED,
    LIMIT_S,
    TIERED,
    URL,
    BackedUpCluster,
    backed_up_cluster,
    restored,
)
from tests.simulation.topic_cluster import numbered

pytestmark = pytest.mark.virtual_time


async def tier_a_part(cluster: BackedUpCluster, remote: int, end: int = 80) -> None:
    await cluster.create(TIERED)
    await cluster.fill(range(remote))
    await cluster.until_remote(remote)
    await cluster.configure({"local.retention.bytes": "1000000"})
    await cluster.fill(range(remote, end))


@pytest.mark.parametrize("remote", [0, 20])
@pytest.mark.parametrize("only_a_bit", [False, True])
@pytest.mark.parametrize("found_by", ["verify", "local retention", "scrub"])
async def test_a_lost_object_is_uploaded_again_from_the_disk(remote: int, only_a_bit: bool, found_by: str) -> None:
    async with backed_up_cluster() as cluster:
        await tier_a_part(cluster, remote)
        point = await cluster.back_up()
        cluster.lose_object(-2, only_a_bit=only_a_bit)
        if found_by == "verify":
            assert await cluster.problems_of(point)
            assert await cluster.problems()
            # The next listing of the store may come after the repair, and it does not notice a changed bit.
            assert cluster.broker.image.last_restore_point.is_damaged
        elif found_by == "scrub":
            await cluster.configure({"log.scrub.interval.ms": "5000"}, None)
            await cluster.until_problem("lost")
        else:
            await cluster.configure(TIERED)
            await cluster.until_remote(80)
        await cluster.until_healthy()
        await cluster.restart_all()
        assert await cluster.read() == numbered(range(80))
        async with restored(cluster) as successor:
            assert await successor.read() == numbered(range(80))


async def test_the_scrub_of_the_store_can_be_turned_off() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.configure({"log.scrub.interval.ms": "1000", "backup.scrub.enable": "false"}, None)
        await tier_a_part(cluster, 0)
        await cluster.back_up()
        cluster.stores.requests.clear()
        await asyncio.sleep(10)
        assert not cluster.stores.requests


@pytest.mark.parametrize("configs", [{}, COMPACTED], ids=["plain", "compacted"])
async def test_an_upload_that_misses_its_predecessor_repairs_the_whole_backup(configs: dict[str, str]) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create(configs)
        for offset in range(40):
            await cluster.write(offset, key=str(offset % 30))
        await cluster.back_up()
        await asyncio.sleep(2)
        await cluster.back_up()
        while cluster.objects():
            cluster.lose_object(0)
        await cluster.restart_all()
        await cluster.write(40)
        await cluster.back_up()
        assert await cluster.problems()
        await cluster.until_healthy()
        records = await cluster.read()
        async with restored(cluster) as successor:
            assert (await successor.read()).items() >= records.items()


async def test_a_loss_stays_until_it_is_accepted_and_does_not_keep_the_disk_full() -> None:
    async with backed_up_cluster(3) as cluster, Admin(bootstrap := connect_clients(cluster)) as admin:
        await cluster.create(TIERED | {"local.retention.bytes": "1000000"})
        await cluster.fill(range(80))
        point = await cluster.back_up()
        await cluster.configure({"local.retention.bytes": "2000"})
        await cluster.until_remote(20)
        await cluster.configure({"local.retention.bytes": "1000000"})
        await asyncio.sleep(2)
        local_start = cluster.replica().log.local_start_offset
        while (lost := cluster.lose_object(-1)).start >= local_start:
            pass
        assert local_start in lost, "an object begins before the local log and ends in it"
        assert await cluster.problems_of(point)
        await cluster.configure(TIERED)
        await cluster.until_remote(80)
        await cluster.restart_all()
        await cluster.back_up()
        named = f"offsets {lost.start} to {local_start - 1} of t-0"
        assert named in "".join((await check_cluster(bootstrap)).problems)
        with pytest.raises(ObjectStoreError, match=named):
            await cluster.fetch_once(lost.start)
        (loss,) = (await admin.backup_status()).losses
        loss.last_offset += 1
        with pytest.raises(BrokerError, match="no such loss"):
            await admin.accept_remote_loss(loss)
        loss.last_offset -= 1
        await admin.accept_remote_loss(loss)
        await cluster.until_healthy()
        rest = numbered(range(lost.start)) | numbered(range(local_start, 80))
        assert await cluster.read() == rest
        async with restored(cluster) as successor:
            assert await successor.read() == rest


async def test_a_loss_ends_when_its_objects_are_back_however_many_there_are() -> None:
    async with backed_up_cluster() as cluster:
        await tier_a_part(cluster, 500, 500)
        point, objects = await cluster.back_up(), dict(cluster.stores.objects)
        for index in range(LOSSES_MAX + 3):
            cluster.lose_object(index, only_a_bit=False)
        assert len(await cluster.problems_of(point)) > LOSSES_MAX
        await cluster.until_problem("accept-loss")
        assert len(cluster.replica().remote.losses) == LOSSES_MAX
        cluster.stores.objects |= objects
        await cluster.until_healthy()
        assert await cluster.read() == numbered(range(500))


async def test_a_repair_that_does_not_arrive_intact_replaces_nothing() -> None:
    async with backed_up_cluster() as cluster:
        await tier_a_part(cluster, 0)
        point, chains = await cluster.back_up(), cluster.replica().remote.chains
        cluster.stores.damage_rate = 1
        cluster.lose_object(0, only_a_bit=True)
        await cluster.problems_of(point)
        await cluster.until_problem("has not arrived intact")
        assert cluster.replica().remote.chains == chains


@pytest.mark.parametrize("remote", [0, 20])
async def test_a_new_store_gets_the_local_records_after_the_loss_of_the_old_one(remote: int) -> None:
    async with backed_up_cluster() as cluster:
        await tier_a_part(cluster, remote)
        await cluster.back_up()
        cluster.stores.objects.clear()
        await cluster.configure({"remote.storage.url": "s3://new"}, None)
        if remote:
            assert await cluster.accept_losses() == [range(remote)]
        await cluster.until_independent()
        await cluster.configure(TIERED)
        await cluster.until_remote(80)
        assert await cluster.read() == numbered(range(remote, 80))


@pytest.mark.parametrize("old_store", ["moved", "replicated in part"])
async def test_a_store_works_under_a_new_url(old_store: str) -> None:
    async with backed_up_cluster() as cluster:
        await tier_a_part(cluster, 60)
        await cluster.back_up()
        objects, keys = cluster.stores.objects, cluster.objects()
        objects |= {key.replace(URL, "gs://new"): objects[key] for key in list(objects)}
        for key in [key for key in objects if key.startswith(URL)] if old_store == "moved" else ():
            del objects[key]
        for key in () if old_store == "moved" else (keys[1], keys[-1]):
            del objects[key.replace(URL, "gs://new")]
        await cluster.configure({"remote.storage.url": "gs://new"}, None)
        assert await cluster.read() == numbered(range(80))
        await cluster.until_independent()
        for key in [key for key in objects if key.startswith(URL)]:
            del objects[key]
        assert old_store != "moved" or len(cluster.objects()) == len(keys), "nothing is uploaded again"
        await cluster.restart_all()
        assert await cluster.read() == numbered(range(80))
        assert not await cluster.problems_of(await cluster.back_up(), "gs://new")


async def test_a_deleted_topic_is_restored_from_the_previous_store() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.write("v")
        await cluster.back_up()
        await cluster.change(DeleteTopics(names=(TOPIC,)))
        await cluster.create({}, "other")
        await cluster.configure({"remote.storage.url": "gs://new"}, None)
        await cluster.back_up()
        with pytest.raises(ResourceNotFoundError, match="a previous store with --from"):
            await cluster.restore("", topic=TOPIC)
        await cluster.restore(URL, topic=TOPIC)
        await cluster.until_independent()
        assert await cluster.read() == {0: "v"}


@pytest.mark.parametrize("keep_in_store", [True, False], ids=["copy", "download"])
@pytest.mark.parametrize("index", [0, 2, -1])
async def test_a_restore_waits_at_a_lost_object_until_the_operator_accepts_the_loss(
    keep_in_store: bool, index: int
) -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.fill(range(80))
        await source.back_up()
        lost = source.lose_object(index)
        async with restored(source, keep_in_store=keep_in_store) as cluster:
            assert await cluster.accept_losses() == [lost]
            await cluster.until_independent()
            await cluster.fill(range(80, 82))
            assert await cluster.read() == numbered(range(lost.start)) | numbered(range(lost.stop, 82))


async def test_a_restore_continues_after_its_source_has_vanished_half_way() -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.fill(range(80))
        await source.back_up()
        lost, source_id = source.lose_object(2), source.broker.image.cluster_id
        async with restored(source, keep_in_store=True) as cluster:
            await cluster.until_problem("accept-loss")
            for key in [key for key in cluster.stores.objects if source_id in key]:
                del cluster.stores.objects[key]
            await cluster.restart_all()
            await asyncio.sleep(30)
            await cluster.accept_losses()
            await cluster.until_independent()
            assert (await cluster.read()).items() >= numbered(range(lost.start)).items()


async def test_a_bug_fails_only_its_job(monkeypatch: pytest.MonkeyPatch) -> None:
    async with backed_up_cluster() as cluster:
        with monkeypatch.context() as patched:
            patched.setattr(Uploader, "upload_chunks", None)
            await tier_a_part(cluster, 0)
            await cluster.until_problem("t-0 cannot upload: unexpected TypeError")
            await asyncio.sleep(30)
            assert 3 < cluster.broker.object_storage.unexpected_errors.count < 10
            assert await cluster.read(TOPIC) == numbered(range(80))
        await until(lambda: uploaded_offset(cluster.replica()) > 60, LIMIT_S, "the uploads")
        with pytest.raises(TypeError):
            await cluster.stop()
        cluster.job_errors.clear()
