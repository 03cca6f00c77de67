"""Distinguishes a repeated request from a different one with the same id."""

from functools import partial

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.replication.partition import Partition
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.records.batch import HEADER_BYTES, parse_header
from ottla.records.buffer import Buffer
from ottla.records.compression import Compression
from ottla.records.errors import InvalidRecordError
from ottla.records.record import Record, decode_batch
from ottla.retries.core.expiry import EXPIRES_AT
from ottla.storage.disk_reads import read_without_blocking
from ottla.storage.errors import OffsetOutOfRangeError


async def check_repeat(partition: Partition, offset: int, sent: bytes) -> None:
    """Raise InvalidRecordError when the log has other records at `offset` than those in `sent`.

    Records that were deleted or compacted since count as equal.
    """
    log, leader_epoch = partition.log, partition.leader_epoch
    try:
        stored = await read_without_blocking(partial(log.read, offset, len(sent), end_offset=log.log_end_offset))
    except OffsetOutOfRangeError:
        return
    partition.leader_in(leader_epoch)
    header = parse_header(stored)
    if header.base_offset == offset and header.records_count == header.last_offset_delta + 1:
        await check_same(stored, sent, partition.name)


async def check_same(stored: Buffer, sent: Buffer, partition_name: str) -> None:
    """Raise InvalidRecordError when two batches differ in more than their timestamps.

    `sent` is not compressed. Timestamps and expiries may differ because the node sets them.
    """
    stored_header, sent_header = parse_header(stored), parse_header(sent)
    if stored_header.records_count != sent_header.records_count:
        raise reused_id(partition_name)
    if stored_header.compression == Compression.NONE:
        stored_records = memoryview(stored)[HEADER_BYTES : stored_header.size]
        if stored_records == memoryview(sent)[HEADER_BYTES : sent_header.size]:
            return
        records = decode_batch(stored)
    else:
        records = await run_in_cpu_thread(decode_batch, stored)
    yield_budget = YieldBudget()
    for stored_record, sent_record in zip(records, decode_batch(sent), strict=True):
        if content_of(stored_record) != content_of(sent_record):
            raise reused_id(partition_name)
        await yield_budget.pause()


def reused_id(partition_name: str) -> InvalidRecordError:
    """Return the error for a request whose id an earlier one with other records has."""
    return InvalidRecordError(
        f"an earlier request with this id contained other records for {partition_name}, and these were not stored: "
        "give each request its own id"
    )


def content_of(record: Record) -> object:
    """Return what a repeated request must not change."""
    return record.key, record.value, [header for header in record.headers if header[0] != EXPIRES_AT]
