"""Limits the number of open streams, since each takes memory, and how fast they start."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio

from ottla.cluster.event_loop.round_limiter import RoundLimiter
from ottla.cluster.listeners.grpc.errors import abort
from ottla.errors import ErrorCode, OttlaError

Context = grpc.aio.ServicerContext[Any, Any]

MOST = 20_000
STREAM_BYTES = 64 << 10
"""Memory that is reserved for each stream."""


class TooManyStreamsError(OttlaError):
    """The node has too many open streams to accept another."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class StreamLimiter:
    """Limits the open streams of one kind. memory: bytes that the process may use, None for no limit."""

    def __init__(self, memory: int | None) -> None:
        self.most = MOST if memory is None else min(MOST, memory // STREAM_BYTES)
        self.taken = 0
        self.round_limiter = RoundLimiter()

    @asynccontextmanager
    async def slot(self, context: Context, call: str) -> AsyncIterator[None]:
        """Count one stream, or end the call if there are too many. call: the name of the method."""
        if self.taken >= self.most:
            error = TooManyStreamsError(
                f"this node already serves {self.taken} {call} calls: use fewer calls, or retry later"
            )
            await abort(context, error)
        self.taken += 1
        try:
            await self.round_limiter.acquire()
            yield
        finally:
            self.taken -= 1
