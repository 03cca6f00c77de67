"""Damages, checks and repairs logs."""

import random
from collections.abc import AsyncIterator

import msgspec

from ottla.simulator.disk import SimDisk
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import LogDamagedError
from ottla.storage.log_config import LogConfig
from ottla.storage.log_repair import CopiedBatches, Copies
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, batch, batches_of, flush
from tests.support.transactional_logs import read_committed

CONFIG = LogConfig(segment_bytes=400, index_interval_bytes=150)
COMPACTED = msgspec.structs.replace(CONFIG, cleanup_policy="compact", min_cleanable_dirty_ratio=0.0)
SIZE = len(batch(b"00"))
"""Five batches of `plain_log` fill a segment."""


def disk_of(log: PartitionLog) -> SimDisk:
    assert isinstance(log.disk, SimDisk)
    return log.disk


async def plain_log(count: int = 14, *, checkpoint: bool = True) -> PartitionLog:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", CONFIG, now_ms=NOW_MS)
    for number in range(count):
        log.append_as_leader(batch(b"%02d" % number), 1 + number // 6, NOW_MS)
    await (log.maintenance.checkpoint() if checkpoint else flush(log))
    return log


async def compacted_log() -> PartitionLog:
    """Return a log whose first segment has gaps of several offsets."""
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", COMPACTED, now_ms=NOW_MS)
    for number in range(22):
        log.append_as_leader(batch(b"%02d" % number, key=b"x" if number % 5 else b"%d" % number), 1, NOW_MS)
    await log.maintenance.checkpoint()
    await log.compact(high_watermark=22, now_ms=NOW_MS)
    await log.maintenance.checkpoint()
    assert log.state.segments[0].name.gaps
    return log


def restart(log: PartitionLog) -> PartitionLog:
    disk_of(log).crash()
    return PartitionLog.open(log.disk, "t-0", log.config, clean=False, now_ms=NOW_MS, repairable=True)


def copies_from(source: PartitionLog, missing: range = range(0)) -> Copies:
    async def copies(offsets: range) -> AsyncIterator[CopiedBatches | range]:
        for base_offset, _, data in batches_of(source):
            if base_offset in offsets:
                yield range(base_offset, base_offset + 1) if base_offset in missing else CopiedBatches(data)

    return copies


async def unpaced(_read_bytes: int, _headers: object) -> None:
    pass


async def scrub(log: PartitionLog) -> list[range]:
    """Return the damaged offsets."""
    offset = log.local_start_offset
    while offset < log.log_end_offset:
        offset = await log.repair.scrub_segment(offset, unpaced)
    await log.repair.check_segments(0)
    return log.damage.ranges()


async def repair(log: PartitionLog, copies: Copies, accepted: range = range(0)) -> None:
    await scrub(log)
    for offsets in log.repair.damaged_segments():
        await log.repair.repair_segment(offsets.start, copies, 0, accepted)
    await log.repair.complete_producers()


def unreadable_offsets(log: PartitionLog, intact: PartitionLog) -> list[int]:
    """Read from each offset, and assert that whatever is returned is right."""
    failed, batches = [], batches_of(intact)
    for offset in range(log.log_end_offset):
        try:
            data = bytes(log.read(offset, 1000, end_offset=log.log_end_offset, reads=BLOCKING))
        except LogDamagedError:
            failed.append(offset)
        else:
            assert data
            assert b"".join(raw for base, _, raw in batches if base >= offset).startswith(data), offset
    return failed


def assert_equal(log: PartitionLog, intact: PartitionLog) -> None:
    assert not log.damage.needs_repair
    assert batches_of(log) == batches_of(intact)
    assert log.state.epochs.entries() == intact.state.epochs.entries()
    assert log.state.producers.view() == intact.state.producers.view()
    assert log.open_transactions == intact.open_transactions
    assert read_committed(log) == read_committed(intact)
