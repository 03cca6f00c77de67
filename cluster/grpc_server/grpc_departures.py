"""Handles callers that disconnect before they get the answer. This is not an error and is not logged.

grpc.aio fails the answer first and cancels its handler a moment later. If a handler ended with that error in between,
grpc.aio would log it as a bug with two tracebacks.
"""

import asyncio
from collections.abc import Awaitable
from traceback import clear_frames

import grpc.aio

CANCELLED_WITHIN_S = 1.0


async def until_caller_leaves(work: Awaitable[None]) -> None:
    """Serve a call until it ends or the caller disconnects. Raises all other errors."""
    left = False
    try:
        await without_cycles(work)
    except* grpc.aio.InternalError:
        left = True
    if left:
        await cancelled()


async def without_cycles(work: Awaitable[None]) -> None:
    """Run cancellable work with a task group without leaving reference cycles. The group keeps the cancellation in a
    frame that the cancellation refers to. When thousands of callers leave at once, collecting these cycles would block
    the event loop for half a second.
    """
    try:
        await work
    except asyncio.CancelledError as error:
        clear_frames(error.__traceback__)
        raise


async def cancelled() -> None:
    """Wait while grpc.aio cancels the call of a caller that has left."""
    await asyncio.sleep(CANCELLED_WITHIN_S)
