"""Which restore points are written, kept and chosen."""

import asyncio
from typing import Any

import pytest

from ottla.client.admin import Admin
from ottla.cluster.object_storage.keys import TAIL, RestorePoint
from ottla.errors import OttlaError
from ottla.kraft.metadata import acls
from ottla.kraft.metadata import requests as q
from ottla.kraft.metadata.errors import InvalidConfigError, InvalidRequestError
from ottla.kraft.metadata.records import CLUSTER
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import COMPACTED, LIMIT_S, TIERED, URL, backed_up_cluster, restored
from tests.simulation.topic_cluster import EXPIRE_AFTER_A_WEEK, numbered
from tests.simulation.transactions.clients import RawProducer

pytestmark = pytest.mark.virtual_time

DAY_MS = 86_400_000


async def test_a_clock_that_was_ahead_neither_deletes_nor_hides_restore_points() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({"retention.ms": "-1"})
        await cluster.fill(range(10))
        points = [await cluster.back_up()]
        for skew_ms in (365 * DAY_MS, 0):
            cluster.node(1).clock_off_ms = skew_ms
            await cluster.restart_all()
            await asyncio.sleep(8)
            await cluster.write("later")
            points.append(await cluster.back_up())
        assert points[1].time_ms > points[2].time_ms
        stored = await cluster.broker.object_storage.runtime.catalog.restore_points(URL)
        assert [point for point in stored if point in points] == points
        async with restored(cluster) as successor:
            assert len(await successor.read()) == 12


@pytest.mark.parametrize("history", ["one old record", "set while running"])
async def test_a_clock_that_was_behind_expires_no_remote_record(history: str) -> None:
    def set_clocks(off_ms: int) -> None:
        for node in cluster.nodes:
            node.clock_off_ms = off_ms

    async with backed_up_cluster(1 if history == "one old record" else 3) as cluster:
        await cluster.configure(EXPIRE_AFTER_A_WEEK, topic=None)
        await cluster.create(TIERED)
        if history == "one old record":
            await cluster.fill(range(20))
            await cluster.until_remote(20)
            await cluster.configure({"local.retention.bytes": "1000000"})
        set_clocks(-30 * DAY_MS)
        await cluster.restart_all()
        if history == "one old record":
            await cluster.write(20)
            await cluster.replica().log.maintenance.checkpoint()
            await cluster.kill(1)
            set_clocks(0)
            await cluster.start(1)
        else:
            await cluster.fill(range(20))
            await cluster.until_remote(20)
            set_clocks(0)
        await asyncio.sleep(10)
        await cluster.restart_all()
        await asyncio.sleep(10)
        assert (await cluster.read()).items() >= numbered(range(20)).items()
        await cluster.configure({"retention.ms": "5000"})
        await until(lambda: cluster.replica().start_offset >= 20, LIMIT_S, "retention")


@pytest.mark.parametrize("partial", [False, True])
async def test_an_offline_partition_makes_restore_points_partial(partial: bool) -> None:
    async with backed_up_cluster(3) as source:
        await source.change(q.CreateTopics(topics=(q.NewTopic(name=TOPIC, assignments=((3,),)),)))
        await source.create({}, "other")
        await source.fill(range(10))
        await source.commit_offset(4)
        complete = await source.back_up()
        await source.fill(range(10, 12))
        await source.commit_offset(12)
        await source.kill(3)
        await source.write("later", topic="other")
        await source.configure({"backup.interval.ms": "20000", "backup.retention.ms": "0"}, None)
        assert (await source.back_up()).incomplete_partitions == 1
        await asyncio.sleep(70)
        assert "partial; missing or older in it: t-0" in "".join(await source.problems())
        assert source.broker.object_storage.restore_point_age().is_overdue
        assert (await source.broker.object_storage.runtime.catalog.restore_points(URL))[-2] == complete
        assert "partial" not in "".join((await source.restore(topic="other", new_name="copy")).notes)
        await source.stop()
        async with backed_up_cluster(seed=2, stores=source.stores) as cluster:
            with pytest.raises(InvalidRequestError, match=r"t-0\. Add --partial for it, or --complete for the one of"):
                await cluster.restore()
            assert ("parts of transactions" in "".join((await cluster.restore(partial=partial)).notes)) == partial
            assert await cluster.read() == numbered(range(10))
            assert (len(await cluster.read("other")), await cluster.offset()) == ((1, 10) if partial else (0, 4))


async def test_a_stuck_transaction_makes_restore_points_partial_until_it_ends() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.create({"min.insync.replicas": "3"})
        producer = await RawProducer(cluster, is_v2=True).init()
        await producer.send("v")
        await cluster.kill(follower := cluster.replica().leader().replicas[1])
        await producer.end(commit=True)
        assert (await cluster.back_up()).incomplete_partitions == 1
        await cluster.until_problem("older in it: t-0")
        await cluster.start(follower)
        await cluster.until_stable()
        assert not (await cluster.back_up()).incomplete_partitions
        assert not await cluster.problems()


async def test_records_behind_an_open_transaction_are_uploaded_once() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        long, short = [await RawProducer(cluster, is_v2=True, name=name).init() for name in ("long", "short")]
        await long.send("open")
        await cluster.fill(range(1, 41))
        await short.send("committed later")
        await cluster.back_up()
        before = cluster.objects()
        await cluster.back_up()
        assert cluster.objects() == before
        await short.end(commit=True)
        await cluster.back_up()
        (new,) = set(cluster.objects()) - set(before)
        assert TAIL in new
        assert "/41-43-" in new
        async with restored(cluster) as successor:
            assert await successor.read() == numbered(range(1, 41)) | {41: "committed later"}


@pytest.mark.parametrize("where", ["restored", "tiered"])
async def test_an_erased_value_does_not_return(where: str) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create(COMPACTED)
        for value in ("secret", None):
            await cluster.write(value, key="ann")
        await cluster.fill(range(2, 20))
        earlier = await cluster.back_up()
        await until(lambda: cluster.replica().log.compacted_offset > 2, LIMIT_S, "compaction")
        assert "secret" not in (await cluster.read()).values()
        if where == "tiered":
            await cluster.configure(TIERED | {"cleanup.policy": "delete"})
            await cluster.until_remote(20)
        else:
            await cluster.back_up()
            await cluster.restore(topic=TOPIC, new_name="later")
        assert "secret" not in (await cluster.read(TOPIC if where == "tiered" else "later")).values()
        assert not await cluster.problems_of(earlier)


async def test_the_operator_chooses_between_the_topics_that_had_a_name() -> None:
    async with backed_up_cluster() as cluster, Admin(connect_clients(cluster)) as admin:
        for count in (20, 4, 2):
            await cluster.create({})
            await cluster.fill(range(count))
            for _ in range(count // 2):
                await cluster.back_up()
            await cluster.change(q.DeleteTopics(names=(TOPIC,)))
            await cluster.create({}, f"other{count}")
            await cluster.back_up()
        points = (await admin.restore_points(topic=TOPIC)).restore_points
        assert [point.size_bytes for point in points] == sorted((point.size_bytes for point in points), reverse=True)
        with pytest.raises(InvalidRequestError, match="--topic-id: " + ".*".join(point.topic_id for point in points)):
            await cluster.restore(topic=TOPIC)
        await admin.restore(topic=TOPIC, topic_id=points[0].topic_id)
        await admin.restore(topic=TOPIC, new_name="second", at_ms=points[1].time_ms)
        assert (len(points), await cluster.read(), await cluster.read("second")) == (
            3,
            numbered(range(20)),
            numbered(range(4)),
        )


@pytest.mark.parametrize("defaults", ["ottla", "kafka"])
async def test_a_restore_says_if_it_brings_kafkas_defaults(defaults: str) -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        change = q.ConfigChange(resource=CLUSTER, set={"cluster.defaults": defaults})
        await source.change(q.AlterConfigs(changes=(change,)))
        await source.back_up()
        async with backed_up_cluster(seed=2, stores=source.stores) as cluster:
            notes = (await cluster.restore(validate_only=True)).notes
            assert ("Kafka's defaults" in "".join(notes)) == (defaults == "kafka")


async def test_a_restore_warns_if_records_lose_their_protection() -> None:
    async with backed_up_cluster(authorizer_class_name="StandardAuthorizer", super_users="User:ANONYMOUS") as source:
        await source.create({})
        pattern = acls.ResourcePattern(acls.ResourceKind.TOPIC, acls.PatternType.PREFIXED, TOPIC)
        entry = acls.AclEntry("User:eve", "*", acls.Operation.READ, acls.Permission.DENY)
        await source.change(q.CreateAcls(acls=(acls.Acl(pattern, entry),)))
        await source.back_up()
        for name, warns in (("copy", True), (f"{TOPIC}-copy", False)):
            notes = (await source.restore(topic=TOPIC, new_name=name, validate_only=True)).notes
            assert ("DENY User:eve" in "".join(notes), "authorizer" in "".join(notes)) == (warns, False)
        async with backed_up_cluster(seed=2, stores=source.stores) as cluster:
            for topic in ("", TOPIC):
                with pytest.raises(OttlaError, match=r"has no authorizer.*--allow-insecure"):
                    await cluster.restore(topic=topic)
            assert cluster.broker.image.topic(TOPIC) is None
            assert "has no authorizer" in "".join((await cluster.restore(allow_insecure=True)).notes)


async def test_a_store_inside_a_data_directory_is_refused() -> None:
    async with backed_up_cluster(url="", log_dir="/data/node1") as cluster:
        with pytest.raises(InvalidConfigError, match="inside the data directory"):
            await cluster.configure({"remote.storage.url": "file:///data/node1/backup"}, None)
        await cluster.configure({"remote.storage.url": "file:///data/node1-backup"}, None)


@pytest.mark.parametrize("is_newest", [False, True])
async def test_a_restore_of_a_topic_does_not_pass_over_a_damaged_restore_point(is_newest: bool) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.write("v")
        points = [await cluster.back_up(), await cluster.back_up()]
        damaged = points[is_newest]
        cluster.stores.objects[f"{URL}/{damaged.key}"] = b"damaged", 0
        with pytest.raises(InvalidRequestError, match=f"{damaged.key} is truncated or damaged.*--at"):
            await cluster.restore(topic=TOPIC, new_name="copy")
        assert bool(await cluster.problems()) == is_newest
        await cluster.restore(topic=TOPIC, new_name="copy", at_ms=points[not is_newest].time_ms)
        assert await cluster.read("copy") == {0: "v"}


@pytest.mark.parametrize("found_by", ["list", "create"])
async def test_the_status_fails_once_a_node_has_missed_the_backup(found_by: str) -> None:
    async with backed_up_cluster() as cluster:
        await cluster.back_up()
        objects = dict(cluster.stores.objects)
        cluster.stores.objects.clear()
        if found_by == "list":
            assert not await cluster.broker.object_storage.runtime.catalog.restore_points(URL)
        else:
            with pytest.raises(OttlaError, match="the backup is gone"):
                await cluster.broker.object_storage.create_restore_point(1)
        assert await cluster.problems()
        cluster.stores.objects |= objects
        await cluster.back_up()
        await cluster.until_healthy()


async def test_a_topic_that_is_restored_within_its_store_is_read_back() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.create({}, "other")
        await cluster.write("v")
        point = await cluster.back_up()
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        cluster.lose_object(0)
        await cluster.restore(topic=TOPIC, keep_in_store=True)
        await cluster.until_problem("offsets 0 to 0 of t-0")
        for topic, warning in ((TOPIC, "lost the offsets 0 to 0 of t-0"), ("other", "lost objects")):
            reply = await cluster.restore(topic=topic, new_name="copy", at_ms=point.time_ms, validate_only=True)
            assert warning in "".join(reply.notes)


async def test_a_restore_point_that_the_quorum_refuses_is_not_reported_as_written(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.create({})
        await cluster.fill(range(10))
        await cluster.back_up()
        (controller,) = (broker for broker in cluster.brokers() if broker.controller.active)
        catalog = controller.object_storage.runtime.catalog
        save = catalog.save

        async def save_then_transfer(*arguments: Any) -> RestorePoint:
            monkeypatch.undo()
            point = await save(*arguments)
            controller.driver.transfer_leadership()
            return point

        monkeypatch.setattr(catalog, "save", save_then_transfer)
        point = await cluster.back_up()
        assert max(broker.image.last_restore_point.sequence for broker in cluster.brokers()) >= point.sequence
