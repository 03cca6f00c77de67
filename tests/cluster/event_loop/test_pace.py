"""A node pauses between rounds only while it is short of CPU, and overlaps them only between distant nodes."""

import asyncio
import math
from unittest.mock import patch

import pytest

from ottla.cluster.event_loop.loop_delay import PROBE_S, STALE_S, LoopDelay
from ottla.cluster.event_loop.pace import LARGE_ROUND_BYTES, MAX_PAUSE_S, MIN_SYNC_S, Pace


async def run_rounds(pace, *, callback_wait_s, timer_wait_s=0):
    loop = asyncio.get_running_loop()
    call_at, call_soon = loop.call_at, loop.call_soon

    def call_late(callback, *args, context=None):
        if isinstance(getattr(callback, "__self__", None), LoopDelay):
            return call_at(loop.time() + callback_wait_s, callback, *args)
        return call_soon(callback, *args, context=context)

    with patch.object(loop, "call_soon", call_late):
        for _ in range(100):
            with patch.object(
                loop, "call_later", lambda in_s, *call: call_at(loop.time() + in_s + timer_wait_s, *call)
            ):
                pace.pause_after(100, 1000)
            await asyncio.sleep(2 * PROBE_S + callback_wait_s + timer_wait_s)


@pytest.mark.virtual_time
async def test_only_shared_rounds_on_a_busy_loop_cause_a_pause():
    pace = Pace()
    await run_rounds(pace, callback_wait_s=0.0002, timer_wait_s=0.015)
    assert pace.pause_after(100, 1000) == 0
    await run_rounds(pace, callback_wait_s=0.002)
    assert 0.01 < pace.pause_after(100, 1000) < MAX_PAUSE_S
    await run_rounds(pace, callback_wait_s=0.1)
    assert (pace.pause_after(1, 1000), pace.pause_after(2, 1000)) == (0, MAX_PAUSE_S)
    assert pace.pause_after(2, LARGE_ROUND_BYTES) == 0
    await asyncio.sleep(2 * STALE_S)
    assert pace.pause_after(2, 1000) == 0


@pytest.mark.parametrize(
    ("round_trip_s", "sync_s", "wait_s"),
    [(0.001, 0, math.inf), (0.04, 0, MIN_SYNC_S), (0.04, 0.01, 0.01), (0.04, 0.03, math.inf)],
)
def test_a_round_waits_for_one_sync_if_the_answer_takes_much_longer(round_trip_s, sync_s, wait_s):
    pace = Pace(lambda: sync_s)
    pace.round_trip_s = round_trip_s
    assert pace.answer_wait_s == wait_s
