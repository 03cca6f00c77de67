"""No reader gets the valid batches that a misdirected write has put into a log."""

import asyncio
import random
from collections.abc import AsyncIterator
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from ottla.records.batch import CRC_AT
from ottla.simulator.disk import SimDisk
from ottla.storage import log_checkpoint
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import LogDamagedError
from ottla.storage.indexes import index_files
from ottla.storage.indexes.index_files import SavedIndexes
from ottla.storage.indexes.offset_index import OffsetIndex
from ottla.storage.indexes.transaction_index import TransactionIndex
from ottla.storage.log_config import LogConfig
from ottla.storage.log_damage import DamageState
from ottla.storage.log_repair import CopiedBatches
from ottla.storage.partition_log import PartitionLog
from ottla.storage.segment_check import MISDIRECTED_BYTES_MAX
from ottla.storage.segment_files import REWRITTEN_FILE
from tests.storage.batches import NOW_MS, batch, batches_of, flush
from tests.support.log_repair import assert_equal, copies_from, disk_of, repair, restart, scrub, unreadable_offsets
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

VALUE = b"o" * 900
SIZE = len(batch(VALUE))
CONFIG = LogConfig(index_interval_bytes=5 * SIZE)
READS_ALL_AT_START = replace(CONFIG, resumes_at_checkpoint=False)


async def log_of(count: int, value: bytes = VALUE) -> PartitionLog:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", CONFIG, now_ms=NOW_MS)
    for number in range(count):
        log.append_as_leader(batch(value, timestamp_ms=NOW_MS + number), 1, NOW_MS)
    await flush(log)
    return log


async def misdirect(log: PartitionLog, first: int, last: int) -> None:
    """Write another log's bytes from the middle of the batch `first` to the middle of the batch `last`.

    Only these two batches show it: the index has no CRCs.
    """
    segment = log.state.segments[0]
    index = OffsetIndex.decode(0, segment.index.encode(), segment.size)
    segment.use_saved(SavedIndexes(segment.size, segment.end_offset, NOW_MS, index, segment.times, None))
    await overwrite(log, first + 0.5, last + 0.5)


async def overwrite(log: PartitionLog, first: float, end: float) -> None:
    """Write another log's bytes between two positions, which are given in batches."""
    start, stop, path = int(first * SIZE), int(end * SIZE), log.state.segments[0].path
    other = await log_of(int(end) + 1, b"x" * len(VALUE))
    disk_of(log).patch(path, start, disk_of(other).files()[path][start:stop])


def truncated_bytes(log: PartitionLog) -> int:
    return log.state.segments[0].file.size - log.state.segments[0].size


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("start", [0, 10])
async def test_a_truncation_does_not_hide_the_end_of_the_write(start: int, restarts: bool) -> None:
    intact, log = await log_of(30), await log_of(50)
    await log.maintenance.checkpoint()
    await misdirect(log, 5, 40)
    log.state.advance_local_start(start)
    log.truncate_to(30, await log.plan_truncation(30))
    assert not log.damage.needs_repair, "the truncation has met the damage"
    await log.maintenance.checkpoint()
    assert log.is_damaged
    log = restart(log) if restarts else log
    assert await scrub(log) == [range(max(start, 5), 30)]
    await repair(log, copies_from(intact))
    assert batches_of(log) == batches_of(intact)[start:]


async def test_a_deletion_does_not_hide_the_start_of_the_write() -> None:
    intact, log = await log_of(50), await log_of(50)
    await misdirect(log, 5, 40)
    log.state.advance_local_start(10)
    await log.maintenance.checkpoint()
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
    await log.maintenance.checkpoint()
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
        await asyncio.gather(log.maintenance.checkpoint(), truncate_again(turns))
        await log.maintenance.checkpoint()
        assert await scrub(log) == [range(5, 20)], turns


async def test_the_end_of_the_write_is_not_taken_for_a_torn_write() -> None:
    intact, log = await log_of(19), await log_of(20)
    await misdirect(log, 5, 19)
    for _ in range(3):
        log = restart(log)
        assert unreadable_offsets(log, intact) == list(range(5, 19))
        await log.maintenance.checkpoint()
    await repair(log, copies_from(intact))
    assert batches_of(log) == batches_of(intact)


async def test_a_torn_write_casts_no_doubt_on_the_batches_after_distant_damage() -> None:
    log = await log_of(7, b"o" * (MISDIRECTED_BYTES_MAX // 5))
    disk, path = disk_of(log), log.state.segments[0].path
    disk.overwrite(path, disk.files()[path][:-1])
    disk.flip_bit(path, 100)
    log = restart(log)
    assert (log.damage.ranges(), log.log_end_offset, truncated_bytes(log)) == ([range(1)], 6, 0)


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
    if state in ("closed", "long interval"):
        log.state.roll(NOW_MS)
    await log.maintenance.checkpoint()
    await overwrite(log, *WRITES[write])
    if state == "long interval":
        # Reads then compare only the CRCs of the entries.
        log.reconfigure(LogConfig(index_interval_bytes=1 << 20))
        return intact, restart(log)
    return intact, restart(log) if state == "closed" else log


@pytest.mark.parametrize("state", ["written", "copied", "read", "closed", "long interval"])
@pytest.mark.parametrize("write", WRITES)
async def test_no_read_returns_a_batch_of_the_write(write: str, state: str) -> None:
    intact, log = await after_write(write, state)
    assert unreadable_offsets(log, intact)
    assert log.is_damaged


async def test_a_log_that_starts_within_the_write_does_not_return_it() -> None:
    _, log = await after_write("tears two", "written")
    log.state.advance_local_start(16)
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
    await log.maintenance.checkpoint()
    assert await scrub(restart(log)) == [range(6, 9)]


async def test_a_write_after_the_truncation_point_costs_no_batch() -> None:
    _, log = await after_write("tears the first", "closed")
    await scrub(log)
    log.truncate_to(7)
    await log.maintenance.checkpoint()
    assert await scrub(restart(log)) == []


@pytest.mark.parametrize("at", [CRC_AT, SIZE // 2])
async def test_damage_in_a_batch_with_an_index_entry_costs_no_other_batch(at: int) -> None:
    intact, log = await log_of(20), await log_of(20)
    disk_of(log).patch(log.state.segments[0].path, 10 * SIZE + at, b"damage")
    assert await scrub(log) == [range(10, 11)]
    assert unreadable_offsets(log, intact) == [10]


async def test_the_crcs_of_another_offset_index_are_not_used() -> None:
    """An offset index was rewritten, and the file with the CRCs was left as it is."""
    log, other = await log_of(20), await log_of(19, b"x" * len(VALUE))
    for closed in log, other:
        closed.state.roll(NOW_MS)
        await closed.maintenance.checkpoint()
    path = f"{log.state.segments[0].stem}.crcindex"
    disk_of(log).overwrite(path, disk_of(other).files()[path])
    assert await scrub(restart(log)) == []


async def test_a_truncation_while_the_indexes_are_saved_does_not_mix_their_files() -> None:
    log = await log_of(20)
    disk, segment = disk_of(log), log.state.segments[0]
    disk.sync_seconds, crcs = (0.01, 0.01), segment.index.encode_crcs()
    assert len(segment.index) > 1
    indexes = SavedIndexes(segment.size, 20, NOW_MS, segment.index, segment.times, TransactionIndex(), segment.crc_sum)
    asyncio.get_running_loop().call_soon(segment.index.truncate, 1)
    await index_files.save(disk, segment.stem, indexes)
    saved = index_files.load_crcs(disk, segment.stem, 0, segment.crc_sum)
    assert saved.offsets.encode_crcs() == crcs


async def test_a_file_with_too_few_crcs_is_not_used() -> None:
    """Release 0.4.0 wrote such a file if the segment was truncated while its indexes were saved."""
    log = await log_of(20)
    segment = log.state.segments[0]
    with patch.object(OffsetIndex, "encode_crcs", return_value=segment.index.encode_crcs()[8:]):
        await segment.save_indexes()
    assert index_files.load_crcs(disk_of(log), segment.stem, 0, segment.crc_sum) is None


@pytest.mark.parametrize("lost", ["snapshot", "timeindex"])
async def test_the_crcs_of_a_lost_end_are_not_used_for_new_batches(lost: str) -> None:
    log = await log_of(20)
    disk, segment = disk_of(log), log.state.segments[0]
    await segment.save_indexes()
    await disk.remove(f"{segment.stem}.{lost}")
    disk.overwrite(segment.path, disk.files()[segment.path][: 8 * SIZE])
    log = restart(log)
    for _ in range(12):
        log.append_as_leader(batch(b"n" * len(VALUE)), 1, NOW_MS)
    log.state.roll(NOW_MS)
    await flush(log)
    assert await scrub(restart(log)) == []


async def stop_and_start(log: PartitionLog, *, clean: bool) -> PartitionLog:
    if not clean:
        return restart(log)
    await log.close()
    return PartitionLog.open(log.disk, "t-0", log.config, clean=True, now_ms=NOW_MS, repairable=True)


@pytest.mark.parametrize("clean", [False, True])
@pytest.mark.parametrize("write", [(7, 33), (7, 8), (48, 49)])
async def test_a_start_does_not_adopt_a_write_into_the_newest_segment(write: tuple[int, int], clean: bool) -> None:
    intact, log = await log_of(50), await log_of(50)
    log.reconfigure(READS_ALL_AT_START)
    await log.maintenance.checkpoint()
    await overwrite(log, *write)
    for _ in range(2):
        log = await stop_and_start(log, clean=clean)
        assert unreadable_offsets(log, intact) == list(range(1, 50))
        await log.maintenance.checkpoint()
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_a_log_whose_newest_batches_were_replaced_keeps_its_end_and_accepts_more() -> None:
    intact, log = await log_of(33), await log_of(20)
    log.reconfigure(READS_ALL_AT_START)
    batches = [data for _, _, data in batches_of(intact)]
    await log.maintenance.checkpoint()
    log.append_as_follower(b"".join(batches[20:30]))
    await flush(log)
    await overwrite(log, 7, 9)
    log = restart(log)
    assert (log.log_end_offset, log.lost_end) == (30, False)
    log.append_as_follower(b"".join(batches[30:]))
    assert unreadable_offsets(log, intact) == list(range(1, 30))


@pytest.mark.parametrize("write", ["tears the first", "tears the last", "tears none"])
async def test_a_start_compares_the_newest_segment_with_the_index_of_an_earlier_stop(write: str) -> None:
    intact, log = await log_of(60), await log_of(50)
    await log.state.segments[0].save_indexes()
    log.append_as_follower(b"".join(data for _, _, data in batches_of(intact)[50:]))
    await flush(log)
    await overwrite(log, *WRITES[write])
    for _ in range(2):
        log = restart(log)
        assert 20 in unreadable_offsets(log, intact)
        await log.maintenance.checkpoint()
    await repair(log, copies_from(intact))
    assert_equal(restart(log), intact)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("lost", "write", "damaged"),
    [
        (["index"], "tears the first", range(7, 35)),
        (["timeindex"], "tears the last", range(6, 33)),
        (["crcindex"], "tears none", range(1, 50)),
        (["index", "timeindex", "crcindex"], "tears none", range(1, 50)),
    ],
)
async def test_a_rebuilt_index_does_not_adopt_the_write(
    lost: list[str], write: str, damaged: range, restarts: bool
) -> None:
    intact, log = await after_write(write, "closed")
    for suffix in lost:
        await log.disk.remove(f"{log.state.segments[0].stem}.{suffix}")
    log = restart(log) if restarts else log
    for _ in range(2):
        assert set(damaged) <= set(unreadable_offsets(log, intact))
        assert await scrub(log) == [damaged]
        log = restart(log)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


@pytest.mark.parametrize("state", ["written", "closed", "truncated"])
@pytest.mark.parametrize(("offset", "damaged"), [(2, range(1, 5)), (7, range(6, 10)), (46, range(46, 48))])
async def test_a_write_between_two_index_entries_is_damage(offset: int, damaged: range, state: str) -> None:
    intact, log = await log_of(48), await log_of(60 if state == "truncated" else 48)
    log.truncate_to(48)
    if state == "closed":
        log.state.roll(NOW_MS)
    await log.maintenance.checkpoint()
    await overwrite(log, offset, offset + 1)
    log = restart(log) if state == "closed" else log
    assert offset in unreadable_offsets(log, intact)
    for _ in range(2):
        assert await scrub(log) == [damaged]
        assert unreadable_offsets(log, intact) == list(damaged)
        log = restart(log)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


@pytest.mark.parametrize("lag", [0, 1])
async def test_a_reader_at_the_end_of_the_log_gets_no_batch_of_a_write(lag: int) -> None:
    log = await log_of(lag)
    for offset in range(8):
        log.append_as_leader(batch(VALUE), 1, NOW_MS)
        assert len(log.read(offset, 10 * SIZE, end_offset=offset + 1, reads=BLOCKING)) == SIZE
    log.append_as_leader(batch(VALUE), 1, NOW_MS)
    await flush(log)
    await overwrite(log, 8, 9)
    with pytest.raises(LogDamagedError):
        log.read(8, 10 * SIZE, end_offset=9, reads=BLOCKING)


async def test_a_truncation_does_not_adopt_a_write_between_two_index_entries() -> None:
    log = await log_of(20)
    await overwrite(log, 7, 8)
    with pytest.raises(LogDamagedError):
        log.truncate_to(9)
    await scrub(log)
    log.truncate_to(9)
    await log.maintenance.checkpoint()
    assert await scrub(restart(log)) == [range(6, 9)]


async def test_a_repair_does_not_adopt_a_write_after_the_check() -> None:
    intact, log = await log_of(50), await log_of(50)
    disk_of(log).flip_bit(log.state.segments[0].path, 100)
    await scrub(log)
    await overwrite(log, 22, 23)
    with pytest.raises(LogDamagedError):
        await log.repair.repair_segment(0, copies_from(intact), 0)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_a_repair_does_not_adopt_a_write_into_its_new_file() -> None:
    intact, log = await log_of(50), await log_of(50)

    async def copies(offsets: range) -> AsyncIterator[CopiedBatches | range]:
        foreign = batch(b"x" * len(VALUE), base_offset=7, leader_epoch=1)
        disk_of(log).patch(f"t-0/{REWRITTEN_FILE}", 7 * SIZE, foreign)
        async for copy in copies_from(intact)(offsets):
            yield copy

    disk_of(log).flip_bit(log.state.segments[0].path, 40 * SIZE + 100)
    with pytest.raises(LogDamagedError, match="the repaired copy"):
        await repair(log, copies)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_the_crcs_of_other_batches_are_not_used_when_the_index_is_lost() -> None:
    log, other = await log_of(20), await log_of(20, b"x" * len(VALUE))
    for closed in log, other:
        closed.state.roll(NOW_MS)
        await closed.maintenance.checkpoint()
    stem = log.state.segments[0].stem
    disk_of(log).overwrite(f"{stem}.crcindex", disk_of(other).files()[f"{stem}.crcindex"])
    await log.disk.remove(f"{stem}.index")
    assert await scrub(restart(log)) == []


@pytest.mark.parametrize("offset", [18, 19, 20])
async def test_a_changed_leader_epoch_is_damage_although_the_checkpoint_is_lost(offset: int) -> None:
    """No later batch of the segment contradicts the epoch of its last one, which may have an index entry."""
    intact, log = await log_of(offset + 1), await log_of(offset + 1)
    log.state.roll(NOW_MS)
    await log.maintenance.checkpoint()
    disk_of(log).flip_bit(log.state.segments[0].path, offset * SIZE + 15, 1)
    await log.disk.remove("t-0/log.checkpoint")
    log = restart(log)
    assert offset in unreadable_offsets(log, intact)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_no_index_is_saved_for_batches_that_are_not_synced() -> None:
    log = await log_of(20)
    # The checkpoint syncs this file after the log.
    log.state.files.lost_end.record_unsynced(0, 0, log.state.segments[0].file, 0)
    disk_of(log).sync_seconds = (1, 1)
    checkpoint = asyncio.create_task(log.maintenance.checkpoint())
    await asyncio.sleep(0.5)
    log.append_as_leader(batch(VALUE), 1, NOW_MS)
    log.state.roll(NOW_MS)
    await checkpoint
    segment = log.state.segments[0]
    assert disk_of(log).durable_size(segment.path) == segment.size or not log.disk.exists(f"{segment.stem}.crcindex")


async def test_batches_that_follow_those_without_checksums_have_sums() -> None:
    intact, log = await log_of(30), await log_of(20)
    await log.state.segments[0].save_indexes()
    await log.close()
    await log.disk.remove(f"{log.state.segments[0].stem}.crcindex")
    saved = log_checkpoint.load(log.disk, "t-0")
    assert saved is not None
    await log_checkpoint.save(log.disk, "t-0", replace(saved, crc_sums={}, fingerprints={}))
    log = PartitionLog.open(log.disk, "t-0", CONFIG, clean=True, now_ms=NOW_MS, repairable=True)
    log.append_as_follower(b"".join(data for _, _, data in batches_of(intact)[20:]))
    assert (await scrub(log), unreadable_offsets(log, intact)) == ([], [])
    active = log.state.segments[-1]
    disk_of(log).patch(active.path, active.size - SIZE, batch(b"x" * len(VALUE), base_offset=29, leader_epoch=1))
    assert 29 in unreadable_offsets(log, intact)


@pytest.mark.parametrize("seed", seeds(30))
async def test_stale_sums_and_indexes_cause_no_alarm(seed: int) -> None:
    """All batches have the same size, so that new ones take the positions of those that were truncated or lost."""
    rng, config = random.Random(seed), LogConfig(index_interval_bytes=3 * SIZE, segment_bytes=20 * SIZE)
    log, synced = PartitionLog.create(SimDisk(rng), "t-0", config, now_ms=NOW_MS), 0
    await flush(log)
    for _ in range(60):
        for _ in range(rng.randrange(8)):
            log.append_as_leader(batch(rng.randbytes(len(VALUE))), 1, NOW_MS)
        match rng.choice(["truncate", "checkpoint", "save", "crash", "lose"]):
            case "truncate":
                log.truncate_to(max(0, log.log_end_offset - rng.randrange(12)))
                synced = min(synced, log.log_end_offset)
            case "checkpoint" | "save" as step:
                await log.maintenance.checkpoint()
                synced = log.log_end_offset
                if step == "save":
                    await log.state.segments[-1].save_indexes()
            case "crash":
                log = restart(log)
            case _:
                suffix = rng.choice(["index", "timeindex", "crcindex"])
                await log.disk.remove(f"{rng.choice(log.state.segments).stem}.{suffix}")
        assert log.log_end_offset >= synced
        batches_of(log)
        # A torn write in truncated bytes makes their segment suspect.
        await log.repair.check_segments(0)
        assert (log.is_damaged, log.lost_end) == (False, False)
    assert await scrub(log) == []


async def test_each_state_of_damage_applies_only_to_its_offsets() -> None:
    log = await log_of(10)

    def offsets_in(state: DamageState) -> list[int]:
        return [offset for offset in range(10) if state in log.damage.states(offset, offset + 1)]

    assert not log.damage.states()
    disk_of(log).flip_bit(log.state.segments[0].path, 2 * SIZE + 100)
    with pytest.raises(LogDamagedError):
        log.read(2, SIZE, end_offset=10, reads=BLOCKING)
    assert offsets_in(DamageState.SUSPECT) == list(range(10))
    await log.repair.check_segments(0)
    log.damage.note_skipped([range(8, 9)])
    log.damage.contest(range(6, 7))
    log.damage.contest(range(4, 5))
    assert [offsets_in(state) for state in DamageState] == [[], [2], [8, 9], [4, 5, 6]]
    log.state.advance_local_start(3)
    log.damage.settle_before(7)
    assert log.damage.states() == {DamageState.INCOMPLETE}
