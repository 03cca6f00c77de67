"""Whether the handlers of a partition may still act for it."""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from ottla.app.handlers.message import Message
from ottla.common.concurrency import cancelled_by_us
from ottla.errors import ErrorCode, OttlaError

log = logging.getLogger("ottla")


class LostPartitionError(OttlaError):
    """A handler continued after its worker had given up the partition, so another worker handles the record."""

    code = ErrorCode.UNKNOWN_MEMBER_ID


class UnacknowledgedError(Exception):
    """The partition moves to another worker before a record was acknowledged."""


class PartitionLease:
    """Exists from the assignment of a partition until another worker may get it.

    A handler that runs in a thread cannot be cancelled. If it continues after the lease has ended, what it sends is
    refused.
    """

    def __init__(self, group: str) -> None:
        self._group = group
        self.running: dict[int, Message] = {}
        """The records that are being handled, by offset."""
        self.cancelled: dict[int, Message] = {}
        """The records whose handlers were cancelled. Handlers in threads continue."""
        self._unacknowledged: set[asyncio.Task[object]] = set()
        self.has_ended = False

    def check(self) -> None:
        """Raise LostPartitionError if the lease has ended."""
        if self.has_ended:
            raise LostPartitionError(
                f"group {self._group}: this handler did not finish before its partition was given up, and another "
                "worker handles the record now"
            )

    @contextmanager
    def waiting_for_acknowledgment(self) -> Iterator[None]:
        """Enclose the time between the return of a handler and the acknowledgment. Raises UnacknowledgedError."""
        task = asyncio.current_task()
        assert task is not None, "called in a coroutine"
        self._unacknowledged.add(task)
        try:
            yield
        except asyncio.CancelledError:
            if not cancelled_by_us():
                raise
            raise UnacknowledgedError from None
        finally:
            self._unacknowledged.discard(task)

    def return_unacknowledged(self) -> None:
        """Stop waiting for acknowledgments."""
        for task in self._unacknowledged:
            task.cancel()

    def end(self, why: str) -> bool:
        """End the lease, and log each record whose effect may happen twice. Returns whether there are any."""
        if self.has_ended:
            return False
        self.has_ended = True
        late = self.cancelled | self.running
        for message in late.values():
            log.error(
                "%s: the handler of %s-%d has not finished with the record at %d, because %s. The record is handled "
                "again, so its effect may happen twice",
                self._group,
                message.topic,
                message.partition,
                message.offset,
                why,
            )
        return bool(late)


LEASE: ContextVar[PartitionLease | None] = ContextVar("ottla_lease", default=None)
"""The lease under which the current handler was called. Threads that asyncio.to_thread starts have it, too."""


def current_lease() -> PartitionLease:
    """Return the lease of the current handler, or a new one outside of an app."""
    return LEASE.get() or PartitionLease("")


def check_lease() -> None:
    """Raise LostPartitionError in a handler whose partition was given up."""
    current_lease().check()
