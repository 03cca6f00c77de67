"""Retention with an object store. Only the leader moves the start offsets; the replicas then delete segments.

The partition's start is committed to the metadata log before any record is deleted (KAFKA-15352).
"""

import asyncio
import logging
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from ottla.cluster.clocks.recorded_times import ClockLag
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.chains.chain_store import ChainStore, ChunkPlace
from ottla.cluster.object_storage.chains.reading_back import read_back
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.cuts import LeaderCuts
from ottla.cluster.object_storage.leaders.repairs import STEP_S
from ottla.cluster.object_storage.leaders.retention_rules import RetentionRules
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.object_storage.stores import StoreCheck
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import uses_object_store
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import RemoteLog, entry_without_object, overlap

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
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._clock_lags = WeakKeyDictionary[Partition, ClockLag]()
        """Those that are not committed yet."""
        node.housekeeping.on_clock_set.add(self._note_clock_lag)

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
                    if not uses_object_store(partition) or partition.remote.is_downloading:
                        continue
                    expired = self._rules(partition).start_offset() > partition.log.local_start_offset
                    if expired or 0 <= partition.log.config.retention_bytes < partition.log.size_bytes:
                        tasks.create_task(self._delete_expired(partition))

    async def _delete_expired(self, partition: Partition) -> None:
        try:
            within_size = await partition.log.cutter.start_within_size(lambda: partition.high_watermark)
            if (offset := max(within_size, self._rules(partition).start_offset())) > partition.log.local_start_offset:
                await self.delete_before(partition, offset)
        except OttlaError as error:
            self._limited_log.write(logging.WARNING, "retention postponed", partition=partition.name, reason=str(error))

    def _rules(self, partition: Partition) -> RetentionRules:
        local, now_ms, end_offset = partition.log, self._node.trusted_wall_ms(), partition.high_watermark
        remote = self._with_clock_lag(partition)
        return RetentionRules(
            remote=remote,
            config=local.config,
            now_ms=now_ms,
            local_start_offset=local.local_start_offset,
            expired_by_time=local.expired_offset(replace(local.config, retention_bytes=-1), now_ms, end_offset),
            expired_by_size=local.expired_offset(replace(local.config, retention_ms=-1), now_ms, end_offset),
            later_bytes=sum(
                segment.size for segment in local.state.segments if segment.base_offset >= remote.end_offset
            ),
        )

    def _note_clock_lag(self, lag: ClockLag) -> None:
        """The logs correct their append times, but objects do not change."""
        for partition in self._node.replicas.led():
            if uses_object_store(partition):
                earlier = self._clock_lags.get(partition)
                by_ms = lag.by_ms + (earlier.by_ms if earlier else 0)
                self._clock_lags[partition] = ClockLag(lag.first_ms, lag.last_ms + lag.by_ms - by_ms, by_ms)

    def _with_clock_lag(self, partition: Partition) -> RemoteLog:
        remote, lag = partition.remote, self._clock_lags.get(partition)
        if lag is None:
            return remote
        clock_set_ms = max(remote.clock_set_ms, lag.last_ms + lag.by_ms)
        return replace(remote, clock_lag_ms=remote.clock_lag_ms + lag.by_ms, clock_set_ms=clock_set_ms)

    def has_clock_lag(self, partition: Partition) -> bool:
        """Return whether `commit_clock_lag` is due."""
        return partition in self._clock_lags

    async def commit_clock_lag(self, partition: Partition, epoch: int) -> None:
        """Note in the metadata that the append times in the objects may be too early. Raises OttlaError."""
        lag = self._clock_lags[partition]
        if partition.remote.chains:
            await self._commits.commit_log(partition, epoch, partition.remote, self._with_clock_lag(partition))
        if self._clock_lags[partition] is lag:
            del self._clock_lags[partition]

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
        return partition.log.expired_offset(
            local, self._node.trusted_wall_ms(), min(end_offset, partition.high_watermark)
        )

    async def free_disk(self, partition: Partition, epoch: int, checked_offset: int) -> int:
        """Read the next objects back, and apply the local retention to the records of those that are intact.

        Returns the `checked_offset` for the next call; the first gets 0. Raises OttlaError, also unless all nodes see
        the store.
        """
        remote, state = partition.remote, partition.leader_in(epoch)
        offsets = range(
            max(checked_offset, partition.local_start_offset), self.freeable_offset(partition, remote.end_offset)
        )
        # A replica that is away may have the last copy of the records in a gap.
        needed = remote.also_local(0) if len(state.isr) == len(state.replicas) else [remote.offsets]
        checked_offset = offsets.stop
        async with self._slots:
            await self._store_check.require_shared(self._node.require_url())
            if part := next(filter(None, (overlap(offsets, other) for other in needed)), None):
                result = await read_back(ChainStore(self._chains.stores), remote, part, limit_s=STEP_S)
                await self._commits.report_losses(partition.identity, result.losses)
                checked_offset = result.end_offset
        # The settings and the losses may have changed meanwhile.
        old, local = partition.remote, range(partition.local_start_offset, checked_offset)
        lost = (overlap(overlap(loss.offsets, local), other) for loss in old.losses for other in needed)
        intact_offset = min([checked_offset, *(part.start for part in lost if part)])
        if (end := self.freeable_offset(partition, intact_offset)) > partition.log.local_start_offset:
            assert end <= min(intact_offset, old.end_offset), (partition.name, end, intact_offset, old)
            await self._commits.commit_log(partition, epoch, old, replace(old, freed_offset=max(old.freed_offset, end)))
            self._advance_local_start(partition, epoch, min(end, self.freeable_offset(partition, end)))
        if intact_offset < checked_offset:
            raise BackupError(f"the object with offset {intact_offset} is missing or damaged")
        return checked_offset

    def has_expired_chunks(self, partition: Partition) -> bool:
        """Return whether `expire_chunks` would change anything. This needs no request to the store."""
        return bool(partition.remote.chains) and self._rules(partition).is_expired(partition.remote.chains[0].first)

    async def expire_chunks(self, partition: Partition, epoch: int) -> None:
        """Apply the total retention to the first chain. Raises OttlaError."""
        old, rules = partition.remote, self._rules(partition)
        chain = old.chains[0]
        async with self._slots:
            place = await anext(self._chains.walk(chain, lambda entry: not rules.is_expired(entry)), None)
        if place is None and (rest := range(max(chain.root.end_offset, chain.start_offset), chain.end_offset)):
            # These offsets are lost, so their age is unknown.
            entry = entry_without_object(rest, self._node.clock.wall_ms())
            place = ChunkPlace(chain := replace(chain, root=entry), entry, rest)
        if place is None:
            new = replace(old, start_offset=chain.end_offset)
        else:
            chain = replace(chain, start_offset=place.offsets.start, first=place.entry)
            new = replace(old, start_offset=max(old.start_offset, chain.start_offset), chains=(chain, *old.chains[1:]))
        # The settings may have changed meanwhile.
        if partition.log.config is rules.config:
            await self._commits.commit_log(partition, epoch, old, new)
