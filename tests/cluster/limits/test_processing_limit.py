"""A node does not count its own pause against a client's `max_processing_ms`."""

import asyncio
from typing import Any

import pytest

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.limits.processing_limit import STEPS_MIN, ProcessingLimit, ProcessingTimeoutError


class ManualTimers:
    """Timers that expire when the test says so, however long they were set for."""

    def __init__(self) -> None:
        self.waiting: list[ProcessingLimit] = []

    def add(self, waiting: ProcessingLimit, _now_s: float, _wait_s: float) -> None:
        self.waiting.append(waiting)

    def expire(self) -> None:
        self.waiting.pop().on_timeout()
        assert len(self.waiting) <= 1


@pytest.mark.virtual_time
@pytest.mark.parametrize("steps_before", range(STEPS_MIN + 1))
async def test_a_paused_node_reads_requests_before_it_ends_a_stream(steps_before: int) -> None:
    timers: Any = ManualTimers()
    errors: list[ProcessingTimeoutError] = []
    limit = ProcessingLimit(1000, lambda: 1000, timers, lambda: False, errors.append)
    limit.note_write(has_records=True)
    limit.note_written()
    for _ in range(steps_before):
        await asyncio.sleep(1 / STEPS_MIN)
        timers.expire()
    # The node is paused. When it continues, its timer runs before it reads the client's acknowledgement.
    await asyncio.sleep(60)
    timers.expire()
    limit.note_request(has_records=False)
    timers.expire()
    assert (errors, timers.waiting) == ([], [])


@pytest.mark.virtual_time
async def test_a_longer_limit_lasts_for_one_wait() -> None:
    errors: list[ProcessingTimeoutError] = []
    granted_ms = [86_400_000, 0]
    limit = ProcessingLimit(300_000, lambda: granted_ms.pop(0), CoarseTimers(), lambda: False, errors.append)
    limit.note_write(has_records=True)
    await asyncio.sleep(86_400)
    limit.note_request(has_records=True)
    await asyncio.sleep(300)
    assert not errors
    await asyncio.sleep(6)
    assert [error.limit_ms for error in errors] == [300_000]
