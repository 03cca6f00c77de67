"""Threads for CPU-heavy work: two at a time for each event loop, whatever the work is.

Python runs one thread at a time. Each thread that computes makes the event loop wait for the interpreter, and with it
heartbeats and all clients. So there is one limit for decoding, packing, validating and encoding together.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import ParamSpec, TypeVar
from weakref import WeakKeyDictionary

P = ParamSpec("P")
T = TypeVar("T")

CPU_THREADS = 2

_slots: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore] = WeakKeyDictionary()


@asynccontextmanager
async def cpu_thread_slot() -> AsyncIterator[None]:
    """Wait for the right to run one CPU-heavy thread. Do not nest calls: the inner one may wait forever."""
    loop = asyncio.get_running_loop()
    slots = _slots.get(loop)
    if slots is None:
        slots = _slots[loop] = asyncio.Semaphore(CPU_THREADS)
    async with slots:
        yield


async def run_in_cpu_thread(work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Return the result of CPU-heavy work that is done in a thread. Raises what the work raises."""
    async with cpu_thread_slot():
        return await asyncio.to_thread(work, *args, **kwargs)
