"""A read that needs the disk returns what a blocking read would return at its end."""

import asyncio
import errno
import os
import random
import threading
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from ottla.records.stream import end_offset
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage import real_disk, real_file
from ottla.storage.disk_reads import BLOCKING, DiskReads, read_without_blocking
from ottla.storage.errors import LogDamagedError, OffsetOutOfRangeError
from ottla.storage.partition_log import PartitionLog
from ottla.storage.real_disk import RealDisk
from tests.storage.batches import NOW_MS
from tests.storage.slow_disk import READ_S, record_blocking_reads
from tests.support.seeds import seeds
from tests.support.timeouts import LIMIT_S
from tests.support.transactional_logs import CONFIG, end, write


async def evicted_log(disk: SimDisk) -> PartitionLog:
    """Return a log of several segments with transactions, whose indexes are not in memory."""
    log = PartitionLog.create(disk, "t-0", CONFIG, now_ms=NOW_MS)
    for number in range(8):
        write(log, 1)
        write(log, -1)
        end(log, 1, commit=bool(number % 2))
    await log.close()
    log = PartitionLog.open(disk, "t-0", CONFIG, clean=True, now_ms=NOW_MS)
    disk.evict(READ_S)
    return log


def read(log: PartitionLog, offset: int, reads: DiskReads) -> object:
    try:
        batches = log.read(offset, 1000, end_offset=log.log_end_offset, reads=reads)
    except OffsetOutOfRangeError:
        return None
    return bytes(batches), log.aborted_transactions(offset, end_offset(batches), reads)


@pytest.mark.parametrize("lost_files", [(), ("index",)])
@pytest.mark.virtual_time
async def test_only_threads_wait_for_the_disk(lost_files: tuple[str], monkeypatch: pytest.MonkeyPatch) -> None:
    disk = SimDisk(random.Random(0))
    log, blocking_reads = await evicted_log(disk), record_blocking_reads(monkeypatch)
    for path in disk.files():
        if path.endswith(lost_files):
            await disk.remove(path)
    assert await log.max_timestamp(end_offset=24) == (0, NOW_MS, 0)
    results = [await read_without_blocking(partial(read, log, offset)) for offset in range(24)]
    log.state.advance_local_start(7)
    assert await log.offset_for_timestamp(NOW_MS, end_offset=24) == (7, NOW_MS, 0)
    assert not blocking_reads
    assert results[7:] == [read(log, offset, BLOCKING) for offset in range(7, 24)]
    assert blocking_reads


@pytest.mark.parametrize("seed", seeds(20))
@pytest.mark.parametrize("change", ["truncation", "deletion", "compaction"])
def test_a_log_may_change_during_a_read(change: str, seed: int) -> None:
    async def check(log: PartitionLog, offset: int) -> None:
        await asyncio.sleep(rng.uniform(0, READ_S))
        assert await read_without_blocking(partial(read, log, offset)) == read(log, offset, BLOCKING)

    async def run() -> None:
        log = await evicted_log(SimDisk(rng))
        async with asyncio.TaskGroup() as tasks:
            for offset in range(20):
                tasks.create_task(check(log, offset))
            await asyncio.sleep(rng.uniform(2, 3) * READ_S)
            if change == "truncation":
                log.truncate_to(rng.randrange(4) * 5 + 3)
                while log.log_end_offset < 24:
                    write(log, -1, b"new")
            elif change == "deletion":
                log.state.advance_local_start(rng.randrange(20))
                await log.maintenance.delete_expired(NOW_MS, 24)
            else:
                await log.compact(high_watermark=24, now_ms=NOW_MS)
            await log.maintenance.checkpoint()
        assert log.state.offline is None

    rng = random.Random(seed)
    simulate(run())


@pytest.mark.virtual_time
async def test_damage_and_errors_of_a_thread_reach_the_reader() -> None:
    disk = SimDisk(random.Random(0))
    log = await evicted_log(disk)
    disk.flip_bit(log.state.segments[0].path, 65)
    with pytest.raises(LogDamagedError):
        await read_without_blocking(partial(read, log, 0))
    disk.fail_reads = errno.EIO
    with pytest.raises(LogDamagedError, match="cannot read"):
        await read_without_blocking(partial(read, log, 10))
    assert any(10 in offsets for offsets in log.damage.ranges())
    assert log.state.offline is None


def test_a_real_file_returns_only_what_is_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def unsupported(*_: object) -> int:
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    disk = RealDisk(tmp_path)
    with closing(disk.open("file", create=True)) as file:
        file.append(b"old new")
        assert bytes(file.read_cached(4, 100)) == b"new"
    # Some builds of Python lack RWF_NOWAIT, and would not call `preadv`.
    monkeypatch.setattr(real_file, "NO_WAIT", 8)
    monkeypatch.setattr(real_file, "RECENT_BYTES", 3)
    file = disk.open("file")
    for preadv in (lambda *_: 1, unsupported):
        monkeypatch.setattr(os, "preadv", preadv)
        with pytest.raises(BlockingIOError):
            file.read_cached(0, 3)
    assert bytes(file.read_cached(4, 100)) == b"new"
    file.close()
    disk.close()


async def test_slow_reads_do_not_delay_a_sync(tmp_path: Path) -> None:
    disk, synced = RealDisk(tmp_path), threading.Event()
    file = disk.open("file", create=True)

    async def sync() -> bool:
        await disk.sync([file])
        synced.set()
        return True

    reads = [disk.read_in_thread(file, partial(synced.wait, LIMIT_S)) for _ in range(real_disk.READ_THREADS + 1)]
    assert all(await asyncio.gather(*reads, sync()))
    file.close()
    disk.close()
