"""Restores, and the deletion of objects."""

import asyncio

import pytest

from ottla.client import cluster_check
from ottla.cluster.counters import TrafficCounters
from ottla.cluster.groups import coordinators
from ottla.cluster.listeners.kafka.apis.configs import KafkaConfigs
from ottla.cluster.object_storage.leaders import uploads
from ottla.cluster.security.authentication.passwords import password_changes
from ottla.errors import OttlaError
from ottla.kraft.metadata import acls, restore
from ottla.kraft.metadata import requests as q
from ottla.kraft.metadata.config_definitions import THROTTLED_REPLICAS_KEYS, TOPIC_KEYS
from ottla.kraft.metadata.effective_config import config_layers, topic_config
from ottla.kraft.metadata.errors import InvalidRequestError, ResourceNotFoundError, TopicExistsError
from ottla.kraft.metadata.records import CLUSTER, QuotaPart
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.kraft.metadata_cache import MetadataCache
from ottla.object_store.store import DamagedObjectError
from ottla.records.batch import assign
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.lost_metadata.operator import LostMetadata
from tests.simulation.object_storage.backed_up import (
    COMPACTED,
    LIMIT_S,
    SMALL_SEGMENTS,
    TIERED,
    URL,
    backed_up_cluster,
    collect_garbage,
    restored,
)
from tests.simulation.topic_cluster import numbered

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize(("url", "keep_in_store"), [(URL, False), (URL, True), ("az://other", False), ("", False)])
async def test_a_restore_has_everything_and_leaves_the_source_alone(url: str, keep_in_store: bool) -> None:
    """redpanda#10297, redpanda#13727."""
    async with backed_up_cluster(3) as source:
        every_key = {key: TOPIC_KEYS[key].default_text for key in sorted(TOPIC_KEYS.keys() - THROTTLED_REPLICAS_KEYS)}
        await source.create(every_key | SMALL_SEGMENTS)
        await source.configure({"retention.ms": "123456789"})
        await source.create({}, "emptied")
        for topic, start in ((TOPIC, 5), ("emptied", 40)):
            await source.fill(range(40), topic)
            await source.delete_before(start, topic)
        await source.commit_offset(17)
        pattern = acls.ResourcePattern(acls.ResourceKind.TOPIC, acls.PatternType.LITERAL, TOPIC)
        entry = acls.AclEntry("User:ann", "*", acls.Operation.READ, acls.Permission.ALLOW)
        await source.change(q.CreateAcls(acls=(acls.Acl(pattern, entry),)))
        await source.change(q.AlterUserScramCredentials(changes=password_changes("ann", "a long password")))
        quota = q.QuotaAlteration(entity=(QuotaPart("user", "ann"),), ops=(("producer_byte_rate", 1e6),))
        await source.change(q.AlterClientQuotas(alterations=(quota,)))
        await source.back_up()
        await source.write("lost")
        old, objects = source.broker.image, dict(source.stores.objects)
        async with restored(source, url, keep_in_store=keep_in_store) as cluster:
            new = cluster.broker.image
            assert all((old.acls, old.scram_credentials, old.quotas))
            assert (new.acls, new.scram_credentials, new.quotas) == (old.acls, old.scram_credentials, old.quotas)
            assert topic_config(config_layers(new, topic=TOPIC)) == topic_config(config_layers(old, topic=TOPIC))
            assert await cluster.offset() == 17
            for topic in (TOPIC, "emptied"):
                await cluster.fill(range(40, 50), topic)
            # A consumer validates its committed offset with the leader epoch of the source (KIP-320).
            assert cluster.replica().log.end_offset_for_epoch(0) == (0, 40)
            await cluster.until_independent()
            assert {
                key: source.stores.objects.pop(key) for key in list(source.stores.objects) if old.cluster_id in key
            } == objects
            assert await cluster.read() == numbered(range(5, 50))


async def test_a_topic_that_stays_in_the_store_serves_before_anything_is_downloaded() -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.fill(range(20))
        point = await source.back_up()
        async with restored(source, keep_in_store=True) as cluster:
            cluster.stores.is_down = True
            await cluster.fill(range(20, 22))
            status = await cluster.broker.object_storage.status()
            assert (status.sources, status.source_bytes) == ([URL], point.size_bytes)


async def test_compaction_revives_no_key_and_shrinks_the_backup() -> None:
    async with backed_up_cluster() as source:
        await source.create(COMPACTED)
        await source.write("deleted", key="a")
        await source.back_up()
        source.stores.is_down = True
        await source.write(None, key="a")
        for first in range(2, 42, 10):
            await source.fill(range(first, first + 10))
            await asyncio.sleep(1)
        assert len(await source.records()) == 42, "compaction must wait for the uploads"
        source.stores.is_down = False
        await source.back_up()
        await source.restore(topic=TOPIC, new_name="copy")
        assert {record.key: record.value for record in await source.records("copy")}.get(b"a") is None
        await source.fill(range(42, 400))
        await source.back_up()
        await until(lambda: source.replica().log.size_bytes < 1000, LIMIT_S, "compaction")
        assert (await source.back_up()).size_bytes < 2000
        async with restored(source) as cluster:
            assert {record.key: record.value for record in await cluster.records()} == {b"k": b"399"}


@pytest.mark.parametrize("configs", [TIERED, COMPACTED], ids=["tiered", "compacted"])
async def test_a_deleted_topic_returns_and_accepts_its_old_producer(configs: dict[str, str]) -> None:
    """redpanda#31659."""
    builder = BatchBuilder()
    builder.append(1, b"k", b"v")
    batch = builder.build(producer_id=1, producer_epoch=0, base_sequence=0)
    async with backed_up_cluster() as cluster:
        await cluster.create(configs)
        await cluster.create({}, "other")
        await cluster.append(batch)
        await cluster.back_up()
        with pytest.raises(TopicExistsError, match="--as"):
            await cluster.restore("", topic=TOPIC)
        await cluster.change(q.DeleteTopics(names=(TOPIC,)))
        await cluster.back_up()
        await cluster.restore("", topic=TOPIC)
        assert await cluster.read() == {0: "v"}
        assert await cluster.append(batch) == 1


async def test_offsets_beyond_32_bits_are_restored() -> None:
    """automq#3339."""
    async with backed_up_cluster() as source:
        await source.create(COMPACTED)
        await source.write("low", key="a")
        builder = BatchBuilder()
        builder.append(1, b"b", b"high")
        batch = bytearray(builder.build())
        for offset in range(1 << 30, 5 << 30, 1 << 30):
            assign(batch, 0, offset, 0)
            source.replica().append_restored(batch, source.wall_ms())
        last = await source.write("last")
        await source.back_up()
        async with restored(source) as cluster:
            assert (await cluster.read()).items() >= {0: "low", 1 << 32: "high", last: "last"}.items()


async def test_an_interrupted_restore_continues_from_a_copied_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore, "RECORDS_PER_ENTRY", 1)
    topics = [TOPIC, *map(str, range(20))]
    async with backed_up_cluster() as source:
        for topic in topics:
            await source.create({}, topic)
            await source.write(topic, topic=topic)
        await source.commit_offset(1)
        await source.back_up()
    async with backed_up_cluster(seed=2) as cluster:
        cluster.stores.objects |= {key.replace(URL, "file:///usb"): data for key, data in source.stores.objects.items()}
        assert await cluster.offset() == -1
        await cluster.restore("file:///usb", validate_only=True)
        assert not cluster.broker.image.topic(TOPIC)
        attempt = asyncio.ensure_future(cluster.restore("file:///usb"))
        await until(lambda: cluster.broker.image.topic(TOPIC), LIMIT_S, "the first topic")
        attempt.cancel()
        await cluster.cut_power(1)
        await cluster.start(1)
        assert not cluster.broker.image.restore.is_complete
        for _ in range(2):
            await cluster.restore("file:///usb")
        assert [await cluster.read(topic) for topic in topics] == [{0: topic} for topic in topics]
        assert await cluster.offset() == 1


async def test_a_restore_explains_what_it_refuses() -> None:
    async with (
        backed_up_cluster() as first,
        backed_up_cluster(seed=2, stores=first.stores) as second,
        backed_up_cluster(seed=3, stores=first.stores) as cluster,
    ):
        for source in (first, second):
            await source.create({})
            await source.write(source.seed)
            point = await source.back_up()
        with pytest.raises(InvalidRequestError, match="not empty"):
            await first.restore()
        with pytest.raises(InvalidRequestError, match=f"--cluster-id: .*{point.cluster_id}"):
            await cluster.restore()
        with pytest.raises(ResourceNotFoundError, match="check the URL"):
            await cluster.restore("s3://typo")
        with pytest.raises(ResourceNotFoundError, match="give a later time"):
            await cluster.restore(cluster_id=point.cluster_id, at_ms=0)
        with pytest.raises(ResourceNotFoundError, match="has the topic 'typo'"):
            await second.restore("", topic="typo")
        await second.write("later")
        await second.back_up()
        await cluster.restore(cluster_id=point.cluster_id, at_ms=point.time_ms)
        assert await cluster.read() == {0: "2"}


async def test_a_cluster_is_still_empty_after_its_check() -> None:
    async with backed_up_cluster() as source, backed_up_cluster(seed=2, stores=source.stores) as cluster:
        for checked in (source, cluster):
            await checked.create({}, cluster_check.TOPIC)
        await source.create({})
        await source.write("kept")
        await source.back_up()
        await cluster.restore()
        assert await cluster.read() == {0: "kept"}


async def test_only_old_objects_that_nothing_names_are_deleted() -> None:
    async with backed_up_cluster() as cluster, backed_up_cluster(seed=2, stores=cluster.stores) as neighbour:
        for owner, topic in ((cluster, "deleted"), (cluster, TOPIC), (neighbour, TOPIC)):
            await owner.create(TIERED, topic)
            await owner.fill(range(60), topic)
        point, neighbours_point = await cluster.back_up(), await neighbour.back_up()
        await cluster.change(q.DeleteTopics(names=("deleted",)))
        await cluster.delete_before(31)
        assert not await collect_garbage(cluster, after_a_day=True)
        cluster.stores.objects[f"{URL}/{point.key}"] = b"damaged", 0
        with pytest.raises(DamagedObjectError, match=point.key):
            await collect_garbage(cluster, after_a_day=False)
        del cluster.stores.objects[f"{URL}/{point.key}"]
        await cluster.configure({"backup.retention.ms": "0"}, None)
        assert await collect_garbage(cluster, after_a_day=False)
        assert not await cluster.problems_of(await cluster.back_up())
        await cluster.fill(range(60, 62))
        await cluster.back_up()
        await cluster.delete_before(62)
        await collect_garbage(cluster, after_a_day=False)
        assert ["/60-62-" in key for key in cluster.objects()] == [True]
        assert not await neighbour.problems_of(neighbours_point)


async def test_objects_whose_commits_are_lost_with_the_quorum_are_found() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create(TIERED)
        await cluster.fill(range(20))
        await cluster.until_remote(20)
        disk = cluster.node(1).disk
        metadata = {path: data for path, data in disk.files().items() if path.startswith("__cluster_metadata")}
        await cluster.fill(range(20, 80))
        await cluster.until_remote(80)
        await cluster.kill(1)
        for path, data in metadata.items():
            disk.overwrite(path, data)
        await LostMetadata(cluster).recover(1)
        assert await cluster.read() == numbered(range(80))


async def test_a_folder_without_its_mount_gets_no_objects() -> None:
    async with backed_up_cluster(url="file:///backup") as cluster:
        await cluster.create(TIERED)
        # The second restore point finds the folder mounted, which must not count for later uploads.
        for _ in range(2):
            await cluster.back_up()
        cluster.stores.objects.clear()
        await cluster.fill(range(20))
        with pytest.raises(OttlaError, match="the backup is gone"):
            await cluster.broker.object_storage.create_restore_point(5)
        assert not cluster.stores.objects
        await cluster.configure({"remote.storage.url": URL}, None)
        await cluster.until_remote(20)


async def test_the_controller_ignores_outdated_changes_and_keeps_the_others_in_snapshots() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.create({})
        await cluster.fill(range(20))
        await cluster.back_up()
        await cluster.delete_before(4)
        identity, log = cluster.replica().identity, cluster.replica().remote
        stale_leader = q.RemoteLogChange(*identity, -1, 9, RemoteLog(version=log.version + 1))
        repeated = q.RemoteLogChange(*identity, 0, 0, RemoteLog(version=log.version))
        await cluster.change(q.AlterRemoteLogs(changes=(stale_leader, repeated)))
        assert cluster.replica().remote == log
        image, loaded = cluster.broker.image, MetadataCache()
        loaded.restore(cluster.broker.metadata.snapshot(), image.offset, image.term)
        assert loaded.image == image


async def test_a_new_store_needs_the_right_to_alter_the_cluster() -> None:
    async with backed_up_cluster(authorizer_class_name="StandardAuthorizer") as cluster:
        pattern = acls.ResourcePattern(acls.ResourceKind.CLUSTER, acls.PatternType.LITERAL, acls.CLUSTER_NAME)
        acl = acls.Acl(
            pattern, acls.AclEntry(acls.EVERY_USER, "*", acls.Operation.ALTER_CONFIGS, acls.Permission.ALLOW)
        )
        await cluster.change(q.CreateAcls(acls=(acl,)))
        for key, value in (("remote.storage.url", "s3://x"), ("remote.storage.url", ""), ("backup.retention.ms", "0")):
            with pytest.raises(OttlaError, match="ALTER"):
                await cluster.configure({key: value}, None)
        assert not cluster.stores.requests


async def test_a_backup_of_many_small_segments_is_not_replaced_again_and_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "OBJECT_CHUNKS_MAX", 2)
    async with backed_up_cluster() as cluster:
        await cluster.create(COMPACTED | {"segment.bytes": "100", "min.compaction.lag.ms": "1000000"})
        await cluster.fill(range(100))
        await cluster.back_up()
        version = cluster.replica().remote.version
        await asyncio.sleep(10)
        assert cluster.replica().remote.version <= version + 1


async def test_an_erased_value_leaves_the_backup_of_a_quiet_partition() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await cluster.create(COMPACTED | {"segment.ms": "1000"})
        for value in ("personal data", None):
            await cluster.write(value)
        await cluster.back_up()
        await asyncio.sleep(15)
        await collect_garbage(cluster, after_a_day=True)
        assert not any(b"personal data" in data for data, _ in cluster.stores.objects.values())


async def test_a_restored_copy_keeps_only_its_own_part_of_the_objects() -> None:
    async with backed_up_cluster() as cluster:
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await cluster.create({})
        await cluster.fill(range(2))
        await cluster.back_up()
        reply = await cluster.restore(topic=TOPIC, new_name="copy", keep_in_store=True)
        assert "a copy of the present" in "".join(reply.notes)
        await cluster.fill(range(2, 80))
        await cluster.back_up()
        await cluster.delete_before(79)
        await collect_garbage(cluster, after_a_day=True)
        assert len(cluster.objects()) == 2
        assert (await cluster.read("copy"), await cluster.read()) == (numbered(range(2)), {79: "79"})


async def test_an_old_backup_keeps_its_records_its_offsets_and_its_nodes_defaults(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(coordinators, "EXPIRY_CHECK_S", 1)
    async with backed_up_cluster() as source:
        source.static["message.max.bytes"] = "9000000"
        await source.create({})
        await source.write("v")
        await source.commit_offset(1)
        await source.back_up()
        await source.stop()
        await asyncio.sleep(8 * 24 * 3600)
        async with restored(source) as cluster:
            await asyncio.sleep(10)
            assert (await cluster.read(), await cluster.offset()) == ({0: "v"}, 1)
            assert cluster.replica().log.config.max_message_bytes == 9_000_000


async def test_a_restored_topic_that_becomes_compacted_keeps_its_tombstones() -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.write("deleted", key="a")
        await source.back_up()
        async with restored(source, keep_in_store=True) as cluster:
            await cluster.configure(COMPACTED)
            await cluster.write(None, key="a")
            for first in range(2, 82, 20):
                await cluster.fill(range(first, first + 20))
                await cluster.back_up()
                await asyncio.sleep(1)
            records = await cluster.records()
            assert len(records) < 40
            assert {record.key: record.value for record in records} == {b"a": None, b"k": b"81"}


async def test_a_client_that_replaces_all_broker_settings_leaves_the_backup_on_and_expiry_off() -> None:
    async with backed_up_cluster() as cluster:
        change = KafkaConfigs(cluster.broker.admin, 1, {}, TrafficCounters())._replacing_change((), CLUSTER)
        assert cluster.broker.image.cluster_config.keys() - set(change.unset) == {
            "remote.storage.url",
            "cluster.defaults",
        }


async def test_a_coordinator_that_has_lost_its_disk_needs_no_store_and_reuses_no_offset() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.configure(
            {"offsets.topic.replication.factor": "1", "unclean.leader.election.enable": "true"}, None
        )
        await cluster.create({})
        for offset in range(5):
            await cluster.commit_offset(offset)
        await cluster.back_up()
        cluster.stores.is_down, node = True, cluster.node(cluster.leader(OFFSETS_TOPIC).node_id)
        await node.lose_folder()
        await cluster.start(node.node_id)
        assert not await cluster.commit_offset(9)
        assert cluster.replica(OFFSETS_TOPIC).high_watermark == 6
        cluster.stores.is_down = False
        await cluster.back_up()
        async with restored(cluster) as successor:
            assert await successor.offset() == 9
