"""The background tasks of consumers end cleanly with their node."""

import asyncio
import inspect
from unittest.mock import Mock

import pytest

from ottla.cluster.messaging.consumers.consumer_registry import GRACE_S, ConsumerRegistry


@pytest.mark.virtual_time
async def test_work_that_a_stopping_node_has_not_begun_is_closed() -> None:
    """Otherwise Python logs that its coroutine was never awaited."""

    work, dependencies = asyncio.sleep(1), Mock()

    async def run_epochs() -> None:
        registry.supervise(work, "billing")
        raise asyncio.CancelledError

    dependencies.service_epoch.run_epochs = run_epochs
    registry = ConsumerRegistry(dependencies, 1 << 20)
    await asyncio.gather(registry.run_consumers(), return_exceptions=True)
    assert inspect.getcoroutinestate(work) == inspect.CORO_CLOSED


@pytest.mark.virtual_time
async def test_each_loss_of_the_lease_gets_the_whole_grace_period() -> None:
    dependencies, consumer = Mock(), Mock()
    registry = ConsumerRegistry(dependencies, 1 << 20)
    registry._consumers["member"] = consumer
    for serves in (False, True, False):
        dependencies.lease.in_service = serves
        registry.service_changed(serves)
        await asyncio.sleep(0.4 * GRACE_S)
    consumer.leave.assert_not_called()
    await asyncio.sleep(0.7 * GRACE_S)
    consumer.leave.assert_called_once()
