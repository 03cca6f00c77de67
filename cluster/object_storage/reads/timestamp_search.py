"""Finds remote records by time. The manifests have the largest timestamp of each range (KAFKA-17552)."""

import asyncio

from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.stores import time_limit
from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.remote_log import ManifestEntry, RemoteLog
from ottla.object_store.store import ObjectStoreError
from ottla.records.batch import iter_headers
from ottla.storage.log_lookup import TimedBatch, TimestampedOffset
from ottla.storage.work_steps import WithJobs, run_steps_in_turn

SEARCH_S = 10.0
SEARCHES_MAX = 4


class TimestampSearch:
    """Runs a few searches at a time, each with one chunk in memory."""

    def __init__(self, chains: ChainStore) -> None:
        self._chains = chains
        self._slots = asyncio.Semaphore(SEARCHES_MAX)

    async def offset_for_timestamp(self, partition: Partition, timestamp_ms: int | None) -> TimestampedOffset | None:
        """Search as `RemoteTier` describes."""
        remote, offsets = partition.remote, range(partition.start_offset, partition.log.local_start_offset)
        if remote.end_offset < offsets.stop:
            raise ObjectStoreError(f"this node does not know all objects of {partition.name} yet: try again")
        async with time_limit(SEARCH_S, f"the search in {partition.name}"), self._slots:
            wanted_ms = await self._largest(remote) if timestamp_ms is None else timestamp_ms

            def may_match(entry: ManifestEntry) -> bool:
                overlaps = offsets.start < entry.end_offset and entry.base_offset < offsets.stop
                return overlaps and entry.max_timestamp >= wanted_ms

            for chain in remote.chains:
                async for entry in self._chains.walk(chain, may_match):
                    chunk = await self._chains.read_chunk(chain, entry)
                    if record := await run_steps_in_turn(_search(chunk.batches, wanted_ms, offsets), lambda: True):
                        return record
        return None

    async def _largest(self, remote: RemoteLog) -> int:
        start, timestamps = remote.start_offset, [0]

        def spans_start(entry: ManifestEntry) -> bool:
            if entry.base_offset >= start:
                timestamps.append(entry.max_timestamp)
            return entry.base_offset < start < entry.end_offset

        for chain in remote.chains:
            async for entry in self._chains.walk(chain, spans_start):
                headers = iter_headers((await self._chains.read_chunk(chain, entry)).batches)
                timestamps += (header.max_timestamp for _, header in headers if header.next_offset > start)
        return max(timestamps)


def _search(batches: memoryview, timestamp_ms: int, offsets: range) -> WithJobs[TimestampedOffset | None]:
    for position, header in iter_headers(batches):
        if header.max_timestamp >= timestamp_ms and header.next_offset > offsets.start:
            batch = TimedBatch(header, batches[position : position + header.size])
            if record := (yield from batch.first_at_or_after(timestamp_ms, offsets)):
                return record
            yield None
    return None
