"""Leader session and replica fetcher over a stream in memory (KIP-101, KIP-279, KIP-320)."""

import asyncio
from itertools import chain, repeat
from unittest.mock import DEFAULT, Mock

import pytest

from ottla.cluster.replication import frames, leader_session
from ottla.cluster.replication.disk_guard import DiskGuard
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replica_fetcher import _common_end
from ottla.cluster.replication.truncation_guard import TruncationGuard
from ottla.records.errors import CorruptBatchError
from ottla.simulator.cluster import until
from ottla.simulator.loop import simulate
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogIdentity
from ottla.storage.log_truncation import TruncationPlan
from ottla.storage.partition_log import PartitionLog
from ottla.storage.stray_logs import StrayLogs
from tests.cluster.replication.replicas import TOPIC_ID, append, disk, flush, lead, replica
from tests.storage.batches import NOW_MS, batch, batches_of, values_of
from tests.support.log_directories import create_log, loaded
from tests.support.replica_pair import Pair

pytestmark = pytest.mark.virtual_time


async def test_a_broker_that_registers_again_is_known_by_its_new_epoch() -> None:
    """KIP-903: otherwise the controller would reject it as an ISR member for as long as the stream stays open."""

    pair = Pair([replica(1)], [replica(2)])
    state = lead(pair.leaders[0], 1)

    async def work() -> None:
        append(pair.leaders[0], b"a")
        await pair.equal()
        assert state.followers[2].broker_epoch == 20
        pair.broker_epoch = 21
        pair.fetcher.send_broker_epoch()
        await until(lambda: state.followers[2].broker_epoch == 21, 1.0, "the new epoch")
        assert state.followers[2].end_offset == 1
        assert pair.streams == 1

    await pair.run(work)


async def test_appended_records_are_replicated_and_committed() -> None:
    pair = Pair([replica(1)], [replica(2)])
    lead(pair.leaders[0], 1)

    async def work() -> None:
        append(pair.leaders[0], b"a", b"b")
        await pair.equal()
        append(pair.leaders[0], b"c")
        await pair.equal()
        assert pair.leaders[0].high_watermark == 3

    await pair.run(work)


async def test_a_tail_that_the_new_leader_never_had_is_cut() -> None:
    """KIP-101: the follower truncates where the logs diverge, not at the high watermark."""

    leader, follower = replica(1), replica(2)
    for each, node in ((leader, 1), (follower, 2)):
        lead(each, 1, node_id=node)
        append(each, b"same")
    append(follower, b"lost", b"lost too")
    lead(leader, 2)
    append(leader, b"new")
    pair = Pair([leader], [follower])
    await pair.run(pair.equal)
    assert [epoch for _, epoch, _ in batches_of(follower.log)] == [1, 2]


def test_truncation_removes_no_more_than_needed() -> None:
    """KIP-101: any record below the leader's end offset may be acknowledged, whatever the follower's high watermark.

    The follower is in the ISR: if the leader dies before truncated records are refetched, it is elected without them.
    """
    follower = replica(2)
    lead(follower, 1, node_id=2)
    for value in (b"a", b"b", b"c"):
        append(follower, value)
    follower.become_follower(1, 2)
    assert follower.high_watermark == 0
    assert _common_end(follower, 1, 2) == 2


def test_a_follower_truncates_at_an_epoch_that_only_the_leader_knows() -> None:
    """KIP-279: the logs diverge where the follower's preceding epoch ends, not where the leader's epoch ends."""
    follower = replica(2)
    for epoch, value in ((0, b"a"), (2, b"b"), (2, b"c")):
        lead(follower, epoch, node_id=2)
        append(follower, value)
    follower.become_follower(1, 3)
    assert _common_end(follower, 1, 2) == 1


async def test_logs_that_diverged_twice_find_their_common_prefix() -> None:
    """KIP-279: in each round, the leader returns its largest epoch that is not above the follower's."""

    leader, follower = replica(1), replica(2)
    for each, node in ((leader, 1), (follower, 2)):
        lead(each, 1, node_id=node)
        append(each, b"same")
    lead(follower, 2, node_id=2)
    append(follower, b"x")
    lead(leader, 3)
    append(leader, b"y")
    lead(follower, 4, node_id=2)
    append(follower, b"z")
    lead(leader, 5)
    append(leader, b"w")
    pair = Pair([leader], [follower])
    await pair.run(pair.equal)
    assert [epoch for _, epoch, _ in batches_of(follower.log)] == [1, 3, 5]


async def test_a_follower_left_behind_the_log_start_begins_there() -> None:
    leader, follower = replica(1), replica(2)
    lead(leader, 1)
    append(leader, *(b"v" for _ in range(10)))
    append(leader, b"last")
    leader.log.state.advance_local_start(10)
    pair = Pair([leader], [follower])
    await pair.run(pair.equal)
    assert follower.log.local_start_offset == 10


async def test_a_replica_built_later_knows_when_the_leader_took_the_records() -> None:
    """Otherwise a reassignment would restart the retention time and delay compaction."""

    leader, follower = replica(1), replica(2)
    config = LogConfig(segment_bytes=1000)
    leader.log.reconfigure(config)
    follower.log.reconfigure(config)
    lead(leader, 1)
    for hour in range(20):
        when_ms = NOW_MS - 3_600_000 * (50 - hour)
        leader.append_as_leader(batch(b"x" * 300, timestamp_ms=0), acks_all=False, now_wall_ms=when_ms, now_ms=0)
        flush(leader)
    pair = Pair([leader], [follower])
    await pair.run(pair.equal)
    theirs = [leader.log.append_times(offset) for offset in range(20)]
    assert [follower.log.append_times(offset) for offset in range(20)] == theirs
    assert len(set(theirs)) > 5


@pytest.mark.parametrize("more", [b"", b"later"])
async def test_a_log_that_starts_inside_a_batch_is_built_on_other_nodes(more: bytes) -> None:
    """KAFKA-6975: DeleteRecords works on records, but replication works on batches."""

    on, leader = disk(), replica(1)
    lead(leader, 1)
    append(leader, *(b"%d" % number for number in range(10)))
    leader.log.state.advance_local_start(5)
    if more:
        append(leader, more)
    pair = Pair([leader], [replica(2, on=on)])
    await pair.run(pair.equal)
    follower = pair.followers[0]
    assert values_of(follower.log) == values_of(leader.log)
    assert follower.log.local_start_offset == 5
    for epoch in range(3):
        end = leader.log.end_offset_for_epoch(epoch)
        assert follower.log.end_offset_for_epoch(epoch) == end
    await follower.log.close()
    log = PartitionLog.open(on, "t-0", LogConfig(), clean=True, now_ms=NOW_MS)
    again = Partition(follower.identity, "t", log, 2, DiskGuard(log.disk))
    append(leader, b"after its restart")
    pair = Pair([leader], [again])
    await pair.run(pair.equal)
    assert again.log.local_start_offset == 5


@pytest.mark.parametrize("deleted", [0, 1, 2, 3, 7, 9])
async def test_a_replica_knows_the_producers_of_records_that_are_deleted(deleted: int) -> None:
    """Producers continue after a reassignment: the new replica knows them all, and does not append their retries."""

    leader, follower = replica(1), replica(2)
    lead(leader, 1)
    batches = [
        batch(b"a", b"b", b"c", producer_id=producer, base_sequence=sequence)
        for producer, sequence in ((1, 0), (2, 0), (1, 3))
    ]
    for each in batches:
        leader.append_as_leader(each, acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
        flush(leader)
    leader.log.state.advance_local_start(deleted)
    pair = Pair([leader], [follower])

    async def work() -> None:
        await until(lambda: follower.log.log_end_offset == 9, 1.0, "the whole log")

    await pair.run(work)
    assert follower.log.state.producers.before(9).view() == leader.log.state.producers.before(9).view()
    lead(follower, 2, node_id=2)
    for base, each in zip((0, 3, 6), batches, strict=True):
        again = follower.append_as_leader(each, acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
        assert (again.base_offset, follower.log.log_end_offset) == (base, 9)


@pytest.mark.parametrize("lost_epoch", [1, 3])
@pytest.mark.parametrize("lost", [1, 2, 3])
@pytest.mark.parametrize("deleted", [0, 1, 2, 3, 4])
async def test_a_lost_tail_leaves_no_trace_wherever_the_leaders_log_starts(
    deleted: int, lost: int, lost_epoch: int
) -> None:
    """The leader cannot compare what it has deleted. A follower that only hid its own records there would take their
    producer's retries for duplicates, and serve the records after a crash.
    """
    leader, follower = replica(1), replica(2)
    for each, node in ((leader, 1), (follower, 2)):
        lead(each, 1, node_id=node)
        append(each, b"same")
    if lost_epoch > 1:
        lead(follower, lost_epoch, node_id=2)
    for sequence in range(lost):
        uncommitted = batch(b"lost", producer_id=7, base_sequence=sequence)
        follower.append_as_leader(uncommitted, acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
        flush(follower)
    for epoch in (2, 4, 5):
        lead(leader, epoch)
        append(leader, b"new")
    leader.log.state.advance_local_start(deleted)
    pair = Pair([leader], [follower])
    await pair.run(pair.equal)
    assert follower.log.producer(7) is None
    after_crash = PartitionLog.open(follower.log.disk, follower.log.folder, LogConfig(), clean=False, now_ms=NOW_MS)
    assert b"lost" not in values_of(after_crash)


@pytest.mark.parametrize("records", [0, 2])
async def test_a_failover_leaves_an_empty_log_as_it_is(records: int) -> None:
    leader, follower = replica(1), replica(2)
    for each, node in ((leader, 1), (follower, 2)):
        lead(each, 1, node_id=node, isr=(node,), min_isr=1)
        for _ in range(records):
            append(each, b"deleted")
        each.advance_local_start(records)
    lead(leader, 2)
    append(leader, b"new")
    is_unchanged, pair = follower.log.state.unchanged(), Pair([leader], [follower])
    await pair.run(pair.equal)
    assert is_unchanged()


async def test_a_new_log_start_is_replicated_without_new_records() -> None:
    pair = Pair([replica(1)], [replica(2)])
    leader, follower = pair.leaders[0], pair.followers[0]
    lead(leader, 1)

    async def work() -> None:
        append(leader, b"a", b"b", b"c")
        await pair.equal()
        leader.advance_local_start(2)
        await until(lambda: follower.log.local_start_offset == 2, 1.0, "the new log start")

    await pair.run(work)


def test_the_follower_never_claims_more_than_it_holds() -> None:
    """I6: the leader's high watermark may be far ahead of what has arrived."""
    follower = replica(2)
    follower.become_follower(1, 1)
    follower.follower_saw(1000)
    assert follower.high_watermark == 0


async def test_a_frame_that_could_not_be_appended_leaves_no_hole() -> None:
    """S7: later frames of the same subscription are dropped, and everything is fetched again afterwards."""

    full = DiskGuard(disk())
    pair = Pair([replica(1)], [replica(2, guard=full)])
    leader, follower = pair.leaders[0], pair.followers[0]
    lead(leader, 1)

    async def work() -> None:
        append(leader, b"a")
        await pair.equal()
        full.full = True
        append(leader, b"b")
        await asyncio.sleep(0.01)
        full.full = False
        append(leader, b"c")
        await asyncio.sleep(0.01)
        assert follower.log.log_end_offset == 1
        assert follower.offline is None
        await pair.equal()
        assert follower.log.log_end_offset == 3

    await pair.run(work)


async def test_a_follower_with_a_full_disk_says_so_and_comes_back_only_when_there_is_room() -> None:
    """S7: the leader need not wait for `replica.lag.time.max.ms` to know."""

    full = DiskGuard(disk())
    pair = Pair([replica(1)], [replica(2, guard=full)])
    leader = pair.leaders[0]
    state = lead(leader, 1, min_isr=1)

    async def work() -> None:
        append(leader, b"a")
        await pair.equal()
        assert pair.led.stuck == []
        full.full = True
        append(leader, b"b")
        await until(lambda: pair.led.stuck == [leader], 0.1, "word of the full disk")
        assert state.without_room(frozenset()) == {2}
        await asyncio.sleep(10)
        assert pair.led.stuck == [leader], "it has not come back to be stuck again"
        full.full = False
        await pair.equal()
        assert state.without_room(frozenset()) == frozenset()

    await pair.run(work)


async def test_many_partitions_share_a_frame_and_all_arrive() -> None:
    count = 50
    pair = Pair([replica(1, index) for index in range(count)], [replica(2, index) for index in range(count)])
    for each in pair.leaders:
        lead(each, 1)
        append(each, b"x" * 100)
    await pair.run(pair.equal)
    assert pair.pipes[0].frames < count / 5


def test_a_partition_that_cannot_be_sent_does_not_block_others(monkeypatch: pytest.MonkeyPatch) -> None:
    """The partition has a batch that is too large for the streams between nodes."""

    async def run() -> None:
        pair = Pair([replica(1, index) for index in range(2)], [replica(2, i) for i in range(2)])
        large, other = pair.leaders
        for each in pair.leaders:
            lead(each, 1)
        append(large, b"before")
        append(large, b"x" * 5000)

        async def work() -> None:
            for number in range(10):
                append(other, b"%d" % number)
                await until(lambda: other.high_watermark == other.log.log_end_offset, 1.0, "it")
                await asyncio.sleep(1.0)
            assert pair.followers[0].log.log_end_offset == 1
            assert pair.streams == 1
            assert pair.pipes[0].frames < 60, "it is not asked for all the time"

        await pair.run(work)

    monkeypatch.setattr(leader_session, "PARTITION_BYTES", 1000)
    monkeypatch.setattr(leader_session, "MAX_BATCH_BYTES", 5000)
    simulate(run())


def test_a_slow_truncation_does_not_block_other_partitions(monkeypatch: pytest.MonkeyPatch) -> None:
    """The truncation must first rebuild the producer state, which can mean reading a gigabyte of records."""
    may_cut, plan_truncation = asyncio.Event(), PartitionLog.plan_truncation

    async def slowly(log: PartitionLog, offset: int) -> TruncationPlan | None:
        await may_cut.wait()
        return await plan_truncation(log, offset)

    async def run() -> None:
        leaders, followers = ([replica(node, index) for index in range(2)] for node in (1, 2))
        for leader, follower in zip(leaders, followers, strict=True):
            lead(leader, 2)
            lead(follower, 1, node_id=2)
        append(followers[0], b"lost")
        append(leaders[0], b"kept")
        pair = Pair(leaders, followers)

        async def work() -> None:
            append(leaders[1], b"other")
            await until(lambda: followers[1].log.log_end_offset == 1, 1.0, "the other's record")
            assert [epoch for _, epoch, _ in batches_of(followers[0].log)] == [1]
            may_cut.set()
            await pair.equal()

        await pair.run(work)

    monkeypatch.setattr(PartitionLog, "plan_truncation", slowly)
    simulate(run())


async def test_the_send_window_advances_as_a_follower_appends() -> None:
    pair = Pair([replica(1)], [replica(2)])
    lead(pair.leaders[0], 1)
    for _ in range(3 * frames.WINDOW_BYTES // 200_000):
        append(pair.leaders[0], b"x" * 200_000)
    await pair.run(pair.equal)


async def test_garbage_and_broken_streams_make_the_follower_begin_again() -> None:
    pair = Pair([replica(1)], [replica(2)])
    lead(pair.leaders[0], 1)

    async def work() -> None:
        append(pair.leaders[0], b"a")
        await pair.equal()
        for frame in (b"\xff", b"end"):
            pair.pipes[1].into.put_nowait(frame)
            append(pair.leaders[0], b"b")
            await pair.equal()
        assert pair.streams == 3

    await pair.run(work)


async def test_a_refused_batch_is_fetched_again_before_those_in_flight(monkeypatch: pytest.MonkeyPatch) -> None:
    """A follower's log accepts gaps, so it would not notice the missing batch."""
    leader, follower = replica(1), replica(2)
    lead(leader, 1)
    for value in (b"a", b"b", b"c"):
        append(leader, value)
    outcomes = chain([DEFAULT, CorruptBatchError("damaged in transit")], repeat(DEFAULT))
    monkeypatch.setattr(follower, "append_as_follower", Mock(wraps=follower.append_as_follower, side_effect=outcomes))
    monkeypatch.setattr(leader_session, "PARTITION_BYTES", len(batch(b"a")))
    pair = Pair([leader], [follower])
    await pair.run(pair.equal)
    assert (values_of(follower.log), follower.offline, pair.streams) == ([b"a", b"b", b"c"], None, 1)


@pytest.mark.parametrize(("offset", "copied"), [(1, [(1, 3)]), (2, [])])
async def test_only_a_truncation_of_committed_records_leaves_a_stray_log(
    offset: int, copied: list[tuple[int, int]]
) -> None:
    directory = await loaded(disk())
    log = await create_log(directory, LogIdentity("t", str(TOPIC_ID), 0), LogConfig())
    for base_offset in range(3):
        log.append_as_follower(batch(base_offset=base_offset, leader_epoch=1))
    follower, strays = Partition(TopicIdPartition(TOPIC_ID, 0), "t", log, 2, DiskGuard(log.disk)), StrayLogs(directory)
    follower.become_follower(1, 1)
    follower.follower_saw(2)
    await TruncationGuard(strays, 0).before_truncation(follower, offset)
    assert [(stray.start_offset, stray.end_offset) for stray in await strays.all()] == copied
