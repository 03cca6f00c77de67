"""The unfinished records of a partition, by offset and by key."""

from collections.abc import Iterator

from ottla.retries.core.key_queue import IN_MEMORY, KeyQueue, PendingRecord
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType, attempt_mark

NEAR_OFFSETS = 1000
RECORDS_PER_MS = 100
"""Each commit asks for the count of retries, which visits all records. So it is reused for 1 ms for each so many."""


class PendingRecords:
    """Finds records by their offset, and the queue of each key. A record without a key has its own queue."""

    def __init__(self) -> None:
        self._records: dict[int, PendingRecord] = {}  # By offset. Each is in exactly one queue.
        self._queues: dict[bytes | int, KeyQueue] = {}  # An empty one stays only while a dead letter affects its key.
        self.key_bytes = 0
        self.running: set[int] = set()
        """The offsets of the records whose handler was called, until the call ends."""
        self._retries: set[int] = set()  # The offsets from `note_retry`; a subset of `_records`.
        self._first_retry = 0
        """No offset in `_retries` is lower."""
        self._counted_ms = self._count = 0

    def __len__(self) -> int:
        return len(self._records)

    def __getitem__(self, offset: int) -> PendingRecord:
        return self._records[offset]

    def get(self, offset: int) -> PendingRecord | None:
        """Return an unfinished record."""
        return self._records.get(offset)

    def offsets_before(self, end: int) -> list[int]:
        """Return the offsets of the unfinished records before an offset, in order."""
        return sorted(offset for offset in self._records if offset < end)

    def queue(self, name: bytes | int) -> KeyQueue:
        """Return the queue of a key, or a new one. `name` is as in `KeyQueue`."""
        queue = self._queues.get(name)
        if queue is None:
            queue = self._queues[name] = KeyQueue(name)
            self.key_bytes += len(queue.key or b"")
        return queue

    def known_queue(self, name: bytes | int) -> KeyQueue | None:
        """Return the queue of a key, if it has one."""
        return self._queues.get(name)

    @property
    def has_queues(self) -> bool:
        """Whether any key has records here, or is affected by a dead letter."""
        return bool(self._queues)

    def queues(self) -> Iterator[KeyQueue]:
        """Return all queues."""
        yield from self._queues.values()

    def add(self, offset: int, key: bytes | None) -> PendingRecord:
        """Add a record behind the others of its key."""
        name = offset if key is None else key
        queue = self._queues.get(name)
        if queue is None:
            queue = self.queue(name)
        record = self._records[offset] = PendingRecord(offset, queue)
        queue.records.append(record)
        return record

    def insert(self, offset: int, key: bytes | None) -> PendingRecord:
        """Add a record to its key by its offset."""
        queue = self.queue(offset if key is None else key)
        record = self._records[offset] = PendingRecord(offset, queue)
        queue.insert(record)
        return record

    def remove(self, record: PendingRecord) -> None:
        """Remove a finished record."""
        records = record.queue.records
        if records[0] is record:
            del records[0]
        else:
            records.remove(record)
        del self._records[record.offset]
        self._retries.discard(record.offset)

    def note_retry(self, offset: int) -> None:
        """Note that a record has failed or is in the retry log."""
        self._retries.add(offset)
        self._first_retry = min(self._first_retry, offset)

    def count_retries(self, in_progress: set[int], now_ms: int) -> int:
        """Return how many records from `note_retry` are not in progress, and wait for a retry that is not due yet."""
        waiting = len(self._retries) - len(self._retries & in_progress)
        if waiting and not self._counted_ms <= now_ms < self._counted_ms + len(self._records) // RECORDS_PER_MS:
            records = self._records
            self._count = sum(records[offset].tries.due_ms > now_ms for offset in self._retries - in_progress)
            self._counted_ms = now_ms
        return min(self._count, waiting)

    def oldest_retry(self, at_most: int) -> int:
        """Return the lowest offset from `note_retry`, or `at_most` if that is lower."""
        if not self._retries:
            return at_most
        # Each commit asks, and a long retry log usually ends in order, so the next one is rarely far.
        near = range(self._first_retry, self._first_retry + min(len(self._retries), NEAR_OFFSETS))
        first = next(filter(self._retries.__contains__, near), None)
        self._first_retry = min(self._retries) if first is None else first
        return min(self._first_retry, at_most)

    def drop_if_unused(self, queue: KeyQueue) -> None:
        """Forget a key without records, unless a dead letter still affects it."""
        if not queue.records and queue.after_dead_letter is None:
            del self._queues[queue.name]
            self.key_bytes -= len(queue.key or b"")

    def clear(self) -> None:
        """Release memory; the records are not used afterwards. Queues and their records refer to each other."""
        for queue in self._queues.values():
            queue.records.clear()
        self._records, self._queues, self.running, self._retries = {}, {}, set(), set()

    # Required contents of the retry log.

    def in_retry_log(self) -> Iterator[PendingRecord]:
        """Return the records that have a copy or a redrive in the retry log, in its order, unless they finish first."""
        places = {
            offset: -1 if record.place is None else record.place.at
            for offset, record in self._records.items()
            if record.place is not None or record.pending_redrive is not None
        }
        yield from filter(None, map(self._records.get, sorted(places, key=places.__getitem__)))

    def attempt_marks(self) -> Iterator[RetryLogRecord]:
        """Return the attempts at records that are not in the retry log."""
        for record in [record for record in self._records.values() if record.stage is IN_MEMORY]:
            tries = record.logged_tries or record.tries
            if tries.calls and record.stage is IN_MEMORY and record.offset in self._records:
                yield attempt_mark(RetryRecordType.ATTEMPT, record.offset, record.dead_letter, tries)

    def closed_keys(self) -> Iterator[tuple[bytes, int]]:
        """Return the keys whose new records go to the dead letters, as in `RetryLogState.closed`."""
        for queue in [queue for queue in self._queues.values() if queue.after_dead_letter is not None]:
            if queue.after_dead_letter is not None and queue.key is not None:
                yield queue.key, queue.read_to
