"""Finds the record that a group reads next, for its lag. Many clients never commit an offset after a marker."""

from functools import partial

from msgspec import Struct

from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import is_remote
from ottla.common.rounds import SMALL_SHARE, yield_to_loop
from ottla.records.batch import iter_headers
from ottla.records.transactions import AbortedBatches
from ottla.storage.disk_reads import DiskReads, read_without_blocking

READ_BYTES = (1, 1, 4 << 10, *[128 << 10] * 64)
"""The sizes of the reads of one search; 1 reads one batch. Usually the first or the second batch ends it."""


class NextRecord(Struct, frozen=True, array_like=True):
    """The first record from some offset on that is neither a marker nor aborted."""

    offset: int
    """The high watermark if there is no such record."""
    timestamp_ms: int = -1
    """The time of its batch, or -1."""
    is_open: bool = False
    """Whether it begins an open transaction, so that a read_committed consumer waits there."""


async def find_next_record(partition: Partition, offset: int, reads_max: int = len(READ_BYTES)) -> NextRecord:
    """Search from an offset on. After 8 MiB or `reads_max`, the rest counts as unread. Raises the errors of a read."""
    for max_bytes in READ_BYTES[:reads_max]:
        await yield_to_loop(SMALL_SHARE)
        offset = max(offset, partition.start_offset)
        if offset < partition.log.local_start_offset:
            # Metrics must cause no downloads. The group is at least as far behind as the first local record.
            local = await find_next_record(partition, partition.log.local_start_offset, reads_max)
            has_records = any(offset < chain.root.records_end for chain in partition.remote.chains)
            return NextRecord(offset, local.timestamp_ms) if has_records else local
        if offset >= partition.high_watermark or is_remote(partition, offset):
            break
        batches, end, aborted = await read_without_blocking(partial(_read, partition, offset, max_bytes))
        for _, header in iter_headers(batches):
            offset = max(offset, header.base_offset)
            is_open = offset == partition.last_stable_offset
            if is_open or (header.records_count and not header.is_control and header not in aborted):
                return NextRecord(offset, header.base_timestamp, is_open)
        offset = max(offset, end)
    return NextRecord(offset)


def _read(
    partition: Partition, offset: int, max_bytes: int, reads: DiskReads
) -> tuple[memoryview, int, AbortedBatches]:
    end_offset = partition.remote.local_end(offset, partition.high_watermark)
    batches, end = partition.read(offset, max_bytes, end_offset=end_offset, reads=reads)
    return batches, end, AbortedBatches(partition.log.aborted_transactions(offset, end, reads))
