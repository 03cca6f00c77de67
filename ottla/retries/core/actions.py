"""Actions that the engine requests and whose completion is reported back to it.

All but HandlerCall are appends. They are made in the order in which the engine returns them, and each one is reported
to `RetryEngine.written`.
"""

from typing import NamedTuple

from ottla.retries.core.attempts import Attempts
from ottla.retries.core.retry_log_records import Resolution
from ottla.retries.core.retry_log_state import RecordLocation


class HandlerCall(NamedTuple):
    """Call the handler.

    attempt: counted from 1. place: where the record's copy is, if it is in the retry log. alone: consumers ended
    while they had the record and this is its last attempt, so no other record may be handled meanwhile.
    """

    offset: int
    attempt: int
    place: RecordLocation | None
    alone: bool = False


class StoreForRetry(NamedTuple):
    """Copy a record from the source topic to the retry log."""

    offset: int
    tries: Attempts


class StoreAttempt(NamedTuple):
    """Write to the retry log how often a record was tried. begins: its handler is called next."""

    offset: int
    dead_letter: int
    tries: Attempts
    begins: bool


class ResolveRetry(NamedTuple):
    """Write to the retry log that a record no longer waits there."""

    offset: int
    dead_letter: int
    how: Resolution
    key: bytes | None


class SendToDeadLetters(NamedTuple):
    """Copy a record to the dead letters. follows: it was not tried, because an earlier record of its key is there.
    unwanted: a user has given it up.
    """

    offset: int
    tries: Attempts
    place: RecordLocation | None
    follows: bool
    unwanted: bool = False


class CollectDeadLetters(NamedTuple):
    """Read the dead letters of a key from the offset `read_to` on, and write to the retry log that they are redriven,
    too: a Redrive with `opened`. Then pass that to `RetryEngine.redriven`.
    """

    key: bytes
    read_to: int


RetryAction = StoreForRetry | StoreAttempt | ResolveRetry | SendToDeadLetters | CollectDeadLetters
