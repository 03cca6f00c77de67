"""Limits how long Python's garbage collector stops a node.

A full collection visits all live objects and blocks the event loop: half a second and more with 10,000 subscriptions,
which costs a node its lease. So objects that have survived a long collection are frozen, and later collections skip
them. Reference counting still frees them; only reference cycles stay until the next unfrozen collection, which runs
after a while or when many objects have been frozen. Cancelled calls leave such cycles, some kilobytes each.

Python starts a collection when many more objects were created than freed. Thousands of streams keep replacing their
objects, so collections would be rare and long. Therefore a node starts them itself, at short intervals.
"""

import asyncio
import gc
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any, Protocol

INTERVAL_S = 0.25
IDLE_INTERVAL_S = 1.0
"""Interval while so few objects are created that Python itself has not collected anything in the meantime."""
LONG_PAUSE_S = 0.0007
UNFREEZE_S = 3600.0
"""Longest time between two collections of all objects, including the frozen ones."""
UNFREEZE_OBJECTS = 1_000_000
"""This many additional objects, half of them frozen, cause an earlier full collection: some 200 MB of garbage."""
FULL = 2


class GarbageCollector(Protocol):
    """The functions of the module `gc` that are used here."""

    def freeze(self) -> None: ...
    def unfreeze(self) -> None: ...
    def get_freeze_count(self) -> int: ...


class CollectionPauses:
    """A callback for `gc.callbacks` that freezes objects after long collections.

    It must not list objects: the list would refer to tuples that other threads are still building, which then fail.
    """

    def __init__(
        self, collector: GarbageCollector, now_s: Callable[[], float], allocated_blocks: Callable[[], int]
    ) -> None:
        self._collector = collector
        self._now_s = now_s
        self._allocated_blocks = allocated_blocks
        self._began_s = 0.0
        # When objects were first frozen after the last `unfreeze`, and how many they were.
        self._frozen_s: float | None = None
        self._first_frozen = 0
        # The fewest memory blocks since the frozen objects were last counted. Most objects take at least one.
        self._fewest_blocks = 0

    def __call__(self, phase: str, info: Mapping[str, Any]) -> None:
        """Handle the start or the end of a collection."""
        if info["generation"] != FULL:
            return
        now_s = self._now_s()
        if phase == "start":
            self._began_s = now_s
            return
        took_long = now_s - self._began_s > LONG_PAUSE_S
        if self._frozen_s is not None and self._must_unfreeze(self._frozen_s, now_s):
            self._frozen_s = None
            self._collector.unfreeze()
        elif took_long:
            self._collector.freeze()
            if self._frozen_s is None:
                self._frozen_s, self._fewest_blocks = now_s, self._allocated_blocks()
                self._first_frozen = self._collector.get_freeze_count()

    def _must_unfreeze(self, frozen_s: float, now_s: float) -> bool:
        if now_s - frozen_s > UNFREEZE_S:
            return True
        blocks = self._allocated_blocks()
        self._fewest_blocks = min(self._fewest_blocks, blocks)
        if blocks - self._fewest_blocks <= UNFREEZE_OBJECTS:
            return False
        # The new blocks may be strings and numbers. Counting takes a tenth of a second.
        self._fewest_blocks = blocks
        return self._collector.get_freeze_count() > self._first_frozen + UNFREEZE_OBJECTS // 2


def keep_pauses_short() -> None:
    """Limit collection pauses for the whole process, from now on."""
    # Objects created by imports live as long as the process.
    gc.collect()
    gc.freeze()
    gc.callbacks.append(CollectionPauses(gc, time.perf_counter, sys.getallocatedblocks))


async def collect_often() -> None:
    """Collect garbage at short intervals until cancelled."""
    quiet = False
    while True:
        await asyncio.sleep(IDLE_INTERVAL_S if quiet else INTERVAL_S)
        quiet = not any(gc.get_count()[1:])
        gc.collect()
