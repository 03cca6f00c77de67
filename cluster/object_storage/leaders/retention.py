"""Retention with an object store. Only the leader moves the start offsets; the replicas then delete segments.

The partition's start is committed to the metadata log before any record is deleted (KAFKA-15352).
"""

import asyncio
import logging

from msgspec.structs import replace

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.cuts import LeaderCuts
from ottla.cluster.object_storage.stores import StoreCheck
from ottla.cluster.replication.partition import Partition
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain
from ottla.node_log import get_logger

log = get_logger("object_storage")

REQUESTS_MAX = 8


class Retention:
    """Applies the total and the local retention to the partitions that this node leads."""

    def __init__(
        self,
        node: StorageDependencies,
        chains: ChainStore,
        commits: RemoteLogCommits,
        cuts: LeaderCuts,
        store_check: StoreCheck,
    ) -> None:
        self._node = node
        self._chains = chains
        self._commits = commits
        self._cuts = cuts
        self._store_check = store_check
        self._slots = asyncio.Semaphore(REQUESTS_MAX)
        self._lines = RateLimitedLogger(log, LASTING_S)

    async def delete_before(self, partition: Partition, offset: int) -> None:
        """Raise the partition's start offset, without a request to the store. Raises OttlaError."""
        epoch = partition.leader().leader_epoch
        if offset > partition.start_offset:
            await self._commits.commit_start(partition, offset)
        self._advance_local_start(partition, epoch, offset)

    def _advance_local_start(self, partition: Partition, epoch: int, offset: int) -> None:
        partition.leader_in(epoch)
        if not self._cuts.is_pinned(partition):
            partition.advance_local_start(min(offset, partition.high_watermark))
        partition.wake_readers()

    async def run_total_retention(self) -> None:
        """Delete expired segments and everything before them, also while the store is down. Runs until cancelled."""
        while True:
            await asyncio.sleep(self._node.config.log_retention_check_interval_ms / 1000)
            async with asyncio.TaskGroup() as tasks:
                async for partition in in_slices(list(self._node.replicas.led())):
                    if not partition.uses_object_store or partition.remote.is_downloading:
                        continue
                    local = partition.log
                    expired = local.expired_offset(local.config, self._now_ms(), partition.high_watermark)
                    # Segments below the local start count as expired, but their records may still be remote.
                    if (offset := max(expired, partition.start_offset)) > local.local_start_offset:
                        tasks.create_task(self._delete_expired(partition, offset))

    async def _delete_expired(self, partition: Partition, offset: int) -> None:
        try:
            await self.delete_before(partition, offset)
        except OttlaError as error:
            self._lines.write(logging.WARNING, "retention postponed", partition=partition.name, reason=str(error))

    def _now_ms(self) -> int:
        """Without a trusted clock nothing counts as old."""
        return self._node.clock.wall_ms() if self._node.clock.may_delete else 0

    def freeable_offset(self, partition: Partition, end_offset: int) -> int:
        """Return where the local log would start under the local retention, if it were uploaded up to `end_offset`."""
        config = partition.log.config
        if max(config.local_retention_ms, config.local_retention_bytes) < 0:
            return 0
        local = replace(
            config,
            cleanup_policy="delete",
            retention_ms=config.local_retention_ms,
            retention_bytes=config.local_retention_bytes,
        )
        return partition.log.expired_offset(local, self._now_ms(), end_offset)

    async def free_disk(self, partition: Partition, epoch: int) -> None:
        """Apply the local retention, if all nodes see the store and it has the objects now. Raises OttlaError."""
        remote = partition.remote
        start = partition.local_start_offset
        end = self.freeable_offset(partition, remote.end_offset)
        async with self._slots:
            await self._store_check.require_shared(self._node.require_url())
            chunks = self._chains.chunks_between(remote, start, end)
            last_chunks = {entry.name: (chain, entry) async for chain, entry in chunks}
            for chain, entry in last_chunks.values():
                await self._chains.require_stored(chain, entry)
        # The settings may have changed meanwhile.
        self._advance_local_start(partition, epoch, min(end, self.freeable_offset(partition, end)))

    def has_expired_chunks(self, partition: Partition) -> bool:
        """Return whether `expire_chunks` would change anything. This needs no request to the store."""
        chains = partition.remote.chains
        return bool(chains) and self._is_expired(partition, chains, chains[0].first)

    async def expire_chunks(self, partition: Partition, epoch: int) -> None:
        """Apply the total retention to the first chain. Raises OttlaError."""
        remote = partition.remote
        chain = remote.chains[0]
        async with self._slots:
            retained = self._chains.walk(chain, lambda entry: not self._is_expired(partition, remote.chains, entry))
            first = await anext(retained, None)
        if first is None:
            remote = replace(remote, start_offset=chain.end_offset)
        else:
            await self._chains.require_stored(chain, first)
            chains = (replace(chain, first=first), *remote.chains[1:])
            remote = replace(remote, start_offset=first.base_offset, chains=chains)
        await self._commits.commit_log(partition, epoch, remote)

    def _is_expired(self, partition: Partition, chains: tuple[ObjectChain, ...], entry: ManifestEntry) -> bool:
        local, config = partition.log, partition.log.config
        if entry.end_offset <= partition.start_offset:
            return True
        if not config.deletes or entry.end_offset > local.local_start_offset:
            return False
        if 0 <= config.retention_ms < self._now_ms() - max(entry.append_ms, partition.remote.restored_ms):
            return True
        # Each record counts at most once, and failed uploads not at all (KAFKA-17062).
        later_bytes = chains[0].root.end_byte - entry.end_byte + sum(chain.size_bytes for chain in chains[1:])
        later_bytes += sum(segment.size for segment in local.segments if segment.base_offset >= chains[-1].end_offset)
        return 0 <= config.retention_bytes <= later_bytes
