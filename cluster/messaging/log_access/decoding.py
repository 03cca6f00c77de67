"""Decodes batches on the event loop if that is quick, and otherwise in a thread."""

from collections.abc import Callable

from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.records.batch import HEADER_BYTES, iter_headers
from ottla.records.buffer import Buffer
from ottla.records.compression import MAGIC_BYTES, Compression, unpacks_to_more

STEP_RECORDS_MAX, STEP_BYTES_MAX = 2000, 128 << 10
"""More than this is decoded in a thread."""
QUICK_BYTES = 32 << 10
"""Uncompressed records of this size take at most some milliseconds, even if they consist of empty headers."""


async def decode_in_time[T](decode: Callable[[Buffer], T], batches: Buffer) -> T:
    """Apply a function that decodes whole batches. It suspends only if they take long."""
    return await run_in_cpu_thread(decode, batches) if takes_long(batches) else decode(batches)


async def run_for_bytes[T](size: int, work: Callable[[], T]) -> T:
    """Run work on uncompressed records of this size. It suspends only if they may take long."""
    return work() if size <= QUICK_BYTES else await run_in_cpu_thread(work)


def takes_long(batches: Buffer) -> bool:
    """Return whether decoding these batches would block the event loop. A few compressed bytes may become megabytes."""
    if len(batches) > STEP_BYTES_MAX:
        return True
    records = 0
    for position, header in iter_headers(batches):
        records += header.records_count
        if header.compression in MAGIC_BYTES:
            packed = memoryview(batches)[position + HEADER_BYTES : position + header.size]
            # Each batch gets a share of the limit, in proportion to its size.
            if unpacks_to_more(Compression(header.compression), packed, STEP_BYTES_MAX * header.size // len(batches)):
                return True
    return records > STEP_RECORDS_MAX
