"""The downloaded chunks of a node, within one limit for those in memory and those on their way (KAFKA-19795)."""

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.cluster.replication.partition import LogRead, TopicIdPartition
from ottla.common.clock import Clock
from ottla.records.batch import iter_headers

CHUNK_OVERHEAD_BYTES = 48 << 10
"""Covers the index of a chunk, and bounds the number of chunks."""
UNREAD_MS = 2000
"""A chunk waits this long for its reader. Otherwise the readers of many partitions would evict each other's chunks."""
POLL_S = 0.005


class CachedChunk:
    """A chunk with the positions of its batches."""

    def __init__(self, chunk: Chunk, stored_bytes: int, read_ahead: list[int], now_ms: int) -> None:
        self.chunk = chunk
        self.size_bytes = stored_bytes + CHUNK_OVERHEAD_BYTES
        self.read_ahead = read_ahead
        """The offsets at which the next chunks begin."""
        self.evictable_ms = now_ms + UNREAD_MS
        self._positions, self._end_offsets = array("q", [0]), array("q")
        for position, header in iter_headers(chunk.batches):
            self._positions.append(position + header.size)
            self._end_offsets.append(header.next_offset)

    def read(self, offsets: range, max_bytes: int, *, min_one_batch: bool) -> LogRead:
        """Return the first batches that overlap these offsets."""
        first = bisect_right(self._end_offsets, offsets.start)
        end = max(bisect_right(self._positions, self._positions[first] + max_bytes) - 1, first + min_one_batch)
        end = min(end, bisect_left(self._end_offsets, offsets.stop) + 1)
        if end == len(self._end_offsets):
            self.evictable_ms = 0
        batches = self.chunk.batches[self._positions[first] : self._positions[end]]
        if 2 * len(batches) < len(self.chunk.batches):
            # A small response that waits for its client must not keep the whole chunk in memory.
            batches = memoryview(bytes(batches))
        return LogRead(batches, self._end_offsets[end - 1] if end > first else offsets.start)


class ChunkCache:
    """Evicts the least recently used chunks. A single chunk may exceed the limit."""

    def __init__(self, clock: Clock, limit_bytes: Callable[[], int]) -> None:
        self.size_bytes = 0
        self._clock = clock
        self._limit_bytes = limit_bytes
        self._by_use = OrderedDict[CachedChunk, TopicIdPartition]()
        self._by_partition: dict[TopicIdPartition, list[CachedChunk]] = {}
        self._lock = asyncio.Lock()

    @property
    def is_full(self) -> bool:
        """Whether a download waits for room."""
        return self._lock.locked()

    def find(self, identity: TopicIdPartition, offset: int) -> CachedChunk | None:
        """Return the chunk that has an offset."""
        for cached in reversed(self._by_partition.get(identity, ())):
            if cached.chunk.base_offset <= offset < cached.chunk.end_offset:
                self._by_use.move_to_end(cached)
                return cached
        return None

    @asynccontextmanager
    async def reserve(self, stored_bytes: int) -> AsyncIterator[None]:
        """Wait for room, and keep it during a download. Call `add` in the step in which the block ends."""
        size_bytes = stored_bytes + CHUNK_OVERHEAD_BYTES
        async with self._lock:
            while self.size_bytes and self.size_bytes + size_bytes > self._limit_bytes():
                if not self._evict():
                    await asyncio.sleep(POLL_S)
        self.size_bytes += size_bytes
        try:
            yield
        finally:
            self.size_bytes -= size_bytes

    def add(self, identity: TopicIdPartition, cached: CachedChunk) -> None:
        """Keep a downloaded chunk."""
        self.size_bytes += cached.size_bytes
        self._by_use[cached] = identity
        self._by_partition.setdefault(identity, []).append(cached)

    def _evict(self) -> bool:
        now_ms = self._clock.now_ms()
        cached = next((cached for cached in self._by_use if cached.evictable_ms <= now_ms), None)
        if cached is None:
            return False
        identity = self._by_use.pop(cached)
        self.size_bytes -= cached.size_bytes
        self._by_partition[identity].remove(cached)
        if not self._by_partition[identity]:
            del self._by_partition[identity]
        return True
