"""Threads for CPU-heavy work: two at a time for each event loop, whatever the work is.

Python runs one thread at a time. Each thread that computes makes the event loop wait for the interpreter, and with it
heartbeats and all clients. So there is one limit for decoding, packing, validating and encoding together.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from weakref import WeakKeyDictionary

from ottla.common.interleaving import INTERLEAVING
from ottla.common.threads import run_in_thread

CPU_THREADS = 2

_slots: WeakKeyDictionary[object, asyncio.Semaphore] = WeakKeyDictionary()


@asynccontextmanager
async def cpu_thread_slot() -> AsyncIterator[None]:
    """Wait for the right to run one CPU-heavy thread. Do not nest calls: the inner one may wait forever."""
    # Simulated processes share one event loop.
    process = INTERLEAVING.get() or asyncio.get_running_loop()
    slots = _slots.get(process)
    if slots is None:
        slots = _slots[process] = asyncio.Semaphore(CPU_THREADS)
    async with slots:
        yield


async def run_in_cpu_thread[**P, T](work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Return the result of CPU-heavy work that is done in a thread. Raises what the work raises."""
    async with cpu_thread_slot():
        return await run_in_held_slot(partial(work, *args, **kwargs))


async def run_in_held_slot[T](work: Callable[[], T]) -> T:
    """Do the same as `run_in_cpu_thread`, for a caller that holds a `cpu_thread_slot`."""
    interleaving = INTERLEAVING.get()
    return await (run_in_thread(work) if interleaving is None else interleaving.run_like_thread(work))
