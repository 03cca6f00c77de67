"""The console's view of a simulated cluster. Its tests need the fixture `without_threads`."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

from ottla.cluster.console.views.state_sources import StateSources
from ottla.cluster.node.node_sampling import observe_broker


@asynccontextmanager
async def console_sources(cluster, serving):
    """Sample all brokers, and yield the sources of the one that serves the console."""
    async with asyncio.TaskGroup() as tasks, AsyncExitStack() as stack:
        observers = {broker: observe_broker(broker, [], None) for broker in cluster.brokers()}
        for observer in observers.values():
            stack.callback(tasks.create_task(observer.run_observer()).cancel)
        yield StateSources(observers[serving], serving.survey, serving.authorizer)
