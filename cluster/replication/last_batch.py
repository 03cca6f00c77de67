"""Lets a leader check a follower's last batch, in addition to its leader epoch.

No CRC covers the epoch of a batch. After a crash, one flipped bit can move the start of an epoch by a batch, in either
log. The follower would then keep an uncommitted batch that its leader never had.
"""

from collections.abc import Iterable
from functools import partial

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.records.batch import parse_header
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.errors import LogDamagedError, LogOfflineError
from ottla.storage.partition_log import PartitionLog


def crc_before(log: PartitionLog, end_offset: int, *, reads: DiskReads) -> int | None:
    """Return the CRC of the batch that contains the offset before `end_offset`. Raises NotCachedError.

    Returns None if there is nothing to compare: the batch is missing or unreadable, or compaction has changed it.
    """
    if not log.local_start_offset < end_offset <= log.log_end_offset:
        return None
    try:
        batch = log.read(end_offset - 1, 1, end_offset=log.log_end_offset, reads=reads)
    except LogDamagedError, LogOfflineError:
        # The log has noted the error, and is repaired or taken offline.
        return None
    header = parse_header(batch)
    is_unchanged = header.records_count == header.last_offset_delta + 1 and not header.has_delete_horizon
    return header.crc if is_unchanged and header.base_offset < end_offset else None


async def last_crcs(partitions: Iterable[Partition]) -> dict[TopicIdPartition, int | None]:
    """Return the CRC of each follower's last batch, or None if it needs no check.

    A log that has changed otherwise than by appends is left out. One that has grown is checked already.
    """
    yield_budget, results = YieldBudget(), []
    for partition in partitions:
        log, end_offset, crc = partition.log, partition.log.log_end_offset, None
        is_unchanged = log.state.unchanged()
        if partition.high_watermark < end_offset:
            crc = await read_without_blocking(partial(crc_before, log, end_offset))
            await yield_budget.pause()
        results.append((partition.identity, log, is_unchanged, end_offset, crc))
    return {
        identity: crc if log.log_end_offset == end_offset and log.state.offline is None else None
        for identity, log, is_unchanged, end_offset, crc in results
        if is_unchanged()
    }
