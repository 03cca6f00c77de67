"""Callers that disconnect."""

import asyncio
import gc
import weakref

from ottla.cluster.grpc_server.grpc_departures import until_caller_leaves


class Something:
    """An object that a call creates."""


def test_a_cancelled_call_leaves_no_reference_cycles() -> None:
    """When thousands of callers disconnect at once, all others would wait for the garbage collector."""
    made: list[weakref.ref[Something]] = []

    async def wait_forever() -> None:
        await asyncio.get_running_loop().create_future()

    async def serve() -> None:
        something = Something()
        made.append(weakref.ref(something))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(wait_forever())
            await wait_forever()

    async def run() -> None:
        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(until_caller_leaves(serve()))
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            serving.cancel()

    gc.disable()
    try:
        asyncio.run(run())
        assert [each() for each in made] == [None]
    finally:
        gc.enable()
