"""Limits the total size of the gRPC requests that a node processes at a time, over all of its gRPC listeners.

A large request takes several times its size in memory: as a message, as a batch, and while it is sent to the leader.
"""

import asyncio

from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.settings.memory_shares import MAX_GRPC_REQUESTS_BYTES
from ottla.errors import ErrorCode, OttlaError

FREE_BYTES = 64 << 10
"""Smaller requests are always served: a few large ones must not block many small ones."""
STREAM_BYTES = 32 << 20
"""Size of one stream's running requests above which the stream is not read."""


class RequestMemoryError(OttlaError):
    """The node is busy with other large requests."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class RequestMemory:
    """Counts the size of running requests by principal."""

    def __init__(self, limit_bytes: int = MAX_GRPC_REQUESTS_BYTES) -> None:
        self.limit = SharedLimit(limit_bytes)
        self._waiting: dict[str, asyncio.Event] = {}
        """For each principal with streams that wait for room."""

    @property
    def held_bytes(self) -> int:
        """The size of all running requests."""
        return self.limit.total

    def take_or_refuse(self, principal: str, size: int) -> None:
        """Count a unary request. Raises RequestMemoryError if it exceeds the limit."""
        if size > FREE_BYTES and self.held_bytes and not self.limit.has_room(principal, size):
            raise RequestMemoryError(
                f"this node is processing requests of {self.held_bytes} bytes, limit {self.limit.limit}: send these "
                f"{size} bytes again in a moment, or to another node"
            )
        self.limit.add(principal, size)

    def release(self, principal: str, size: int) -> None:
        """Stop counting a request whose outcome is known."""
        self.limit.release(principal, size)
        if self._waiting:
            for waiting in tuple(filter(self.limit.has_room, self._waiting)):
                self._waiting.pop(waiting).set()

    async def wait_for_room(self, principal: str) -> None:
        """Wait until another request may be read from one of a principal's streams."""
        while not self.limit.has_room(principal):
            await self._waiting.setdefault(principal, asyncio.Event()).wait()


class StreamMemory:
    """Counts the running requests of one stream, and delays reading the next one until there is room for it."""

    def __init__(self, memory: RequestMemory, principal: str, max_requests: int) -> None:
        self._memory = memory
        self._principal = principal
        self._max_requests = max_requests
        self.requests = 0  # Those that are not answered.
        self._bytes = 0
        self._released = asyncio.Event()

    async def wait_for_room(self) -> None:
        """Wait until the next request may be read."""
        while self.requests >= self._max_requests or self._bytes >= STREAM_BYTES:
            self._released.clear()
            await self._released.wait()
        await self._memory.wait_for_room(self._principal)

    def count_request(self, size: int) -> None:
        """Count a request."""
        self.requests += 1
        self._bytes += size
        self._memory.limit.add(self._principal, size)

    def release(self, size: int) -> None:
        """Stop counting a request whose outcome is known."""
        self.requests -= 1
        self._bytes -= size
        self._memory.release(self._principal, size)
        self._released.set()

    def release_all(self) -> None:
        """Stop counting the requests of an ended stream: they will not be answered."""
        self._memory.release(self._principal, self._bytes)
        self.requests = self._bytes = 0
