"""Limits the total size of the gRPC requests that a node processes at a time, over all of its gRPC listeners.

A large request takes several times its size in memory: as a message, as a batch, and while it is sent to the leader.
"""

import asyncio

from ottla.errors import ErrorCode, OttlaError

LIMIT_BYTES = 256 << 20
MEMORY_DIVISOR = 16
"""Requests may use one sixteenth of a container's memory, or MIN_LIMIT_BYTES if that is more."""
MIN_LIMIT_BYTES = 32 << 20
FREE_BYTES = 64 << 10
"""Smaller requests are always served: a few large ones must not block many small ones."""
STREAM_BYTES = 32 << 20
"""Size of one stream's running requests above which the stream is not read."""


class RequestMemoryError(OttlaError):
    """The node is busy with other large requests."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class RequestMemory:
    """Counts the size of running requests."""

    def __init__(self, memory: int | None = None) -> None:
        """`memory` is the number of bytes that the process may use, or None for no limit."""
        self.limit_bytes = LIMIT_BYTES
        if memory is not None:
            self.limit_bytes = min(LIMIT_BYTES, max(MIN_LIMIT_BYTES, memory // MEMORY_DIVISOR))
        self.held_bytes = 0
        self._released = asyncio.Event()

    def take_or_refuse(self, size: int) -> None:
        """Count a unary request. Raises RequestMemoryError if it exceeds the limit."""
        if size > FREE_BYTES and self.held_bytes and self.held_bytes + size > self.limit_bytes:
            raise RequestMemoryError(
                f"this node is processing requests of {self.held_bytes} bytes, limit {self.limit_bytes}: send these "
                f"{size} bytes again in a moment, or to another node"
            )
        self.count_request(size)

    def count_request(self, size: int) -> None:
        """Count a request."""
        self.held_bytes += size

    def release(self, size: int) -> None:
        """Stop counting a request whose outcome is known."""
        self.held_bytes -= size
        if self.held_bytes < self.limit_bytes:
            self._released.set()

    async def wait_for_room(self) -> None:
        """Wait until another request may be read from a stream."""
        while self.held_bytes >= self.limit_bytes:
            self._released.clear()
            await self._released.wait()


class StreamMemory:
    """Counts the running requests of one stream, and delays reading the next one until there is room for it."""

    def __init__(self, memory: RequestMemory, max_requests: int) -> None:
        self._memory = memory
        self._max_requests = max_requests
        self.requests = 0
        self._bytes = 0
        self._released = asyncio.Event()

    async def wait_for_room(self) -> None:
        """Wait until the next request may be read."""
        while self.requests >= self._max_requests or self._bytes >= STREAM_BYTES:
            self._released.clear()
            await self._released.wait()
        await self._memory.wait_for_room()

    def count_request(self, size: int) -> None:
        """Count a request."""
        self.requests += 1
        self._bytes += size
        self._memory.count_request(size)

    def release(self, size: int) -> None:
        """Stop counting a request whose outcome is known."""
        self.requests -= 1
        self._bytes -= size
        self._memory.release(size)
        self._released.set()

    @property
    def is_empty(self) -> bool:
        """Whether all requests are answered."""
        return not self.requests

    def release_all(self) -> None:
        """Stop counting the requests of an ended stream: they will not be answered."""
        self._memory.release(self._bytes)
        self.requests = self._bytes = 0
