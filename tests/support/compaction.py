"""Compacts a log."""

from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS


async def compact(log: PartitionLog, now_ms: int = NOW_MS) -> int:
    """Close the active segment and compact the log. Returns the number of rewritten segments."""
    log.state.roll(now_ms)
    await log.maintenance.checkpoint()
    result = await log.compact(high_watermark=log.log_end_offset, now_ms=now_ms)
    return result.segments
