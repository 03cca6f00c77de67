"""Takes pages away from this process, as the kernel does when memory is short. Needs Linux 5.4, and no root."""

import ctypes
import os
import resource
import sys
from contextlib import suppress
from pathlib import Path

MADV_PAGEOUT = 21


def reclaim_pages() -> None:
    """Evict the page cache of all open files, and the memory that no other process maps. The heap needs swap."""
    if sys.platform != "linux":
        raise AssertionError("other systems do not offer this fault")
    for descriptor in Path("/proc/self/fd").iterdir():
        # Pipes have no page cache, and other threads close files.
        with suppress(OSError):
            os.posix_fadvise(int(descriptor.name), 0, 0, os.POSIX_FADV_DONTNEED)
    madvise = ctypes.CDLL(None).madvise
    for mapping in Path("/proc/self/maps").read_bytes().splitlines():
        start, end = (int(address, 16) for address in mapping.split()[0].split(b"-"))
        # The kernel refuses special mappings, which then stay.
        madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), MADV_PAGEOUT)


def blocks_read() -> int:
    """Return how many blocks this process has read from disks instead of the page cache."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_inblock
