"""Batches and helpers for the storage tests."""

import asyncio
from collections.abc import Coroutine, Sequence
from typing import Any

from ottla.records.batch import iter_validated
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, decode_batch
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.partition_log import PartitionLog

NOW_MS = 1_700_000_000_000


def batch(
    *values: bytes | None,
    key: bytes | None = None,
    timestamp_ms: int = NOW_MS,
    producer_id: int = -1,
    producer_epoch: int = -1,
    base_sequence: int = -1,
    base_offset: int = 0,
    leader_epoch: int = -1,
    compression: Compression = Compression.NONE,
) -> bytes:
    """Return a batch with one record per value. Their timestamps are a millisecond apart."""
    builder = BatchBuilder()
    for index, value in enumerate(values or (b"value",)):
        builder.append(timestamp_ms + index, key, value)
    return builder.build(
        producer_id=producer_id,
        producer_epoch=producer_epoch if producer_id < 0 or producer_epoch >= 0 else 0,
        base_sequence=base_sequence,
        base_offset=base_offset,
        leader_epoch=leader_epoch,
        compression=compression,
    )


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on a new event loop."""
    return asyncio.run(coroutine)


async def flush(log: PartitionLog) -> None:
    """Sync all records, like group commit."""
    while log.state.flush_state.dirty:
        ticket = log.state.begin_flush()
        try:
            await log.disk.sync(ticket.files)
        except OSError as error:
            raise log.state.fail_flush(ticket, error) from error
        log.state.complete_flush(ticket)


def batches_of(log: PartitionLog, *, max_bytes: int = 1 << 20) -> list[tuple[int, int, bytes]]:
    """Return (base offset, leader epoch, bytes) of every batch in the log."""
    found: list[tuple[int, int, bytes]] = []
    offset = log.local_start_offset
    while offset < log.log_end_offset:
        data = log.read(offset, max_bytes, end_offset=log.log_end_offset, reads=BLOCKING)
        if not data:
            break
        for position, header in iter_validated(data):
            found.append(
                (header.base_offset, header.partition_leader_epoch, bytes(data[position : position + header.size]))
            )
            offset = header.next_offset
    return found


def values_of(log: PartitionLog) -> list[bytes | None]:
    """Return the values of all records."""
    return [
        record.value
        for _, _, data in batches_of(log)
        for record in decode_batch(data)
        if record.offset >= log.local_start_offset
    ]


def epochs_in(found: Sequence[tuple[int, int, bytes]]) -> list[tuple[int, int]]:
    """Return the epochs in the batches, each with its first offset."""
    starts: dict[int, int] = {}
    for base, epoch, _ in found:
        starts.setdefault(epoch, base)
    return sorted(starts.items())
