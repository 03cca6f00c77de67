"""Actions that the engine requests and whose completion is reported back to it.

All but HandlerCall are appends. They are made in the order in which the engine returns them, and each one is reported
to `RetryEngine.on_write`.
"""

from typing import NamedTuple

from ottla.retries.core.attempts import Attempts
from ottla.retries.core.retry_log_records import Resolution
from ottla.retries.core.retry_log_state import RecordLocation


class HandlerCall(NamedTuple):
    """Call the handler."""

    offset: int
    attempt: int
    """It is counted from 1."""
    place: RecordLocation | None
    """Where the record's copy is, if it is in the retry log."""
    alone: bool = False
    """Consumers ended while they had the record and this is its last attempt, so no other may run meanwhile."""


class StoreForRetry(NamedTuple):
    """Copy a record from the source topic to the retry log."""

    offset: int
    tries: Attempts


class StoreAttempt(NamedTuple):
    """Write to the retry log how often a record was tried."""

    offset: int
    dead_letter: int
    tries: Attempts
    begins: bool
    """Whether its handler is called next."""


class ResolveRetry(NamedTuple):
    """Write to the retry log that a record no longer waits there."""

    offset: int
    dead_letter: int
    how: Resolution
    key: bytes | None


class SendToDeadLetters(NamedTuple):
    """Copy a record to the dead letters."""

    offset: int
    tries: Attempts
    place: RecordLocation | None
    follows: bool
    """It was not tried, because an earlier record of its key is a dead letter."""
    unwanted: bool = False
    """A user has given it up."""


class CollectDeadLetters(NamedTuple):
    """Read the dead letters of a key from the offset `read_to` on, and write to the retry log that they are redriven,
    too: a Redrive with `opened`. Then pass that to `RetryEngine.on_redrive`.
    """

    key: bytes
    read_to: int


RetryAction = StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters | CollectDeadLetters
