"""A replica: check and append are atomic, waiters belong to their epoch, readers see committed records."""

import errno

import pytest

from ottla.cluster.errors import NotEnoughReplicasError, NotLeaderOrFollowerError, UnknownLeaderEpochError
from ottla.cluster.replication.disk_guard import DiskGuard
from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.errors import FencedLeaderEpochError
from ottla.storage.append_times import AppendTimes
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import DiskFullError, LogOfflineError, OffsetOutOfRangeError
from ottla.storage.log_append import AppendInfo
from tests.cluster.replication.replicas import append, disk, flush, lead, replica
from tests.storage.batches import NOW_MS, batch

pytestmark = pytest.mark.virtual_time


def put(partition: Partition, data: bytes, *, acks_all: bool = True) -> AppendInfo:
    return partition.append_as_leader(data, acks_all=acks_all, now_wall_ms=NOW_MS, now_ms=0)


def ack(partition: Partition, offset: int) -> None:
    partition.follower_acked(2, offset, broker_epoch=1, now_ms=0)


def test_a_follower_refuses_and_names_the_leader() -> None:
    partition = replica(1)
    partition.become_follower(2, 4)
    with pytest.raises(NotLeaderOrFollowerError) as raised:
        put(partition, batch())
    assert (raised.value.leader_id, raised.value.leader_epoch) == (2, 4)


def test_too_few_in_sync_replicas_append_nothing_for_acks_all() -> None:
    partition = replica(1)
    lead(partition, 1, isr=(1,))
    with pytest.raises(NotEnoughReplicasError):
        put(partition, batch())
    assert partition.log.log_end_offset == 0
    assert put(partition, batch(), acks_all=False).base_offset == 0


def test_epochs_are_compared_as_kip_320_says() -> None:
    partition = replica(1)
    lead(partition, 5)
    partition.check_epoch(-1)
    partition.check_epoch(5)
    with pytest.raises(FencedLeaderEpochError):
        partition.check_epoch(4)
    with pytest.raises(UnknownLeaderEpochError):
        partition.check_epoch(6)


def test_a_leader_epoch_is_in_the_log_before_its_first_record() -> None:
    """KIP-101: a follower that asks for this epoch must not get an older one."""
    partition = replica(1)
    lead(partition, 3)
    assert partition.log.state.epochs.latest_epoch == 3


async def test_a_wait_completes_when_leader_and_follower_have_synced() -> None:
    partition = replica(1)
    lead(partition, 1)
    done = partition.committed(put(partition, batch()))
    assert done is not None
    ack(partition, 1)
    assert not done.done()
    flush(partition)
    assert done.done()
    assert partition.committed(AppendInfo(0, 1, 1)) is None


@pytest.mark.parametrize("again", [False, True])
async def test_another_epoch_never_completes_a_wait(again: bool) -> None:
    """KAFKA-20634: the offset may be reached by other records, even when this node leads again."""

    partition = replica(1)
    lead(partition, 1)
    done = partition.committed(put(partition, batch()))
    assert done is not None
    if again:
        lead(partition, 2)
    else:
        partition.become_follower(2, 2)
        partition.truncate(0)
        partition.log.append_as_follower(batch(b"x", b"y", leader_epoch=2), AppendTimes(NOW_MS, NOW_MS))
        partition.follower_saw(2)
    with pytest.raises(NotLeaderOrFollowerError):
        await done


async def test_a_wait_must_begin_in_the_epoch_of_its_append() -> None:
    """KAFKA-20634: the high watermark of this epoch says nothing about the appends of the previous one."""

    partition = replica(1)
    lead(partition, 1)
    appended = put(partition, batch())
    flush(partition)
    lead(partition, 2)
    ack(partition, 1)
    assert partition.high_watermark == 1
    with pytest.raises(NotLeaderOrFollowerError):
        partition.committed(appended)


def test_a_change_of_roles_keeps_the_high_watermark() -> None:
    """A role change neither commits more records (I6) nor uncommits any."""
    partition = replica(1)
    lead(partition, 1)
    append(partition, b"a")
    ack(partition, 1)
    append(partition, b"b")
    partition.become_follower(2, 2)
    assert partition.high_watermark == 1
    lead(partition, 3)
    assert partition.high_watermark == 1


def test_truncated_records_are_not_reported_as_committed() -> None:
    """I6: after an unclean election the leader may not have what was committed here."""
    partition = replica(1)
    lead(partition, 1)
    append(partition, b"a")
    append(partition, b"b")
    ack(partition, 2)
    partition.become_follower(2, 2)
    assert partition.high_watermark == 2
    partition.truncate(1)
    assert partition.high_watermark == 1
    partition.restart_at(10)
    assert partition.high_watermark == 10


def test_an_append_after_idle_time_does_not_make_followers_lag() -> None:
    """After an idle period, a follower must not count as lagging because of records that it cannot have yet."""
    partition = replica(1)
    state = lead(partition, 1)
    ack(partition, 0)
    partition.append_as_leader(batch(), acks_all=False, now_wall_ms=NOW_MS, now_ms=60_000)
    assert state.lagging(1, 10_000, 60_001) == frozenset()


def test_the_reserve_of_the_disk_is_left_to_the_metadata() -> None:
    """S7: neither produced nor replicated records may use up the reserve."""
    guard = DiskGuard(disk())
    partition = replica(1, guard=guard)
    lead(partition, 1)
    guard.full = True
    with pytest.raises(DiskFullError):
        put(partition, batch())
    partition.become_follower(2, 2)
    with pytest.raises(DiskFullError):
        partition.append_as_follower(batch(leader_epoch=2), AppendTimes(NOW_MS, NOW_MS))
    assert partition.log.log_end_offset == 0


async def test_a_waiter_of_a_closed_or_broken_replica_is_told() -> None:
    for end in (Partition.close, lambda each: each.went_offline(OSError(errno.EIO, "bad"))):
        partition = replica(1)
        lead(partition, 1)
        done = partition.committed(put(partition, batch()))
        assert done is not None
        end(partition)
        with pytest.raises(NotLeaderOrFollowerError):
            await done


async def test_a_duplicate_waits_for_the_original() -> None:
    """G4: the retry of an unacknowledged batch is not appended, and not acknowledged before the batch is."""

    partition = replica(1)
    lead(partition, 1)
    one = batch(b"1", producer_id=9, base_sequence=0)
    two = batch(b"2", producer_id=9, base_sequence=1)
    first = put(partition, one)
    later = partition.committed(put(partition, two))
    again = put(partition, one)
    assert (again.base_offset, again.end_offset) == (first.base_offset, first.end_offset)
    waiting = partition.committed(again)
    assert waiting is not None
    assert later is not None
    flush(partition)
    ack(partition, 1)
    assert waiting.done()
    assert not later.done()


def test_readers_see_what_is_committed_and_no_more() -> None:
    partition = replica(1)
    lead(partition, 1)
    append(partition, b"a")
    append(partition, b"b")
    ack(partition, 1)
    assert partition.read_to_high_watermark(0, 1 << 20, reads=BLOCKING).next_offset == 1


def test_between_the_high_watermark_and_the_log_end_there_is_nothing_yet_and_no_error() -> None:
    """A new leader's high watermark lags; a consumer that is ahead of it keeps its position."""
    partition = replica(1)
    lead(partition, 1)
    append(partition, b"a", b"b")
    assert tuple(partition.read_to_high_watermark(2, 1 << 20, reads=BLOCKING)) == (b"", 2)
    with pytest.raises(OffsetOutOfRangeError):
        partition.read_to_high_watermark(3, 1 << 20, reads=BLOCKING)


def test_an_io_error_ends_the_leadership_and_is_told_once() -> None:
    """S1, KAFKA-10778."""
    broken = disk()
    partition = replica(1, on=broken)
    lead(partition, 1)
    told: list[int] = []
    partition.on_offline.add(lambda: told.append(1))
    broken.fail_writes = errno.EIO
    with pytest.raises(LogOfflineError):
        put(partition, batch())
    broken.fail_writes = 0
    with pytest.raises(NotLeaderOrFollowerError):
        put(partition, batch())
    assert told == [1]


def test_a_full_disk_is_no_reason_to_go_offline() -> None:
    """S7: appends fail with a retriable error until there is space, and reads continue."""
    full = disk()
    guard = DiskGuard(full, reserve_bytes=0)
    partition = replica(1, on=full, guard=guard)
    lead(partition, 1, min_isr=1, isr=(1,))
    append(partition, b"a")
    full.fail_writes = errno.ENOSPC
    with pytest.raises(DiskFullError) as raised:
        put(partition, batch())
    assert raised.value.retriable
    full.fail_writes = 0
    assert guard.full
    assert partition.read_to_high_watermark(0, 1 << 20, reads=BLOCKING).next_offset == 1
    guard.check_free_space()
    assert put(partition, batch()).base_offset == 1


def test_a_follower_keeps_its_high_watermark_within_its_log_whatever_the_leader_sends() -> None:
    partition = replica(1)
    partition.append_as_follower(batch(b"a", b"b", b"c", leader_epoch=1), AppendTimes(NOW_MS, NOW_MS))
    partition.log.state.advance_local_start(2)
    partition.follower_saw(1)
    assert partition.high_watermark == 2


def test_a_failed_append_of_a_batch_that_spans_the_log_start_leaves_no_high_watermark_beyond_the_end() -> None:
    full = disk()
    partition = replica(1, on=full)
    partition.restart_at(2)
    full.capacity = full.used_bytes()
    with pytest.raises(DiskFullError):
        partition.append_as_follower(batch(b"a", b"b", b"c", leader_epoch=1), AppendTimes(NOW_MS, NOW_MS))
    assert partition.high_watermark == partition.log.log_end_offset == 0
