"""The scrub and the repair on the operating system's files."""

import asyncio
import os
import random
from pathlib import Path

from ottla.storage.partition_log import PartitionLog
from ottla.storage.real_disk import RealDisk
from tests.storage.batches import NOW_MS, batches_of
from tests.support.log_repair import (
    CONFIG,
    SIZE,
    assert_equal,
    copies_from,
    plain_log,
    repair,
    scrub,
    unreadable_offsets,
)


def test_a_read_past_the_page_cache_returns_the_same_bytes(tmp_path: Path) -> None:
    disk, data = RealDisk(tmp_path), random.Random(0).randbytes(20_000)
    file = disk.open("file", create=True)
    file.append(data)
    for position, length in ((0, 4096), (1, 61), (4000, 9000), (19_990, 100), (30_000, 10), (5, 0)):
        assert file.read_uncached(position, length) == data[position : position + length]
    file.close()
    disk.close()


def test_real_files_may_shrink_and_disappear_under_an_open_log(tmp_path: Path) -> None:
    """The log learns of neither, and appends after the shorter end."""

    async def run() -> None:
        intact, log = await plain_log(15), PartitionLog.create(disk, "t-0", CONFIG, now_ms=NOW_MS)
        *earlier, last = (data for _, _, data in batches_of(intact))
        for data in earlier:
            log.append_as_follower(data)
        await log.maintenance.checkpoint()
        (tmp_path / log.state.segments[0].path).unlink()
        os.truncate(tmp_path / log.state.segments[-1].path, 2 * SIZE + 64)
        log.append_as_follower(last)
        assert 12 in unreadable_offsets(log, intact)
        assert await scrub(log) == [range(12, 14)]
        await repair(log, copies_from(intact))
        await log.close()
        log = PartitionLog.open(disk, "t-0", CONFIG, clean=True, now_ms=NOW_MS)
        assert_equal(log, intact)
        await log.close()

    disk = RealDisk(tmp_path)
    asyncio.run(run())
    disk.close()
