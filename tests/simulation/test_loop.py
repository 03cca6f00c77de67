"""The event loop with virtual time."""

import asyncio
from contextvars import ContextVar

import pytest

from ottla.simulator.loop import SPARE_TIMERS, DeadlockError, simulate

NAME: ContextVar[str] = ContextVar("name")


@pytest.mark.virtual_time
async def test_a_timer_that_is_a_rounding_error_away_advances_the_clock() -> None:
    loop = asyncio.get_running_loop()
    due_s = loop.time() + 1e-12
    loop.call_soon(lambda: None)
    await asyncio.sleep(due_s - loop.time())
    assert loop.time() >= due_s


@pytest.mark.virtual_time
async def test_a_delay_below_the_precision_of_the_clock_advances_it() -> None:
    loop = asyncio.get_running_loop()
    before_s = loop.time()
    await asyncio.sleep(1e-15)
    assert loop.time() > before_s


def test_ready_callbacks_run_before_due_timers_and_new_ones_after_them() -> None:
    async def run() -> list[str]:
        loop, seen = asyncio.get_running_loop(), list[str]()
        loop.call_later(0, seen.append, "timer")
        loop.call_soon(loop.call_soon, seen.append, "next round")
        loop.call_soon(seen.append, "ready")
        loop.call_soon(seen.append, "cancelled").cancel()
        await asyncio.sleep(1)
        return seen

    assert simulate(run()) == ["ready", "timer", "next round"]


def test_timers_keep_their_order_while_cancelled_ones_are_dropped() -> None:
    numbers = range(10 * SPARE_TIMERS)

    async def run() -> list[int]:
        loop, seen = asyncio.get_running_loop(), list[int]()
        for number in numbers:
            loop.call_later(1 + number % 3, seen.append, number)
            loop.call_later(number % 5, seen.append, -1).cancel()
        await asyncio.sleep(5)
        return seen

    assert simulate(run()) == sorted(numbers, key=lambda number: number % 3)


def test_a_callback_runs_in_the_context_that_scheduled_it() -> None:
    async def run() -> list[str]:
        seen = list[str]()
        NAME.set("before")
        asyncio.get_running_loop().call_soon(lambda: seen.append(NAME.get()))
        NAME.set("after")
        await asyncio.sleep(1)
        return seen

    assert simulate(run()) == ["before"]


def test_an_exception_in_a_callback_fails_the_simulation() -> None:
    async def run() -> None:
        asyncio.get_running_loop().call_soon(int, "x")
        await asyncio.sleep(1)

    with pytest.raises(AssertionError, match=r"unhandled.*ValueError"):
        simulate(run())


def test_a_cancelled_timer_does_not_hide_a_deadlock() -> None:
    async def run() -> None:
        asyncio.get_running_loop().call_later(1, int).cancel()
        await asyncio.Event().wait()

    with pytest.raises(DeadlockError):
        simulate(run())
