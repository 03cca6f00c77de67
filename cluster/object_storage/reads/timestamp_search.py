"""Finds remote records by time. The manifests have the largest timestamp of each range (KAFKA-17552)."""

import asyncio
from functools import partial

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.stores import time_limit
from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain, overlap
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
        remote, local_start = partition.remote, partition.log.local_start_offset
        if remote.end_offset < local_start:
            raise ObjectStoreError(f"this node does not know all objects of {partition.name} yet: try again")
        async with time_limit(SEARCH_S, f"the search in {partition.name}"), self._slots:
            chains = [
                replace(chain, start_offset=part.start, end_offset=part.stop)
                for offsets in remote.only_remote(local_start)
                for chain in remote.chains
                if (part := overlap(offsets, chain.offsets))
            ]
            wanted_ms = await self._largest(chains) if timestamp_ms is None else timestamp_ms
            for chain in chains:
                async for place in self._chains.walk(chain, lambda entry: entry.max_timestamp >= wanted_ms):
                    search = _search((await self._chains.read_chunk(place)).batches, wanted_ms, place.offsets)
                    if record := await run_steps_in_turn(search, lambda: True):
                        return record
        return None

    async def _largest(self, chains: list[ObjectChain]) -> int:
        timestamps = [0]

        def is_partly_used(offsets: range, entry: ManifestEntry) -> bool:
            is_used = offsets.start <= entry.base_offset and entry.end_offset <= offsets.stop
            if is_used:
                timestamps.append(entry.max_timestamp)
            return not is_used

        for chain in chains:
            places = [place async for place in self._chains.walk(chain, partial(is_partly_used, chain.offsets))]
            timestamps += [(await self._chains.read_chunk(place)).max_timestamp for place in places]
        return max(timestamps)


def _search(batches: memoryview, timestamp_ms: int, offsets: range) -> WithJobs[TimestampedOffset | None]:
    for position, header in iter_headers(batches):
        if header.max_timestamp >= timestamp_ms and header.next_offset > offsets.start:
            batch = TimedBatch(header, batches[position : position + header.size])
            if record := (yield from batch.first_at_or_after(timestamp_ms, offsets)):
                return record
            yield None
    return None
