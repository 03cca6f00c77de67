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
from ottla.retries.core.key_queue import COPYING, IN_MEMORY, RESOLVING, STARTING, PendingRecord
from ottla.retries.core.retry_log_records import Resolution


class PendingWrites:
    """Collects writes in their order, and marks the records that wait for one."""

    def __init__(self) -> None:
        self.actions: list[RetryAction] = []
        self._taken = 0
        self.results_count = 0
        """`count` after the last write that has the result of a call. Later copies need not delay its confirmation."""

    @property
    def count(self) -> int:
        """The number of all writes so far, taken or not."""
        return self._taken + len(self.actions)

    def take_actions(self) -> list[RetryAction]:
        """Return what to write, in this order. Each action is returned once."""
        actions, self.actions = self.actions, []
        self._taken += len(actions)
        return actions

    def store_for_retry(self, record: PendingRecord) -> None:
        """Copy a record from the source to the retry log."""
        assert record.stage is IN_MEMORY, (record.offset, record.stage)
        assert record.state not in (STARTING, RESOLVING), (record.offset, record.state)
        record.stage = COPYING
        self.actions.append(StoreForRetry(record.offset, record.logged_tries or record.tries))

    def begin_attempt(self, record: PendingRecord, tries: Attempts) -> None:
        """Write an attempt before its handler is called. `tries` count if the process ends."""
        record.logged_tries = tries
        self.actions.append(StoreAttempt(record.offset, record.dead_letter, tries, begins=True))

    def note_attempts(self, record: PendingRecord) -> None:
        """Write how often a record was tried."""
        record.logged_tries = None
        self._add_result(StoreAttempt(record.offset, record.dead_letter, record.tries, begins=False))

    def note_done(self, record: PendingRecord) -> None:
        """Write that a busy record needs no further call."""
        record.tries = record.tries._replace(done=True, due_ms=0)
        record.logged_tries = (record.logged_tries or record.tries)._replace(done=True, due_ms=0)
        self._add_result(StoreAttempt(record.offset, record.dead_letter, record.logged_tries, begins=False))

    def resolve(self, record: PendingRecord, how: Resolution) -> None:
        """Write that a record no longer waits in the retry log."""
        assert not record.is_running, (record.offset, record.state)
        record.state = RESOLVING
        self._add_result(ResolveRetry(record.offset, record.dead_letter, how, record.queue.key))

    def send_to_dead_letters(self, record: PendingRecord, *, follows: bool) -> None:
        """Copy a record to the dead letters. `follows` is as in `SendToDeadLetters`."""
        assert not record.is_running, (record.offset, record.state)
        record.state = RESOLVING
        self._add_result(SendToDeadLetters(record.offset, record.tries, record.place, follows, record.unwanted))

    def collect_dead_letters(self, key: bytes, read_to: int) -> None:
        """Redrive the other dead letters of a key, too."""
        self.actions.append(CollectDeadLetters(key, read_to))

    def _add_result(self, action: RetryAction) -> None:
        self.actions.append(action)
        self.results_count = self.count
