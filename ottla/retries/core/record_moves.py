"""Moves records between the source, the retry log and the dead letters, so that each key keeps its order."""

from collections.abc import Callable, Container
from itertools import takewhile

from ottla.retries.core.attempts import NOT_YET, UNTRIED
from ottla.retries.core.key_queue import (
    COPYING,
    GIVEN_UP,
    IN_MEMORY,
    IN_RETRY_LOG,
    RESOLVING,
    RUNNING,
    WAITING,
    AfterDeadLetter,
    KeyQueue,
    PendingRecord,
)
from ottla.retries.core.key_scheduler import NEVER_MS, KeyScheduler
from ottla.retries.core.pending_records import PendingRecords
from ottla.retries.core.pending_writes import PendingWrites
from ottla.retries.core.policy import AfterExhaustion
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.core.retry_log_records import FROM_SOURCE, Resolution
from ottla.retries.core.retry_log_state import RecordLocation, RetryLogState
from ottla.retries.core.source_progress import SourceProgress


class RecordMoves:
    """Carries out what was decided about records, and schedules the next record of each key."""

    def __init__(
        self,
        after: AfterExhaustion,
        retry_state: RetryLogState,
        records: PendingRecords,
        progress: SourceProgress,
        writes: PendingWrites,
        scheduler: KeyScheduler,
        *,
        copies_running: bool,
    ) -> None:
        self._copyable_states = (WAITING, GIVEN_UP, RUNNING) if copies_running else (WAITING, GIVEN_UP)
        self._after = after
        self._retry_state = retry_state
        self._records = records
        self._progress = progress
        self._writes = writes
        self._scheduler = scheduler
        self.redriven_dead_letters = set(retry_state.redriven_dead_letters)
        """The numbers of dead letters that were redriven."""
        self.redriven_at: dict[int, int] = {}
        """For each unfinished record that was redriven, by its offset: where the retry log has its last redrive."""

    def restore(self) -> None:
        """Add the records that wait in the retry log, and schedule them."""
        for waiting in self._retry_state.waiting():
            record = self._records.add(waiting.offset, waiting.key)
            self._records.note_retry(record.offset)
            record.queue.uses_retry_log = True
            record.stage, record.place, record.dead_letter = IN_RETRY_LOG, waiting.place, waiting.dead_letter
            record.tries, record.unwanted = waiting.tries.for_next_owner(), waiting.unwanted
            if waiting.dead_letter != FROM_SOURCE:
                self.redriven_at[record.offset] = waiting.written_at
        for key, read_to in self._retry_state.closed.items():
            queue = self._records.queue(key)
            queue.after_dead_letter = AfterDeadLetter.CLOSED
            if read_to != NOT_YET:
                self._reopen_key(queue, key, read_to)
        for queue in self._records.queues():
            self.schedule(queue)
            for record in queue.records:
                # One that blocks its key has its dead letter already.
                if record.unwanted and not record.is_busy and record.tries.due_ms != NEVER_MS:
                    self.give_up(record)

    # The retry log.

    def on_fetch(self, record: PendingRecord) -> None:
        """Schedule a record that was just fetched, or store it behind the others of its key."""
        queue = record.queue
        if queue.after_dead_letter is not None and queue.after_dead_letter is AfterDeadLetter.CLOSED:
            self.schedule(queue)
        elif queue.uses_retry_log and not queue.has_earlier_record_in_memory:
            self._writes.store_for_retry(record)
        elif len(queue.records) == 1:
            self._scheduler.schedule(queue)

    def store_and_schedule(self, queue: KeyQueue) -> None:
        """Move the records in memory to the retry log if their key is there.

        Then schedule the key. While one of them cannot move, none does, because a later record must not reach the
        retry log before an earlier one: see `RetryLogState.has_left_source`.
        """
        in_memory = [record for record in queue.records if record.stage is IN_MEMORY] if queue.uses_retry_log else []
        if all(record.state in self._copyable_states for record in in_memory):
            for record in in_memory:
                self._writes.store_for_retry(record)
        self.schedule(queue)

    def store_keys(self, is_chosen: Callable[[KeyQueue], bool]) -> None:
        """Move the records of some keys to the retry log."""
        for queue in self._records.queues():
            if queue.records and not queue.uses_retry_log and queue.after_dead_letter is None and is_chosen(queue):
                queue.uses_retry_log = True
                self.store_and_schedule(queue)

    def cancel_copies(self, queue: KeyQueue, refused: Container[int]) -> bool:
        """Let a key continue in memory, unless it has other copies on their way, or one that a dead letter needs."""
        copying = [record for record in queue.records if record.stage is COPYING]
        if any(record.offset not in refused or record.state is GIVEN_UP for record in copying):
            return False
        for record in copying:
            record.stage = IN_MEMORY
        queue.uses_retry_log = False
        self.schedule(queue)
        return True

    def schedule(self, queue: KeyQueue) -> None:
        """Schedule the first record of a key, or send all its records to the dead letters if the key is closed."""
        if not queue.records:
            return
        if queue.after_dead_letter is AfterDeadLetter.CLOSED:
            for record in queue.records:
                if record.is_running and record.stage is IN_MEMORY:
                    break
                if not record.is_busy:
                    self._writes.send_to_dead_letters(record, follows=True)
            return
        self._scheduler.schedule(queue)

    def on_stored(self, record: PendingRecord, place: RecordLocation) -> None:
        """Record that the retry log has a copy of the record, so that it is not read from the source again."""
        record.stage, record.place = IN_RETRY_LOG, place
        self._records.note_retry(record.offset)
        self._progress.release(record.offset)
        if record.is_busy:
            return
        if record.pending_redrive is not None:
            redriven, record.pending_redrive = record.pending_redrive, None
            _reset_for_redrive(record, redriven)
        if record.state is GIVEN_UP:
            self._writes.send_to_dead_letters(record, follows=False)
        elif record is record.queue.records[0] or record.queue.after_dead_letter is not None:
            self.schedule(record.queue)

    def remove_finished(self, record: PendingRecord) -> None:
        """Remove a finished record, so that the next record of its key may run."""
        queue = record.queue
        self._records.remove(record)
        if record.stage is not IN_RETRY_LOG:
            self._progress.release(record.offset)
        if record.pending_redrive is not None:
            self._add_redriven(record.pending_redrive, queue.key)
        elif self.redriven_at:
            self.redriven_at.pop(record.offset, None)
        if not queue.records:
            queue.uses_retry_log = False
            self._records.drop_if_unused(queue)
        elif queue.uses_retry_log and record.stage is IN_MEMORY:
            self.store_and_schedule(queue)
        else:
            self.schedule(queue)

    # Dead letters.

    def give_up(self, record: PendingRecord) -> None:
        """Make a record a dead letter.

        It goes through the retry log first if it must keep blocking its key, or if an earlier record of its key is only
        in memory. The next owner would otherwise skip that earlier record: see `RetryLogState.has_left_source`.
        """
        self._retry_state.note_given_up(record.offset)
        earlier = takewhile(lambda other: other is not record, record.queue.records)
        overtakes = any(other.stage is IN_MEMORY and other.state is not RESOLVING for other in earlier)
        needs_copy = record.stage is IN_MEMORY and (overtakes or self._after is AfterExhaustion.BLOCK)
        if needs_copy or record.stage is COPYING:
            record.state = GIVEN_UP
            record.queue.uses_retry_log = True
            self.store_and_schedule(record.queue)
        else:
            self._writes.send_to_dead_letters(record, follows=False)

    def on_dead_letter_written(self, record: PendingRecord, *, follows: bool) -> None:
        """Record that a record was copied to the dead letters."""
        if not follows and self._after is AfterExhaustion.BLOCK:
            record.state = WAITING
            record.tries = record.tries._replace(due_ms=NEVER_MS)
            self._writes.note_attempts(record)
            if record.pending_redrive is not None:
                redriven, record.pending_redrive = record.pending_redrive, None
                _reset_for_redrive(record, redriven)
                self.schedule(record.queue)
        elif not follows and self._after is AfterExhaustion.FOLLOW and record.queue.key is not None:
            self._writes.resolve(record, Resolution.CLOSED)
        else:
            # This is also written for a record that was never in the retry log: else it would be given up again after
            # a crash.
            self._writes.resolve(record, Resolution.DEAD)

    def on_redrive(self, key: bytes | None, redrive: Redrive, at: int) -> None:
        """Apply a record of the retry log that redrives or discards dead letters. `at` is its offset."""
        for redriven in redrive.back:
            if redriven.dead_letter not in self.redriven_dead_letters:
                self.redriven_dead_letters.add(redriven.dead_letter)
                self.redriven_at[redriven.offset] = at
                self._add_redriven(redriven, key)
        for offset, dead_letter in redrive.dropped:
            record = self._records.get(offset)
            if record is not None and record.dead_letter < dead_letter and not record.is_busy:
                self.remove_finished(record)
        self._apply_user_requests(redrive)
        for name in [redriven.offset for redriven in redrive.back] if key is None else [key]:
            queue = self._records.known_queue(name)
            if queue is None:
                continue
            if redrive.opened:
                queue.after_dead_letter, queue.read_to = None, NOT_YET
            elif queue.after_dead_letter is AfterDeadLetter.CLOSED and key is not None and redrive.read_to != NOT_YET:
                self._reopen_key(queue, key, redrive.read_to)
            self.store_and_schedule(queue)
            self._records.drop_if_unused(queue)

    def _apply_user_requests(self, redrive: Redrive) -> None:
        """Retry or give up waiting records. One that is being handled is given up if it fails."""
        for record in filter(None, map(self._records.get, redrive.retry_now)):
            if not record.is_busy:
                record.tries = record.tries._replace(due_ms=0)
                self._scheduler.schedule_now(record.queue)
        for record in filter(None, map(self._records.get, redrive.given_up)):
            record.unwanted = True
            if not record.is_busy:
                self.give_up(record)

    def _reopen_key(self, queue: KeyQueue, key: bytes, read_to: int) -> None:
        queue.after_dead_letter, queue.read_to = AfterDeadLetter.OPENING, read_to
        self._writes.collect_dead_letters(key, read_to)

    def _add_redriven(self, redriven: RedrivenRecord, key: bytes | None) -> None:
        self._retry_state.given_up.pop(redriven.offset, None)
        record = self._records.get(redriven.offset)
        if record is None:
            # The record may not have been fetched from the source yet.
            self._retry_state.on_left_source(redriven.offset, key, redriven.dead_letter)
            record = self._records.insert(redriven.offset, key)
            record.stage = IN_RETRY_LOG
        elif record.is_busy:
            record.pending_redrive = redriven
            return
        elif record.stage is IN_MEMORY:
            record.stage = IN_RETRY_LOG
            self._progress.release(record.offset)
        self._records.note_retry(record.offset)
        _reset_for_redrive(record, redriven)
        record.queue.uses_retry_log = True


def _reset_for_redrive(record: PendingRecord, redriven: RedrivenRecord) -> None:
    """Reset a redriven record as if it had never failed."""
    record.dead_letter, record.place = redriven.dead_letter, RecordLocation(redriven.at, among_dead_letters=True)
    record.tries, record.logged_tries = UNTRIED, None
    record.state, record.unwanted = WAITING, False
