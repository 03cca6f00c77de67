"""Answers reads from the cache. A miss starts a download, so a fetch serves the partitions that are ready."""

import asyncio
import logging
from copy import copy
from functools import partial

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.repairs import intact_chunks
from ottla.cluster.object_storage.reads.chunk_cache import CachedChunk, ChunkCache
from ottla.cluster.object_storage.unexpected_errors import UnexpectedErrors
from ottla.cluster.replication.partition import LogRead, Partition
from ottla.cluster.replication.remote_part import is_remote
from ottla.cluster.services.remote_tier import DownloadPendingError
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.object_store.store import ObjectStoreError
from ottla.records.transactions import AbortedTransaction

log = get_logger("object_storage")

DOWNLOADS_MAX = 16
PARTITION_DOWNLOADS_MAX = 8
READ_AHEAD_CHUNKS = 4
SMALL_CHUNKS_BYTES = 256 << 10
FAILURE_S = 1.0
"""Readers get the error of a download for this long before it is tried again."""


class RemoteReader:
    """Reads the records that a local log lacks, on leaders and followers."""

    def __init__(
        self, node: StorageDependencies, chains: ChainStore, commits: RemoteLogCommits, errors: UnexpectedErrors
    ) -> None:
        self._commits = commits
        self._errors = errors
        self.cache = ChunkCache(node.clock, partial(node.setting, "remote.storage.cache.bytes"))
        self._clock = node.clock
        self._chains = chains
        self._downloads: dict[Partition, dict[int, OttlaError | None]] = {}
        """By offset: None while the download waits or runs."""
        self._requested: list[tuple[Partition, int]] = []
        self._has_requests = asyncio.Event()
        self._slots = asyncio.Semaphore(DOWNLOADS_MAX)
        self._limited_log = RateLimitedLogger(log, LASTING_S)

    def read(
        self, partition: Partition, offset: int, max_bytes: int, *, min_one_batch: bool
    ) -> tuple[LogRead, list[AbortedTransaction]]:
        """Read as `RemoteTier` describes."""
        cached = self.cache.find(partition.identity, offset)
        if cached is None:
            if (error := self._request(partition, offset)) is not None:
                raise copy(error)
            raise DownloadPendingError(f"offset {offset} of {partition.name} is still being downloaded: try again")
        if not self.cache.is_full and not self._slots.locked():
            self._read_ahead(partition, cached.read_ahead)
        read = cached.read(range(offset, _remote_end(partition, offset)), max_bytes, min_one_batch=min_one_batch)
        return read, [
            transaction
            for transaction in cached.chunk.aborted
            if max(offset, transaction.first_offset) < read.next_offset and offset <= transaction.last_offset
        ]

    def _read_ahead(self, partition: Partition, offsets: list[int]) -> None:
        # The last offset may be the first of the next object.
        if following := self.cache.find(partition.identity, offsets[-1]):
            offsets = offsets + following.read_ahead
        for offset in offsets[:READ_AHEAD_CHUNKS]:
            if is_remote(partition, offset) and self.cache.find(partition.identity, offset) is None:
                self._request(partition, offset)

    def _request(self, partition: Partition, offset: int) -> OttlaError | None:
        downloads = self._downloads.setdefault(partition, {})
        if offset not in downloads and len(downloads) < PARTITION_DOWNLOADS_MAX:
            downloads[offset] = None
            self._requested.append((partition, offset))
            self._has_requests.set()
        return downloads.get(offset)

    async def run_downloads(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while await self._has_requests.wait():
                self._has_requests.clear()
                for partition, offset in self._requested:
                    tasks.create_task(self._download(partition, offset))
                self._requested.clear()

    async def _download(self, partition: Partition, offset: int) -> None:
        downloads = self._downloads[partition]
        try:
            async with self._slots:
                if self.cache.find(partition.identity, offset) is None and offset >= partition.start_offset:
                    with self._errors.as_job_failure():
                        await self._load(partition, offset)
        except OttlaError as error:
            self._limited_log.write(logging.WARNING, "remote read failed", partition=partition.name, error=str(error))
            downloads[offset] = error
            partition.wake_readers()
            await asyncio.sleep(FAILURE_S)
        del downloads[offset]
        if not downloads:
            del self._downloads[partition]
        partition.wake_readers()

    async def _load(self, partition: Partition, offset: int) -> None:
        """Download the chunk that has an offset, and with it the next ones if they are small."""
        offsets = range(offset, _remote_end(partition, offset))
        window = await anext(self._chains.windows(partition.remote, offsets, SMALL_CHUNKS_BYTES), None)
        if window is None:
            raise ObjectStoreError(f"this node knows no object with offset {offset} of {partition.name} yet: try again")
        async with self.cache.reserve(sum(place.entry.stored_bytes for place in window)):
            chunks = await intact_chunks(self._chains, self._commits, partition, window)
        chunk, last = Chunk.joined(chunks), window[len(chunks) - 1]
        read_ahead = [
            chunk.end_offset,
            *(self._chains.chunk_ends(last)[1:READ_AHEAD_CHUNKS] if len(window) == 1 else ()),
        ]
        self.cache.add(partition.identity, CachedChunk(chunk, len(chunk.batches), read_ahead, self._clock.now_ms()))


def _remote_end(partition: Partition, offset: int) -> int:
    """Return the first offset after this one that is read from the log."""
    remote_only = partition.remote.only_remote(partition.log.local_start_offset)
    return next((offsets.stop for offsets in remote_only if offset in offsets), partition.log.local_start_offset)
