"""Limits the number of open streams, since each takes memory, and how fast they start."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ottla.cluster.event_loop.round_limiter import RoundLimiter
from ottla.errors import ErrorCode, OttlaError

MAX_STREAMS = 20_000
STREAM_BYTES = 64 << 10
"""Memory that is reserved for each stream."""


class TooManyStreamsError(OttlaError):
    """The node has too many open streams to accept another."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class StreamLimiter:
    """Limits the open streams of one kind to what fits into the process's `memory`, in bytes or None for no limit."""

    def __init__(self, memory: int | None) -> None:
        self.max_streams = MAX_STREAMS if memory is None else min(MAX_STREAMS, memory // STREAM_BYTES)
        self.open_streams = 0
        self.round_limiter = RoundLimiter()

    @asynccontextmanager
    async def slot(self, call: str) -> AsyncIterator[None]:
        """Count one stream of the method `call`. Raises TooManyStreamsError."""
        if self.open_streams >= self.max_streams:
            raise TooManyStreamsError(
                f"this node already serves {self.open_streams} {call} calls: use fewer calls, or retry later"
            )
        self.open_streams += 1
        try:
            await self.round_limiter.acquire()
            yield
        finally:
            self.open_streams -= 1
