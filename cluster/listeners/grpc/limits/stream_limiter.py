"""Limits the memory of a node's open gRPC streams, of all methods and listeners together."""

from typing import Self

from ottla.cluster.security.shared_limit import SharedLimit
from ottla.cluster.settings.memory_shares import MAX_STREAMS_BYTES
from ottla.errors import ErrorCode, OttlaError

STREAM_BYTES = 32 << 10
"""What an open stream counts as. An idle one takes 26 to 28 KB."""


class TooManyStreamsError(OttlaError):
    """The node has no room for another stream or subscription."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class StreamLimiter:
    """Counts the memory of open streams by principal."""

    def __init__(self, limit_bytes: int = MAX_STREAMS_BYTES) -> None:
        self._limit = SharedLimit(limit_bytes)

    def open_slot(self, principal: str) -> "StreamSlot":
        """Count one stream until the returned context manager ends. Raises TooManyStreamsError."""
        return StreamSlot(self._limit, principal)


class StreamSlot:
    """The part of the limit that one stream takes."""

    __slots__ = ("_limit", "_principal", "_size")

    def __init__(self, limit: SharedLimit, principal: str) -> None:
        self._limit = limit
        self._principal = principal
        self._size = 0
        self.set_extra_bytes(0)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._limit.release(self._principal, self._size)
        self._size = 0

    def set_extra_bytes(self, extra_bytes: int) -> None:
        """Set what the stream takes beyond STREAM_BYTES, such as its subscriptions. Raises TooManyStreamsError."""
        growth = STREAM_BYTES + extra_bytes - self._size
        if growth <= 0:
            self._limit.release(self._principal, -growth)
        elif self._limit.has_room(self._principal, growth):
            self._limit.add(self._principal, growth)
        else:
            raise TooManyStreamsError(
                f"this node has room for {self._limit.limit // STREAM_BYTES} streams, or fewer with many "
                f"subscriptions, and none is left for {self._principal}: use fewer streams, or another node"
            )
        self._size += growth
