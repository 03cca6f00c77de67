"""Retention: which segments are deleted, and when."""

import asyncio
import contextlib
import random

import pytest

from ottla.errors import OttlaError
from ottla.simulator.disk import SimDisk
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.log_config import CleanupPolicy, LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.retention import SegmentFacts, expired
from tests.storage.batches import NOW_MS, batch, flush, run, values_of

SEGMENTS = [SegmentFacts(n * 10, n * 10 + 10, 100, n * 1000) for n in range(5)]


def count(config: LogConfig, now_ms: int = 0, high_watermark: int = 50, start: int = 0) -> int:
    """Return the number of segments that are deleted."""
    return expired(SEGMENTS, config, now_ms=now_ms, high_watermark=high_watermark, local_start_offset=start)


@pytest.mark.parametrize(("now_ms", "gone"), [(1000, 0), (1001, 1), (3001, 3), (4001, 4), (10**9, 4)])
def test_old_segments_are_deleted_except_the_active_one(now_ms: int, gone: int) -> None:
    assert count(LogConfig(retention_ms=1000), now_ms) == gone


@pytest.mark.parametrize(("limit", "gone"), [(500, 0), (401, 0), (400, 1), (250, 2), (0, 4)])
def test_segments_above_the_size_limit_are_deleted(limit: int, gone: int) -> None:
    assert count(LogConfig(retention_ms=-1, retention_bytes=limit)) == gone


def test_segments_above_the_high_watermark_are_kept() -> None:
    assert count(LogConfig(retention_ms=0), 10**9, high_watermark=29) == 2


def test_segments_below_the_log_start_are_deleted_also_in_a_compacted_log() -> None:
    config = LogConfig(cleanup_policy="compact", retention_ms=0, retention_bytes=0)
    assert count(config, 10**9) == 0
    assert count(config, 10**9, start=25) == 2


def test_without_limits_everything_is_kept() -> None:
    assert count(LogConfig(retention_ms=-1, retention_bytes=-1), 10**15) == 0


@pytest.mark.parametrize("stamp", [0, NOW_MS + 3_000_000, 10**15])
def test_t1_record_timestamps_do_not_affect_retention(stamp: int) -> None:
    """KAFKA-6482, KAFKA-20609, openmeter #5005: only the append time counts, also after a restart."""
    disk = SimDisk(random.Random(0))
    config = LogConfig(retention_ms=1000, segment_bytes=64, message_timestamp_after_max_ms=-1)
    log = PartitionLog.create(disk, "t-0", config, now_ms=NOW_MS)
    for _ in range(3):
        log.append_as_leader(batch(b"v", timestamp_ms=stamp), 0, NOW_MS)
    for restart in (False, True):
        if restart:
            run(log.close())
            log = PartitionLog.open(disk, "t-0", config, clean=True, now_ms=NOW_MS + 500)
        assert log.maintenance.expired_segments(NOW_MS + 1000, 3) == []
        assert len(log.maintenance.expired_segments(NOW_MS + 1001, 3)) == 2


def test_segments_are_deleted_after_the_new_log_start_is_durable() -> None:
    """After a power failure at any moment, the log opens with the old start or the new one."""
    for crash_at in range(30):
        disk = SimDisk(random.Random(crash_at))
        config = LogConfig(retention_ms=0, segment_bytes=64)
        log = PartitionLog.create(disk, "t-0", config, now_ms=NOW_MS)
        for number in range(6):
            log.append_as_leader(batch(b"%d" % number), 0, NOW_MS)
        run(log.maintenance.checkpoint())
        seen = [0]

        def step(_: str, disk: SimDisk = disk, seen: list[int] = seen, at: int = crash_at) -> None:
            seen[0] += 1
            if seen[0] == at + 1:
                disk.crash()

        disk.on_step = step
        doomed = log.maintenance.expired_segments(NOW_MS + 1, 6)
        with contextlib.suppress(OttlaError):
            run(log.maintenance.delete_expired(NOW_MS + 1, 6))
            assert not any(segment.path in disk.files() for segment in doomed)
        disk.on_step = None
        disk.crash()
        again = PartitionLog.open(disk, "t-0", config, clean=False, now_ms=NOW_MS)
        assert again.local_start_offset in (0, 5)
        assert values_of(again) == [b"%d" % n for n in range(again.local_start_offset, 6)]


def test_a_record_after_a_long_pause_is_newer_than_the_last_checkpoint() -> None:
    """The process dies right after the append, and the next one only knows the time of the checkpoint."""
    disk = SimDisk(random.Random(1))
    config = LogConfig(retention_ms=1000)
    log = PartitionLog.create(disk, "t-0", config, now_ms=NOW_MS)
    log.append_as_leader(batch(b"old"), 0, NOW_MS)
    run(log.maintenance.checkpoint())
    later_ms = NOW_MS + 100_000
    log.append_as_leader(batch(b"new", timestamp_ms=later_ms), 0, later_ms)
    disk.kill()
    again = PartitionLog.open(disk, "t-0", config, clean=False, now_ms=later_ms)
    run(flush(again))
    again.maintenance.roll_if_due(later_ms)
    assert again.maintenance.expired_segments(later_ms, again.log_end_offset) == []


def test_an_empty_log_that_is_restarted_at_another_offset_keeps_its_creation_time() -> None:
    disk = SimDisk(random.Random(1))
    log = PartitionLog.create(disk, "t-0", LogConfig(), now_ms=NOW_MS)
    log.state.truncate_fully_and_start_at(7)
    assert (log.state.active.created_ms, log.state.active.last_append_ms) == (NOW_MS, NOW_MS)


DAYS_30_MS = 30 * 86_400_000


def mirrored(disk: SimDisk, config: LogConfig) -> PartitionLog:
    """Return a log with three segments whose records have timestamps of a month ago, but were appended now."""
    log = PartitionLog.create(disk, "t-0", config, now_ms=NOW_MS)
    for _ in range(3):
        log.append_as_leader(batch(b"v", timestamp_ms=NOW_MS - DAYS_30_MS), 0, NOW_MS)
    return log


@pytest.mark.parametrize("settled", [False, True])
@pytest.mark.parametrize(
    "without", [(), ("index", "timeindex"), ("checkpoint",)], ids=["nothing", "indexes", "checkpoint"]
)
def test_records_with_old_timestamps_are_kept_after_a_crash(settled: bool, without: tuple[str, ...]) -> None:
    """Such records come from backfills and mirrors. Unknown append times count as now."""
    disk = SimDisk(random.Random(0))
    config = LogConfig(retention_ms=1000, segment_bytes=64)
    log = mirrored(disk, config)
    if settled:
        run(log.maintenance.checkpoint())
    disk.kill()
    for path in disk.files():
        if path.endswith(without):
            run(disk.remove(path))
    later_ms = NOW_MS + 500
    for _ in range(2):
        again = PartitionLog.open(disk, "t-0", config, clean=False, now_ms=later_ms)
        assert again.maintenance.expired_segments(NOW_MS + 1000, 3) == []
        assert len(again.maintenance.expired_segments(later_ms + 1001, 3)) == 2
        disk.kill()


def test_a_crash_does_not_change_saved_append_times() -> None:
    disk = SimDisk(random.Random(0))
    config = LogConfig(retention_ms=1000, segment_bytes=64)
    run(mirrored(disk, config).maintenance.checkpoint())
    disk.kill()
    again = PartitionLog.open(disk, "t-0", config, clean=False, now_ms=NOW_MS + DAYS_30_MS)
    assert len(again.maintenance.expired_segments(NOW_MS + 1001, 3)) == 2
    assert again.state.active.last_append_ms == NOW_MS


def test_min_compaction_lag_and_segment_ms_use_the_append_time_after_a_crash() -> None:
    disk = SimDisk(random.Random(0))
    config = LogConfig(
        cleanup_policy="compact",
        min_cleanable_dirty_ratio=0.0,
        min_compaction_lag_ms=1000,
        segment_ms=2000,
        segment_bytes=200,
    )
    log = PartitionLog.create(disk, "t-0", config, now_ms=NOW_MS)
    for number in range(5):
        old = batch(b"%d" % number, key=b"k", timestamp_ms=NOW_MS - DAYS_30_MS)
        log.append_as_leader(old, 0, NOW_MS)
    disk.kill()
    again = PartitionLog.open(disk, "t-0", config, clean=False, now_ms=NOW_MS + 1)
    run(flush(again))
    for segment in again.state.segments:
        segment.has_durable_name = True
    assert run(again.compact(high_watermark=5, now_ms=NOW_MS + 1000)).segments == 0
    assert run(again.compact(high_watermark=5, now_ms=NOW_MS + 1001)).segments > 0
    count = len(again.state.segments)
    again.maintenance.roll_if_due(NOW_MS + 2000)
    assert len(again.state.segments) == count
    again.maintenance.roll_if_due(NOW_MS + 2001)
    assert len(again.state.segments) == count + 1


def test_corrected_append_times_are_saved_for_all_segments() -> None:
    disk = SimDisk(random.Random(0))
    config = LogConfig(retention_ms=1000, segment_bytes=64)
    log = mirrored(disk, config)
    for _ in range(2):
        run(log.maintenance.checkpoint())
    log.maintenance.correct_times(NOW_MS, NOW_MS, 5000)
    run(log.maintenance.checkpoint())
    assert len(log.read(0, 1, end_offset=3, reads=BLOCKING))
    assert [each.last_append_ms for each in log.state.segments] == [NOW_MS + 5000] * 3
    disk.kill()
    log = PartitionLog.open(disk, "t-0", config, clean=False, now_ms=NOW_MS + 9000)
    assert [each.last_append_ms for each in log.state.segments] == [NOW_MS + 5000] * 3


def test_the_last_append_time_of_an_idle_log_is_saved_once() -> None:
    hour_ms = 3_600_000
    disk = SimDisk(random.Random(0))
    log = PartitionLog.create(disk, "t-0", LogConfig(), now_ms=NOW_MS)
    assert not log.maintenance.checkpoint_is_due(NOW_MS + 2 * hour_ms), "the log is empty"
    log.append_as_leader(batch(), 0, NOW_MS)
    assert log.maintenance.checkpoint_is_due(NOW_MS), "the segment's fingerprint is new"
    run(log.maintenance.checkpoint())
    for began_ms in (NOW_MS + hour_ms, NOW_MS + 5 * hour_ms):
        log.append_as_leader(batch(), 0, began_ms)
        assert not log.maintenance.checkpoint_is_due(began_ms + hour_ms)
        assert log.maintenance.checkpoint_is_due(began_ms + hour_ms + 1)
        run(log.maintenance.checkpoint())
        assert not log.maintenance.checkpoint_is_due(began_ms + 99 * hour_ms)
    disk.kill()
    log = PartitionLog.open(disk, "t-0", LogConfig(), clean=False, now_ms=NOW_MS + 99 * hour_ms)
    assert log.append_times(0) == (NOW_MS, NOW_MS + 5 * hour_ms)


@pytest.mark.virtual_time
async def test_deletions_that_a_truncation_overtakes_keep_the_new_segments() -> None:
    """One deletion waits for its checkpoint, and the other one for the first."""
    disk = SimDisk(random.Random(0), sync_seconds=(0.01, 0.01))
    config = LogConfig(retention_ms=1000, segment_bytes=64)
    log, later_ms = mirrored(disk, config), NOW_MS + 1001
    async with asyncio.TaskGroup() as tasks:
        for _ in range(2):
            tasks.create_task(log.maintenance.delete_expired(later_ms, 3))
        await asyncio.sleep(0.005)
        assert log.local_start_offset == 2
        log.state.truncate_fully_and_start_at(0)
        for _ in range(3):
            log.append_as_leader(batch(b"new"), 1, later_ms)
    await flush(log)
    disk.crash()
    assert values_of(PartitionLog.open(disk, "t-0", config, clean=False, now_ms=later_ms)) == [b"new"] * 3


@pytest.mark.parametrize(("policy", "segments"), [("compact", 2), ("delete", 1)])
def test_an_idle_compacted_log_rolls_a_segment_that_is_too_large_for_new_settings(
    policy: CleanupPolicy, segments: int
) -> None:
    """Otherwise it would not be compacted before the next append."""
    log = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig(cleanup_policy=policy), now_ms=NOW_MS)
    for _ in range(20):
        log.append_as_leader(batch(b"v", key=b"k"), 0, NOW_MS)
    log.reconfigure(LogConfig(cleanup_policy=policy, segment_bytes=log.size_bytes, max_message_bytes=100))
    log.maintenance.roll_if_due(NOW_MS)
    assert len(log.state.segments) == 1
    log.reconfigure(LogConfig(cleanup_policy=policy, segment_bytes=500, max_message_bytes=100))
    log.maintenance.roll_if_due(NOW_MS)
    assert len(log.state.segments) == segments
