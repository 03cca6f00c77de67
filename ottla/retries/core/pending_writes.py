"""The writes that the engine has decided on and not yet handed out."""

from ottla.retries.core.actions import (
    CollectDeadLetters,
    ResolveRetry,
    RetryAction,
    SendToDeadLetters,
    StoreAttempt,
    StoreForRetry,
)
from ottla.retries.core.attempts import Attempts
from ottla.retries.core.key_queue import LEAVING, PendingRecord
from ottla.retries.core.retry_log_records import Resolution


class PendingWrites:
    """Collects writes in their order, and marks the records that wait for one."""

    def __init__(self) -> None:
        self.actions: list[RetryAction] = []

    def take(self) -> list[RetryAction]:
        """Return what to write, in this order. Each action is returned once."""
        actions, self.actions = self.actions, []
        return actions

    def store_for_retry(self, item: PendingRecord) -> None:
        """Copy a record from the source to the retry log."""
        item.stage = LEAVING
        self.actions.append(StoreForRetry(item.offset, item.tries))

    def begin_attempt(self, item: PendingRecord, tries: Attempts) -> None:
        """Write an attempt before its handler is called.

        Args:
            tries: As they are if the process ends.
        """
        item.stored = tries
        self.actions.append(StoreAttempt(item.offset, item.dead_letter, tries, begins=True))

    def note_attempts(self, item: PendingRecord) -> None:
        """Write how often a record was tried."""
        item.stored = None
        self.actions.append(StoreAttempt(item.offset, item.dead_letter, item.tries, begins=False))

    def resolve(self, item: PendingRecord, how: Resolution) -> None:
        """Write that a record no longer waits in the retry log."""
        item.leaves = True
        self.actions.append(ResolveRetry(item.offset, item.dead_letter, how, item.queue.key))

    def send_to_dead_letters(self, item: PendingRecord, *, follows: bool) -> None:
        """Copy a record to the dead letters.

        Args:
            follows: As in `SendToDeadLetters`.
        """
        item.leaves = True
        self.actions.append(SendToDeadLetters(item.offset, item.tries, item.place, follows, item.unwanted))

    def collect_dead_letters(self, key: bytes, read_to: int) -> None:
        """Redrive the other dead letters of a key, too."""
        self.actions.append(CollectDeadLetters(key, read_to))
