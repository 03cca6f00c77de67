"""Lookup of single records by offset."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol

from ottla.records.record import Record
from ottla.retries.ports import Logs, RecordGoneError

CACHE_BYTES = 4 << 20
"""A budget may allow more."""
READ_RECORDS, MIN_READ_BYTES, MAX_READ_BYTES = 16, 16 << 10, 256 << 10
"""A read aims at this many records. Many partitions share little memory, so more would be evicted before their turn."""
RECORD_BYTES, HEADER_BYTES = 300, 150
"""The memory per record and per header, in addition to their content."""


class CacheBudget(Protocol):
    """Limits the memory of many caches together, by calling their `clear`."""

    @property
    def partition_share(self) -> int:
        """The bytes that each partition may take if all of them need memory at the same time."""
        ...

    def cache_changed(self, cache: RecordLookup, /) -> None:
        """Count the new size of a cache."""
        ...


class RecordLookup:
    """Finds records by their offsets, and caches them: a record is often retried several times, and those after it are
    usually needed next.
    """

    def __init__(
        self,
        logs: Logs,
        topic: str,
        partition: int,
        budget: CacheBudget | None = None,
        extract: Callable[[Record], Record | None] = lambda record: record,
    ) -> None:
        """`extract` returns what is wanted of a stored record, with the same offset, or None if nothing is."""
        self._extract = extract
        self._logs = logs
        self._topic = topic
        self._partition = partition
        self._cache: OrderedDict[int, Record] = OrderedDict()  # By offset; the least recently used first.
        self._budget = budget
        self.size = 0
        """The memory of the cached records, in bytes."""
        self._read_bytes = MIN_READ_BYTES
        self._read_lock = asyncio.Lock()

    async def record(self, offset: int) -> Record:
        """Return the record at an offset. Raises RecordGoneError."""
        if offset not in self._cache:
            # Hundreds of records may be due at once, and the read for the first one returns most of the others.
            async with self._read_lock:
                if offset not in self._cache:
                    return await self._read(offset)
        self._cache.move_to_end(offset)
        return self._cache[offset]

    async def _read(self, offset: int) -> Record:
        read_bytes, cache_bytes = self._read_bytes, CACHE_BYTES
        if self._budget is not None:
            # The budget does not count reads in progress, and on a slow node every partition has one.
            read_bytes = max(min(read_bytes, self._budget.partition_share), MIN_READ_BYTES)
            # The budget leaves all caches a quarter of the shares, however much the other records take.
            cache_bytes = max(cache_bytes, self._budget.partition_share // 4)
        records = await self._logs.read(self._topic, self._partition, offset, read_bytes)
        if not records or records[0].offset != offset or (wanted := self._extract(records[0])) is None:
            raise RecordGoneError(f"{self._topic}-{self._partition} has no record at offset {offset} any more")
        self._read_bytes = min(max(READ_RECORDS * size_of(records[0]), MIN_READ_BYTES), MAX_READ_BYTES)
        for stored in records:
            if stored.offset not in self._cache and (record := self._extract(stored)) is not None:
                self._cache[record.offset] = record
                self.size += size_of(record)
        while self.size > cache_bytes:
            self.size -= size_of(self._cache.popitem(last=False)[1])
        self._report_size()
        return wanted

    def clear(self) -> None:
        """Empty the cache."""
        self._cache.clear()
        self.size = 0
        self._report_size()

    def _report_size(self) -> None:
        if self._budget is not None:
            self._budget.cache_changed(self)


def size_of(record: Record) -> int:
    """Return a record's size in memory, in bytes."""
    size = RECORD_BYTES + len(record.key or b"") + len(record.value or b"")
    for name, value in record.headers:
        size += HEADER_BYTES + len(name) + len(value or b"")
    return size
