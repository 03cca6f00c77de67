"""Chooses the keys whose next record may be handled now, and limits how many records are handled at a time."""

from collections import deque
from heapq import heappop, heappush
from itertools import count
from typing import NamedTuple

from ottla.retries.core.attempts import CRASHES_TOGETHER
from ottla.retries.core.handler_health import HandlerHealth
from ottla.retries.core.key_queue import HERE, IN_RETRY_LOG, KeyQueue, PendingRecord
from ottla.retries.core.process_calls import PartitionCalls

NEVER_MS = 1 << 62
WAITING_MAX = 100_000
"""The maximum number of unfinished records, each of about a kilobyte; beyond it, the partition stops fetching."""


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


class KeyScheduler:
    """Holds keys until their first record is due and a slot is free.

    Args:
        serial_records: This many records of the source are handled one by one, and each attempt is logged first.
    """

    def __init__(
        self, limits: HandlerLimits, health: HandlerHealth, calls: PartitionCalls, serial_records: int
    ) -> None:
        self._limits = limits
        self._health = health
        self._calls = calls
        self._serial_records = serial_records
        self._ready: deque[KeyQueue] = deque()
        self._ready_retries: deque[KeyQueue] = deque()
        self._urgent: deque[KeyQueue] = deque()
        self._retries_turn = False
        self._due: list[tuple[int, int, KeyQueue]] = []
        self._numbers = count()
        self._running_retries = 0
        self.unacknowledged = 0
        """The number of records whose handlers have returned without settling them."""
        self._suspect: KeyQueue | None = None

    def schedule(self, queue: KeyQueue) -> None:
        """Queue a key whose first record waits only until it is due."""
        due_ms = queue.items[0].tries.due_ms
        if due_ms <= 0:
            self._push(queue)
        elif due_ms < NEVER_MS:
            heappush(self._due, (due_ms, next(self._numbers), queue))

    def schedule_now(self, queue: KeyQueue) -> None:
        """Have the first record of a key handled next, also during an outage."""
        self._urgent.append(queue)

    def first(self, queue: KeyQueue) -> None:
        """Allow the next record of a key into the same call as the one that was just returned."""
        if len(queue.items) > 1 and not queue.in_retry_log:
            self._ready.appendleft(queue)

    def next(self, now_ms: int) -> PendingRecord | None:
        """Return a record that may be handled now; `take_slot` then takes its slot."""
        if self._due:
            self.advance_to(now_ms)
        if self._suspect is not None:
            return self._next_alone(self._suspect, now_ms)
        if not self._calls.may_begin or self._calls.running >= self._slots:
            return None
        while (queue := self._choose()) is not None:
            item = self._idle(queue)
            if item is None or item.tries.due_ms > now_ms:
                continue
            return self._next_alone(queue, now_ms) if item.tries.crashes >= CRASHES_TOGETHER else item
        return None

    def _next_alone(self, queue: KeyQueue, now_ms: int) -> PendingRecord | None:
        """Return a record that may have crashed its process, once no other one runs there."""
        item = self._idle(queue)
        if item is None:
            # It was discarded meanwhile.
            self._suspect = None
            self._calls.share()
            return None
        if not self._calls.be_alone(now_ms):
            self._suspect = queue
            return None
        self._suspect, item.alone = None, True
        return item

    def advance_to(self, now_ms: int) -> None:
        """Move keys that are due to the ready queues."""
        while self._due and self._due[0][0] <= now_ms:
            self._push(heappop(self._due)[2])

    def take_slot(self, item: PendingRecord, now_ms: int) -> bool:
        """Give the record a slot. Returns whether the attempt must be logged before its handler is called."""
        item.runs, item.began_ms = True, now_ms
        self._calls.add_running()
        if item.stage is IN_RETRY_LOG:
            self._running_retries += 1
            return True
        if self._serial_records:
            self._serial_records -= 1
            return True
        return item.tries.crashes > 0

    def end(self, item: PendingRecord) -> None:
        """Free the record's slot, and let its key continue."""
        assert item.runs, f"record {item.offset} does not run"
        if item.unacknowledged:
            self.unacknowledged -= 1
        else:
            self._free_slot(item)
        item.runs = item.called = item.unacknowledged = False

    def await_acknowledgment(self, item: PendingRecord) -> None:
        """Free the slot of a record whose handler has returned without settling it. Its key waits for `end`."""
        item.unacknowledged = True
        self.unacknowledged += 1
        self._free_slot(item)

    @property
    def is_idle(self) -> bool:
        """Whether no record is being handled or could be handled now."""
        return not (self._calls.running or self._ready or self._ready_retries)

    def _free_slot(self, item: PendingRecord) -> None:
        if item.stage is IN_RETRY_LOG:
            self._running_retries -= 1
        self._calls.end()
        if item.alone:
            self.share(item)

    def share(self, item: PendingRecord) -> None:
        """Let other calls begin again if the record was to be alone."""
        if item.alone:
            item.alone = False
            self._calls.share()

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
        """When `next` may return a record although nothing else has happened."""
        if not self._calls.may_begin:
            return NEVER_MS
        if self._suspect is not None:
            return self._calls.hold_ends_ms
        return self._due[0][0] if self._due else NEVER_MS

    def _push(self, queue: KeyQueue) -> None:
        (self._ready_retries if queue.in_retry_log else self._ready).append(queue)

    @property
    def _slots(self) -> int:
        is_paused = self._health.is_outage and not self._urgent
        return 1 if is_paused or self._serial_records else self._limits.concurrency

    def _choose(self) -> KeyQueue | None:
        """Choose the next key. Keys in the retry log get at most half of the slots, because their handlers may fail
        slowly.
        """
        if self._urgent:
            return self._urgent.popleft()
        if not self._ready_retries:
            return self._ready.popleft() if self._ready else None
        retries_may = self._running_retries < max(1, self._limits.concurrency // 2)
        self._retries_turn = not self._retries_turn
        if retries_may and (self._retries_turn or not self._ready):
            return self._ready_retries.popleft()
        return self._ready.popleft() if self._ready else None

    def _idle(self, queue: KeyQueue) -> PendingRecord | None:
        """Return the key's next idle record, unless it has to wait for others of its key."""
        if queue.follows is not None:
            return None
        for item in queue.items:
            if not item.moves:
                return None if item.given_up else item
            # A record whose attempt is still being logged has not been called yet.
            if not self._limits.together or not item.called or item.stage is not HERE:
                return None
        return None
