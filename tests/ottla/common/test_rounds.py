"""A burst is spread over rounds of the event loop."""

import asyncio
from collections import Counter

import pytest

from ottla.common.rounds import CALLBACKS_PER_ROUND, SMALL_SHARE, RoundLimiter, yield_to_loop
from ottla.simulator.loop import SimLoop, simulate
from ottla.test_cluster.pausable_loop import NODE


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


@pytest.mark.virtual_time
async def test_the_lowest_rank_continues_first() -> None:
    rounds, order = RoundLimiter(), list[int]()

    async def scan(steps: int) -> None:
        for left in range(steps, 0, -1):
            await rounds.next_round(rank=left)
            order.append(steps)

    cancelled = asyncio.create_task(rounds.next_round(rank=0))
    asyncio.get_running_loop().call_soon(cancelled.cancel)
    await asyncio.gather(scan(4), scan(2), scan(3))
    assert order == [2, 2, 3, 3, 3, 4, 4, 4, 4]


@pytest.mark.virtual_time
async def test_work_in_small_steps_gets_as_much_time_as_work_in_large_ones() -> None:
    """With one step each in turn, the health monitor's slices would each wait for all long requests."""
    used = dict.fromkeys(range(10), 0.0)

    async def work(job: int, share: float) -> None:
        while max(used.values()) < 20:
            await yield_to_loop(share)
            used[job] += share

    await asyncio.gather(work(0, SMALL_SHARE), *(work(job, 1) for job in range(1, 10)))
    assert used[0] >= 10


@pytest.mark.virtual_time
async def test_a_paused_node_does_not_hold_up_the_long_work_of_another() -> None:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimLoop)

    async def paused() -> None:
        NODE.set(1)
        loop.pause(1)
        await yield_to_loop()

    task = asyncio.create_task(paused())
    await asyncio.sleep(0)
    async with asyncio.timeout(1):
        await yield_to_loop()
    assert not task.done()
    loop.resume(1)
    await task
