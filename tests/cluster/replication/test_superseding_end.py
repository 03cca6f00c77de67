"""A compacted log learns the superseding end and the purged offset that its checkpoint lacks."""

import asyncio

import msgspec
import pytest

from ottla.cluster.replication.frames import LeaderFrame, PartitionData, encode
from ottla.cluster.replication.partition import Partition
from ottla.records.batch import batch_without_records
from ottla.simulator.cluster import until
from ottla.storage import log_checkpoint
from ottla.storage.append_times import AppendTimes
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from tests.cluster.replication.harness import T0, Harness, led_by
from tests.cluster.replication.replicas import disk, flush, lead, replica
from tests.storage.batches import NOW_MS, batch

pytestmark = pytest.mark.virtual_time

COMPACTED = LogConfig(cleanup_policy="compact")


def append(leader: Partition, *values: bytes) -> None:
    leader.append_as_leader(batch(*values, key=b"k"), acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
    flush(leader)


def with_unknown_end(partition: Partition) -> Partition:
    """Give a replica three records of epoch 1 and a high watermark of 0, and make its superseding end unknown."""
    partition.log.reconfigure(COMPACTED)
    lead(partition, 1)
    append(partition, b"a", b"b", b"c")
    partition.log.state.knows_superseding_end = False
    return partition


def test_a_leader_assumes_no_uncommitted_record_for_itself_or_an_in_sync_follower() -> None:
    leader = with_unknown_end(replica(1))
    lead(leader, 2)
    assert (leader.log.state.knows_superseding_end, leader.log.state.superseding_end.end_offset) == (False, 0)
    assert (
        leader.compaction.superseding_offset_for(leader.leader(), 2, 1),
        leader.compaction.superseding_offset_for(leader.leader(), 3, 1),
    ) == (0, 3)
    append(leader, b"d")
    leader.follower_acked(2, 4, broker_epoch=1, now_ms=0)
    assert (leader.log.state.knows_superseding_end, leader.log.state.superseding_end.end_offset) == (True, 3)


@pytest.mark.parametrize(
    ("high_watermark", "has_room", "is_known"), [(2, True, False), (3, True, True), (3, False, False)]
)
async def test_a_follower_relies_only_on_a_high_watermark_that_covers_the_earlier_epochs(
    high_watermark: int, has_room: bool, is_known: bool
) -> None:
    """A follower without room is not told that its leader has further records of those epochs."""
    harness = await Harness.opened(disk())
    follower = with_unknown_end(await harness.have(COMPACTED))
    harness.manager.follow(T0, led_by(2, 2))
    harness.manager._following[T0]._following[T0].waits_for_room = not has_room
    running = asyncio.create_task(harness.manager.run_replication())
    (request,) = (await harness.hears(2)).subscribe
    await harness.streams[2].send(encode(LeaderFrame([PartitionData(request.subscription, high_watermark, 0)])))
    await until(lambda: follower.high_watermark == high_watermark, 5.0, "the high watermark")
    assert follower.log.state.knows_superseding_end == is_known
    running.cancel()
    await asyncio.wait([running])


async def test_a_log_with_an_unknown_superseding_end_counts_as_a_partial_copy_after_an_unclean_election() -> None:
    harness = await Harness.opened(disk())
    partition = with_unknown_end(await harness.have(COMPACTED))
    harness.manager.follow(T0, msgspec.structs.replace(led_by(-1, 2), unclean_epoch=2))
    assert partition.compaction.may_have_lost_superseding_records(partition.unclean_epoch)
    harness.manager.lead(T0, msgspec.structs.replace(led_by(1, 3, isr=(1,)), unclean_epoch=3), 1)
    assert partition.log.state.purged_offset == partition.log.log_end_offset == 4, "every other replica must copy it"


@pytest.mark.parametrize("has_checkpoint", [True, False])
@pytest.mark.parametrize("has_gap", [True, False])
async def test_a_start_finds_the_gaps_that_were_copied_from_a_leader(has_gap: bool, has_checkpoint: bool) -> None:
    on = disk()
    copy = replica(1, on=on)
    copy.log.reconfigure(COMPACTED)
    copy.log.state.roll(NOW_MS, gaps=True)
    if has_gap:
        copy.log.append_as_follower(batch_without_records(0, 1, 5), AppendTimes(NOW_MS, NOW_MS))
    lead(copy, 2)
    append(copy, b"v")
    await copy.log.close()
    saved = log_checkpoint.load(on, copy.log.folder)
    assert saved is not None
    if has_checkpoint:
        old = msgspec.structs.replace(saved, purged_offset=None, superseding_end=None, knows_superseding_end=False)
        await log_checkpoint.save(on, copy.log.folder, old)
    else:
        await on.remove(f"{copy.log.folder}/{log_checkpoint.FILE_NAME}")
    log = PartitionLog.open(on, copy.log.folder, COMPACTED, clean=True, now_ms=NOW_MS)
    assert log.state.purged_offset == (5 * has_gap if has_checkpoint else log.log_end_offset)
    assert not log.state.knows_superseding_end
