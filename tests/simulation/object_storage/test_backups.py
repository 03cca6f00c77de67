"""Restore points, restores and the deletion of objects."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from itertools import count
from typing import Any
from unittest.mock import patch

import pytest

from ottla.client import cluster_check
from ottla.cluster.object_storage.backups import garbage_collection
from ottla.cluster.object_storage.backups.consistent_cut import STEPS, ConsistentCut
from ottla.cluster.object_storage.backups.garbage_collection import GarbageCollection
from ottla.cluster.object_storage.leaders import scheduler, uploads
from ottla.cluster.object_storage.leaders.cuts import HOLD_S
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.security.authentication.passwords import password_changes
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.services.transaction_markers import MarkerWriter
from ottla.errors import OttlaError
from ottla.kraft.metadata import acls, restore
from ottla.kraft.metadata import requests as q
from ottla.kraft.metadata.config_definitions import THROTTLED_REPLICAS_KEYS, TOPIC_KEYS
from ottla.kraft.metadata.effective_config import config_layers, topic_config
from ottla.kraft.metadata.errors import InvalidRequestError, ResourceNotFoundError, TopicExistsError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import QuotaPart
from ottla.kraft.metadata.remote_log import RemoteLog
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC
from ottla.kraft.metadata_cache import MetadataCache
from ottla.lab.sim_cluster import until
from ottla.object_store.store import DamagedObjectError
from ottla.records.batch import assign
from ottla.records.record import BatchBuilder
from tests.simulation.brokers import TOPIC
from tests.simulation.lost_metadata.operator import LostMetadata
from tests.simulation.messages.delays import publish_with_retries, request
from tests.simulation.object_storage.backed_up import (
    COMPACTED,
    LIMIT_S,
    SMALL_SEGMENTS,
    TIERED,
    URL,
    BackedUpCluster,
    backed_up_cluster,
    numbered,
)
from tests.simulation.transactions.clients import RawProducer, simulated

ALL_STEPS = pytest.mark.parametrize("step", range(len(STEPS)))


@asynccontextmanager
async def restored(source: BackedUpCluster, url: str = URL) -> AsyncIterator[BackedUpCluster]:
    await source.stop()
    async with backed_up_cluster(seed=2, stores=source.stores, url=url) as cluster:
        await cluster.restore()
        yield cluster


async def back_up_during(
    cluster: BackedUpCluster, step: int, work: Callable[[], Awaitable[object]], wait_s: float = 2
) -> None:
    """Make one attempt at a restore point, which pauses after a step while the work can proceed."""
    await cluster.back_up()
    take_step, steps, tasks = ConsistentCut._take_step, count(), []

    async def pausing(cut: ConsistentCut, *kinds: Any, is_first: bool = False) -> MetadataImage:
        image = await take_step(cut, *kinds, is_first=is_first)
        if next(steps) == step:
            tasks.append(asyncio.ensure_future(work()))
            await asyncio.wait(tasks, timeout=wait_s)
        return image

    controller = next(broker for broker in cluster.brokers() if broker.controller.active)
    try:
        with patch.object(ConsistentCut, "_take_step", pausing):
            await controller.object_storage.runtime.restore_points.create()
    finally:
        await tasks[0]


@pytest.mark.parametrize("url", [URL, "az://other", ""])
@simulated
async def test_a_restore_has_everything_and_leaves_the_source_alone(url: str) -> None:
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
        async with restored(source, url) as cluster:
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


@simulated
async def test_a_restored_topic_serves_before_anything_is_downloaded() -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.fill(range(20))
        point = await source.back_up()
        async with restored(source) as cluster:
            cluster.stores.is_down = True
            await cluster.fill(range(20, 22))
            status = await cluster.broker.object_storage.status()
            assert (status.sources, status.source_bytes) == ([URL], point.size_bytes)


@pytest.mark.parametrize("step", range(1, len(STEPS)))
@simulated
async def test_a_transaction_that_commits_during_a_cut_is_aborted_with_its_offsets(step: int) -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await source.commit_offset(1)
        producer = await RawProducer(source, is_v2=True).init()
        await producer.send("open")
        await source.write("plain")
        await source.commit_offset(2, producer)
        await back_up_during(source, step, lambda: producer.end(commit=True))
        await source.until_stable()
        assert await source.read() == {0: "open", 1: "plain"}
        async with restored(source) as cluster:
            assert (await cluster.read(), await cluster.offset()) == ({1: "plain"}, 1)
            assert (await RawProducer(cluster, is_v2=True).init()).id.producer_id > producer.id.producer_id


@simulated
async def test_a_cut_waits_for_the_markers_of_a_committed_transaction(monkeypatch: pytest.MonkeyPatch) -> None:
    write_markers = MarkerWriter.handle_rpc

    async def late(*arguments: Any) -> Any:
        await asyncio.sleep(1.5)
        return await write_markers(*arguments)

    monkeypatch.setattr(MarkerWriter, "handle_rpc", late)
    async with backed_up_cluster() as source:
        await source.create({})
        producer = await RawProducer(source, is_v2=True).init()
        await producer.send("committed")
        await back_up_during(source, 0, lambda: producer.end(commit=True))
        async with restored(source) as cluster:
            assert await cluster.read() == {0: "committed"}


@pytest.mark.parametrize("fault", ["took more than", "changed its leader"])
@simulated
async def test_a_cut_fails_if_a_transaction_could_commit_meanwhile(fault: str) -> None:
    async def commit() -> None:
        if fault == "changed its leader":
            others = tuple(node_id for node_id in source.ids if node_id != source.coordinator.node_id)
            move = q.Reassignment(topic=TRANSACTIONS_TOPIC, partition=0, replicas=others)
            await source.change(q.AlterPartitionReassignments(reassignments=(move,)))
        await producer.end(commit=True)

    async with backed_up_cluster(3) as source:
        await source.create({})
        producer = await RawProducer(source, is_v2=True).init()
        await producer.send("open")
        with pytest.raises(BackupError, match=fault):
            await back_up_during(source, 2, commit, 2 * HOLD_S)


@ALL_STEPS
@simulated
async def test_a_record_that_moves_during_a_cut_is_not_skipped(step: int) -> None:
    """Each move writes the record to its next place, and then notes in the last place that it has left."""
    retry_log, dead_letters = "g.t.retry-log", "g.dead-letters"

    async def move_all() -> None:
        await source.write("failed", topic=retry_log)
        await source.commit_offset(1)
        await publish_with_retries(source, "handler", request("delayed", "1", delay_ms=5000))
        await source.write("resolved", topic=retry_log)
        await source.write("redriven", topic=retry_log)
        # The owner of a retry log cleans it.
        await source.delete_before(await source.write("waiting", topic=retry_log), retry_log)
        await source.write("left", topic=dead_letters)

    async with backed_up_cluster() as source:
        for topic in (TOPIC, retry_log, dead_letters):
            await source.create({}, topic)
        await source.commit_offset(0)
        await source.write("waiting", topic=retry_log)
        await back_up_during(source, step, move_all)
        async with restored(source) as cluster:
            retries = (await cluster.read(retry_log)).values()
            assert "waiting" in retries
            assert "failed" in retries or await cluster.offset() == 0
            assert "redriven" in retries or not await cluster.read(dead_letters)
            if "resolved" in retries:
                await until(lambda: cluster.replica().high_watermark, LIMIT_S, "the delayed record")


@ALL_STEPS
@simulated
async def test_a_delayed_record_that_is_due_during_a_cut_is_delivered(step: int) -> None:
    async with backed_up_cluster() as source:
        await source.create({})
        await publish_with_retries(source, "client", request("delayed", "1", delay_ms=5000))
        await back_up_during(source, step, lambda: asyncio.sleep(6), 6)
        async with restored(source) as cluster:
            await cluster.offset_of(OffsetQuery.LATEST)
            await until(lambda: cluster.replica().high_watermark, LIMIT_S, "the delayed record")
            assert set((await cluster.read()).values()) == {"delayed"}


@simulated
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
        source.stores.is_down = False
        await source.back_up()
        await source.restore(topic=TOPIC, new_name="copy")
        assert {record.key: record.value for record in await source.records("copy")}.get(b"a") is None
        await source.fill(range(42, 400))
        await source.back_up()
        await until(lambda: source.replica().remote.size_bytes < 10_000, LIMIT_S, "a smaller backup")
        await source.back_up()
        async with restored(source) as cluster:
            assert {record.key: record.value for record in await cluster.records()} == {b"k": b"399"}


@pytest.mark.parametrize("configs", [TIERED, COMPACTED], ids=["tiered", "compacted"])
@simulated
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


@simulated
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


@simulated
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


@simulated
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


async def collect_garbage(cluster: BackedUpCluster, *, after_a_day: bool) -> int:
    objects, runtime = cluster.stores.objects, cluster.broker.object_storage.runtime
    age_ms = garbage_collection.MIN_AGE_MS * after_a_day
    objects |= {key: (data, modified_ms - age_ms) for key, (data, modified_ms) in objects.items()}
    kept = await runtime.catalog.restore_points(URL, (await cluster.back_up()).cluster_id)
    return await GarbageCollection(runtime._node, runtime.catalog, URL, kept).delete_unused()


@simulated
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
        await cluster.configure({"backup.retention.ms": "0"}, None)
        assert await collect_garbage(cluster, after_a_day=False)
        assert not await cluster.verify(await cluster.back_up())
        await cluster.fill(range(60, 62))
        await cluster.back_up()
        await cluster.delete_before(62)
        await collect_garbage(cluster, after_a_day=False)
        assert ["/60-62-" in key for key in cluster.objects()] == [True]
        assert not await neighbour.verify(neighbours_point)


@simulated
async def test_records_are_uploaded_by_age_while_no_restore_point_is_possible() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.create({})
        await cluster.change(q.CreateTopics(topics=(q.NewTopic(name="offline", assignments=((3,),)),)))
        await cluster.kill(3)
        await cluster.configure({"backup.interval.ms": "3000"}, None)
        await cluster.write("v")
        await until(lambda: cluster.replica().uploaded_offset, LIMIT_S, "the upload")
        with pytest.raises(OttlaError, match="offline-0 has no leader"):
            await cluster.broker.object_storage.create_restore_point(3)
        assert "offline-0 has no leader" in "".join(await cluster.broker.object_storage.problems())


@simulated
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
        assert cluster.broker.image.remote_log(*cluster.replica().identity).end_offset == 20
        assert await cluster.read() == numbered(range(80))


@simulated
async def test_a_folder_without_its_mount_gets_no_objects() -> None:
    async with backed_up_cluster(url="file:///backup") as cluster:
        await cluster.create(TIERED)
        await cluster.back_up()
        cluster.stores.objects.clear()
        await cluster.fill(range(20))
        with pytest.raises(OttlaError, match="the backup is gone"):
            await cluster.broker.object_storage.create_restore_point(5)
        assert not cluster.stores.objects
        await cluster.configure({"remote.storage.url": URL}, None)
        await cluster.until_remote(20)


@simulated
async def test_a_topic_that_is_being_created_does_not_prevent_a_restore_point() -> None:
    async with backed_up_cluster() as cluster:
        creation = q.CreateTopics(topics=(q.NewTopic(name=TOPIC, partitions=200),))
        await back_up_during(cluster, len(STEPS) - 2, lambda: cluster.change(creation))


@simulated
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


@simulated
async def test_a_new_store_needs_the_metadata_level_and_the_right_to_alter_the_cluster() -> None:
    async with backed_up_cluster(authorizer_class_name="StandardAuthorizer", initial_metadata_level=2) as cluster:
        pattern = acls.ResourcePattern(acls.ResourceKind.CLUSTER, acls.PatternType.LITERAL, acls.CLUSTER_NAME)
        for operation, reason in ((acls.Operation.ALTER_CONFIGS, "ALTER"), (acls.Operation.ALTER, "raise-level 3")):
            acl = acls.Acl(pattern, acls.AclEntry(acls.EVERY_USER, "*", operation, acls.Permission.ALLOW))
            await cluster.change(q.CreateAcls(acls=(acl,)))
            with pytest.raises(OttlaError, match=reason):
                await cluster.configure({"remote.storage.url": "s3://attacker"}, None)
        assert not cluster.stores.requests


@simulated
async def test_a_transaction_without_markers_does_not_make_the_others_wait() -> None:
    async with backed_up_cluster(3) as cluster:
        await cluster.create({"min.insync.replicas": "3"})
        producer = await RawProducer(cluster, is_v2=True, name="stuck").init()
        await producer.send("v")
        await cluster.back_up()
        await cluster.kill(cluster.replica().leader().replicas[1])
        await producer.end(commit=True)
        attempt = asyncio.ensure_future(cluster.broker.object_storage.create_restore_point(10))
        await until(lambda: attempt.done() or cluster.replica(TRANSACTIONS_TOPIC).leader().is_held, LIMIT_S, "the end")
        with pytest.raises(OttlaError):
            attempt.result()


@simulated
async def test_a_backup_of_many_small_segments_is_not_replaced_again_and_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uploads, "OBJECT_CHUNKS_MAX", 2)
    async with backed_up_cluster() as cluster:
        await cluster.create(COMPACTED | {"segment.bytes": "100", "min.compaction.lag.ms": "1000000"})
        await cluster.fill(range(100))
        await cluster.back_up()
        version = cluster.replica().remote.version
        await asyncio.sleep(10)
        assert cluster.replica().remote.version <= version + 1


@simulated
async def test_an_erased_value_leaves_the_backup_of_a_quiet_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler, "ERASED_MS", 10_000)
    async with backed_up_cluster() as cluster:
        await cluster.configure({"backup.retention.ms": "0"}, None)
        await cluster.create(COMPACTED | {"segment.ms": "1000"})
        for value in ("personal data", None):
            await cluster.write(value)
        await cluster.back_up()
        await asyncio.sleep(15)
        await collect_garbage(cluster, after_a_day=True)
        assert not any(b"personal data" in data for data, _ in cluster.stores.objects.values())
