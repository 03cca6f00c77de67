"""The seed decides where long work yields, and how long work in a thread takes."""

import asyncio
import random

import pytest

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.common.interleaving import INTERLEAVING, Interleaving
from ottla.simulator.loop import simulate


def yielding_pauses(seed: int, yield_chance: float) -> list[int]:
    """Return the numbers of the pauses in which another callback ran."""

    async def run() -> list[int]:
        INTERLEAVING.set(Interleaving(random.Random(seed), yield_chance))
        budget, numbers = YieldBudget(), list[int]()
        for number in range(20):
            callback = asyncio.get_running_loop().call_soon(numbers.append, number)
            await budget.pause()
            callback.cancel()
        return numbers

    return simulate(run())


def test_the_seed_decides_which_pauses_yield() -> None:
    assert yielding_pauses(1, 0) == []
    assert yielding_pauses(1, 1) == list(range(20))
    assert yielding_pauses(1, 0.5) == yielding_pauses(1, 0.5) != yielding_pauses(2, 0.5)


@pytest.mark.virtual_time
async def test_other_tasks_can_run_between_the_items_of_a_short_list() -> None:
    INTERLEAVING.set(Interleaving(random.Random(1), 1))
    numbers = list[int]()
    async for number in in_slices(range(3)):
        assert numbers == list(range(number))
        asyncio.get_running_loop().call_soon(numbers.append, number)


@pytest.mark.virtual_time
async def test_time_passes_before_and_after_the_work_of_a_thread() -> None:
    now = asyncio.get_running_loop().time
    began_s = now()
    assert began_s < await run_in_cpu_thread(now) < now()
