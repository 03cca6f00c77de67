"""A scrub finds the batches of another log that a replica's own files cannot expose. A crash alone raises no doubt."""

import asyncio
from collections.abc import Collection
from unittest.mock import patch

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from ottla.client.admin import Admin
from ottla.client.repair import find_damage, scrub_cluster
from ottla.cluster.repair.copy_rules import crcs_of
from ottla.cluster.repair.replica_comparison import ReplicaComparison
from ottla.cluster.repair.replica_copies import Content, ReplicaCopies, Source
from ottla.cluster.repair.scrub import FILE, RESOLVE_EVERY_S, ScrubPosition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.services.offsets import OffsetQuery
from ottla.kraft.metadata.requests import ElectLeaders
from ottla.records.batch import CRC_AT, DELETE_HORIZON_BIT, HEADER_BYTES, iter_headers, parse_header, seal
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import until
from ottla.storage import checkpoint, log_checkpoint
from ottla.storage.errors import SegmentDamagedError
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import LIMIT_S, URL
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.test_damaged_logs import NODES, RECORDS, broker_of, flip, until_equal
from tests.storage.batches import batch, values_of
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}


def misdirect(cluster: ReplicatedTopic, node_id: int, offset: int = 10, *, looks_compacted: bool = False) -> None:
    """Replace the batch at this offset with a valid one of the same size."""
    builder = BatchBuilder()
    for value in [b"a single one"] if looks_compacted else [b"xx", b"yy"]:
        builder.append(cluster.wall_ms(), b"k", value)
    built = bytes(builder.build())
    foreign = seal(parse_header(built)._replace(last_offset_delta=1), built[HEADER_BYTES:])
    disk, path = cluster.node(node_id).disk, cluster.segment_paths(node_id)[0]
    position = next(at for at, header in iter_headers(disk.files()[path]) if header.base_offset == offset)
    disk.patch(path, position + CRC_AT, foreign[CRC_AT:])


async def misdirect_during_a_crash(cluster: ReplicatedTopic, node_id: int, absent: Collection[int] = ()) -> None:
    """No checkpoint covers the replaced batch yet."""
    await cluster.fill(range(30))
    for node in cluster.nodes:
        await node.kill()
    misdirect(cluster, node_id)
    for node in cluster.nodes:
        if node.node_id not in absent:
            node.start()
    await until(lambda: len(cluster.brokers()) == len(cluster.nodes) - len(absent), LIMIT_S, "the start")


async def forget_checksums(cluster: ReplicatedTopic, node_id: int) -> None:
    disk, folder = cluster.node(node_id).disk, f"{TOPIC}-0"
    saved = log_checkpoint.load(disk, folder)
    assert saved is not None
    await log_checkpoint.save(disk, folder, replace(saved, crc_sums={}, fingerprints={}))


def has_saved_checksums(cluster: ReplicatedTopic, node_id: int) -> bool:
    saved = log_checkpoint.load(cluster.node(node_id).disk, f"{TOPIC}-0")
    return saved is not None and len(saved.crc_sums) == len(cluster.replica_on(node_id).log.state.segments)


async def lead_with(cluster: ReplicatedTopic, *replicas: int) -> None:
    await cluster.until_in_sync()
    await cluster.change_assignment(*replicas)
    await cluster.change(ElectLeaders(partitions=((TOPIC, 0),)))
    await until(lambda: isinstance(cluster.replica_on(replicas[0]).role, LeaderState), 1, "the new leader")
    assert cluster.registration.leader == replicas[0]


def contested_logs(cluster: ReplicatedTopic) -> int:
    return sum(len(list(broker.scrub.reports())) for broker in cluster.brokers())


async def scrub_now(cluster: ReplicatedTopic) -> None:
    await until(lambda: all(node.serves for node in cluster.nodes if node.alive), LIMIT_S, "the start")
    await cluster.until_in_sync(*(node_id for node_id in cluster.registration.replicas if cluster.node(node_id).alive))
    scrubs = [broker.scrub for broker in cluster.brokers()]
    for scrub in scrubs:
        scrub.start_now()
    await until(lambda: not any(scrub.is_running for scrub in scrubs), LIMIT_S, "the scrubs")


async def until_copied(cluster: ReplicatedTopic) -> None:
    def has_new_log() -> bool:
        return not contested_logs(cluster) and all(broker.replicas.partitions for broker in cluster.brokers())

    await until(has_new_log, LIMIT_S, "the copy")
    await until_equal(cluster)


async def problems_after_a_scrub(cluster: ReplicatedTopic, wait_s: float = LIMIT_S) -> list[str]:
    async with Admin(connect_clients(cluster)) as admin:
        await scrub_cluster(admin)
        return (await find_damage(admin, wait_s)).problems()


@pytest.mark.parametrize("wrong", [1, 2])
async def test_a_replica_that_two_others_contradict_is_copied_again(wrong: int) -> None:
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, wrong)
        await lead_with(cluster, *NODES)
        await scrub_now(cluster)
        await until_copied(cluster)
        assert await problems_after_a_scrub(cluster) == []
        (stray,) = await broker_of(cluster, wrong).replicas.stray_logs.all()
        assert (stray.start_offset, stray.end_offset) == (10, 12)
        await cluster.move_to(wrong, 3 - wrong, 3)
        assert await cluster.read() == RECORDS


async def test_only_the_contested_batches_are_withheld_also_after_a_restart() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await scrub_now(cluster)
        assert contested_logs(cluster) == 2
        await cluster.restart_all()
        await cluster.offset_of(OffsetQuery.LATEST)
        assert (await cluster.fetch_once(0)).next_offset == 10
        with pytest.raises(SegmentDamagedError, match="different records at the offsets 10 to 11"):
            await cluster.fetch_once(11)
        assert (await cluster.fetch_once(12)).next_offset == 30
        by_time = await cluster.leader(TOPIC).offsets.find(ANYBODY, TOPIC, 0, OffsetQuery.MAX_TIMESTAMP, -1)
        assert isinstance(by_time.error, SegmentDamagedError)


@pytest.mark.parametrize("has_fault", [False, True])
async def test_elections_and_heartbeats_count_contested_batches_as_damage(has_fault: bool) -> None:
    async with replicated_topic((1, 2)) as cluster:
        await cluster.fill(range(30))
        await cluster.kill(1)
        if has_fault:
            misdirect(cluster, 1)
        await cluster.start(1)
        await lead_with(cluster, 1, 2)
        broker_of(cluster, 1).scrub.start_now()
        await until(lambda: not broker_of(cluster, 1).scrub.is_running, LIMIT_S, "the scrub")
        assert broker_of(cluster, 1).lease.has_damage() == has_fault
        await cluster.cut_power(*NODES)
        await cluster.start(*NODES)
        await cluster.until_in_sync()
        assert cluster.registration.leader == (2 if has_fault else 1)
        await cluster.move_to(1)
        await until(lambda: not broker_of(cluster, 1).lease.has_damage(), LIMIT_S, "an intact node")


async def test_a_new_follower_gets_no_contested_batch_and_so_casts_no_vote() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await lead_with(cluster, 1, 2)
        await scrub_now(cluster)
        await cluster.change_assignment(*NODES)
        await asyncio.sleep(30)
        assert (cluster.replica_on(3).log.log_end_offset, contested_logs(cluster)) == (10, 2)
        await cluster.move_to(2)
        await cluster.move_to(3, 2)
        assert await cluster.read() == RECORDS


async def test_a_repair_copies_no_contested_batch() -> None:
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, 1, absent={2})
        await scrub_now(cluster)
        flip(cluster, 2, 5)
        await cluster.start(2)
        await asyncio.sleep(60)
        assert sum("no third replica" in problem for problem in await problems_after_a_scrub(cluster, 10)) == 2
        await cluster.move_to(3)
        assert await cluster.read() == RECORDS


@pytest.mark.parametrize("change", ["compaction", "damage"])
async def test_a_batch_stays_contested_when_the_other_replica_no_longer_has_its_own(change: str) -> None:
    async with replicated_topic((2, 1), COMPACTED) as cluster:
        await cluster.fill(range(30))
        await cluster.node(1).kill()
        misdirect(cluster, 1)
        cluster.node(1).start()
        await cluster.until_in_sync()
        broker_of(cluster, 1).scrub.start_now()
        await until(lambda: contested_logs(cluster) == 1, LIMIT_S, "the comparison")
        if change == "damage":
            flip(cluster, 2, 5)
        else:
            await cluster.configure({"segment.ms": "1000"})
            await until(lambda: cluster.replica_on(2).log.compacted_offset == 30, LIMIT_S, "the compaction")
        await asyncio.sleep(30)
        assert cluster.replica_on(1).log.damage.contested == range(10, 12)
        assert any("had other records there" in problem for problem in await problems_after_a_scrub(cluster, 10))


async def until_compacted(cluster: ReplicatedTopic, *nodes: int) -> None:
    logs = [cluster.replica_on(node_id).log for node_id in nodes]
    await until(lambda: all(log.compacted_offset == 30 for log in logs), LIMIT_S, "the compaction")


async def test_contested_batches_are_not_compacted_even_after_a_crash_during_the_scrub() -> None:
    async with replicated_topic((1, 2), COMPACTED | {"min.insync.replicas": "1"}) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await cluster.until_in_sync()
        await cluster.configure({"log.scrub.max.bytes.per.second": "65536"}, None)
        with patch.object(ReplicaComparison, "resolve", lambda *_: asyncio.Event().wait()):
            broker_of(cluster, 1).scrub.start_now()
            await until(lambda: has_saved_contested_offsets(cluster), 0.5, "the saved range")
            await cluster.cut_power(1, 2)
        await cluster.start(1)
        await cluster.until_in_sync(1)
        await cluster.configure({"segment.ms": "1000"})
        await asyncio.sleep(20)
        assert (cluster.replica().high_watermark, cluster.replica().log.compacted_offset) == (30, 0)
        await cluster.move_to(1)
        await until_compacted(cluster, 1)


def has_saved_contested_offsets(cluster: ReplicatedTopic) -> bool:
    content = checkpoint.read(cluster.node(1).disk, FILE)
    return content is not None and bool(msgpack.decode(content[1], type=ScrubPosition).contested)


@pytest.mark.parametrize("replicas", [(2, 1), (2, 1, 3)])
async def test_a_crashed_replica_keeps_its_log_although_the_others_have_compacted(replicas: tuple[int, ...]) -> None:
    async with replicated_topic(replicas, COMPACTED) as cluster:
        await cluster.fill(range(30))
        await cluster.kill(1)
        await cluster.configure({"segment.ms": "1000"})
        await until_compacted(cluster, *set(replicas) - {1})
        await cluster.configure({"min.compaction.lag.ms": "3600000", "segment.ms": "3600000"})
        await cluster.start(1)
        await cluster.until_in_sync()
        registration = cluster.registration
        assert await problems_after_a_scrub(cluster) == []
        await asyncio.sleep(2 * RESOLVE_EVERY_S)
        assert cluster.registration == registration
        await lead_with(cluster, *sorted(replicas))
        assert await cluster.read() == RECORDS


async def test_compaction_after_a_crash_waits_for_no_other_replica() -> None:
    async with replicated_topic((1, 2), COMPACTED | {"min.insync.replicas": "1"}) as cluster:
        await cluster.fill(range(30))
        await cluster.kill(2)
        await cluster.until_in_sync(1)
        await cluster.kill(1)
        await cluster.start(1)
        await cluster.until_in_sync(1)
        await cluster.configure({"segment.ms": "1000"})
        await until_compacted(cluster, 1)


async def test_followers_with_slow_disks_delay_no_read_or_search_after_a_crash() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        await cluster.cut_power(*NODES)
        for node_id in 2, 3:
            cluster.node(node_id).disk.evict(read_seconds=4)
        await cluster.start(*NODES)
        await cluster.offset_of(OffsetQuery.LATEST)
        assert cluster.registration.leader == 1
        leader_epoch = cluster.registration.leader_epoch
        async with asyncio.timeout(1):
            assert await cluster.read() == RECORDS
            assert await cluster.offset_of(OffsetQuery.MAX_TIMESTAMP) in RECORDS
        await cluster.until_in_sync()
        assert (cluster.registration.leader, cluster.registration.leader_epoch) == (1, leader_epoch)


async def test_a_scrub_position_with_a_further_field_keeps_its_contested_batches() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await cluster.until_in_sync()
        topic_id = cluster.replica().identity.topic_id
        await cluster.kill(1)
        key = str(topic_id), 0
        position = {"began_ms": cluster.wall_ms(), "contested": {key: (10, 12)}, "unverified": {key: (0, 30)}}
        await checkpoint.write(cluster.node(1).disk, FILE, msgpack.encode(position), 1)
        await cluster.start(1)
        await cluster.until_in_sync()
        copies = broker_of(cluster, 2).repairs._copies
        for content, next_offset in ("uncontested-batches", 10), ("crcs", 30):
            copy = await copies.request_copy(Source(1), cluster.replica_on(2), range(30), Content(content))
            assert copy.next_offset == next_offset


async def test_compacted_logs_without_checksums_are_not_copied_again() -> None:
    async with replicated_topic(NODES, COMPACTED | {"segment.ms": "1000"}) as cluster:
        for node in cluster.nodes:
            # Each gives the tombstone another delete horizon.
            node.clock_off_ms = 3 * node.node_id
        await cluster.write(None)
        await until(lambda: all(cluster.replica_on(node).log.compacted_offset for node in NODES), LIMIT_S, "compaction")
        for node in cluster.nodes:
            await node.leave()
            await forget_checksums(cluster, node.node_id)
        with patch.object(ReplicaCopies, "copy_again", side_effect=AssertionError("the log is copied again")):
            await cluster.start(*NODES)
            await cluster.until_in_sync()
            assert await problems_after_a_scrub(cluster) == []


async def test_replicas_do_not_differ_where_a_compaction_has_had_no_room_for_more_keys() -> None:
    with patch("ottla.storage.compaction.latest_offsets.KEYS_MAX", 7):
        async with replicated_topic((1, 2), COMPACTED) as cluster:
            cluster.node(2).clock_off_ms = 3
            for number in range(10):
                await cluster.write(number, key=str(number))
            await cluster.write(None)
            await cluster.configure({"segment.ms": "1000"})
            await until(
                lambda: all(cluster.replica_on(node).log.compacted_offset == 11 for node in (1, 2)),
                LIMIT_S,
                "compaction",
            )
            assert await problems_after_a_scrub(cluster, 10) == []


@pytest.mark.parametrize("is_backed_up", [False, True])
@pytest.mark.parametrize("replicas", [(1, 2), NODES])
async def test_a_foreign_batch_that_looks_compacted_is_compared(replicas: tuple[int, ...], is_backed_up: bool) -> None:
    async with replicated_topic(replicas, {} if is_backed_up else COMPACTED) as cluster:
        if is_backed_up:
            await cluster.configure({"remote.storage.url": URL}, None)
        await cluster.fill(range(30))
        for node in cluster.nodes:
            await node.kill()
        misdirect(cluster, 1, looks_compacted=True)
        await cluster.start(*NODES)
        await scrub_now(cluster)
        if replicas == NODES:
            await until_copied(cluster)
            assert await cluster.read() == RECORDS
        else:
            assert contested_logs(cluster) == 2


async def test_two_replicas_that_are_wrong_at_different_offsets_are_both_copied_again() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        for node in cluster.nodes:
            await node.kill()
        misdirect(cluster, 1, 10)
        misdirect(cluster, 2, 20)
        await cluster.start(1, 2)
        await scrub_now(cluster)
        assert contested_logs(cluster) == 2
        await cluster.until_in_sync(1, 2)
        await cluster.start(3)
        await until_copied(cluster)
        assert await cluster.read() == RECORDS


async def test_segments_without_checksums_get_them() -> None:
    async with replicated_topic((1,), {"min.insync.replicas": "1"}) as cluster:
        await cluster.fill(range(30))
        cluster.replica().log.state.roll(cluster.wall_ms())
        await cluster.node(1).leave()
        await cluster.node(1).disk.remove(cluster.segment_paths(1)[0].replace(".log", ".crcindex"))
        await forget_checksums(cluster, 1)
        cluster.node(1).start()
        await cluster.until_in_sync()
        await until(lambda: has_saved_checksums(cluster, 1), LIMIT_S, "the checksums")
        await cluster.node(1).kill()
        misdirect(cluster, 1)
        cluster.node(1).start()
        await cluster.until_in_sync()
        await cluster.offset_of(OffsetQuery.LATEST)
        with pytest.raises(SegmentDamagedError):
            await cluster.fetch_once(10)


async def test_a_scrub_that_could_not_compare_a_log_is_not_complete() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await cluster.fill(range(30))
        await cluster.node(2).kill()
        await cluster.until_in_sync(1)
        async with Admin(connect_clients(cluster)) as admin:
            assert (await scrub_cluster(admin))[1].skipped_logs == 1
            assert broker_of(cluster, 1).scrub.position.completed_ms == 0
            cluster.node(2).start()
            await cluster.until_in_sync()
            assert (await scrub_cluster(admin))[1].skipped_logs == 0
            assert broker_of(cluster, 1).scrub.position.completed_ms > 0


@pytest.mark.parametrize("wrong", [1, 2])
async def test_two_replicas_that_differ_are_kept_and_reported_until_one_is_removed(wrong: int) -> None:
    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, wrong)
        await cluster.until_in_sync()
        copies = [values_of(cluster.replica_on(node_id).log) for node_id in (1, 2)]
        problems = await problems_after_a_scrub(cluster, 10)
        assert len(problems) == 2
        assert "at offsets 10 to 11" in problems[0]
        assert "node 2 has other records there" in problems[0]

        for node_id in 1, 2:
            await cluster.node(node_id).kill()
            await asyncio.sleep(10)
            cluster.node(node_id).start()
            await cluster.until_in_sync()
        assert [values_of(cluster.replica_on(node_id).log) for node_id in (1, 2)] == copies
        async with Admin(connect_clients(cluster)) as admin:
            assert (await find_damage(admin, 10)).problems() == problems
            await cluster.move_to(3 - wrong)
            await cluster.move_to(wrong, 3 - wrong)
            assert (await find_damage(admin, LIMIT_S)).problems() == []
        assert await cluster.read() == RECORDS


async def test_a_replica_waits_for_a_third_one_that_is_down() -> None:
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, 1, absent={3})
        await cluster.until_in_sync(1, 2)
        assert sum("no third replica" in problem for problem in await problems_after_a_scrub(cluster, 10)) == 2
        cluster.node(3).start()
        await until_copied(cluster)
        assert await cluster.read() == RECORDS


@pytest.mark.parametrize("change", [{"records_count": 1}, {"attributes": DELETE_HORIZON_BIT}])
def test_a_batch_that_compaction_has_changed_contradicts_none(change: dict[str, int]) -> None:
    whole = parse_header(batch(b"a", b"b"))
    changed = whole._replace(crc=whole.crc + 1, **change)
    (own,) = crcs_of([whole], 2).values()
    assert [own.contradicts(crc) for end in (2, 0) for crc in crcs_of([changed], end).values()] == [False, True]
