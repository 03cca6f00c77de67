"""Chooses the keys whose next record may be handled now, and limits how many records are handled at a time."""

from collections import deque
from heapq import heapify, heappop, heappush
from itertools import count
from typing import NamedTuple

from ottla.retries.core.attempts import CRASHES_BEFORE_ALONE
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.key_queue import (
    GIVEN_UP,
    IN_MEMORY,
    IN_RETRY_LOG,
    RESOLVING,
    RUNNING,
    STARTING,
    UNACKNOWLEDGED,
    WAITING,
    KeyQueue,
    PendingRecord,
)
from ottla.retries.core.process_calls import PartitionCalls

NEVER_MS = 1 << 62
WAITING_MAX = 100_000
"""The maximum number of unfinished records, each of about a kilobyte; beyond it, the partition stops fetching."""
WATCHED_CALLS = 100
"""An app logs this many first attempts at records in the retry log after each claim. The committed offset has passed
these records, so nothing else would show that one of them ends every process that gets to it."""


class HandlerLimits(NamedTuple):
    """Limits for records in flight."""

    concurrency: int = 16
    """How many handlers run at a time."""
    window: int = WAITING_MAX
    """How many unfinished records may be in memory."""
    together: bool = False
    """One call gets many records. Several may have the same key, unless the key is in the retry log."""
    exact_commits: bool = False
    """Records are held back before a commit could not list all finished ones."""
    moves_blocking_keys: bool = False
    """Keys that hold others back go to the retry log, even while their records run (`blocking_keys.py`)."""


class KeyScheduler:
    """Holds keys until their first record is due and a slot is free.

    Args:
        serial_records: This many records of the source are handled one by one, and each attempt is logged first.
        watched_calls: This many first attempts at records in the retry log are logged.
    """

    def __init__(
        self,
        limits: HandlerLimits,
        health: HandlerHealth,
        calls: PartitionCalls,
        serial_records: int,
        watched_calls: int,
    ) -> None:
        self._limits = limits
        self._health = health
        self._calls = calls
        self._serial_records = serial_records  # How many are left to handle one by one. It only falls.
        self._watched_calls = watched_calls  # Likewise.
        # A key may be queued although it cannot run any more, so `next_record` checks each one again.
        self._ready: deque[KeyQueue] = deque()  # The keys that are due, except for the following.
        self._ready_retries: list[tuple[int, int, int, KeyQueue]] = []
        """Those with a retry from the retry log: a heap of (due second, offset, tie-breaker, key). Delays have a
        jitter, so in their exact order each retry would need a read of its own."""
        self._urgent: deque[KeyQueue] = deque()  # Those that a user wants tried now. They go first.
        self._retries_turn = False  # It alternates while `_ready_retries` has keys.
        self._due: list[tuple[int, int, KeyQueue]] = []  # A heap of (due time, tie-breaker, key).
        self._numbers = count()
        self._running_retries: set[int] = set()  # The offsets of retries from the retry log that have a slot.
        self.unacknowledged = 0
        """The number of records whose handlers have returned without settling them."""
        self._suspect: KeyQueue | None = None  # Its record waits to run alone. Meanwhile no other key is chosen.

    def schedule(self, queue: KeyQueue) -> None:
        """Queue a key whose first record waits only until it is due."""
        due_ms = queue.records[0].tries.due_ms
        if due_ms <= 0:
            self._push(queue)
        elif due_ms < NEVER_MS:
            heappush(self._due, (due_ms, next(self._numbers), queue))

    def schedule_now(self, queue: KeyQueue) -> None:
        """Have the first record of a key handled next, also during an outage."""
        self._urgent.append(queue)

    def allow_next_in_batch(self, queue: KeyQueue) -> None:
        """Allow the next record of a key into the same call as the one that was just returned."""
        if len(queue.records) > 1 and not queue.uses_retry_log:
            self._ready.appendleft(queue)

    def next_record(self, now_ms: int, *, may_retry: bool) -> PendingRecord | None:
        """Return a record that may be handled now; `take_slot` then takes its slot.

        Args:
            may_retry: Whether it may be a retry from the retry log.
        """
        if self._due:
            self.advance_to(now_ms)
        if self._suspect is not None:
            return self._next_alone(self._suspect, now_ms)
        if not self._calls.may_begin or self._calls.running >= self._slots:
            return None
        while (queue := self._choose(may_retry=may_retry)) is not None:
            record = self._next_of_key(queue)
            if record is None or record.tries.due_ms > now_ms:
                continue
            return self._next_alone(queue, now_ms) if record.tries.crashes >= CRASHES_BEFORE_ALONE else record
        return None

    def _next_alone(self, queue: KeyQueue, now_ms: int) -> PendingRecord | None:
        """Return a record that may have crashed its process, once no other one runs there."""
        record = self._next_of_key(queue)
        if record is None:
            # It was discarded meanwhile.
            self._suspect = None
            self._calls.allow_other_calls()
            return None
        if not self._calls.block_other_calls(now_ms):
            self._suspect = queue
            return None
        self._suspect, record.blocks_other_calls = None, True
        return record

    def advance_to(self, now_ms: int) -> None:
        """Move keys that are due to the ready queues."""
        while self._due and self._due[0][0] <= now_ms:
            self._push(heappop(self._due)[2])

    def drop_finished_keys(self) -> None:
        """Unschedule the keys whose first record is finished. After a purge, that is faster than choosing each."""
        self._due = [entry for entry in self._due if _is_unfinished(entry[-1])]
        self._ready_retries = [entry for entry in self._ready_retries if _is_unfinished(entry[-1])]
        heapify(self._due)
        heapify(self._ready_retries)

    def take_slot(self, record: PendingRecord, now_ms: int) -> bool:
        """Give the record a slot. Returns whether the attempt must be logged before its handler is called."""
        assert record.state is WAITING, (record.offset, record.state)
        record.state, record.began_ms = STARTING, now_ms
        self._calls.add_running()
        if record.stage is IN_RETRY_LOG and record.is_retry:
            self._running_retries.add(record.offset)
            return True
        if self._serial_records:
            self._serial_records -= record.stage is IN_MEMORY
            return True
        if self._watched_calls and record.stage is IN_RETRY_LOG:
            self._watched_calls -= 1
            return True
        return record.tries.crashes > 0

    def end_call(self, record: PendingRecord) -> None:
        """Free the record's slot, and let its key continue."""
        assert record.is_running, (record.offset, record.state)
        if record.state is UNACKNOWLEDGED:
            self.unacknowledged -= 1
        else:
            self._free_slot(record)
        record.state = WAITING

    def await_acknowledgment(self, record: PendingRecord) -> None:
        """Free the slot of a record whose handler has returned without settling it. Its key waits for `end_call`."""
        assert record.state is RUNNING, (record.offset, record.state)
        record.state = UNACKNOWLEDGED
        self.unacknowledged += 1
        self._free_slot(record)

    @property
    def is_idle(self) -> bool:
        """Whether no record is being handled or could be handled now."""
        return not (self._calls.running or self.has_ready_keys)

    @property
    def has_ready_keys(self) -> bool:
        """Whether a key may be waiting only for a slot."""
        return bool(self._ready or self._ready_retries)

    def _free_slot(self, record: PendingRecord) -> None:
        self._running_retries.discard(record.offset)
        self._calls.end_call()
        if record.blocks_other_calls:
            self.allow_other_calls(record)

    def allow_other_calls(self, record: PendingRecord) -> None:
        """Let other calls begin again if the record was to be alone."""
        if record.blocks_other_calls:
            record.blocks_other_calls = False
            self._calls.allow_other_calls()

    @property
    def is_serial(self) -> bool:
        """Whether records are handled one by one, because one of them has crashed several processes."""
        return self._serial_records > 0

    @property
    def has_keys(self) -> bool:
        """Whether any key is scheduled."""
        return bool(self._ready or self._due or self._ready_retries or self._urgent or self._suspect)

    @property
    def next_retry_ms(self) -> int:
        """When the next key is due that waits for a time, 0 if there is none."""
        return self._due[0][0] if self._due else 0

    @property
    def next_due_ms(self) -> int:
        """When `next_record` may return a record although nothing else has happened."""
        if not self._calls.may_begin:
            return NEVER_MS
        if self._suspect is not None:
            return self._calls.hold_ends_ms
        return self._due[0][0] if self._due else NEVER_MS

    def _push(self, queue: KeyQueue) -> None:
        if queue.uses_retry_log and queue.records and (first := queue.records[0]).is_retry:
            heappush(self._ready_retries, (first.tries.due_ms // 1000, first.offset, next(self._numbers), queue))
        else:
            self._ready.append(queue)

    @property
    def _slots(self) -> int:
        is_paused = self._health.is_outage and not self._urgent
        return 1 if is_paused or self._serial_records else self._limits.concurrency

    def _choose(self, *, may_retry: bool) -> KeyQueue | None:
        """Choose the next key. Retries from the retry log get at most half of the slots, because their handlers may
        fail slowly.
        """
        if self._urgent:
            return self._urgent.popleft()
        if not (may_retry and self._ready_retries):
            return self._ready.popleft() if self._ready else None
        retries_may = len(self._running_retries) < max(1, self._limits.concurrency // 2)
        self._retries_turn = not self._retries_turn
        if retries_may and (self._retries_turn or not self._ready):
            return heappop(self._ready_retries)[-1]
        return self._ready.popleft() if self._ready else None

    def _next_of_key(self, queue: KeyQueue) -> PendingRecord | None:
        """Return the key's next idle record, unless it has to wait for others of its key."""
        if queue.after_dead_letter is not None:
            return None
        for record in queue.records:
            if not record.is_busy:
                return None if record.state is GIVEN_UP else record
            # A record whose attempt is still being logged has not been called yet.
            if (
                not self._limits.together
                or record.state not in (RUNNING, UNACKNOWLEDGED)
                or record.stage is not IN_MEMORY
            ):
                return None
        return None


def _is_unfinished(queue: KeyQueue) -> bool:
    # A key is scheduled again when its resolved record is removed.
    return bool(queue.records) and queue.records[0].state is not RESOLVING
