"""Callers share a result while it is recent."""

import asyncio

from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.simulator.loop import simulate


class _SlowCounter:
    def __init__(self, takes_s: float) -> None:
        self._takes_s = takes_s
        self._runs = 0

    async def count(self) -> int:
        await asyncio.sleep(self._takes_s)
        self._runs += 1
        return self._runs


def test_a_result_is_shared_until_it_is_too_old() -> None:
    async def scenario() -> list[int]:
        recent, found = RecentResult(_SlowCounter(0.1).count, 1.0), []
        for pause_s in (0, 0.8, 0.2, 0.5):
            await asyncio.sleep(pause_s)
            found.append(await recent.get_recent())
        return found

    assert simulate(scenario()) == [1, 1, 2, 2]


def test_waiting_callers_do_not_each_repeat_a_slow_operation() -> None:
    async def scenario() -> list[int]:
        recent = RecentResult(_SlowCounter(3.0).count, 1.0)
        return await asyncio.gather(*(recent.get_recent() for _ in range(4)))

    assert simulate(scenario()) == [1, 1, 1, 1]
