"""When a dispatcher wakes its executor."""

import asyncio
from unittest.mock import AsyncMock, Mock

from ottla.retries.core.key_scheduler import NEVER_MS, HandlerLimits
from ottla.retries.core.policy import Retry
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.dispatcher import Dispatcher, DispatchSettings


def test_a_due_time_wakes_the_executor_once_although_it_begins_no_call() -> None:
    clock = Mock(now_ms=lambda: 1000, wait=AsyncMock())
    settings = DispatchSettings(Retry(), HandlerLimits())
    dispatcher = Dispatcher(SourcePartition("g", "t", 0), settings, Mock(), Mock(), Mock(), clock)
    # As at the end of a pause in an outage: the time stays due until a call begins.
    dispatcher._engine = Mock(next_due_ms=1000)
    for _ in range(2):
        asyncio.run(dispatcher.wait())
    assert [call.args[1] for call in clock.wait.call_args_list] == [1000, NEVER_MS]
