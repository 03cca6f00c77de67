"""When a dispatcher wakes its executor."""

import asyncio
from unittest.mock import Mock

import pytest

from ottla.retries.core.key_scheduler import NEVER_MS, HandlerLimits
from ottla.retries.core.policy import Retry
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.dispatcher import Dispatcher, DispatchSettings
from ottla.testing.memory_cluster import ManualClock


@pytest.mark.virtual_time
async def test_changes_and_due_times_wake_the_executor_once_although_it_begins_no_call() -> None:
    clock, wake, failed = ManualClock(), Mock(), asyncio.get_running_loop().create_future()
    settings = DispatchSettings(Retry(), HandlerLimits())
    dispatcher = Dispatcher(SourcePartition("g", "t", 0), settings, Mock(), Mock(), Mock(), clock)
    # As at the end of a pause in an outage: the time stays due until a call begins.
    dispatcher._engine, dispatcher._writer = (
        Mock(next_due_ms=clock.now_ms() + 1000, unblock_ms=NEVER_MS, is_purging=False),
        Mock(run=lambda end: end),
    )
    dispatcher._deleted = Mock()
    running = asyncio.create_task(dispatcher.run(wake, failed))

    async def wake_ups() -> int:
        wake.reset_mock()
        await asyncio.sleep(1)
        return wake.call_count

    assert await wake_ups() == 1
    clock.advance_to(clock.next_due_ms)
    assert (await wake_ups(), await wake_ups()) == (1, 0)
    dispatcher._signal_change()
    dispatcher._signal_change()
    assert await wake_ups() == 1
    wake.side_effect = KeyError("a bug")
    dispatcher._signal_change()
    with pytest.raises(KeyError):
        await running
