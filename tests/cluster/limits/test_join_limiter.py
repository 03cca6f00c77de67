"""Only a few joins run at a time, and none blocks the others for long."""

import asyncio

import pytest

from ottla.cluster.limits.join_limiter import MAX_CONCURRENT_JOINS, MAX_HOLD_S, JoinLimiter
from ottla.simulator.loop import simulate


async def passing(join_limiter: JoinLimiter, seconds: float, done: list[float]) -> None:
    """Simulate a join that takes `seconds`."""
    async with join_limiter.turn():
        await asyncio.sleep(seconds)
    done.append(asyncio.get_running_loop().time())


def test_concurrent_joins_are_limited() -> None:
    async def run() -> list[float]:
        join_limiter, done = JoinLimiter(), list[float]()
        began_s = asyncio.get_running_loop().time()
        await asyncio.gather(*(passing(join_limiter, 0.1, done) for _ in range(3 * MAX_CONCURRENT_JOINS)))
        return [each - began_s for each in done]

    took = simulate(run())
    assert took == pytest.approx(
        [0.1] * MAX_CONCURRENT_JOINS + [0.2] * MAX_CONCURRENT_JOINS + [0.3] * MAX_CONCURRENT_JOINS, abs=0.01
    )


def test_a_hanging_join_delays_others_only_briefly() -> None:
    async def run() -> tuple[float, float]:
        join_limiter, done, loop = JoinLimiter(), list[float](), asyncio.get_running_loop()
        hanging = [loop.create_task(passing(join_limiter, 3600, [])) for _ in range(MAX_CONCURRENT_JOINS)]
        await asyncio.sleep(0)
        began_s = loop.time()
        await passing(join_limiter, 0.0, done)
        first_s = loop.time() - began_s
        for each in hanging:
            each.cancel()
        await asyncio.wait(hanging)
        # Each slot is released only once, so the number of slots has not grown.
        began_s = loop.time()
        await asyncio.gather(*(passing(join_limiter, 0.1, done) for _ in range(2 * MAX_CONCURRENT_JOINS)))
        return first_s, loop.time() - began_s

    first_s, both_s = simulate(run())
    assert first_s == pytest.approx(MAX_HOLD_S, abs=0.01)
    assert both_s == pytest.approx(0.2, abs=0.01)


@pytest.mark.virtual_time
async def test_a_queued_join_can_time_out() -> None:
    join_limiter, loop = JoinLimiter(), asyncio.get_running_loop()
    busy = [loop.create_task(passing(join_limiter, 0.3, [])) for _ in range(MAX_CONCURRENT_JOINS)]
    await asyncio.sleep(0)
    with pytest.raises(TimeoutError):
        async with join_limiter.turn(max_wait_s=0.1):
            pass
    await asyncio.wait(busy)
