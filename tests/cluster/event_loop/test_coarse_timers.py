"""Timers that share deadlines."""

import asyncio
from collections import Counter

import pytest

from ottla.cluster.event_loop.coarse_timers import TICK_S, TIMEOUTS_PER_TICK, CoarseTimers
from ottla.simulator.loop import simulate

pytestmark = pytest.mark.virtual_time


class Sleeper:
    """Notes when it was woken."""

    def __init__(self, ended: list[tuple[float, Sleeper]], until_s: float = 0.0) -> None:
        self.until_s = until_s
        self._ended = ended

    def on_timeout(self) -> None:
        self._ended.append((asyncio.get_running_loop().time(), self))


async def test_no_timer_fires_early_or_much_too_late() -> None:
    now_s, ended = asyncio.get_running_loop().time, list[tuple[float, Sleeper]]()
    timetable = CoarseTimers()
    for number in range(500):
        wait_s = (number * 7919 % 500) / 1000
        timetable.add(Sleeper(ended, now_s() + wait_s), now_s(), wait_s)
        if number % 10 == 0:
            await asyncio.sleep(0.0013)
    await asyncio.sleep(1)
    assert len(ended) == 500
    assert all(0 <= when - each.until_s <= 1.1 * TICK_S for when, each in ended)


async def test_timers_that_are_due_together_fire_in_batches() -> None:
    """Thousands of timers that fired at once used to delay the quorum's heartbeats."""

    ended: list[tuple[float, Sleeper]] = []
    timetable = CoarseTimers()
    for _ in range(10 * TIMEOUTS_PER_TICK + 1):
        timetable.add(Sleeper(ended), asyncio.get_running_loop().time(), 0.5)
    await asyncio.sleep(1)
    at_once = Counter(when for when, _ in ended)
    assert sorted(at_once.values()) == [1, *[TIMEOUTS_PER_TICK] * 10]


async def test_a_removed_timer_does_not_fire() -> None:
    ended: list[tuple[float, Sleeper]] = []
    timetable, stays, goes = CoarseTimers(), Sleeper(ended), Sleeper(ended)
    timetable.add(stays, 0.0, 0.1)
    timetable.add(goes, 0.0, 0.1).cancel(goes)
    await asyncio.sleep(1)
    assert [each for _, each in ended] == [stays]


def test_a_failing_timer_does_not_delay_others() -> None:
    class Fails(Sleeper):
        def on_timeout(self) -> None:
            raise ValueError

    async def run() -> None:
        complaints = list[object]()
        asyncio.get_running_loop().set_exception_handler(lambda _, each: complaints.append(each))
        ended: list[tuple[float, Sleeper]] = []
        timetable = CoarseTimers()
        timetable.add(Sleeper(ended), 0.0, 0.1)
        timetable.add(Fails(ended), 0.0, 0.1)
        await asyncio.sleep(1)
        assert len(ended) == len(complaints) == 1

    simulate(run())
