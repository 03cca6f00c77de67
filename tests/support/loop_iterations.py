"""Counts how often work yields to the event loop, with a result that does not depend on the machine's speed."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

from ottla.cluster.event_loop import yield_budget

CLOCK_STEP_S = 10e-6
THREAD_ITERATIONS = 10


async def count_iterations[T](work: Awaitable[T]) -> tuple[T, int]:
    """Return the result of the work, and the number of iterations in which other tasks could run meanwhile.

    The clock of `YieldBudget` advances by CLOCK_STEP_S whenever it is read, and a call in a thread takes
    THREAD_ITERATIONS iterations.
    """
    readings, iterations = count(), 0

    async def to_thread(function: Callable[[], object]) -> object:
        for _ in range(THREAD_ITERATIONS):
            await asyncio.sleep(0)
        return function()

    clock = SimpleNamespace(perf_counter=lambda: next(readings) * CLOCK_STEP_S)
    with patch.object(yield_budget, "real_time", clock), patch.object(asyncio, "to_thread", to_thread):
        task = asyncio.ensure_future(work)
        while not task.done():
            await asyncio.sleep(0)
            iterations += 1
    return task.result(), iterations
