"""A segment's file may consist of valid batches and still not be what the log has written."""

import random

import pytest

from ottla.records.batch import iter_headers
from ottla.simulator.disk import SimDisk
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import LogDamagedError
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, batch
from tests.support.log_repair import (
    CONFIG,
    assert_equal,
    compacted_log,
    copies_from,
    disk_of,
    plain_log,
    repair,
    restart,
    scrub,
    unreadable_offsets,
)

pytestmark = pytest.mark.virtual_time


async def overwrite(log: PartitionLog, number: int) -> None:
    """Overwrite a segment in place with that of another log, which has the same offsets, epochs and sizes."""
    other = PartitionLog.create(SimDisk(random.Random(0)), "t-0", CONFIG, now_ms=NOW_MS)
    for offset in range(log.log_end_offset):
        other.append_as_leader(batch(b"x%x" % offset), log.state.epochs.epoch_at(offset), NOW_MS)
    path, content = log.state.segments[number].path, disk_of(other).files()[other.state.segments[number].path]
    for position, (old, new) in enumerate(zip(disk_of(log).files()[path], content, strict=True)):
        for bit in range(8):
            if (old ^ new) >> bit & 1:
                disk_of(log).flip_bit(path, position, bit)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("is_read", [False, True])
async def test_a_segment_of_another_log_is_damage(restarts: bool, is_read: bool) -> None:
    intact, log = await plain_log(), await plain_log()
    log.read(5, 1, end_offset=14, reads=BLOCKING)
    await overwrite(log, 1)
    log = restart(log) if restarts else log
    if is_read:
        assert unreadable_offsets(log, intact) == list(range(5, 10))
        with pytest.raises(LogDamagedError):
            list(log.state.segments[1].only_intact(log.state.segments[1].batches(7)))
    assert await scrub(log) == [range(5, 10)]
    log = restart(log)
    assert log.damage.ranges() == [range(5, 10)]
    await repair(log, copies_from(intact))
    assert_equal(restart(log), intact)


async def test_a_segment_of_another_log_is_not_read_if_its_index_has_no_crcs() -> None:
    intact, log = await plain_log(), await plain_log()
    await overwrite(log, 1)
    await log.disk.remove(f"{log.state.segments[1].stem}.crcindex")
    assert unreadable_offsets(restart(log), intact) == list(range(5, 10))


async def test_a_segment_of_another_log_is_not_read_if_its_index_has_no_entries() -> None:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", LogConfig(index_interval_bytes=1 << 20), now_ms=NOW_MS)
    for offset in range(5):
        log.append_as_leader(batch(b"%02d" % offset), 1, NOW_MS)
    await log.maintenance.checkpoint()
    await overwrite(log, 0)
    with pytest.raises(LogDamagedError):
        log.read(3, 1000, end_offset=5, reads=BLOCKING)


async def test_an_active_segment_of_another_log_is_a_lost_end() -> None:
    log = await plain_log()
    await overwrite(log, 2)
    log = restart(log)
    assert (log.log_end_offset, log.lost_end) == (10, True)


@pytest.mark.parametrize("restarts", [False, True])
async def test_an_offset_that_moves_within_a_gap_is_noticed_without_the_index(restarts: bool) -> None:
    intact, log = await compacted_log(), await compacted_log()
    segment = log.state.segments[0]
    position, header = list(iter_headers(log.read(0, 1000, end_offset=99, reads=BLOCKING)))[1]
    assert header.base_offset == 5
    disk_of(log).flip_bit(segment.path, position + 7, 0)
    await log.disk.remove(f"{segment.stem}.index")
    segment.release_indexes()
    log = restart(log) if restarts else log
    assert 5 in unreadable_offsets(log, intact)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_a_lost_index_is_no_damage() -> None:
    intact, log = await compacted_log(), await compacted_log()
    await log.disk.remove(f"{log.state.segments[0].stem}.index")
    assert_equal(restart(log), intact)
