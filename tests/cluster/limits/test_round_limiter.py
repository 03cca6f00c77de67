"""A burst is spread over rounds of the event loop."""

import asyncio
from collections import Counter

import pytest

from ottla.cluster.limits.round_limiter import CALLBACKS_PER_ROUND, RoundLimiter
from ottla.simulator.loop import simulate


def test_few_tasks_start_per_round_in_arrival_order() -> None:
    async def run() -> list[tuple[int, int]]:
        turns, began, rounds = RoundLimiter(), list[tuple[int, int]](), 0

        def count() -> None:
            nonlocal rounds
            rounds += 1
            asyncio.get_running_loop().call_soon(count)

        count()
        for number in range(100):
            turns.call(lambda number=number: began.append((rounds, number)))
        for _ in range(100):
            await asyncio.sleep(0)
        return began

    began = simulate(run())
    assert [number for _, number in began] == list(range(100))
    assert max(Counter(when for when, _ in began).values()) <= CALLBACKS_PER_ROUND


@pytest.mark.virtual_time
async def test_an_uncontended_task_starts_at_once() -> None:
    turns, began = RoundLimiter(), 0

    def begin() -> None:
        nonlocal began
        began += 1

    for number in range(3 * CALLBACKS_PER_ROUND):
        turns.call(begin)
        assert began == number + 1
        await asyncio.sleep(0)
