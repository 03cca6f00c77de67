"""Hands out records for their first attempt without any state for their keys.

Most records succeed at once, while no other record of their key is unfinished. A queue for each key would cost more
than many handlers. So records stay here, in the order of their offsets, until they need that queue: when their key is
busy, or when anything else than a success happens in the partition. Then they move to `PendingRecords`.
"""

from collections import deque
from collections.abc import Iterable

from ottla.retries.core.key_queue import RUNNING, PendingRecord
from ottla.retries.core.pending_records import PendingRecords
from ottla.retries.core.record_moves import RecordMoves


class FirstAttempts:
    """Holds records that wait for their first attempt or are in it.

    The waiting records have consecutive offsets and follow all others of their keys. The keys of the running ones have
    no queue.
    """

    def __init__(self, records: PendingRecords, moves: RecordMoves) -> None:
        self._records = records
        self._moves = moves
        self._next = 0
        """The offset of the first waiting record."""
        self.waiting: deque[bytes | None] = deque()
        """The keys of the records that have not begun."""
        self._running: dict[int, tuple[bytes | None, int]] = {}
        """The key and the start time of each record that runs in a call of its own, by offset."""
        self._running_keys: dict[bytes | None, int] = {}  # The offsets in `_running` by key, except for None.
        self._batch: list[bytes | None] = []
        """The keys of the records that run in one call. They directly precede the waiting ones."""
        self._batch_began_ms = 0

    def __len__(self) -> int:
        return len(self.waiting) + len(self._running) + len(self._batch)

    def __contains__(self, offset: int) -> bool:
        return offset in self._running or self._next - len(self._batch) <= offset < self._next + len(self.waiting)

    @property
    def running(self) -> set[int]:
        """The offsets of the records that are in their first attempt."""
        return {*self._running, *range(self._next - len(self._batch), self._next)}

    def began_ms(self, offset: int) -> int:
        """Return when the call of a running record has begun."""
        return self._running[offset][1] if offset in self._running else self._batch_began_ms

    def add_waiting(self, first: int, keys: Iterable[bytes | None]) -> None:
        """Add records with consecutive offsets, beginning with `first`."""
        if first != self._next + len(self.waiting):
            self.move_all()
            self._next = first
        self.waiting.extend(keys)

    def begin_next(self, now_ms: int) -> int | None:
        """Begin the first waiting record and return its offset; None if its key is busy."""
        key, offset = self.waiting[0], self._next
        if key is not None:
            if key in self._running_keys or self._records.known_queue(key) is not None:
                return None
            self._running_keys[key] = offset
        self._running[offset] = self.waiting.popleft(), now_ms
        self._next += 1
        return offset

    def end_call(self, offset: int) -> tuple[bytes | None, int] | None:
        """Remove a record that has succeeded. Returns its key and start time; None if it is in `PendingRecords`."""
        call = self._running.pop(offset, None)
        if call is not None:
            self._running_keys.pop(call[0], None)
        elif self._batch:
            self._move_batch()
        return call

    def begin_batch(self, count: int, now_ms: int) -> range:
        """Begin the first waiting records in one call and return their offsets. No other record may be unfinished."""
        assert not self._batch, "one batch runs at a time"
        take = self.waiting.popleft
        self._batch, self._batch_began_ms = [take() for _ in range(count)], now_ms
        self._next += count
        return range(self._next - count, self._next)

    def end_batch(self) -> tuple[list[bytes | None], int]:
        """Remove a batch that has succeeded. Returns its keys and start time; no keys if it is in `PendingRecords`."""
        keys, self._batch = self._batch, []
        return keys, self._batch_began_ms

    def move_next(self) -> PendingRecord:
        """Move the first waiting record to the queue of its key, behind the running records of that key."""
        if self._batch:
            self._move_batch()
        key = self.waiting.popleft()
        running = self._running_keys.pop(key, None)
        if running is not None:
            self._move_running(running, *self._running.pop(running))
        record = self._records.add(self._next, key)
        self._next += 1
        self._moves.on_fetch(record)
        return record

    def move_all(self) -> None:
        """Move all records to the queues of their keys."""
        for offset, call in self._running.items():
            self._move_running(offset, *call)
        self._running.clear()
        self._running_keys.clear()
        self._move_batch()
        while self.waiting:
            self.move_next()

    def _move_batch(self) -> None:
        keys, began_ms = self.end_batch()
        for offset, key in enumerate(keys, self._next - len(keys)):
            self._move_running(offset, key, began_ms)

    def _move_running(self, offset: int, key: bytes | None, began_ms: int) -> None:
        record = self._records.add(offset, key)
        record.state, record.began_ms = RUNNING, began_ms
        self._records.running.add(offset)
