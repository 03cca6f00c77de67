"""The valid batches of a misdirected write stay distrusted when the log loses one of the two batches that it tore."""

import asyncio
import random

import pytest

from ottla.lab.disk import SimDisk
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.segment_check import MISDIRECTED_BYTES_MAX
from tests.storage.batches import NOW_MS, batch, batches_of, flush
from tests.support.log_repair import copies_from, disk_of, repair, restart, scrub, unreadable_offsets

pytestmark = pytest.mark.virtual_time

VALUE = b"o" * 1000
SIZE = len(batch(VALUE))


async def log_of(count: int, value: bytes = VALUE) -> PartitionLog:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", LogConfig(), now_ms=NOW_MS)
    for number in range(count):
        log.append_as_leader(batch(value, timestamp_ms=NOW_MS + number), 1, NOW_MS)
    await flush(log)
    return log


async def misdirect(log: PartitionLog, first: int, last: int) -> None:
    """Write another log's bytes from the middle of the batch `first` to the middle of the batch `last`."""
    start, stop, path = first * SIZE + SIZE // 2, last * SIZE + SIZE // 2, log.segments[0].path
    other = await log_of(last + 1, b"x" * len(VALUE))
    disk_of(log).patch(path, start, disk_of(other).files()[path][start:stop])


def truncated_bytes(log: PartitionLog) -> int:
    return log.segments[0].file.size - log.segments[0].size


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("start", [0, 10])
async def test_a_truncation_does_not_hide_the_end_of_the_write(start: int, restarts: bool) -> None:
    intact, log = await log_of(30), await log_of(50)
    await log.checkpoint()
    await misdirect(log, 5, 40)
    log.advance_local_start(start)
    log.truncate_to(30, await log.plan_truncation(30))
    assert not log.repair.is_needed, "the truncation has met the damage"
    await log.checkpoint()
    assert log.is_damaged
    log = restart(log) if restarts else log
    assert await scrub(log) == [range(max(start, 5), 30)]
    await repair(log, copies_from(intact))
    assert batches_of(log) == batches_of(intact)[start:]


async def test_a_deletion_does_not_hide_the_start_of_the_write() -> None:
    intact, log = await log_of(50), await log_of(50)
    await misdirect(log, 5, 40)
    log.advance_local_start(10)
    await log.checkpoint()
    assert await scrub(log) == [range(10, 41)]
    log = restart(log)
    assert await scrub(log) == [range(10, 41)]
    await repair(log, copies_from(intact))
    assert batches_of(log) == batches_of(intact)[10:]


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_truncated_bytes_are_removed_if_the_batches_before_them_are_intact(is_damaged: bool) -> None:
    log = await log_of(50)
    if is_damaged:
        await misdirect(log, 35, 40)
    log.truncate_to(30)
    await log.checkpoint()
    assert log.is_damaged == is_damaged
    await log.repair.check_segments(0)
    assert (log.is_damaged, truncated_bytes(log)) == (False, 0)


async def test_a_truncation_during_the_check_of_another_one_is_checked_too() -> None:
    async def truncate_again(turns: int) -> None:
        for _ in range(turns):
            await asyncio.sleep(0)
        log.truncate_to(20)

    for turns in range(40):
        log = await log_of(50)
        await misdirect(log, 5, 25)
        log.truncate_to(40)
        await asyncio.gather(log.checkpoint(), truncate_again(turns))
        await log.checkpoint()
        assert await scrub(log) == [range(5, 20)], turns


async def test_the_end_of_the_write_is_not_taken_for_a_torn_write() -> None:
    intact, log = await log_of(19), await log_of(20)
    await misdirect(log, 5, 19)
    for _ in range(3):
        log = restart(log)
        assert unreadable_offsets(log, intact) == list(range(5, 19))
        await log.checkpoint()
    await repair(log, copies_from(intact))
    assert batches_of(log) == batches_of(intact)


async def test_a_torn_write_casts_no_doubt_on_the_batches_after_distant_damage() -> None:
    log = await log_of(7, b"o" * (MISDIRECTED_BYTES_MAX // 5))
    disk, path = disk_of(log), log.segments[0].path
    disk.overwrite(path, disk.files()[path][:-1])
    disk.flip_bit(path, 100)
    log = restart(log)
    assert (log.repair.damaged_offsets(), log.log_end_offset, truncated_bytes(log)) == ([range(1)], 6, 0)
