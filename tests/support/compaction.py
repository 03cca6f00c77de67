"""Compacts a log."""

from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, state_of


async def compact(log: PartitionLog, now_ms: int = NOW_MS) -> int:
    """Close the active segment and compact the log. Returns the number of rewritten segments."""
    state_of(log).roll(now_ms)
    await log.checkpoint()
    result = await log.compact(high_watermark=log.log_end_offset, now_ms=now_ms)
    return result.segments
