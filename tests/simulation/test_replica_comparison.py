"""A start, a read and a scrub find the batches of another log that a replica's own files cannot expose."""

import asyncio
from collections.abc import Collection
from itertools import chain, repeat
from unittest.mock import DEFAULT, AsyncMock, patch

import pytest
from msgspec.structs import replace

from ottla.client.admin import Admin
from ottla.client.repair import find_damage, scrub_cluster
from ottla.cluster.repair.copy_rules import ReplicaCopy, crcs_of
from ottla.cluster.repair.replica_comparison import READER_WAIT_S
from ottla.cluster.repair.replica_copies import ReadReplica, ReplicaCopies
from ottla.cluster.repair.scrub import Scrub
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.services.offsets import OffsetQuery
from ottla.kraft.metadata.requests import ElectLeaders
from ottla.lab.sim_cluster import until
from ottla.records.batch import CRC_AT, DELETE_HORIZON_BIT, HEADER_BYTES, iter_headers, parse_header, seal
from ottla.records.record import BatchBuilder
from ottla.storage import log_checkpoint
from ottla.storage.errors import NotCachedError, SegmentDamagedError
from ottla.storage.log_maintenance import COMPACTED_CHECKPOINT_MS
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import LIMIT_S, URL
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.test_damaged_logs import NODES, RECORDS, broker_of, flip, until_equal
from tests.storage.batches import batch, state_of, values_of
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


def misdirect_the_last_batch(cluster: ReplicatedTopic, node_id: int) -> None:
    """Change the value "29", whether its batch is compacted or not."""
    disk, path = cluster.node(node_id).disk, cluster.segment_paths(node_id)[-1]
    *_, (position, header) = iter_headers(disk.files()[path])
    disk.patch(path, position, seal(header, disk.files()[path][position + HEADER_BYTES :].replace(b"29", b"yy")))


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


@pytest.fixture
def only_reads_compare(monkeypatch: pytest.MonkeyPatch) -> None:
    """The comparison after a start never gets to the log, as if many others came first."""
    monkeypatch.setattr(Scrub, "_compare_logs", AsyncMock())


async def lead_with(cluster: ReplicatedTopic, *replicas: int) -> None:
    await cluster.until_in_sync()
    await cluster.change_assignment(*replicas)
    await cluster.change(ElectLeaders(partitions=((TOPIC, 0),)))
    await until(lambda: isinstance(cluster.replica_on(replicas[0]).role, LeaderState), 1, "the new leader")
    assert cluster.registration.leader == replicas[0]


def contested_logs(cluster: ReplicatedTopic) -> int:
    return sum(len(list(broker.scrub.reports())) for broker in cluster.brokers())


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
async def test_a_replica_that_two_others_contradict_is_copied_again_after_its_start(wrong: int) -> None:
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, wrong)
        await until(lambda: contested_logs(cluster) == 1, 5, "the comparison")
        await until_copied(cluster)
        assert await problems_after_a_scrub(cluster) == []
        (stray,) = await broker_of(cluster, wrong).replicas.stray_logs.all()
        assert (stray.start_offset, stray.end_offset) == (10, 12)
        await cluster.move_to(wrong, 3 - wrong, 3)
        assert await cluster.read() == RECORDS


@pytest.mark.usefixtures("only_reads_compare")
async def test_a_read_compares_its_batches_and_gets_the_right_ones_from_the_next_leader() -> None:
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await lead_with(cluster, *NODES)
        assert await cluster.read() == RECORDS


async def test_only_the_contested_batches_are_withheld_also_after_a_restart() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await until(lambda: contested_logs(cluster) == 2, LIMIT_S, "the comparison")
        await cluster.restart_all()
        await cluster.offset_of(OffsetQuery.LATEST)
        assert (await cluster.fetch_once(0)).next_offset == 10
        with pytest.raises(SegmentDamagedError, match="different records at the offsets 10 to 11"):
            await cluster.fetch_once(11)
        assert (await cluster.fetch_once(12)).next_offset == 30
        assert cluster.replica().is_compaction_paused
        by_time = await cluster.leader(TOPIC).offsets.find(ANYBODY, TOPIC, 0, OffsetQuery.MAX_TIMESTAMP, -1)
        assert isinstance(by_time.error, SegmentDamagedError)


async def test_a_new_follower_gets_no_contested_batch_and_so_casts_no_vote() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await lead_with(cluster, 1, 2)
        await cluster.change_assignment(*NODES)
        await asyncio.sleep(30)
        assert (cluster.replica_on(3).log.log_end_offset, contested_logs(cluster)) == (10, 2)
        await cluster.move_to(2)
        await cluster.move_to(3, 2)
        assert await cluster.read() == RECORDS


async def test_a_repair_copies_no_contested_batch() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        for node in cluster.nodes:
            await node.kill()
        misdirect(cluster, 1)
        flip(cluster, 2, 5)
        await cluster.start(*NODES)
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
        await until(lambda: contested_logs(cluster) == 1, LIMIT_S, "the comparison")
        if change == "damage":
            flip(cluster, 2, 5)
        else:
            await cluster.configure({"segment.ms": "1000"})
            await until(lambda: cluster.replica_on(2).log.compacted_offset == 30, LIMIT_S, "the compaction")
        await asyncio.sleep(30)
        assert cluster.replica_on(1).log.contested_offsets == range(10, 12)
        assert any("had other records there" in problem for problem in await problems_after_a_scrub(cluster, 10))


async def compact_during_a_crash_of_node_1(cluster: ReplicatedTopic) -> None:
    await cluster.fill(range(30))
    await cluster.node(1).kill()
    misdirect(cluster, 1)
    await cluster.configure({"segment.ms": "1000"})
    others = [cluster.replica_on(node_id).log for node_id in cluster.registration.replicas if node_id != 1]
    await until(lambda: all(log.compacted_offset == 30 for log in others), LIMIT_S, "the compaction")
    await cluster.configure({"min.compaction.lag.ms": "3600000", "segment.ms": "3600000"})


async def until_has_the_compacted_log(cluster: ReplicatedTopic, node_id: int) -> None:
    partitions = broker_of(cluster, node_id).replicas.partitions.values()
    await until(lambda: any(values_of(replica.log) == [b"29"] for replica in partitions), LIMIT_S, "the copy")


@pytest.mark.parametrize("replicas", [(2, 1), (2, 1, 3)])
async def test_a_replica_is_copied_again_if_the_others_have_compacted_its_unverified_batches(
    replicas: tuple[int, ...],
) -> None:
    async with replicated_topic(replicas, COMPACTED) as cluster:
        await compact_during_a_crash_of_node_1(cluster)
        await cluster.start(1)
        await until_has_the_compacted_log(cluster, 1)
        await lead_with(cluster, *sorted(replicas))
        assert await cluster.read() == {29: "29"}
        assert await problems_after_a_scrub(cluster) == []
        assert await broker_of(cluster, 1).replicas.stray_logs.all() == []


async def test_a_replica_that_is_damaged_elsewhere_replaces_the_batches_after_its_repair() -> None:
    async with replicated_topic((2, 1), COMPACTED) as cluster:
        await compact_during_a_crash_of_node_1(cluster)
        damaged = cluster.replica_on(2)
        with patch.object(Partition, "is_damaged", property(lambda replica: replica is damaged)):
            await cluster.start(1)
            await asyncio.sleep(10)
        await until_has_the_compacted_log(cluster, 1)


async def test_replaceable_batches_stay_in_the_isr_while_a_replica_is_away_but_are_not_read() -> None:
    async with replicated_topic((2, 1, 3, 4), COMPACTED, nodes=4) as cluster:
        await compact_during_a_crash_of_node_1(cluster)
        await cluster.kill(4)
        await cluster.start(1)
        await cluster.until_in_sync(1, 2, 3)
        await asyncio.sleep(100)
        assert cluster.replica_on(1).offsets_to_verify.stop == 30
        assert any("when node 4 is in sync" in problem for problem in await problems_after_a_scrub(cluster, 1))
        await cluster.configure({"auto.leader.rebalance.enable": "true"}, None)
        await cluster.change_assignment(1, 2, 3, 4)
        await cluster.change(ElectLeaders(partitions=((TOPIC, 0),)))
        async with asyncio.timeout(5):
            assert await cluster.read() == {29: "29"}
        leader_epoch = cluster.registration.leader_epoch
        await asyncio.sleep(60)
        assert cluster.registration.leader_epoch == leader_epoch
        await cluster.start(4)
        await until_has_the_compacted_log(cluster, 1)


@pytest.mark.usefixtures("only_reads_compare")
async def test_a_read_of_replaceable_batches_starts_their_replacement() -> None:
    async with replicated_topic((2, 1), COMPACTED) as cluster:
        await compact_during_a_crash_of_node_1(cluster)
        await cluster.start(1)
        await lead_with(cluster, 1, 2)
        async with asyncio.timeout(5):
            assert await cluster.read() == {29: "29"}
        await until_has_the_compacted_log(cluster, 1)


async def test_two_unverified_logs_do_not_wait_for_each_other() -> None:
    async with replicated_topic((2, 1), COMPACTED | {"min.insync.replicas": "1"}, nodes=4) as cluster:
        await crash_with_a_whole_and_a_compacted_batch(cluster)
        await cluster.start(1, 4)
        await until_has_the_compacted_log(cluster, 1)
        assert not cluster.replica_on(4).is_compaction_paused


async def crash_with_a_whole_and_a_compacted_batch(cluster: ReplicatedTopic) -> None:
    """Neither node 1 nor node 4 has a checksum of its batch at offset 28. They replace node 2, which has."""
    await compact_during_a_crash_of_node_1(cluster)
    await cluster.change_assignment(4, 1)
    await until(lambda: 4 in cluster.registration.isr, LIMIT_S, "the new replica")
    await cluster.node(4).kill()


@pytest.mark.parametrize("wrong", [1, 4])
async def test_two_unverified_logs_compare_the_records_of_a_compacted_batch(wrong: int) -> None:
    async with replicated_topic((2, 1), COMPACTED | {"min.insync.replicas": "1"}, nodes=5) as cluster:
        await crash_with_a_whole_and_a_compacted_batch(cluster)
        await cluster.kill(2)
        misdirect_the_last_batch(cluster, wrong)
        await cluster.start(1, 4)
        await asyncio.sleep(120)
        last_values = {node_id: values_of(cluster.replica_on(node_id).log)[-1] for node_id in (1, 4)}
        assert last_values == {wrong: b"yy", 5 - wrong: b"29"}
        assert contested_logs(cluster) == 2
        with pytest.raises(SegmentDamagedError, match="cannot verify"):
            await cluster.fetch_once(28)
        await cluster.move_to(5 - wrong)
        assert (await cluster.read())[29] == "29"


@pytest.mark.parametrize("delay_s", [0, 60])
async def test_a_verified_log_replaces_two_unverified_ones_whose_records_do_not_match(delay_s: int) -> None:
    async with replicated_topic((2, 1), COMPACTED | {"min.insync.replicas": "1"}, nodes=4) as cluster:
        await compact_during_a_crash_of_node_1(cluster)
        await cluster.change_assignment(2, 1, 4)
        await until(lambda: 4 in cluster.registration.isr, LIMIT_S, "the new replica")
        await cluster.node(4).kill()
        misdirect_the_last_batch(cluster, 4)
        if delay_s:
            cluster.pause(2)
        for node_id in 1, 4:
            cluster.node(node_id).start()
        await until(lambda: cluster.node(1).serves and cluster.node(4).serves, LIMIT_S, "the start")
        if delay_s:
            await asyncio.sleep(delay_s)
            assert contested_logs(cluster) == 2
            cluster.resume(2)
        await until_has_the_compacted_log(cluster, 1)
        await until_has_the_compacted_log(cluster, 4)


async def test_two_followers_replace_their_logs_one_after_the_other() -> None:
    copy_again, both_decided = ReplicaCopies.copy_again, asyncio.Event()
    decided, isr_sizes = set[int](), set[int]()

    async def copy_at_the_same_time(copies: ReplicaCopies, partition: Partition, reason: str) -> None:
        decided.add(copies.node_id)
        if len(decided) == 2:
            both_decided.set()
        await both_decided.wait()
        await copy_again(copies, partition, reason)

    async with replicated_topic((2, 1, 3), COMPACTED, nodes=5) as cluster:
        await compact_during_a_crash_of_node_1(cluster)
        for _ in range(15):
            await cluster.write(28, 29)
        await cluster.node(3).kill()
        await cluster.configure({"min.compaction.lag.ms": "0", "segment.ms": "1000"})
        await until(lambda: cluster.replica_on(2).log.compacted_offset == 60, LIMIT_S, "the compaction")
        with patch.object(ReplicaCopies, "copy_again", copy_at_the_same_time):
            await cluster.start(1, 3)
            await until(both_decided.is_set, LIMIT_S, "both decisions")
            broker_of(cluster, 2).follower.on_roles.add(lambda _: isr_sizes.add(len(cluster.registration.isr)))
            await until_has_the_compacted_log(cluster, 1)
            await until_has_the_compacted_log(cluster, 3)
        assert min(isr_sizes) == 2


async def test_a_leader_with_replaceable_batches_leads_until_the_other_replica_is_in_sync() -> None:
    configs = COMPACTED | {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    async with replicated_topic((2, 1), configs) as cluster:
        await compact_during_a_crash_of_node_1(cluster)
        await cluster.node(2).kill()
        await cluster.start(1)
        await cluster.until_in_sync(1)
        await cluster.configure({"follower.replication.throttled.replicas": "*"})
        await cluster.configure({"follower.replication.throttled.rate": "20000"}, None)
        for number in range(30):
            await cluster.write("v" * 100_000, key=str(number))
        leader_epoch = cluster.registration.leader_epoch
        await cluster.start(2)
        await asyncio.sleep(20)
        assert (cluster.registration.isr, cluster.registration.leader_epoch) == ((1,), leader_epoch)
        with pytest.raises(SegmentDamagedError, match="cannot verify"):
            await cluster.fetch_once(10)
        await cluster.node(2).kill()
        assert (await cluster.fetch_once(12)).batches


async def test_logs_that_the_first_release_has_compacted_are_not_copied_again() -> None:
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
            logs = [cluster.replica_on(node_id).log for node_id in NODES]
            await until(lambda: not any(log.unverified_offsets for log in logs), LIMIT_S, "the comparison")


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


async def test_a_busy_compacted_log_has_few_unverified_batches() -> None:
    async with replicated_topic((1, 2), COMPACTED) as cluster:
        await cluster.fill(range(30))
        await asyncio.sleep(COMPACTED_CHECKPOINT_MS / 1000 + 1)
        await cluster.fill(range(30, 34))
        await cluster.node(1).kill()
        await cluster.node(2).kill()
        await cluster.start(1)
        assert cluster.replica_on(1).log.unverified_offsets == range(30, 34)


async def test_compaction_waits_for_the_comparison() -> None:
    async with replicated_topic((1, 2), COMPACTED | {"min.insync.replicas": "1"}) as cluster:
        await misdirect_during_a_crash(cluster, 1, absent={2})
        await cluster.until_in_sync(1)
        await cluster.configure({"segment.ms": "1000"})
        await asyncio.sleep(60)
        assert (cluster.replica().high_watermark, cluster.replica().log.compacted_offset) == (30, 0)
        cluster.node(2).start()
        await until(lambda: contested_logs(cluster) == 2, LIMIT_S, "the comparison")
        await cluster.move_to(2)
        await until(lambda: cluster.replica().log.compacted_offset == 30, LIMIT_S, "the compaction")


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
        await asyncio.sleep(30)
        if replicas == NODES:
            await until_copied(cluster)
            assert await cluster.read() == RECORDS
        else:
            assert contested_logs(cluster) == 2


@pytest.mark.usefixtures("only_reads_compare")
async def test_a_search_by_time_compares_the_batches_first() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        right_offset = await cluster.offset_of(OffsetQuery.MAX_TIMESTAMP)
        for node in cluster.nodes:
            await node.kill()
        await asyncio.sleep(1)
        misdirect(cluster, 1)
        await cluster.start(*NODES)
        await lead_with(cluster, *NODES)
        assert await cluster.offset_of(OffsetQuery.MAX_TIMESTAMP) == right_offset


@pytest.mark.usefixtures("only_reads_compare")
async def test_a_search_by_time_compares_what_follows_a_batch_that_nobody_confirms(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    answer = ReplicaCopies.handle_rpc

    async def lack_one_batch(copies: ReplicaCopies, request: ReadReplica) -> ReplicaCopy:
        copy = await answer(copies, request)
        return replace(copy, crcs={}, is_damaged=True) if request.offset == 8 else copy

    monkeypatch.setattr("ottla.cluster.repair.replica_copies.READ_BYTES", 1)
    monkeypatch.setattr(ReplicaCopies, "handle_rpc", lack_one_batch)
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, 1, absent={3})
        await cluster.until_in_sync(1, 2)
        await cluster.offset_of(OffsetQuery.LATEST)
        by_time = await cluster.leader(TOPIC).offsets.find(ANYBODY, TOPIC, 0, OffsetQuery.MAX_TIMESTAMP, -1)
        assert isinstance(by_time.error, SegmentDamagedError)
        assert cluster.replica().log.unverified_offsets == range(8, 30)


@pytest.mark.usefixtures("only_reads_compare")
async def test_a_search_by_time_goes_on_if_records_are_deleted_while_its_comparison_waits_for_the_disk() -> None:
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, 3)
        await lead_with(cluster, *NODES)
        await cluster.offset_of(OffsetQuery.LATEST)
        log = cluster.replica().log
        results = chain([NotCachedError(lambda: cluster.delete_before(20))], repeat(DEFAULT))
        with patch.object(log, "read", wraps=log.read, side_effect=results):
            by_time = await cluster.leader(TOPIC).offsets.find(ANYBODY, TOPIC, 0, OffsetQuery.TIMESTAMP, 0)
        assert (by_time.error, by_time.offset) == (None, 20)


async def test_two_replicas_that_are_wrong_at_different_offsets_are_both_copied_again() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        for node in cluster.nodes:
            await node.kill()
        misdirect(cluster, 1, 10)
        misdirect(cluster, 2, 20)
        await cluster.start(1, 2)
        await until(lambda: contested_logs(cluster) == 2, LIMIT_S, "the comparison")
        await cluster.until_in_sync(1, 2)
        await cluster.start(3)
        await until_copied(cluster)
        assert await cluster.read() == RECORDS


@pytest.mark.usefixtures("only_reads_compare")
@pytest.mark.parametrize("other", ["slow", "silent", "frozen"])
async def test_reads_wait_for_another_replica_only_while_it_may_answer(
    monkeypatch: pytest.MonkeyPatch, other: str
) -> None:
    answer = ReplicaCopies.handle_rpc

    async def answer_late(copies: ReplicaCopies, request: ReadReplica) -> object:
        await asyncio.sleep(READER_WAIT_S - 1 if other == "slow" else 3600)
        return await answer(copies, request)

    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, 1)
        await lead_with(cluster, 1, 2)
        await cluster.offset_of(OffsetQuery.LATEST)
        monkeypatch.setattr(ReplicaCopies, "handle_rpc", answer_late)
        if other == "frozen":
            if (broker := broker_of(cluster, 2)).controller.active:
                broker.driver.transfer_leadership()
                await until(lambda: not broker.controller.active, LIMIT_S, "another controller")
            cluster.pause(2)
        began_s = asyncio.get_running_loop().time()
        for offset in range(12, 30, 2):
            assert (await cluster.fetch_once(offset)).next_offset == 30
        waited_s = asyncio.get_running_loop().time() - began_s
        if other == "slow":
            with pytest.raises(SegmentDamagedError):
                await cluster.fetch_once(10)
        else:
            assert waited_s == pytest.approx(READER_WAIT_S if other == "silent" else 1.3, abs=0.5)


@pytest.mark.usefixtures("only_reads_compare")
async def test_a_scrub_finds_a_batch_that_nothing_else_has_compared() -> None:
    async with replicated_topic(NODES) as cluster:
        await misdirect_during_a_crash(cluster, 3)
        await lead_with(cluster, *NODES)
        assert await broker_of(cluster, 3).replicas.stray_logs.all() == []
        assert await problems_after_a_scrub(cluster) == []
        await until_equal(cluster)
        (stray,) = await broker_of(cluster, 3).replicas.stray_logs.all()
        assert (stray.start_offset, stray.end_offset) == (10, 12)


async def test_segments_of_the_first_release_get_checksums() -> None:
    async with replicated_topic((1,), {"min.insync.replicas": "1"}) as cluster:
        await cluster.fill(range(30))
        state_of(cluster.replica().log).roll(cluster.wall_ms())
        await cluster.node(1).leave()
        # Release 0.1.0 writes neither.
        await cluster.node(1).disk.remove(cluster.segment_paths(1)[0].replace(".log", ".crcindex"))
        await forget_checksums(cluster, 1)
        cluster.node(1).start()
        await cluster.until_in_sync()
        await until(lambda: not cluster.replica().log.unverified_offsets, LIMIT_S, "the comparison")
        await cluster.node(1).kill()
        misdirect(cluster, 1)
        cluster.node(1).start()
        await cluster.until_in_sync()
        await cluster.offset_of(OffsetQuery.LATEST)
        with pytest.raises(SegmentDamagedError):
            await cluster.fetch_once(10)


async def test_the_comparison_waits_for_a_replica_that_is_down_also_across_a_restart() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await misdirect_during_a_crash(cluster, 1, absent={2})
        await cluster.until_in_sync(1)
        await cluster.node(1).leave()
        for node_id in 1, 2:
            cluster.node(node_id).start()
        await until(lambda: contested_logs(cluster) == 2, LIMIT_S, "the comparison")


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
