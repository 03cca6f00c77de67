"""The background tasks of consumers end cleanly with their node."""

import asyncio
import inspect
from unittest.mock import Mock

import pytest

from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry


@pytest.mark.virtual_time
async def test_work_that_a_stopping_node_has_not_begun_is_closed() -> None:
    """Otherwise Python logs that its coroutine was never awaited."""

    work, dependencies = asyncio.sleep(1), Mock()

    async def run_epochs() -> None:
        registry.supervise(work, "billing")
        raise asyncio.CancelledError

    dependencies.service_epoch.run_epochs = run_epochs
    registry = ConsumerRegistry(dependencies, None)
    await asyncio.gather(registry.run_consumers(), return_exceptions=True)
    assert inspect.getcoroutinestate(work) == inspect.CORO_CLOSED
