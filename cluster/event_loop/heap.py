"""Returns freed memory to the operating system.

By default glibc keeps freed blocks: after a burst of long records a node stays as large as it was during the burst,
since small objects lie between the free blocks. Returning them all at once (`malloc_trim`) stops every thread for a
tenth of a second. Instead, long blocks get their own pages, which are returned when the block is freed. That costs no
measurable time.
"""

import ctypes

TRIM_THRESHOLD, TOP_PAD, MMAP_THRESHOLD = -1, -2, -3
"""Parameters of glibc's `mallopt`."""
OWN_PAGES_BYTES = 64 << 10
"""Blocks of at least this size get their own pages."""
KEPT_BYTES = 32 << 20
"""Free memory that stays at the end of the heap: a busy node soon needs it again."""
PAD_BYTES = 1 << 20


def return_long_blocks() -> bool:
    """Configure malloc for the whole process. Returns False if the C library does not support it."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    wanted = ((MMAP_THRESHOLD, OWN_PAGES_BYTES), (TRIM_THRESHOLD, KEPT_BYTES), (TOP_PAD, PAD_BYTES))
    return all(mallopt(parameter, value) == 1 for parameter, value in wanted)
