"""A backup counts as healthy only if it can be restored, and restore points show what is known against them."""

import random

import pytest

from ottla.client.admin import Admin
from ottla.cluster.object_storage import service
from ottla.cluster.object_storage.backups import restore_points
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.keys import TAIL, ObjectName
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.cluster.services.offsets import OffsetQuery
from ottla.common.clock import wall_ms
from ottla.kraft.metadata import requests as q
from ottla.object_store.store import ObjectStoreError
from ottla.simulator.cluster import until
from ottla.simulator.object_store import SimObjectStores
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import (
    LIMIT_S,
    TIERED,
    URL,
    BackedUpCluster,
    backed_up_cluster,
    collect_garbage,
    restored,
)
from tests.simulation.topic_cluster import numbered
from tests.simulation.transactions.clients import RawProducer

pytestmark = pytest.mark.virtual_time


@pytest.fixture(params=["small store", "large store"])
def listed_with_points(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> bool:
    is_small: bool = request.param == "small store"
    monkeypatch.setattr(restore_points, "LISTED_WITH_POINT_MAX", 10_000 if is_small else 0)
    monkeypatch.setattr(restore_points, "LISTING_INTERVAL_MS", 60_000)
    return is_small


async def assert_restorable(cluster: BackedUpCluster, records: dict[int, str]) -> None:
    """As soon as the backup counts as healthy, a restore has all records."""
    await cluster.until_healthy()
    async with restored(cluster) as successor:
        await successor.until_independent()
        assert await successor.read() == records


async def states(admin: Admin, url: str = "") -> list[bool]:
    return [point.damaged for point in (await admin.restore_points(url)).restore_points if point.topics]


async def test_an_upload_that_does_not_arrive_intact_is_never_committed() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        cluster.stores.damage_rate = 0.3
        await cluster.fill(range(400))
        await cluster.back_up()
        assert len(cluster.stores.never_intact) > 5
        assert not cluster.stores.never_intact & cluster.stores.objects.keys()
        cluster.stores.damage_rate = 0
        await assert_restorable(cluster, numbered(range(400)))


@pytest.mark.parametrize("sorts_listings", [True, False])
@pytest.mark.parametrize("damage", ["first", "last", "all", "truncated", "replaced by an uncommitted upload"])
async def test_a_listing_finds_lost_objects_of_an_idle_topic(
    listed_with_points: bool, damage: str, sorts_listings: bool
) -> None:
    async with backed_up_cluster() as cluster:
        cluster.stores.sorts_listings, objects = sorts_listings, cluster.stores.objects
        await cluster.create({}, partitions=2)
        for offsets in (range(40), range(40, 80)):
            for number in range(2):
                await cluster.fill(offsets, number=number)
            await cluster.back_up()
        await cluster.until_healthy()
        keys = cluster.objects()
        for key in {"first": keys[:2], "last": keys[-2:], "all": keys}.get(damage, keys[4:6]):
            data, modified_ms = objects.pop(key)
            if damage == "truncated":
                objects[key] = data[:-1], modified_ms
            elif damage.startswith("replaced"):
                objects[key[:-4] + "0000"] = data, modified_ms
        if listed_with_points:
            await cluster.back_up()
            assert await cluster.problems()
        else:
            await cluster.until_problem("lost")
        await assert_restorable(cluster, numbered(range(80)))


async def test_an_uncommitted_upload_is_read_before_it_stands_in_for_a_lost_object() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        for offsets in (range(4), range(4, 6)):
            await cluster.fill(offsets)
            await cluster.back_up()
        chains = ChainStore(cluster.broker.object_storage.runtime.stores)
        (chain,) = cluster.replica().remote.chains
        chunks = [await chains.read_chunk(place) async for place in chains.walk(chain, lambda _: True)]
        substitute = await chains.begin_chain(URL, chain.folder, chunks[:-1], 0, 0)
        for key in cluster.objects():
            data, modified_ms = cluster.stores.objects.pop(key)
            if key.endswith(substitute.root.name):
                cluster.stores.objects[key] = data[:-5] + b"wrong", modified_ms
        await cluster.back_up()
        await assert_restorable(cluster, numbered(range(6)))


@pytest.mark.usefixtures("listed_with_points")
async def test_a_store_that_went_back_is_listed_before_the_backup_is_healthy_again() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.fill(range(10))
        await cluster.back_up()
        await cluster.until_healthy()
        to_ms = wall_ms()
        await cluster.fill(range(10, 80))
        await cluster.back_up()
        cluster.stores.roll_back(to_ms)
        await cluster.fill(range(80, 82))
        await cluster.back_up()
        await assert_restorable(cluster, numbered(range(82)))


@pytest.mark.usefixtures("listed_with_points")
@pytest.mark.parametrize("is_truncated", [False, True])
async def test_objects_that_are_lost_between_two_restore_points_are_noticed(is_truncated: bool) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.fill(range(10))
        await cluster.back_up()
        await cluster.until_healthy()
        to_ms = wall_ms()
        await cluster.fill(range(10, 80))
        await until(lambda: uploaded_offset(cluster.replica()) > 40, LIMIT_S, "some uploads")
        if is_truncated:
            data, modified_ms = cluster.stores.objects[key := cluster.objects()[2]]
            cluster.stores.objects[key] = data[:-1], modified_ms
        else:
            cluster.stores.roll_back(to_ms)
        await cluster.fill(range(80, 82))
        await cluster.back_up()
        await assert_restorable(cluster, numbered(range(82)))


@pytest.mark.usefixtures("listed_with_points")
@pytest.mark.parametrize("end", ["deleted", "accepted", "put back"])
async def test_damage_that_a_restored_copy_finds_is_repaired_in_the_original(end: str) -> None:
    async with backed_up_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        await cluster.create({})
        await cluster.fill(range(40))
        await cluster.back_up()
        objects = dict(cluster.stores.objects)
        cluster.lose_object(1, only_a_bit=True)
        await cluster.restore(topic=TOPIC, new_name="copy")
        await cluster.until_problem("accept-loss")
        await (cluster.accept_losses() if end == "accepted" else cluster.change(q.DeleteTopics(names=("copy",))))
        if end == "put back":
            cluster.stores.objects |= objects
        await cluster.until_healthy()
        assert not (await states(admin))[-1]
        await assert_restorable(cluster, numbered(range(40)))


async def test_a_verification_ends_the_damage_of_a_restore_point_whose_objects_are_back() -> None:
    async with backed_up_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        await cluster.create({})
        await cluster.fill(range(40))
        point, objects = await cluster.back_up(), dict(cluster.stores.objects)
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        cluster.lose_object(1)
        assert await cluster.problems_of(point)
        assert any(await states(admin))
        cluster.stores.objects |= objects
        assert not await cluster.problems_of(point)
        assert not any(await states(admin))


async def test_a_listing_finds_the_lost_records_behind_an_open_transaction(listed_with_points: bool) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await (await RawProducer(cluster, is_v2=True).init(600_000)).send("open")
        await cluster.fill(range(1, 41))
        await cluster.back_up()
        await cluster.until_healthy()
        del cluster.stores.objects[next(key for key in cluster.objects() if TAIL in key)]
        if listed_with_points:
            await cluster.back_up()
        await cluster.until_problem("lost")
        await assert_restorable(cluster, numbered(range(1, 41)))


async def test_a_listing_in_any_order_reads_no_object() -> None:
    async with backed_up_cluster() as cluster:
        cluster.stores.sorts_listings = False
        await cluster.create({}, partitions=2)
        for offset in range(0, 20, 2):
            for number in range(2):
                await cluster.fill(range(offset, offset + 2), number=number)
            await cluster.back_up()
        cluster.stores.requests.clear()
        await cluster.broker.object_storage.runtime.restore_points._listings.list_store(URL, [cluster.broker.image])
        assert cluster.stores.requests == {"list": 4}, "the objects, the notes of losses, and the two folders"


async def test_a_listing_reads_no_object_and_the_manifests_of_a_repaired_chain_only_once() -> None:
    async def reads_of_a_restore_point() -> int:
        cluster.stores.requests.clear()
        await cluster.back_up()
        return cluster.stores.requests["get"]

    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.back_up()
        without_objects = await reads_of_a_restore_point()
        await cluster.fill(range(80))
        await cluster.back_up()
        assert await reads_of_a_restore_point() == without_objects
        cluster.lose_object(-1)
        await cluster.back_up()
        await cluster.until_healthy()
        await cluster.configure({"backup.interval.ms": "1000000"}, None)
        cluster.stores.requests.clear()
        listings = cluster.broker.object_storage.runtime.restore_points._listings
        listing = await listings.list_store(URL, [cluster.broker.image])
        assert not listing.has_losses
        assert cluster.stores.requests == {"list": 2}, "the objects, and the notes of losses"


@pytest.mark.usefixtures("listed_with_points")
async def test_a_backup_is_not_healthy_while_its_store_cannot_be_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "LISTING_AGE_MAX_MS", 70_000)
    async with backed_up_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        await cluster.create({})
        await cluster.fill(range(10))
        await cluster.back_up()
        await cluster.until_healthy()
        listed_ms = (await admin.backup_status()).listed_ms
        assert 0 <= wall_ms() - listed_ms < 15_000
        cluster.stores.is_down = True
        await cluster.until_problem("has not been listed in the last hour")
        cluster.stores.is_down = False
        await until(lambda: cluster.broker.image.last_restore_point.listed_ms > listed_ms, LIMIT_S, "a listing")
        assert "listed" not in "".join(await cluster.problems())


@pytest.mark.parametrize("end", ["repaired", "accepted", "deleted"])
@pytest.mark.parametrize("only_a_bit", [False, True])
async def test_exactly_the_restore_points_that_need_a_lost_object_are_damaged(end: str, only_a_bit: bool) -> None:
    async with backed_up_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        await cluster.create({} if end == "repaired" else TIERED)
        await cluster.create({}, "other")
        for offset in range(0, 60, 4):
            await cluster.fill(range(offset, offset + 4))
            point = await cluster.back_up()
        if end != "repaired":
            await cluster.until_remote(60)
        index = next(i for i, key in enumerate(cluster.objects()) if (ObjectName.parse(key) or (0,))[0] == 20)
        lost, before = cluster.lose_object(index, only_a_bit=only_a_bit), len(await states(admin))
        assert await cluster.problems_of(point)
        if end == "accepted":
            await cluster.accept_losses()
        elif end == "deleted":
            await cluster.until_problem("accept-loss")
            assert (await admin.create_restore_point()).damaged
            before += 1
            await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        await cluster.until_healthy()
        assert not (await admin.create_restore_point()).damaged
        expected = await states(admin)
        first = expected.index(True)
        assert expected == [False] * first + [True] * (before - first) + [False] * (len(expected) - before)
        assert before - first == 10 + (end == "deleted")
        assert [last.damaged for last in (await admin.restore_points(topic=TOPIC)).restore_points] == [end == "deleted"]
        await cluster.stop()
        async with (
            backed_up_cluster(seed=2, stores=cluster.stores, url="") as other,
            Admin(connect_clients(other)) as new,
        ):
            assert await states(new, URL) == expected
            for topic in ("", TOPIC, "other"):
                reply = await new.restore(URL, at_ms=point.time_ms, topic=topic, validate_only=True)
                is_named = f"lost the offsets {lost.start} to {lost.stop - 1} of t-0" in "".join(reply.notes)
                assert is_named == reply.restore_point.damaged == (topic != "other")


async def test_a_restore_point_is_intact_again_when_its_objects_are_back() -> None:
    async with backed_up_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        await cluster.create(TIERED)
        await cluster.fill(range(40))
        await cluster.until_remote(40)
        await cluster.back_up()
        objects = dict(cluster.stores.objects)
        cluster.lose_object(1)
        assert (await admin.create_restore_point()).damaged
        await cluster.until_problem("accept-loss")
        cluster.stores.objects |= objects
        await cluster.until_healthy()
        assert not any(await states(admin))


async def test_no_restore_point_expires_while_the_newest_is_damaged() -> None:
    async with backed_up_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        await cluster.create(TIERED)
        await cluster.fill(range(20))
        intact = await cluster.back_up()
        await cluster.fill(range(20, 40))
        await cluster.until_remote(40)
        cluster.lose_object(-1)
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await cluster.back_up()
        assert intact.key in [point.key for point in (await admin.restore_points()).restore_points]
        await cluster.accept_losses()
        await cluster.back_up()
        assert await states(admin) == [False]


async def test_the_note_of_a_loss_is_deleted_with_the_last_restore_point_that_needs_it() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.fill(range(40))
        await cluster.back_up()
        cluster.lose_object(1)
        await cluster.back_up()
        await cluster.until_healthy()
        await collect_garbage(cluster, after_a_day=True)
        assert any("/lost/" in key for key in cluster.stores.objects)
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await collect_garbage(cluster, after_a_day=True)
        assert not any("/lost/" in key for key in cluster.stores.objects)


@pytest.mark.parametrize("role", ["controller", "broker"])
@pytest.mark.parametrize("leads", [False, True])
async def test_restore_points_continue_while_one_node_cannot_use_the_store(role: str, leads: bool) -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.back_up()
        is_controller = role == "controller"
        victim = next(broker.node_id for broker in cluster.brokers() if broker.controller.active == is_controller)
        others = tuple(node_id for node_id in cluster.ids if node_id != victim)
        topics = q.NewTopic(name=TOPIC, assignments=(others,)), q.NewTopic(name="own", assignments=((victim, *others),))
        await cluster.change(q.CreateTopics(topics=topics))
        await cluster.write("uploaded", topic="own")
        await cluster.back_up()
        cluster.stores.refused_nodes.add(victim)
        await cluster.fill(range(10))
        if leads:
            await cluster.write("not uploaded", topic="own")
        point = await cluster.back_up()
        assert point.incomplete_partitions == leads
        assert any(text.startswith(f"node {victim} cannot use the store") for text in await cluster.problems())
        stored = dict(cluster.stores.objects)
        cluster.stores.refused_nodes.clear()
        await cluster.until_healthy()
        await cluster.stop()
        for key in cluster.stores.objects.keys() - stored.keys():
            del cluster.stores.objects[key]
        async with backed_up_cluster(seed=2, stores=cluster.stores) as successor:
            await successor.restore(partial=True)
            await until(lambda: successor.broker.image.topic("own") is not None, LIMIT_S, "the restore")
            assert (await successor.read(), await successor.read("own")) == (numbered(range(10)), {0: "uploaded"})


async def restart_with_store(cluster: BackedUpCluster, node_id: int, stores: SimObjectStores) -> None:
    """Give a node other stores behind the same URLs, as another endpoint does."""
    await cluster.kill(node_id)
    own, cluster.stores = cluster.stores, stores
    await cluster.start(node_id)
    cluster.stores = own
    await cluster.offset_of(OffsetQuery.LATEST)


async def test_a_node_that_sees_another_store_commits_no_upload_and_confirms_no_loss() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.back_up()
        node_id = next(broker.node_id for broker in cluster.brokers() if not broker.controller.active)
        await cluster.change(
            q.CreateTopics(topics=(q.NewTopic(name=TOPIC, assignments=((node_id,),), configs=TIERED),))
        )
        await cluster.fill(range(40))
        await until(lambda: cluster.replica().log.local_start_offset >= 40, LIMIT_S, "tiering")
        await restart_with_store(cluster, node_id, SimObjectStores(random.Random(1)))
        await cluster.fill(range(40, 80))
        with pytest.raises(ObjectStoreError):
            await cluster.fetch_once(0)
        await cluster.until_problem("this one cannot or sees another store")
        assert (await cluster.back_up()).incomplete_partitions == 1
        assert uploaded_offset(cluster.replica()) == 40
        assert not any(loss.needs_operator for loss in (await cluster.broker.object_storage.status()).losses)
        await restart_with_store(cluster, node_id, cluster.stores)
        await assert_restorable(cluster, numbered(range(80)))


async def test_an_upload_that_misses_its_predecessor_has_a_large_store_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a listing finds the loss of the idle partition."""
    monkeypatch.setattr(restore_points, "LISTED_WITH_POINT_MAX", 0)
    async with backed_up_cluster() as cluster:
        await cluster.create({}, partitions=2)
        for number in range(2):
            await cluster.fill(range(40), number=number)
        await cluster.back_up()
        await cluster.restart_all()
        await cluster.back_up()
        await cluster.until_healthy()
        for key in cluster.objects():
            del cluster.stores.objects[key]
        await cluster.fill(range(40, 80))
        await cluster.back_up()
        await cluster.until_healthy()
        async with restored(cluster) as successor:
            await successor.until_independent()
            assert [await successor.read(number=number) for number in (0, 1)] == [
                numbered(range(80)),
                numbered(range(40)),
            ]
