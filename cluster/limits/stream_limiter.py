"""Limits the memory of a node's open gRPC streams, of all methods and listeners together.

A unary call counts like a stream when it has left its queue and stays open: while it waits for records, and until its
client has read the response.
"""

import asyncio
from functools import partial

from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.settings.memory_shares import MAX_STREAMS_BYTES
from ottla.errors import ErrorCode, OttlaError

STREAM_BYTES = 32 << 10
"""What an open stream counts as. An idle one takes 26 to 28 KB."""
UNREAD_BYTES_MIN = 4 << 20
"""A principal with fewer unread responses can make unary calls even while the limit is full."""


class TooManyStreamsError(OttlaError):
    """The node has no room for another stream, subscription or unread response."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class StreamLimiter:
    """Counts the memory of open streams by principal."""

    def __init__(self, limit_bytes: int = MAX_STREAMS_BYTES) -> None:
        self._limit = SharedLimit(limit_bytes)
        self._unread_bytes: dict[str, int] = {}
        self.waiting_pulls = SharedLimit(limit_bytes // STREAM_BYTES // 2)
        """Pulls that may wait get half of the slots. The rest stays free for streams, and for pulls that find a job."""

    def open_slot(self, principal: str) -> StreamSlot:
        """Count one stream until its slot is closed. Raises TooManyStreamsError."""
        return StreamSlot(self._limit, principal)

    def count_response(self, principal: str, response_bytes: int) -> None:
        """Count a unary call until the current task ends, which is when its response has left."""
        size, task = STREAM_BYTES + response_bytes, asyncio.current_task()
        assert task is not None
        self._limit.add(principal, size)
        self._unread_bytes[principal] = self._unread_bytes.get(principal, 0) + size
        task.add_done_callback(partial(self._release_response, principal, size))

    def _release_response(self, principal: str, size: int, _task: object) -> None:
        self._limit.release(principal, size)
        if left := self._unread_bytes.pop(principal) - size:
            self._unread_bytes[principal] = left

    def check_unread_responses(self, principal: str) -> None:
        """Raise TooManyStreamsError if a principal must read its responses before it gets another one."""
        unread = self._unread_bytes.get(principal, 0)
        if unread > UNREAD_BYTES_MIN and not self._limit.has_room(principal, STREAM_BYTES):
            raise TooManyStreamsError(
                f"unread responses for {principal} take {unread} bytes, and this node has no "
                "room for more: read them or cancel their calls, and then try again"
            )


class StreamSlot:
    """The part of the limit that one stream takes."""

    __slots__ = ("_limit", "_principal", "_size")

    def __init__(self, limit: SharedLimit, principal: str) -> None:
        self._limit = limit
        self._principal = principal
        self._size = 0
        self.set_extra_bytes(0)

    def close(self) -> None:
        """Stop counting the stream."""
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
                f"subscriptions, and none is left for {self._principal}: use fewer, try another node, "
                "or give this one more memory"
            )
        self._size += growth
