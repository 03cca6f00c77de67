"""The event loop with virtual time."""

import asyncio

from ottla.lab.loop import simulate


def test_a_timer_that_is_a_rounding_error_away_advances_the_clock() -> None:
    async def run() -> None:
        loop = asyncio.get_running_loop()
        due_s = loop.time() + 1e-12
        loop.call_soon(lambda: None)
        await asyncio.sleep(due_s - loop.time())
        assert loop.time() >= due_s

    simulate(run())


def test_a_delay_below_the_precision_of_the_clock_advances_it() -> None:
    async def run() -> None:
        loop = asyncio.get_running_loop()
        before_s = loop.time()
        await asyncio.sleep(1e-15)
        assert loop.time() > before_s

    simulate(run())
