"""The storage bugs S1 to S7 of other systems (docs/contributing/bugs.md), each with a test that would find it."""

import asyncio
import contextlib
import errno
import random
from collections.abc import Callable

import pytest

from ottla.errors import OttlaError
from ottla.records.batch import HEADER_BYTES
from ottla.simulator.disk import SimDisk
from ottla.storage import clean_stop
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import DiskFullError, LogDamagedError, LogOfflineError, UnreadableFileError
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory, LogIdentity
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, batch, batches_of, flush, run, values_of
from tests.support.log_directories import create_log

CONFIG = LogConfig(segment_bytes=300, index_interval_bytes=64)
IDENTITY = LogIdentity("orders", "6f1e3f9e-0000-4000-8000-000000000001", 0)


async def opened(disk: SimDisk) -> LogDirectory:
    """Open and load a data directory."""
    directory = await LogDirectory.open(disk, node_id=1, cluster_id="c")
    await directory.load(lambda _: CONFIG, now_ms=NOW_MS)
    return directory


async def with_log(disk: SimDisk, batches: int) -> PartitionLog:
    """Return a synced log in a new data directory."""
    directory = await opened(disk)
    log = await create_log(directory, IDENTITY, CONFIG)
    for number in range(batches):
        log.append_as_leader(batch(b"%d" % number), 0, NOW_MS)
    await flush(log)
    return log


def reopen(disk: SimDisk, folder: str = "orders-0") -> PartitionLog:
    """Open a log after a crash."""
    return PartitionLog.open(disk, folder, CONFIG, clean=False, now_ms=NOW_MS)


def test_s1_after_a_failed_sync_nothing_is_acknowledged_or_appended() -> None:
    """ATC'20, KAFKA-10778: the k-th sync fails, for each k. Records that were acknowledged before survive a crash."""
    for k in range(1, 12):
        disk = SimDisk(random.Random(k))
        log = run(with_log(disk, 0))
        disk.fail_sync_in = k
        acknowledged = 0
        for number in range(20):
            try:
                log.append_as_leader(batch(b"%d" % number), 0, NOW_MS)
                run(flush(log))
                acknowledged = log.flushed_offset
            except LogOfflineError:
                break
        flushed = log.flushed_offset
        assert flushed == acknowledged
        assert log.state.offline is not None
        attempts: list[Callable[[PartitionLog], object]] = [
            lambda log: log.append_as_leader(batch(b"more"), 0, NOW_MS),
            lambda log: log.append_as_follower(batch(b"more", base_offset=99)),
            lambda log: log.truncate_to(0),
            lambda log: log.state.roll(NOW_MS),
            lambda log: log.state.begin_flush(),
        ]
        for attempt in attempts:
            with pytest.raises(LogOfflineError, match="opened again"):
                attempt(log)
        disk.fail_sync_in = 0
        with pytest.raises(LogOfflineError):
            run(log.maintenance.checkpoint())
        disk.crash()
        assert values_of(reopen(disk))[:acknowledged] == [b"%d" % n for n in range(acknowledged)]


@pytest.mark.parametrize("error", [errno.EIO, errno.EROFS])
def test_s1_a_failed_write_takes_the_log_offline(error: int) -> None:
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 2))
    disk.fail_writes = error
    with pytest.raises(LogOfflineError):
        log.append_as_leader(batch(b"x"), 0, NOW_MS)
    disk.fail_writes = 0
    with pytest.raises(LogOfflineError):
        log.append_as_leader(batch(b"x"), 0, NOW_MS)
    assert values_of(log) == [b"0", b"1"]


def test_s2_an_incomplete_end_is_truncated_and_reported() -> None:
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 2))
    path = log.state.active.path
    whole = disk.files()[path]
    for tail in (batch(b"lost", base_offset=2)[:-3], bytes(100), b"\xff" * 70, b"\x02"):
        disk.overwrite(path, whole + tail)
        again = reopen(disk)
        assert values_of(again) == [b"0", b"1"]
        assert "torn write" in again.notes[0]
        assert disk.files()[path] == whole


def test_s2_a_changed_byte_never_loses_records_silently() -> None:
    """FAST'18, NATS #7549: changes bytes in each file of a log that is completely synced."""
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 12))
    run(log.maintenance.checkpoint())
    expected, files = values_of(log), disk.files()
    assert len(log.state.segments) > 2
    for path in (path for path in files if path.startswith("orders-0/")):
        good = files[path]
        for position in range(0, len(good), 1 if path.endswith(".log") else 5):
            disk.flip_bit(path, position, position % 8)
            verify_nothing_lost(disk, expected, f"{path} bit {position}")
            disk.overwrite(path, good)
            disk.files()
    assert disk.files() == files


def verify_nothing_lost(disk: SimDisk, expected: list[bytes | None], where: str) -> None:
    """Check that the log either raises an error or returns all records, and that no file was truncated."""
    before = {path: len(data) for path, data in disk.files().items()}
    with contextlib.suppress(LogDamagedError, UnreadableFileError):
        assert values_of(reopen(disk)) == expected, where
    after = {path: len(data) for path, data in disk.files().items()}
    assert after == before, where


@pytest.mark.parametrize("damage", ["flip", "zero", "truncate"])
def test_s2_damage_in_the_middle_of_unsynced_records_is_never_truncated(damage: str) -> None:
    """A valid batch follows, so this is not an incomplete write, although no checkpoint covers it."""
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 12))
    path, good = log.state.segments[0].path, disk.files()[log.state.segments[0].path]
    for position in range(0, len(good), 7):
        bad = {
            "flip": good[:position] + bytes([good[position] ^ 4]) + good[position + 1 :],
            "zero": good[:position] + bytes(16) + good[position + 16 :],
            "truncate": good[:position],
        }[damage]
        disk.overwrite(path, bad)
        with pytest.raises(LogDamagedError, match=path):
            values_of(reopen(disk))
        assert disk.files()[path] == bad
    disk.overwrite(path, good)
    assert len(values_of(reopen(disk))) == 12


@pytest.mark.parametrize("batches", [0, 1])
def test_s2_a_batch_within_an_incomplete_record_is_not_a_batch_of_the_log(batches: int) -> None:
    """Delayed records are stored as batches within records. An incomplete end of such a log looked like damage in the
    middle.
    """
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, batches))
    path, before = log.state.active.path, disk.files()[log.state.active.path]
    log.append_as_leader(batch(batch(b"later")), 0, NOW_MS)
    whole = disk.files()[path]
    # The first byte after the header was not written.
    torn_at = len(before) + HEADER_BYTES
    disk.overwrite(path, whole[:torn_at] + b"\0" + whole[torn_at + 1 :])
    assert values_of(reopen(disk)) == [b"%d" % number for number in range(batches)]
    assert disk.files()[path] == before


def test_s2_damage_before_a_valid_batch_in_the_newest_segment_is_never_truncated() -> None:
    """Changes every byte except in the last batch, where damage cannot be distinguished from an incomplete write."""
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 4))
    path, good = log.state.active.path, disk.files()[log.state.active.path]
    last_batch = len(good) - len(good) // 4
    for position in range(last_batch):
        bad = good[:position] + bytes([good[position] ^ 0xFF]) + good[position + 1 :]
        disk.overwrite(path, bad)
        with pytest.raises(LogDamagedError, match=path):
            values_of(reopen(disk))
        assert disk.files()[path] == bad


def test_s2_a_log_with_a_missing_segment_is_rejected() -> None:
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 12))
    assert len(log.state.segments) > 2
    run(disk.remove(log.state.segments[1].path))
    with pytest.raises(LogDamagedError, match="lost here"):
        reopen(disk)


@pytest.mark.parametrize("has_checkpoint", [False, True])
def test_s2_a_log_without_its_first_segment_is_rejected(has_checkpoint: bool) -> None:
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 12))
    if has_checkpoint:
        run(log.maintenance.checkpoint())
    run(disk.remove(log.state.segments[0].path))
    with pytest.raises(LogDamagedError, match="orders-0 should begin at offset 0"):
        reopen(disk)


def test_s2_a_log_that_is_reset_while_old_segments_are_removed_opens_after_a_crash() -> None:
    """The name of the segment that the reset created is the only record of the new start."""
    disk = SimDisk(random.Random(0), sync_seconds=(0.001, 0.001))

    async def reset_during_a_checkpoint() -> None:
        log = await with_log(disk, 12)
        log.truncate_to(1)
        await flush(log)
        removing = asyncio.Event()
        disk.on_step = lambda step: removing.set() if step.startswith("remove") else None
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(log.maintenance.checkpoint())
            await removing.wait()
            log.state.truncate_fully_and_start_at(100)
            log.append_as_leader(batch(b"truncated"), 1, NOW_MS)
            log.truncate_to(100)
            log.append_as_leader(batch(b"kept"), 2, NOW_MS)
            await flush(log)

    run(reset_during_a_checkpoint())
    disk.kill()
    log = reopen(disk)
    assert (log.local_start_offset, log.log_end_offset) == (100, 101)


def test_s2_a_log_that_lacks_synced_records_is_rejected() -> None:
    """CTRL, FAST'18: it is neither truncated nor treated as empty."""
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 12))
    run(log.maintenance.checkpoint())
    path = log.state.active.path
    size = len(disk.files()[path])
    for cut in (0, size - 1):
        disk.overwrite(path, disk.files()[path][:cut])
        with pytest.raises(LogDamagedError):
            reopen(disk)
    run(disk.remove(path))
    with pytest.raises(LogDamagedError, match="had been synced"):
        reopen(disk)


def test_s2_segments_after_lost_records_do_not_reappear() -> None:
    """A power failure loses the end of the first of two unsynced segments, and later appends fill the gap."""
    for seed in range(60):
        disk = SimDisk(random.Random(seed))
        log = run(with_log(disk, 1))
        kept = values_of(log)
        for _ in range(10):
            log.append_as_leader(batch(b"unsynced"), 0, NOW_MS)
        disk.crash()
        for attempt in range(3):
            log = reopen(disk)
            assert values_of(log)[: len(kept)] == kept
            assert not any(v == b"unsynced" for v in values_of(log)) or attempt == 0
            log.truncate_to(len(kept))
            kept = [*kept, b"new%d" % attempt]
            log.append_as_leader(batch(kept[-1]), attempt + 1, NOW_MS)
            run(flush(log))
            disk.crash()
        assert values_of(reopen(disk)) == kept


def test_s3_damaged_bytes_are_not_served() -> None:
    """FAST'17: changes every byte of a segment before its first read."""
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 4))
    truth = batches_of(log)
    run(log.close())
    path = log.state.segments[0].path
    for position in range(len(disk.files()[path])):
        log = PartitionLog.open(disk, log.folder, CONFIG, clean=True, now_ms=NOW_MS)
        disk.flip_bit(path, position, position % 8)
        with pytest.raises(LogDamagedError, match=path):
            batches_of(log)
        for offset in range(log.log_end_offset):
            try:
                data = bytes(log.read(offset, 1, end_offset=4, reads=BLOCKING))
                assert data in [raw for _, _, raw in truth]
            except LogDamagedError:
                pass
        disk.flip_bit(path, position, position % 8)
        assert batches_of(log) == truth


def test_s4_a_crash_during_startup_is_not_a_clean_shutdown() -> None:
    """KAFKA-10471: the marker is deleted, durably, before the first log is opened."""
    disk = SimDisk(random.Random(0))

    async def story() -> None:
        directory = await opened(disk)
        await create_log(directory, IDENTITY, CONFIG)
        await directory.close()
        assert disk.exists(clean_stop.FILE)
        directory = await LogDirectory.open(disk, node_id=1)
        assert directory.was_clean
        disk.crash()
        directory = await LogDirectory.open(disk, node_id=1)
        assert not directory.was_clean

    run(story())


def test_s4_a_crash_during_a_checkpoint_loses_nothing() -> None:
    """KAFKA-16541: epochs, producers and the recovery point are in one file, which is replaced atomically."""
    steps = 0
    for crash_at in range(40):
        disk = SimDisk(random.Random(crash_at))
        log = run(with_log(disk, 5))
        sent = batch(b"p", producer_id=5, base_sequence=0)
        log.append_as_leader(sent, 3, NOW_MS)
        run(flush(log))
        seen = [0]

        def step(_: str, disk: SimDisk = disk, seen: list[int] = seen, at: int = crash_at) -> None:
            seen[0] += 1
            if seen[0] == at + 1:
                disk.crash()

        disk.on_step = step
        with contextlib.suppress(OttlaError):
            run(log.maintenance.checkpoint())
        disk.on_step = None
        steps = max(steps, seen[0])
        disk.crash()
        again = reopen(disk)
        assert again.log_end_offset == 6
        assert again.state.epochs.entries() == [(0, 0), (3, 5)]
        assert again.append_as_leader(sent, 3, NOW_MS).duplicate
    assert steps == 4


def test_s5_the_flushed_offset_never_exceeds_the_synced_records() -> None:
    """NATS #7564: all records below it survive a power failure."""
    for seed in range(100):
        disk = SimDisk(random.Random(seed))
        log = run(with_log(disk, 0))
        for number in range(30):
            log.append_as_leader(batch(b"%d" % number), 0, NOW_MS)
            if disk._rng.random() < 0.3:
                ticket = log.state.begin_flush()
                log.append_as_leader(batch(b"behind the sync"), 0, NOW_MS)
                run(disk.sync(ticket.files))
                log.state.complete_flush(ticket)
        flushed, before = log.flushed_offset, values_of(log)
        disk.crash()
        after = values_of(reopen(disk))
        assert len(after) >= flushed
        assert after == before[: len(after)]


def test_s6_an_unreadable_log_is_left_unchanged() -> None:
    """NATS #7556, #4410: a log is not deleted because its metadata file is damaged."""
    name = "partition.meta"
    for is_removed in (False, True):
        disk = SimDisk(random.Random(0))
        log = run(with_log(disk, 5))
        run(log.maintenance.checkpoint())
        disk.kill()
        disk.flip_bit(f"orders-0/{name}", 20)
        if is_removed:
            run(disk.remove(f"orders-0/{name}"))
        before = disk.files()
        directory = run(opened(disk))
        assert list(directory.failed) == ["orders-0"]
        assert name in str(directory.failed["orders-0"])
        with pytest.raises(OttlaError, match="cannot be opened, or one of another topic"):
            run(create_log(directory, IDENTITY, CONFIG))
        run(directory.close())
        after = disk.files()
        assert {p: d for p, d in after.items() if p in before} == before


def test_s6_an_unreadable_node_file_stops_the_node_and_changes_nothing() -> None:
    disk = SimDisk(random.Random(0))
    run(with_log(disk, 5))
    disk.kill()
    disk.flip_bit("node.meta", 20)
    before = disk.files()
    with pytest.raises(UnreadableFileError, match=r"node\.meta"):
        run(LogDirectory.open(disk, node_id=1))
    assert disk.files() == before


def test_s7_a_full_disk_rejects_writes_and_serves_reads() -> None:
    """NATS #8386: the disk becomes full and free again a hundred times, without a restart."""
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 3))
    expected = values_of(log)
    for number in range(100):
        disk.capacity = disk.used_bytes()
        with pytest.raises(DiskFullError) as caught:
            log.append_as_leader(batch(b"refused"), 0, NOW_MS)
        assert caught.value.retriable
        assert values_of(log) == expected
        disk.capacity = None
        expected.append(b"%d" % number)
        log.append_as_leader(batch(b"%d" % number), 0, NOW_MS)
        run(flush(log))
        assert values_of(log) == expected
    disk.crash()
    assert values_of(reopen(disk)) == expected


def test_s7_a_checkpoint_on_a_full_disk_is_postponed() -> None:
    disk = SimDisk(random.Random(0))
    log = run(with_log(disk, 3))
    disk.capacity = disk.used_bytes()
    with pytest.raises(DiskFullError):
        run(log.maintenance.checkpoint())
    assert log.state.offline is None
    disk.capacity = None
    run(log.maintenance.checkpoint())
