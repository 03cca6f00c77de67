"""Decides which failures count towards a record's attempts, and when the record is given up."""

from ottla.retries.core.attempts import ABANDONED, NOT_YET, OUTAGE, STORE_OUTAGE, Attempts
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.key_queue import PendingRecord
from ottla.retries.core.policy import Failure, Retry

UNLIMITED_PAUSE_MS = 1000
"""Replaces a delay of 0 while the number of attempts is unlimited."""


def is_proven(record: PendingRecord, health: HandlerHealth) -> bool:
    """Return whether other keys have succeeded since a record first failed."""
    return record.tries.proven or health.has_succeeded_since(record.tries.failed_ms, record.successes_before)


class AttemptLimit:
    """Applies `Retry.attempts` and `Retry.outage_timeout`. The methods take the health of the record's handler."""

    def __init__(self, retry: Retry, max_attempts: int = 0) -> None:
        """A `max_attempts` other than 0 replaces `Retry.attempts`."""
        self._retry = retry
        self._attempts = max_attempts or retry.attempts
        self._detects_outages = retry.outage_timeout_ms > 0

    def renew_attempts_if_proven(self, record: PendingRecord, health: HandlerHealth) -> bool:
        """Set `proven` once another key has succeeded, which proves that the handler works.

        If the record has had as many calls as it has attempts by then, they may all have failed in an outage. So it
        gets its attempts again. Returns whether it does.
        """
        tries = record.tries
        if tries.proven or not is_proven(record, health):
            return False
        # The retry log stores `proven`, so this happens once.
        is_renewed = self._detects_outages and tries.calls >= self._attempts
        record.tries = tries._replace(proven=True, excused=tries.calls if is_renewed else tries.excused)
        return is_renewed

    def note_failure(self, record: PendingRecord, failure: Failure, health: HandlerHealth, now_ms: int) -> None:
        """Add a failed call to a record's attempts. `excuse` may take it back."""
        if failure.is_postponed:
            record.tries = record.tries.after_postponement(now_ms, failure.reason)
            return
        if failure.store_outage and self._detects_outages:
            # The successes of records that need no store say nothing about this one.
            tries = record.tries.after_failure(now_ms, failure.reason)
            record.tries = tries._replace(excused=tries.excused + 1, how=STORE_OUTAGE)
            return
        if 0 < record.tries.calls <= record.tries.crashes:
            # All earlier calls have ended with their process. Successes since then say nothing about this exception.
            record.tries = record.tries._replace(failed_ms=NOT_YET, proven=False)
        if record.tries.failed_ms < 0:
            record.successes_before = health.successes
        # A call that began before the first success is not one of the new attempts.
        is_renewed = self.renew_attempts_if_proven(record, health)
        is_early = is_renewed and record.successes_at_call <= record.successes_before
        record.tries = record.tries.after_failure(now_ms, failure.reason)
        if is_early:
            self.excuse(record)

    def excuse(self, record: PendingRecord) -> None:
        """Do not count a record's last failure, because it happened in an outage."""
        if not record.tries.how:
            record.tries = record.tries._replace(excused=record.tries.excused + 1, how=OUTAGE)

    def is_given_up(self, record: PendingRecord, health: HandlerHealth, now_ms: int, undecodable: bool = False) -> bool:
        """Return whether a record is given up that has failed, or has crashed its process.

        It is, if it has no attempts left and the handler works for other keys, or after the outage timeout.
        """
        tries, retry = record.tries, self._retry
        is_its_fault = tries.proven and not health.is_outage and tries.how != STORE_OUTAGE
        if is_its_fault and (undecodable or tries.counted >= self._attempts):
            return True
        return tries.calls >= self._attempts and 0 < retry.outage_timeout_ms <= now_ms - tries.failed_ms

    def must_be_delivered_alone(self, tries: Attempts) -> bool:
        """Return whether a record's next call has to show if it is the one that ends its consumers."""
        return tries.how == ABANDONED and tries.shown + 1 >= self._attempts

    def note_abandon(self, record: PendingRecord, now_ms: int, reason: str, *, alone: bool) -> bool:
        """Add a call whose consumer has ended to a record's attempts. Returns whether the record is given up."""
        was_suspected = self.must_be_delivered_alone(record.tries)
        tries = record.tries = record.tries.after_abandon(reason, alone=alone)
        if alone and (was_suspected or tries.counted >= self._attempts):
            return True
        if self.must_be_delivered_alone(tries):
            # Other records go first, since this one may end the next consumer, too.
            record.tries = tries._replace(due_ms=now_ms + self._retry.backoff.after(tries.calls))
        return False

    def pause_ms(self, record: PendingRecord, failure: Failure) -> int:
        """Return the delay before the next call of a record that has failed."""
        tries = record.tries
        pause_ms = self._retry.backoff.after(tries.calls) if failure.after_ms is None else failure.after_ms
        is_unlimited = tries.how in (OUTAGE, STORE_OUTAGE) or tries.counted >= self._attempts
        return pause_ms or (UNLIMITED_PAUSE_MS if is_unlimited and not failure.in_batch else 0)
