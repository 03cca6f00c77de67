"""No reader gets the valid batches that a misdirected write has put into a log."""

import asyncio
import random

import pytest

from ottla.lab.disk import SimDisk
from ottla.records.batch import CRC_AT
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import LogDamagedError
from ottla.storage.indexes.index_files import SavedIndexes
from ottla.storage.indexes.offset_index import OffsetIndex
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.segment_check import MISDIRECTED_BYTES_MAX
from tests.storage.batches import NOW_MS, batch, batches_of, flush, state_of
from tests.support.log_repair import assert_equal, copies_from, disk_of, repair, restart, scrub, unreadable_offsets

pytestmark = pytest.mark.virtual_time

VALUE = b"o" * 900
SIZE = len(batch(VALUE))
CONFIG = LogConfig(index_interval_bytes=5 * SIZE)


async def log_of(count: int, value: bytes = VALUE) -> PartitionLog:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", CONFIG, now_ms=NOW_MS)
    for number in range(count):
        log.append_as_leader(batch(value, timestamp_ms=NOW_MS + number), 1, NOW_MS)
    await flush(log)
    return log


async def misdirect(log: PartitionLog, first: int, last: int) -> None:
    """Write another log's bytes from the middle of the batch `first` to the middle of the batch `last`.

    Only these two batches show it: the index has no CRCs, as in a segment of release 0.1.0.
    """
    segment = log.segments[0]
    index = OffsetIndex.decode(0, segment.index.encode(), segment.size)
    segment.use_saved(SavedIndexes(segment.size, segment.end_offset, NOW_MS, index, segment.times, None))
    await overwrite(log, first + 0.5, last + 0.5)


async def overwrite(log: PartitionLog, first: float, end: float) -> None:
    """Write another log's bytes between two positions, which are given in batches."""
    start, stop, path = int(first * SIZE), int(end * SIZE), log.segments[0].path
    other = await log_of(int(end) + 1, b"x" * len(VALUE))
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


# In batches. Every fifth batch has an index entry.
WRITES = {
    "tears two": (7.5, 32.5),
    "tears the first": (7.5, 33),
    "tears the last": (7, 32.5),
    "reaches the end": (7.5, 50),
    "tears none": (7, 33),
    "has one entry": (9, 12.5),
    "has the first entry": (3, 7),
}


async def after_write(write: str, state: str) -> tuple[PartitionLog, PartitionLog]:
    """Return an intact log, and one that has got the write."""
    intact, log = await log_of(50), await log_of(0 if state == "copied" else 50)
    if state == "copied":
        log.append_as_follower(b"".join(data for _, _, data in batches_of(intact)))
    if state == "read":
        assert not unreadable_offsets(log, intact)
    if state == "closed":
        state_of(log).roll(NOW_MS)
    await log.checkpoint()
    await overwrite(log, *WRITES[write])
    return intact, restart(log) if state == "closed" else log


@pytest.mark.parametrize("state", ["written", "copied", "read", "closed"])
@pytest.mark.parametrize("write", WRITES)
async def test_no_read_returns_a_batch_of_the_write(write: str, state: str) -> None:
    intact, log = await after_write(write, state)
    assert unreadable_offsets(log, intact)
    assert log.is_damaged


async def test_a_log_that_starts_within_the_write_does_not_return_it() -> None:
    _, log = await after_write("tears two", "written")
    log.advance_local_start(16)
    with pytest.raises(LogDamagedError):
        log.read(16, SIZE, end_offset=50, reads=BLOCKING)


@pytest.mark.parametrize("state", ["written", "closed"])
@pytest.mark.parametrize(
    ("write", "damaged"),
    [
        ("tears two", range(7, 33)),
        ("tears the first", range(7, 35)),
        ("tears the last", range(6, 33)),
        ("reaches the end", range(7, 50)),
        ("tears none", range(6, 35)),
        ("has one entry", range(6, 13)),
        ("has the first entry", range(1, 10)),
    ],
)
async def test_the_damage_ends_at_a_torn_batch_or_at_an_index_entry(write: str, damaged: range, state: str) -> None:
    intact, log = await after_write(write, state)
    for _ in range(2):
        assert await scrub(log) == [damaged]
        assert unreadable_offsets(log, intact) == list(damaged)
        log = restart(log)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_a_truncation_does_not_hide_the_replaced_index_entry() -> None:
    _, log = await after_write("tears none", "closed")
    with pytest.raises(LogDamagedError):
        log.truncate_to(9)
    await scrub(log)
    log.truncate_to(9)
    await log.checkpoint()
    assert await scrub(restart(log)) == [range(6, 9)]


async def test_a_write_after_the_truncation_point_costs_no_batch() -> None:
    _, log = await after_write("tears the first", "closed")
    await scrub(log)
    log.truncate_to(7)
    await log.checkpoint()
    assert await scrub(restart(log)) == []


@pytest.mark.parametrize("at", [CRC_AT, SIZE // 2])
async def test_damage_in_a_batch_with_an_index_entry_costs_no_other_batch(at: int) -> None:
    intact, log = await log_of(20), await log_of(20)
    disk_of(log).patch(log.segments[0].path, 10 * SIZE + at, b"damage")
    assert await scrub(log) == [range(10, 11)]
    assert unreadable_offsets(log, intact) == [10]


async def test_the_crcs_of_another_offset_index_are_not_used() -> None:
    """Release 0.1.0 rewrites an offset index, and leaves the file with the CRCs as it is."""
    log, other = await log_of(20), await log_of(19, b"x" * len(VALUE))
    for closed in log, other:
        state_of(closed).roll(NOW_MS)
        await closed.checkpoint()
    path = f"{log.segments[0].stem}.crcindex"
    disk_of(log).overwrite(path, disk_of(other).files()[path])
    assert await scrub(restart(log)) == []


async def test_the_crcs_of_a_lost_end_are_not_used_for_new_batches() -> None:
    log = await log_of(20)
    disk, segment = disk_of(log), log.segments[0]
    await segment.save_indexes()
    disk.overwrite(segment.path, disk.files()[segment.path][: 8 * SIZE])
    log = restart(log)
    for _ in range(12):
        log.append_as_leader(batch(b"n" * len(VALUE)), 1, NOW_MS)
    state_of(log).roll(NOW_MS)
    await flush(log)
    assert await scrub(restart(log)) == []
