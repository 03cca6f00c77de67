"""Returns freed memory to the operating system.

By default glibc keeps freed blocks: after a burst of long records a node stays as large as it was during the burst,
since small objects lie between the free blocks. So long blocks get their own pages, which are returned when the block
is freed. Long gRPC messages arrive in short blocks; their pages are returned periodically. That must happen often,
because returning a gigabyte at once stops every thread for a tenth of a second.

All threads share one arena, because `malloc_trim` does not shrink the others: each thread would keep the memory of
the longest batch that it has ever handled.
"""

import asyncio
import ctypes
import time

TRIM_THRESHOLD, TOP_PAD, MMAP_THRESHOLD, ARENA_MAX = -1, -2, -3, -8
"""Parameters of glibc's `mallopt`."""
OWN_PAGES_BYTES = 4 << 20
"""Blocks of at least this size get their own pages. Usual batches must stay below it: the page faults would double
the processor time of a record.
"""
KEPT_BYTES = 32 << 20
"""Free memory that stays at the end of the heap until the next trim: a busy node soon needs it again."""
PAD_BYTES = 1 << 20
TRIM_EVERY_S = 1.0
TRIM_SHARE = 0.005
"""Trims take at most this share of a core: a large, fragmented heap is trimmed less often."""


def return_long_blocks() -> bool:
    """Configure malloc for the whole process. Returns False if the C library does not support it."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    settings = ((MMAP_THRESHOLD, OWN_PAGES_BYTES), (TRIM_THRESHOLD, KEPT_BYTES), (TOP_PAD, PAD_BYTES), (ARENA_MAX, 1))
    return all(mallopt(parameter, value) == 1 for parameter, value in settings)


async def return_free_pages() -> None:
    """Return the free pages of the heap periodically until cancelled, if the C library supports it."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    while trim is not None:
        began_s = time.thread_time()
        trim(ctypes.c_size_t(PAD_BYTES))
        await asyncio.sleep(max(TRIM_EVERY_S, (time.thread_time() - began_s) / TRIM_SHARE))
    await asyncio.Future()
