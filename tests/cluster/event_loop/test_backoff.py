"""The retry loop of a node."""

import asyncio
from typing import cast

from ottla.cluster.event_loop.backoff import Backoff
from ottla.lab.loop import SimLoop, simulate


def test_a_short_timeout_allows_one_attempt_on_a_busy_host() -> None:
    async def run() -> list[float]:
        backoff = Backoff(0.001)
        cast("SimLoop", asyncio.get_running_loop()).hold_up(0.01)
        return [attempt.timeout_s async for attempt in backoff]

    assert simulate(run()) == [0.001]
