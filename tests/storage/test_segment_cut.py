"""A cut frees the space of deleted records, and changes nothing that a reader, a check or a repair sees."""

import asyncio
import errno
import random
from contextlib import suppress
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from ottla.common.formats import LEVEL_9
from ottla.errors import OttlaError
from ottla.records.transactions import Marker, ProducerIdAndEpoch
from ottla.simulator.disk import SimDisk, SimFile
from ottla.storage.disk import Disk
from ottla.storage.disk_reserve import RESERVE_FILE_BYTES
from ottla.storage.errors import NoHolesError
from ottla.storage.log_append import MarkerAppend, TransactionalAppend
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.real_disk import RealDisk
from ottla.storage.segment_cut import CUT_BYTES_MIN
from tests.storage.batches import NOW_MS, batch, batches_of, flush
from tests.support.log_repair import copies_from, disk_of, repair, restart, scrub
from tests.support.seeds import seeds
from tests.support.transactional_logs import batch_of, read_committed

DEFAULTS = LogConfig(metadata_level=LEVEL_9)
SMALL = replace(DEFAULTS, segment_bytes=2000, index_interval_bytes=150)
BATCH_BYTES = len(batch(bytes(20_000)))


async def large_log(disk: Disk | None = None, config: LogConfig = DEFAULTS) -> PartitionLog:
    """Return a log with 100 batches of BATCH_BYTES in its active segment."""
    log = PartitionLog.create(disk or SimDisk(random.Random(0)), "t-0", config, now_ms=NOW_MS)
    for number in range(100):
        log.append_as_leader(batch(bytes([number + 1]) * 20_000), 1, NOW_MS)
    await flush(log)
    return log


async def mixed_log(seed: int) -> PartitionLog:
    """Return a log with transactions, several epochs and timestamps out of order; for odd seeds also with gaps."""
    config = replace(SMALL, cleanup_policy="compact,delete", min_cleanable_dirty_ratio=0.0)
    rng, log = random.Random(seed), PartitionLog.create(SimDisk(random.Random(seed)), "t-0", config, now_ms=NOW_MS)
    for number in range(70):
        producer, epoch, key = ProducerIdAndEpoch(rng.randrange(3), 0), 1 + number // 9, b"%d" % rng.randrange(60)
        if (kind := rng.random()) < 0.2:
            log.append_as_leader(MarkerAppend(Marker(producer, rng.random() < 0.5, 0), None), epoch, NOW_MS)
        elif kind < 0.5:
            log.append_as_leader(TransactionalAppend(batch_of(log, producer.producer_id, key), producer), epoch, NOW_MS)
        else:
            log.append_as_leader(batch(b"v", key=key, timestamp_ms=NOW_MS + rng.randrange(100)), epoch, NOW_MS)
    await log.maintenance.checkpoint()
    if seed % 2:
        await log.compact(high_watermark=log.log_end_offset, now_ms=NOW_MS)
    return log


async def delete_before(log: PartitionLog, offset: int) -> int:
    log.state.advance_local_start(offset)
    await log.maintenance.delete_expired(0, log.log_end_offset)
    return await log.cutter.free_deleted()


async def view(log: PartitionLog) -> object:
    end = log.log_end_offset
    by_time = [await log.offset_for_timestamp(NOW_MS + ms, end_offset=end) for ms in range(0, 110, 7)]
    committed = {offset: key for offset, key in read_committed(log).items() if offset >= log.local_start_offset}
    return batches_of(log), committed, log.last_stable_offset(end), by_time, await log.max_timestamp(end_offset=end)


def unused_files(log: PartitionLog) -> list[str]:
    stems = tuple(f"{segment.stem}." for segment in log.state.segments)
    return [path for path in disk_of(log).files() if not path.startswith((*stems, "t-0/log.checkpoint"))]


@pytest.mark.virtual_time
async def test_a_disk_without_a_free_byte_gets_the_space_back() -> None:
    log = await large_log()
    disk, kept = disk_of(log), batches_of(log)[40:]
    disk.set_reserve(RESERVE_FILE_BYTES)
    disk.capacity = disk.used_bytes()
    assert await log.cutter.freeable_bytes(40) == await delete_before(log, 40) == 40 * BATCH_BYTES
    assert disk.free_bytes() > 39 * BATCH_BYTES
    assert log.size_bytes == 60 * BATCH_BYTES
    assert batches_of(log) == kept == batches_of(restart(log))


@pytest.mark.virtual_time
async def test_less_than_the_stated_remainder_stays() -> None:
    log, below = await large_log(), CUT_BYTES_MIN // BATCH_BYTES
    assert await log.cutter.freeable_bytes(below) == await delete_before(log, below) == 0
    assert len(log.state.segments) == 1
    assert await delete_before(log, below + 1) == (below + 1) * BATCH_BYTES


@pytest.mark.virtual_time
async def test_the_previous_release_finds_no_cut_segment() -> None:
    log = await large_log(config=replace(DEFAULTS, metadata_level=LEVEL_9 - 1, retention_bytes=1))
    assert await log.cutter.start_within_size(lambda: 100) == 0
    assert await log.cutter.freeable_bytes(90) == await delete_before(log, 90) == 0
    log.reconfigure(DEFAULTS)
    assert await log.cutter.free_deleted() == 90 * BATCH_BYTES


@pytest.mark.virtual_time
@pytest.mark.parametrize(("kept", "committed", "start"), [(30, 100, 69), (30, 50, 50), (95, 100, 0), (200, 100, 0)])
async def test_retention_by_size_keeps_at_least_its_bytes(kept: int, committed: int, start: int) -> None:
    log = await large_log(config=replace(DEFAULTS, retention_bytes=kept * BATCH_BYTES + 1))
    assert await log.cutter.start_within_size(lambda: committed) == start


@pytest.mark.virtual_time
async def test_a_file_system_without_holes_is_reported_once() -> None:
    log = await large_log()
    kept = batches_of(log)[40:]
    with patch.object(SimFile, "free_skipped", side_effect=OSError(errno.EOPNOTSUPP, "not supported")):
        with pytest.raises(NoHolesError, match=r"segment\.bytes"):
            await delete_before(log, 40)
        await log.cutter.free_deleted()
    assert log.state.offline is None
    assert batches_of(log) == kept


@pytest.mark.virtual_time
@pytest.mark.parametrize("loses_power", [False, True])
async def test_a_crash_at_any_step_loses_no_record_and_no_space(loses_power: bool) -> None:
    for fails_at in count():
        log = await large_log(SimDisk(random.Random(fails_at)))
        disk, kept, steps = disk_of(log), batches_of(log)[40:], count()
        await log.maintenance.checkpoint()
        disk.on_step = lambda _, disk=disk, steps=steps, at=fails_at: disk.kill() if next(steps) == at else None
        with suppress(OttlaError):
            await delete_before(log, 40)
        disk.on_step, has_failed = None, log.state.offline is not None
        disk.crash() if loses_power else disk.kill()
        log = PartitionLog.open(disk, "t-0", DEFAULTS, clean=False, now_ms=NOW_MS + 1000)
        assert batches_of(log)[-60:] == kept
        await delete_before(log, 40)
        await log.maintenance.checkpoint()
        assert disk.used_bytes() < 61 * BATCH_BYTES
        assert not unused_files(log)
        assert not await scrub(log)
        if not has_failed:
            break
    assert fails_at > 10


@pytest.mark.virtual_time
@pytest.mark.parametrize("seed", seeds(60))
async def test_a_log_that_is_cut_behaves_like_one_that_is_not(seed: int) -> None:
    rng, log, whole = random.Random(seed), await mixed_log(seed), await mixed_log(seed)
    cuts = 0
    for start in sorted(rng.sample(range(5, 60), 5)):
        cuts += bool(await delete_before(log, start))
        whole.state.advance_local_start(start)
        assert await view(log) == await view(whole)
        await log.maintenance.checkpoint()
        if rng.random() < 0.5:
            for suffix in rng.sample(("index", "crcindex", "txnindex", "timeindex"), rng.randrange(3)):
                await log.disk.remove(f"{log.state.segments[0].stem}.{suffix}")
            log = restart(log)
        assert not await scrub(log)
        assert await view(log) == await view(whole)
        if cuts and rng.random() < 0.3:
            break
    end = rng.randrange(log.local_start_offset, log.log_end_offset)
    for each in (log, whole):
        each.truncate_to(end)
    assert batches_of(log) == batches_of(whole)
    # A transaction that the truncation opens again is forgotten if all of its records are deleted.
    assert read_committed(whole).items() <= read_committed(log).items()
    aborted = read_committed(log).keys() - read_committed(await mixed_log(seed)).keys()
    assert aborted <= read_committed(whole).keys()


@pytest.mark.virtual_time
@pytest.mark.parametrize("seed", seeds(20))
async def test_a_cut_segment_is_repaired_and_compacted(seed: int) -> None:
    rng, log, intact = random.Random(seed), await mixed_log(2 * seed), await mixed_log(2 * seed)
    assert await delete_before(log, 15)
    await log.maintenance.checkpoint()
    intact.state.advance_local_start(15)
    segment = log.state.segments[0]
    if seed % 2:
        disk_of(log).flip_bit(segment.path, segment.name.skipped_bytes + segment.size - 1 - rng.randrange(200))
        assert await scrub(log)
        await repair(log, copies_from(intact))
        assert not log.damage.needs_repair
    else:
        for each in (log, intact):
            await each.compact(high_watermark=each.log_end_offset, now_ms=NOW_MS)
    assert read_committed(restart(log)) == read_committed(intact)


@pytest.mark.virtual_time
@pytest.mark.parametrize("delay_s", [number / 1000 + 0.0005 for number in range(14)])
async def test_a_truncation_during_a_cut_wins(delay_s: float) -> None:
    log = await large_log()
    disk_of(log).sync_seconds = (0.001, 0.001)
    kept = batches_of(log)[40:70]
    asyncio.get_running_loop().call_later(delay_s, log.truncate_to, 70)
    await delete_before(log, 40)
    await asyncio.sleep(1)
    await log.cutter.free_deleted()
    await log.maintenance.checkpoint()
    assert batches_of(log) == kept == batches_of(restart(log))
    assert not unused_files(log)


async def test_a_real_file_gives_its_blocks_back(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    log = await large_log(disk)
    kept = batches_of(log)[80:]
    for start in (40, 80):
        await delete_before(log, start)
    assert (tmp_path / log.state.segments[0].path).stat().st_blocks * 512 < 20 * BATCH_BYTES + CUT_BYTES_MIN
    assert not await scrub(log)
    log.truncate_to(90)
    await log.close()
    log = PartitionLog.open(disk, "t-0", DEFAULTS, clean=True, now_ms=NOW_MS)
    assert batches_of(log) == kept[:10]
    assert not await scrub(log)
    await log.close()
    disk.close()
