"""A restore point shows each known loss until its very object is back, and the last intact one never expires."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ottla.client.admin import Admin
from ottla.cluster.object_storage.backups.listings import Listings
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.keys import ObjectName, RestorePoint
from ottla.cluster.object_storage.leaders.repairs import Repairs
from ottla.kraft.metadata import requests as q
from ottla.object_store.store import DamagedObjectError, ObjectStoreError
from ottla.simulator.object_store import SimObjectStores
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import (
    TIERED,
    URL,
    BackedUpCluster,
    backed_up_cluster,
    collect_garbage,
    restored,
)
from tests.simulation.topic_cluster import numbered

pytestmark = pytest.mark.virtual_time

NEW_URL = "gs://new"


async def is_damaged(cluster: BackedUpCluster, point: RestorePoint, url: str = URL) -> bool:
    """Return what `ottla backup list` shows."""
    async with Admin(connect_clients(cluster)) as admin:
        listed = (await admin.restore_points(url)).restore_points
    return next(other.damaged for other in listed if other.key == point.key)


async def write_points(cluster: BackedUpCluster, offsets: range) -> list[RestorePoint]:
    """Write a restore point after every four records. Each has one more object."""
    points = []
    for offset in offsets[::4]:
        await cluster.fill(range(offset, offset + 4))
        points.append(await cluster.back_up())
    return points


def damage_manifest(cluster: BackedUpCluster, end_offset: int) -> None:
    key = next(key for key in cluster.objects() if (name := ObjectName.parse(key)) and name.end_offset == end_offset)
    data, modified_ms = cluster.stores.objects[key]
    cluster.stores.objects[key] = data[:3] + bytes([data[3] ^ 1]) + data[4:], modified_ms


@asynccontextmanager
async def other_cluster(cluster: BackedUpCluster) -> AsyncIterator[BackedUpCluster]:
    await cluster.stop()
    async with backed_up_cluster(seed=2, stores=cluster.stores, url="") as other:
        yield other


def refuse_writes(monkeypatch: pytest.MonkeyPatch, url: str) -> None:
    store_object = SimObjectStores.store_object

    def refuse(stores: SimObjectStores, where: str, *arguments: Any) -> None:
        if where.startswith(url):
            raise ObjectStoreError(f"{url} is read-only")
        store_object(stores, where, *arguments)

    monkeypatch.setattr(SimObjectStores, "store_object", refuse)


@pytest.mark.parametrize("records", ["deleted", "local", "remote"])
async def test_a_damaged_manifest_stays_noted_although_a_newer_restore_point_does_not_need_it(records: str) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED if records == "remote" else {})
        before, old, new, *_ = await write_points(cluster, range(24))
        if records == "deleted":
            await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        elif records == "remote":
            await cluster.until_remote(12)
        objects = dict(cluster.stores.objects)
        damage_manifest(cluster, 8)
        assert await cluster.problems_of(old)
        await cluster.until_healthy()
        assert not await cluster.problems_of(new)
        assert [await is_damaged(cluster, point) for point in (before, old)] == [False, True]
        assert not await is_damaged(cluster, await cluster.back_up())
        assert not await cluster.problems()
        assert records == "deleted" or await cluster.read() == numbered(range(24))
        cluster.stores.objects |= objects
        assert not await cluster.problems_of(old)
        assert not await is_damaged(cluster, old)


async def test_a_scrub_notes_the_damaged_manifest_of_an_object_whose_first_chunk_is_deleted() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED | {"local.retention.bytes": "1000000"})
        await cluster.fill(range(8))
        old = await cluster.back_up()
        (chain,) = cluster.replica().remote.chains
        chains = ChainStore(cluster.broker.object_storage.runtime.stores)
        last = [place.entry async for place in chains.walk(chain, lambda _: True)][-1]
        assert last.position
        await write_points(cluster, range(8, 32))
        await cluster.configure(TIERED)
        await cluster.until_remote(8)
        await cluster.delete_before(last.base_offset)
        damage_manifest(cluster, 8)
        await cluster.configure({"log.scrub.interval.ms": "5000"}, None)
        await cluster.until_problem("lost")
        await cluster.until_healthy()
        assert await is_damaged(cluster, old)
        async with restored(cluster) as successor:
            assert await successor.read() == numbered(range(last.base_offset, 32))


async def test_an_object_that_stands_in_for_a_lost_one_does_not_end_its_note() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        old, new = await write_points(cluster, range(8))
        chains = ChainStore(cluster.broker.object_storage.runtime.stores)
        (chain,) = cluster.replica().remote.chains
        chunks = [await chains.read_chunk(place) async for place in chains.walk(chain, lambda _: True)]
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        while cluster.objects():
            cluster.lose_object(0)
        await chains.begin_chain(URL, chain.folder, chunks[:1], 0, 0)
        assert await cluster.problems_of(old)
        assert len(await cluster.problems_of(new)) == 1
        assert await is_damaged(cluster, old)


async def test_a_restore_point_whose_own_object_was_found_damaged_is_listed_as_damaged() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        points = await write_points(cluster, range(24))
        data, modified_ms = cluster.stores.objects[key := f"{URL}/{points[2].key}"]
        cluster.stores.objects[key] = data[:-1], modified_ms
        with pytest.raises(DamagedObjectError):
            await cluster.problems_of(points[2])
        assert [point for point in points if await is_damaged(cluster, point)] == [points[2]]
        cluster.stores.objects[key] = data, modified_ms
        assert not await is_damaged(cluster, points[2])
        await collect_garbage(cluster, after_a_day=True)
        assert any("/lost/" in key for key in cluster.stores.objects)


@pytest.mark.parametrize("found_by", ["verify", "restore"])
async def test_the_restore_points_of_a_deleted_topic_and_of_its_copy_show_their_loss(found_by: str) -> None:
    async with backed_up_cluster() as cluster:

        async def idle_points() -> list[RestorePoint]:
            return [await cluster.back_up() for _ in range(12)]

        await cluster.create({}, "other")
        intact = await idle_points()
        await cluster.create({})
        damaged = await write_points(cluster, range(8))
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        intact += await idle_points()
        cluster.lose_object(0, only_a_bit=True)
        assert found_by == "restore" or await cluster.problems_of(damaged[-1])
        await cluster.restore(topic=TOPIC, new_name="copy")
        await cluster.until_problem("accept-loss")
        damaged.append(await cluster.back_up())
        await cluster.change(q.DeleteTopics(names=("copy",)))
        intact += await idle_points()
        assert [point for point in (*intact, *damaged) if await is_damaged(cluster, point)] == damaged


@pytest.mark.parametrize("is_known", [True, False])
async def test_no_complete_restore_point_expires_while_the_newest_is_partial(is_known: bool) -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.back_up()
        victim = next(broker.node_id for broker in cluster.brokers() if not broker.controller.active)
        await cluster.change(q.CreateTopics(topics=(q.NewTopic(name="own", assignments=((victim,),)),)))
        await cluster.create({})
        intact, damaged = await write_points(cluster, range(8))
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        cluster.stores.refused_nodes.add(victim)
        await cluster.write("not uploaded", topic="own")
        assert (await cluster.back_up()).incomplete_partitions
        cluster.lose_object(-1)
        verifier = next(broker for broker in cluster.brokers() if broker.controller.active).object_storage.runtime
        assert not is_known or (await verifier.verifier.verify(URL, damaged.key)).problems
        await cluster.configure({"backup.retention.ms": "0"}, None)
        for _ in range(2):
            assert (await cluster.back_up()).incomplete_partitions
        assert f"{URL}/{intact.key}" in cluster.stores.objects
        cluster.stores.refused_nodes.clear()
        await cluster.until_healthy()
        await cluster.back_up()
        assert f"{URL}/{intact.key}" not in cluster.stores.objects


async def test_no_restore_point_expires_before_a_listing_has_checked_the_newest(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def fail(*_: object) -> None:
        raise ObjectStoreError("the listing has failed")

    async with backed_up_cluster() as cluster:
        await cluster.create({})
        intact, _ = await write_points(cluster, range(8))
        cluster.lose_object(-1)
        monkeypatch.setattr(Listings, "list_store", fail)
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await cluster.back_up()
        assert f"{URL}/{intact.key}" in cluster.stores.objects


@pytest.mark.parametrize("found_by", ["copy", "verify"])
@pytest.mark.parametrize("is_read_only", [False, True])
async def test_the_previous_store_shows_a_loss_that_is_found_after_the_change(
    found_by: str, is_read_only: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED if found_by == "copy" else {})
        intact, damaged, *_ = await write_points(cluster, range(24))
        if found_by == "copy":
            await cluster.until_remote(12)
        cluster.lose_object(1, only_a_bit=True)
        if is_read_only:
            refuse_writes(monkeypatch, URL)
        await cluster.configure({"remote.storage.url": NEW_URL}, None)
        assert await (cluster.accept_losses() if found_by == "copy" else cluster.problems_of(damaged))
        await cluster.until_independent()

        async def assert_shown(cluster: BackedUpCluster) -> None:
            assert [await is_damaged(cluster, point) for point in (intact, damaged)] == [False, True]
            reply = await cluster.restore(topic=TOPIC, new_name="copy", validate_only=True)
            assert "lost the offsets 4 to 7 of t-0" in "".join(reply.notes)

        await assert_shown(cluster)
        if not is_read_only:
            async with other_cluster(cluster) as other:
                await assert_shown(other)


async def test_a_backup_is_not_healthy_while_it_needs_the_previous_store_and_shows_a_loss_there(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        point = (await write_points(cluster, range(12)))[-1]
        next_copy = Repairs.next_copy
        monkeypatch.setattr(Repairs, "next_copy", lambda *_: None)
        await cluster.configure({"remote.storage.url": NEW_URL}, None)
        await cluster.back_up()
        (problem,) = await cluster.problems()
        assert f"needs objects in {URL} that no listing checks" in problem
        cluster.lose_object(1, only_a_bit=True)
        assert await cluster.problems_of(point)
        assert "lost" in "".join(await cluster.problems())
        monkeypatch.setattr(Repairs, "next_copy", next_copy)
        await cluster.until_healthy()
        assert not await cluster.problems_of(await cluster.back_up(), NEW_URL)


@pytest.mark.parametrize("damaged_url", [URL, NEW_URL])
async def test_each_of_two_copies_of_a_store_has_its_own_losses(damaged_url: str) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        point = (await write_points(cluster, range(12)))[-1]
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        objects, key = cluster.stores.objects, cluster.objects()[1]
        objects |= {key.replace(URL, NEW_URL): objects[key] for key in list(objects)}
        await cluster.configure({"remote.storage.url": NEW_URL}, None)
        del objects[key.replace(URL, damaged_url)]
        for url in (URL, NEW_URL, URL):
            assert bool(await cluster.problems_of(point, url)) == (url == damaged_url)
        assert [url for url in (URL, NEW_URL) if await is_damaged(cluster, point, url)] == [damaged_url]


async def test_a_new_cluster_shows_the_loss_that_it_has_found_in_its_source() -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        intact, damaged = await write_points(source, range(8))
        source.lose_object(1, only_a_bit=True)
        before = {key for key in source.stores.objects if key.startswith(URL)}
        async with restored(source, NEW_URL) as cluster:
            await cluster.accept_losses()
            await cluster.until_healthy()
            await cluster.configure({"backup.retention.ms": "0"}, None)
            await cluster.change(q.DeleteTopics(names=(TOPIC,)))
            assert await collect_garbage(cluster, after_a_day=True, url=NEW_URL)
            assert [await is_damaged(cluster, point) for point in (intact, damaged)] == [False, True]
            assert {key for key in source.stores.objects if key.startswith(URL)} == before
