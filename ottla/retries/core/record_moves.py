"""Moves records between the source, the retry log and the dead letters, so that each key keeps its order."""

from itertools import takewhile

from ottla.retries.core.attempts import NOT_YET, UNTRIED
from ottla.retries.core.key_queue import HERE, IN_RETRY_LOG, AfterDeadLetter, KeyQueue, PendingRecord
from ottla.retries.core.key_scheduler import NEVER_MS, KeyScheduler
from ottla.retries.core.pending_records import PendingRecords
from ottla.retries.core.pending_writes import PendingWrites
from ottla.retries.core.policy import AfterExhaustion
from ottla.retries.core.redrive import Redrive, RedrivenRecord
from ottla.retries.core.retry_log_records import Resolution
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
    ) -> None:
        self._after = after
        self._retry_state = retry_state
        self._records = records
        self._progress = progress
        self._writes = writes
        self._scheduler = scheduler
        self.redriven_dead_letters = set(retry_state.redriven_dead_letters)
        """The numbers of dead letters that were redriven."""

    def restore(self) -> None:
        """Add the records that wait in the retry log, and schedule them."""
        for waiting in self._retry_state.waiting():
            item = self._records.add(waiting.offset, waiting.key)
            item.queue.in_retry_log = True
            item.stage, item.place, item.dead_letter = IN_RETRY_LOG, waiting.place, waiting.dead_letter
            item.tries, item.unwanted = waiting.tries.inherited(), waiting.unwanted
        for key, read_to in self._retry_state.closed.items():
            queue = self._records.queue(key)
            queue.follows = AfterDeadLetter.CLOSED
            if read_to != NOT_YET:
                self._open(queue, key, read_to)
        for queue in self._records.queues():
            self.schedule(queue)
            for item in queue.items:
                if item.unwanted and not item.moves:
                    self.give_up(item)

    # The retry log.

    def arrive(self, item: PendingRecord) -> None:
        """Schedule a record that was just fetched, or store it behind the others of its key."""
        queue = item.queue
        if queue.follows is not None and queue.follows is AfterDeadLetter.CLOSED:
            self.schedule(queue)
        elif queue.in_retry_log and not queue.has_earlier_record_here:
            self._writes.store_for_retry(item)
        elif len(queue.items) == 1:
            self._scheduler.schedule(queue)

    def settle(self, queue: KeyQueue) -> None:
        """Move the records in memory to the retry log if their key is there.

        Not while one of them runs or goes to the dead letters: see `RetryLogState.is_over`.
        """
        here = [item for item in queue.items if item.stage is HERE] if queue.in_retry_log else []
        if not any(item.moves for item in here):
            for item in here:
                self._writes.store_for_retry(item)
        self.schedule(queue)

    def store_all(self) -> None:
        """Move the records of all keys to the retry log."""
        for queue in self._records.queues():
            if queue.items and queue.follows is None:
                queue.in_retry_log = True
                self.settle(queue)

    def schedule(self, queue: KeyQueue) -> None:
        """Schedule the first record of a key, or send all its records to the dead letters if the key is closed."""
        if not queue.items:
            return
        if queue.follows is AfterDeadLetter.CLOSED:
            for item in queue.items:
                if item.runs and item.stage is HERE:
                    break
                if not item.moves:
                    self._writes.send_to_dead_letters(item, follows=True)
            return
        self._scheduler.schedule(queue)

    def stored(self, item: PendingRecord, place: RecordLocation) -> None:
        """Note that the retry log has a copy of the record, so that it is not read from the source again."""
        item.stage, item.place = IN_RETRY_LOG, place
        self._progress.finish(item.offset)
        if item.again is not None:
            back, item.again = item.again, None
            _renew(item, back)
        if item.given_up:
            self._writes.send_to_dead_letters(item, follows=False)
        else:
            self.schedule(item.queue)

    def over(self, item: PendingRecord) -> None:
        """Remove a finished record, so that the next record of its key may run."""
        queue = item.queue
        self._records.remove(item)
        if item.stage is HERE:
            self._progress.finish(item.offset)
        if item.again is not None:
            self._bring_back(item.again, queue.key)
        if not queue.items:
            queue.in_retry_log = False
            self._records.drop_if_unused(queue)
        elif queue.in_retry_log and item.stage is HERE:
            self.settle(queue)
        else:
            self.schedule(queue)

    # Dead letters.

    def give_up(self, item: PendingRecord) -> None:
        """Make a record a dead letter. It must not overtake its key's earlier records: see `RetryLogState.is_over`."""
        earlier = takewhile(lambda other: other is not item, item.queue.items)
        overtakes = any(other.stage is HERE and not other.leaves for other in earlier)
        if item.stage is HERE and (overtakes or self._after is AfterExhaustion.BLOCK):
            item.given_up = True
            item.queue.in_retry_log = True
            self.settle(item.queue)
        else:
            self._writes.send_to_dead_letters(item, follows=False)

    def given_up(self, item: PendingRecord, *, follows: bool) -> None:
        """Note that a record was copied to the dead letters."""
        if not follows and self._after is AfterExhaustion.BLOCK:
            item.leaves = item.given_up = False
            item.tries = item.tries._replace(due_ms=NEVER_MS)
            self._writes.note_attempts(item)
            if item.again is not None:
                back, item.again = item.again, None
                _renew(item, back)
                self.schedule(item.queue)
        elif not follows and self._after is AfterExhaustion.FOLLOW and item.queue.key is not None:
            self._writes.resolve(item, Resolution.CLOSED)
        else:
            # This is also written for a record that was never in the retry log: else it would be given up again after
            # a crash.
            self._writes.resolve(item, Resolution.DEAD)

    def redriven(self, key: bytes | None, redrive: Redrive) -> None:
        """Apply a record of the retry log that redrives or discards dead letters."""
        for redriven in redrive.back:
            if redriven.dead_letter not in self.redriven_dead_letters:
                self.redriven_dead_letters.add(redriven.dead_letter)
                self._bring_back(redriven, key)
        for offset, dead_letter in redrive.dropped:
            item = self._records.get(offset)
            if item is not None and item.dead_letter < dead_letter and not item.moves:
                self.over(item)
        self._apply_user_requests(redrive)
        for name in [redriven.offset for redriven in redrive.back] if key is None else [key]:
            queue = self._records.known_queue(name)
            if queue is None:
                continue
            if redrive.opened:
                queue.follows, queue.read_to = None, NOT_YET
            elif queue.follows is AfterDeadLetter.CLOSED and key is not None:
                self._open(queue, key, redrive.read_to)
            self.settle(queue)
            self._records.drop_if_unused(queue)

    def _apply_user_requests(self, redrive: Redrive) -> None:
        """Retry or give up waiting records. One that is being handled is given up if it fails."""
        for item in filter(None, map(self._records.get, redrive.retry_now)):
            if not item.moves:
                item.tries = item.tries._replace(due_ms=0)
                self._scheduler.schedule_now(item.queue)
        for item in filter(None, map(self._records.get, redrive.given_up)):
            item.unwanted = True
            if not item.moves:
                self.give_up(item)

    def _open(self, queue: KeyQueue, key: bytes, read_to: int) -> None:
        queue.follows, queue.read_to = AfterDeadLetter.OPENING, read_to
        self._writes.collect_dead_letters(key, read_to)

    def _bring_back(self, back: RedrivenRecord, key: bytes | None) -> None:
        item = self._records.get(back.offset)
        if item is None:
            # The record may not have been fetched from the source yet.
            self._retry_state.left_source(back.offset, key, back.dead_letter)
            item = self._records.insert(back.offset, key)
            item.stage = IN_RETRY_LOG
        elif item.moves:
            item.again = back
            return
        elif item.stage is HERE:
            item.stage = IN_RETRY_LOG
            self._progress.finish(item.offset)
        _renew(item, back)
        item.queue.in_retry_log = True


def _renew(item: PendingRecord, back: RedrivenRecord) -> None:
    """Reset a redriven record as if it had never failed."""
    item.dead_letter, item.place = back.dead_letter, RecordLocation(back.at, among_dead_letters=True)
    item.tries, item.stored = UNTRIED, None
    item.given_up = item.unwanted = False
