"""Which records a batch executor puts into one call."""

import asyncio
from collections.abc import Sequence
from unittest.mock import Mock, patch

from ottla.app.batch_executor import BatchExecutor
from ottla.retries.core.actions import HandlerCall
from ottla.simulator.loop import simulate


def test_a_retry_does_not_join_a_batch_that_waits_for_more_records() -> None:
    batches: list[list[int]] = []
    # None: no record is due, so the batch waits.
    due = iter([Mock(offset=5, attempt=1), None, Mock(offset=6, attempt=1), Mock(offset=2, attempt=3)])

    async def handle(_executor: BatchExecutor, calls: Sequence[HandlerCall]) -> None:
        batches.append([each.offset for each in calls])

    async def run() -> None:
        dispatcher = Mock(next_batch_size=0, begin_call=lambda: next(due, None))
        executor = BatchExecutor(dispatcher, Mock(settings=Mock(batch=10)), Mock())
        executor.wake()
        await asyncio.sleep(1)
        await executor.drain(0)

    with patch.object(BatchExecutor, "_handle", handle):
        simulate(run())
    assert batches == [[5, 6], [2]]
