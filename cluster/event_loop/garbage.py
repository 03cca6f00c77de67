"""Limits how long Python's garbage collector stops a node.

A full collection visits all live objects and blocks the event loop: half a second and more with 10,000 subscriptions,
which costs a node its lease. So objects that have survived a long collection are frozen, and later collections skip
them. Reference counting still frees them; only reference cycles stay until all objects are collected again. Cancelled
calls leave such cycles, some kilobytes each. Collecting all objects stops a large node for half a second, so it does
that only when its memory has grown. A small node also does it every hour.

Growth is measured in two ways. Resident memory shows garbage that holds large buffers. But the process keeps the memory
of small objects after they are collected, so new garbage fills it unseen, and each collection would begin at a larger
size than the last. The number of allocated blocks shows that garbage.

Python starts a collection when many more objects were created than freed. Thousands of streams keep replacing their
objects, so collections would be rare and long. Therefore a node starts them itself, at short intervals.
"""

import asyncio
import gc
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import psutil

INTERVAL_S = 0.25
IDLE_INTERVAL_S = 1.0
"""Interval while so few objects are created that Python itself has not collected anything in the meantime."""
LONG_PAUSE_S = 0.0007
PERIOD_S, MAX_PERIODIC_PAUSE_S = 3600.0, 0.05
"""How often all objects are collected without a need, as long as that takes less than this pause."""
NEW_NODE_PAUSE_S = 0.02
"""How long it takes to collect all objects of a node that has not opened its logs yet."""
DEFAULT_GROWTH_BYTES = 200 << 20
BLOCK_BYTES = 80
"""The average size of the memory blocks that a node's objects take."""
FULL = 2


class CollectionPauses:
    """A callback for `gc.callbacks` that freezes objects after long collections.

    It must not list objects: the list would refer to tuples that other threads are still building, which then fail.
    """

    def __init__(self, freeze: Callable[[], None], now_s: Callable[[], float]) -> None:
        self._freeze = freeze
        self._now_s = now_s
        self._began_s = 0.0

    def __call__(self, phase: str, info: Mapping[str, Any]) -> None:
        """Handle the start or the end of a collection."""
        if info["generation"] != FULL:
            return
        if phase == "start":
            self._began_s = self._now_s()
        elif self._now_s() - self._began_s > LONG_PAUSE_S:
            self._freeze()


class LastCollection(NamedTuple):
    """The process just after all its objects were collected. blocks: its allocated memory blocks."""

    ended_s: float
    took_s: float
    resident_bytes: int
    blocks: int

    def must_repeat(self, now_s: float, resident: int, memory_limit: int | None, blocks: int) -> bool:
        """Return whether to collect all objects again, given the resident memory and its limit in bytes."""
        growth = max(resident - self.resident_bytes, (blocks - self.blocks) * BLOCK_BYTES)
        if growth >= self._allowed_growth(memory_limit):
            return True
        # The pause grows with the number of objects.
        return now_s - self.ended_s >= PERIOD_S and self.took_s * max(1, blocks / self.blocks) < MAX_PERIODIC_PAUSE_S

    def _allowed_growth(self, memory_limit: int | None) -> int:
        if not memory_limit:
            return DEFAULT_GROWTH_BYTES
        # The next collection must come before the limit. The minimum keeps a full node from collecting all the time.
        half_of_rest = (memory_limit - self.resident_bytes) // 2
        return max(min(half_of_rest, memory_limit // 8), memory_limit // 64)


def keep_pauses_short() -> None:
    """Limit collection pauses for the whole process, from now on."""
    # Objects created by imports live as long as the process.
    gc.collect()
    gc.freeze()
    gc.callbacks.append(CollectionPauses(gc.freeze, time.perf_counter))


def _collections() -> int:
    """Count the collections so far. `gc.get_count` does not show those of Python 3.14.0 to 3.14.4."""
    return sum(int(generation["collections"]) for generation in gc.get_stats())


async def collect_often(memory_limit: int | None) -> None:
    """Collect garbage at short intervals until cancelled. `memory_limit` is the node's, in bytes."""
    loop, process, quiet = asyncio.get_running_loop(), psutil.Process(), False
    last = LastCollection(loop.time(), NEW_NODE_PAUSE_S, process.memory_info().rss, sys.getallocatedblocks())

    def resident_bytes() -> int:
        try:
            return process.memory_info().rss
        except OSError:
            # The process is out of file descriptors. The next check will see any growth.
            return last.resident_bytes

    while True:
        collections = _collections()
        await asyncio.sleep(IDLE_INTERVAL_S if quiet else INTERVAL_S)
        quiet = _collections() == collections
        if last.must_repeat(loop.time(), resident_bytes(), memory_limit, sys.getallocatedblocks()):
            began_s = time.perf_counter()
            gc.unfreeze()
            gc.collect()
            took_s = time.perf_counter() - began_s
            last = LastCollection(loop.time(), took_s, resident_bytes(), sys.getallocatedblocks())
        else:
            gc.collect()
