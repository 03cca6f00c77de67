"""The log of one partition, as used by other packages: append, read, truncate, and durability. The metadata log uses
it, too.

Methods that are not awaited do not wait for the disk: data goes to the page cache at once, and GroupCommit tells the
log's `state` how far it is on the disk.
"""

from collections.abc import Mapping

from ottla.records.batch import BatchHeader
from ottla.records.buffer import Buffer
from ottla.records.transactions import AbortedTransaction
from ottla.storage import log_append, log_lookup, log_maintenance, log_truncation
from ottla.storage.append_times import AppendTimes
from ottla.storage.compaction.compactor import DEFAULT_LIMITS, NOTHING, CompactionLimits, CompactionResult, Compactor
from ottla.storage.compaction.rewriting import Removable
from ottla.storage.disk import Disk, shortage
from ottla.storage.disk_reads import DiskReads
from ottla.storage.errors import LogOfflineError
from ottla.storage.leader_epochs import EpochEnd
from ottla.storage.log_append import AppendInfo, LeaderAppend
from ottla.storage.log_config import LogConfig
from ottla.storage.log_lookup import TimestampedOffset
from ottla.storage.log_recovery import RecoveredLog, RecoveryProgress, begin, recover
from ottla.storage.log_repair import LogRepair
from ottla.storage.log_truncation import TruncationPlan
from ottla.storage.producers.producer_state import BatchMetadata, ProducerEntry
from ottla.storage.segment_cut import SegmentCutter


class PartitionLog:
    """The log of one partition: the offsets [local_start_offset, log_end_offset), durable below `flushed_offset`.

    Records are appended, read, truncated and compacted here. What one part does alone is asked of that part: `state`,
    `maintenance`, `cutter`, `repair` or `damage`. Only the methods of `state` change its fields, and the first two
    offsets.
    """

    def __init__(self, recovered: RecoveredLog) -> None:
        """Use `open` or `create` instead."""
        self.state = recovered.state
        self.maintenance = log_maintenance.LogMaintenance(recovered.state, recovered.saved)
        self._compactor = Compactor(recovered.state, self.maintenance)
        self.repair = LogRepair(recovered.state, self.maintenance, self._compactor)
        self.cutter = SegmentCutter(recovered.state, self.maintenance, self._compactor)
        self.disk = recovered.state.disk
        self.folder = recovered.state.folder
        self.config = recovered.state.config
        self.notes = recovered.notes
        """What was repaired when the log was opened, such as a truncated torn tail."""
        self.damage = recovered.state.damage
        self.local_start_offset = recovered.state.local_start_offset
        self.log_end_offset = recovered.state.log_end_offset
        recovered.state.publish_offsets_to(self)

    @classmethod
    def open(
        cls,
        disk: Disk,
        folder: str,
        config: LogConfig,
        *,
        clean: bool,
        now_ms: int,
        repairable: bool = False,
        synced_offset: int = 0,
        progress: RecoveryProgress | None = None,
    ) -> PartitionLog:
        """Open the log in `folder`. `clean` says that the last process closed it; `now_ms` is wall-clock time.

        A `repairable` log opens although it is damaged, because other replicas can repair it. After an unclean start,
        the bytes past the last checkpoint count as not durable until the next flush. A hole before `synced_offset` is
        damage, not the result of a power cut. Raises LogDamagedError, UnreadableFileError, and LogOfflineError for
        an I/O error.
        """
        try:
            return cls(
                recover(
                    disk,
                    folder,
                    config,
                    clean=clean,
                    now_ms=now_ms,
                    repairable=repairable,
                    synced_offset=synced_offset,
                    progress=progress or RecoveryProgress(),
                )
            )
        except OSError as error:
            disk_full = shortage(f"open {folder}", error)
            raise disk_full or LogOfflineError(f"{folder} cannot be opened: {error}") from error

    @classmethod
    def create(
        cls, disk: Disk, folder: str, config: LogConfig, start_offset: int = 0, *, now_ms: int = 0
    ) -> PartitionLog:
        """Create an empty log that begins at `start_offset`; durable with its first flush. Raises LogOfflineError."""
        return cls(begin(disk, folder, config, start_offset, now_ms=now_ms))

    # State.

    @property
    def flushed_offset(self) -> int:
        """Everything before this offset survives a power loss. With flush="os" it is the log end, as in Kafka."""
        if self.config.flush == "os":
            return self.log_end_offset
        return self.state.flush_state.synced_offset

    @property
    def needs_flush(self) -> bool:
        """Whether group commit has to sync this log."""
        return self.config.flush == "sync" and self.state.offline is None and self.state.flush_state.dirty

    @property
    def is_damaged(self) -> bool:
        """Whether any offset has a `DamageState`."""
        return bool(self.damage.states())

    @property
    def lost_end(self) -> bool:
        """Whether the log once had synced records beyond its end.

        This survives restarts, until the log has reached that offset again, is truncated, or forgets its lost end.
        """
        return self.state.files.lost_end.offset > 0

    def reconfigure(self, config: LogConfig) -> None:
        """Continue with other settings."""
        self.config = config
        self.state.reconfigure(config)

    @property
    def size_bytes(self) -> int:
        """The size of the records in bytes."""
        return sum(segment.size for segment in self.state.segments)

    # Leader epochs and producers.

    def end_offset_for_epoch(self, epoch: int) -> EpochEnd:
        """Return the largest known epoch that is not above `epoch` and where it ended; -1, -1 if unknown (KIP-279)."""
        return self.state.epochs.end_offset_for(epoch, self.state.log_end_offset)

    def assign_leader_epoch(self, epoch: int) -> None:
        """Record that this node is the leader in `epoch` from here on, even before it appends anything (KIP-101)."""
        self.state.epochs.assign(epoch, self.state.log_end_offset)

    def duplicate_of(self, header: BatchHeader) -> BatchMetadata | None:
        """Return where the log has a batch already, without appending it. Raises as `ProducerStates.check` does."""
        return self.state.producers.check(header)

    def producer(self, producer_id: int) -> ProducerEntry | None:
        """Return the state of a producer, or None."""
        return self.state.producers.get(producer_id)

    # Transactions.

    @property
    def open_transactions(self) -> Mapping[int, int]:
        """The first offset of each producer's open transaction, oldest first. It may be below the log start."""
        return self.state.producers.transactions.first_offsets

    def last_stable_offset(self, high_watermark: int) -> int:
        """Return the offset below which every transaction is decided: from the log start up to the high watermark."""
        state = self.state
        offset = state.producers.transactions.last_stable_offset(high_watermark)
        if state.damage.incomplete_from is not None:
            offset = min(offset, state.damage.incomplete_from)
        return max(offset, self.local_start_offset)

    def aborted_transactions(self, start: int, end: int, reads: DiskReads) -> list[AbortedTransaction]:
        """Return the aborted transactions that overlap the offsets [start, end) of one `read`, by first offset.

        One that has neither a record nor its marker in the segment is left out.
        Raises LogDamagedError, LogOfflineError.
        """
        return log_lookup.aborted_transactions(self.state, start, end, reads)

    # Appends and reads.

    def append_as_leader(self, batches: LeaderAppend, leader_epoch: int, now_ms: int) -> AppendInfo:
        """Validate batches, assign offsets and append them: all or nothing. `now_ms` is wall-clock time.

        Raises CorruptBatchError, InvalidRecordError, InvalidTimestampError, BatchTooLargeError,
        UnsupportedCompressionError, TransactionalBatchError, OutOfOrderSequenceError, InvalidProducerEpochError,
        UnfamiliarProducerError, InvalidTransactionStateError, TransactionCoordinatorFencedError,
        DiskFullError (retriable without changes), LogOfflineError.
        """
        return log_append.append_as_leader(self.state, batches, leader_epoch, now_ms)

    def append_as_follower(self, batches: Buffer, times: AppendTimes | None = None) -> AppendInfo:
        """Append batches that have offsets and epochs. Offsets may be missing (compaction) but never decrease.

        `times` are the leader's append times. Raises CorruptBatchError, InvalidRecordError, DiskFullError,
        LogOfflineError.
        """
        return log_append.append_as_follower(self.state, batches, times)

    def append_times(self, offset: int) -> AppendTimes:
        """Return the append times of the segment that contains `offset`."""
        segment = self.state.segments[self.state.segment_index(offset)]
        return AppendTimes(segment.created_ms, segment.last_append_ms)

    def has_records_since(self, wall_ms: int) -> bool:
        """Return whether there may be records that their leader appended at or after this time."""
        if self.log_end_offset == self.local_start_offset:
            return False
        return self.state.segments[-1].last_append_ms >= wall_ms

    def read(
        self, offset: int, max_bytes: int, *, end_offset: int, min_one_batch: bool = True, reads: DiskReads
    ) -> memoryview:
        """Read whole batches from the one that contains `offset`, none that ends past `end_offset`; may be empty.

        It returns a bounded part of one segment, so more may follow. All are intact. The first batch may begin
        before `offset`. With `min_one_batch` it is returned even if it exceeds `max_bytes`.
        On the event loop, `reads` must come from `read_without_blocking`.
        Raises OffsetOutOfRangeError, LogDamagedError, LogOfflineError.
        """
        return log_lookup.read(self.state, offset, max_bytes, end_offset, min_one_batch, reads)

    def appended_since(self, when_ms: int) -> int:
        """Return an offset before which everything was appended earlier than this time, whatever the record timestamps
        say.
        """
        return log_lookup.appended_since(self.state, when_ms)

    async def offset_for_timestamp(self, timestamp_ms: int, *, end_offset: int) -> TimestampedOffset | None:
        """Return the first record at or after a time, below `end_offset`. Raises LogDamagedError, LogOfflineError."""
        return await log_lookup.offset_for_timestamp(self.state, timestamp_ms, end_offset)

    async def max_timestamp(self, *, end_offset: int) -> TimestampedOffset | None:
        """Return the record with the largest timestamp below `end_offset`. Raises LogDamagedError, LogOfflineError."""
        return await log_lookup.max_timestamp(self.state, end_offset)

    # Truncation.

    async def plan_truncation(self, offset: int) -> TruncationPlan | None:
        """Read in steps what `truncate_to(offset)` needs, so that the truncation does not block the event loop. Returns
        None if there is nothing to truncate.

        Raises LogDamagedError, LogOfflineError.
        """
        return await log_truncation.plan_truncation(self.state, offset)

    def truncate_to(self, offset: int, plan: TruncationPlan | None = None) -> None:
        """Remove everything at or after `offset`, and the batch that spans it. `plan` is from `plan_truncation`.

        Durable with the next flush; until then a power loss may restore all of it, but never a part. Raises
        LogDamagedError, DiskFullError, LogOfflineError.
        """
        log_truncation.truncate_to(self.state, offset, plan)

    # Maintenance.

    def expire_producers(self, now_ms: int) -> int:
        """Remove idempotent producers that were silent for `producer_id_expiration_ms`; returns how many."""
        state = self.state
        state.set_clock(max(state.clock_ms, now_ms))
        return state.producers.expire(now_ms, state.config.producer_id_expiration_ms)

    def expired_offset(self, config: LogConfig, now_ms: int, end_offset: int) -> int:
        """Return the end of the segments below `end_offset` that have expired under these settings, or 0."""
        segments = self.maintenance.expired_segments(now_ms, end_offset, config)
        return segments[-1].end_offset if segments else 0

    async def expired_bytes(self, config: LogConfig, now_ms: int, end_offset: int) -> int:
        """Return the space that these settings free below `end_offset`. Raises LogDamagedError, LogOfflineError."""
        offset = max(self.expired_offset(config, now_ms, end_offset), self.local_start_offset)
        if config.deletes and 0 <= config.retention_ms < now_ms - self.state.active.last_append_ms:
            # The active segment would be closed first.
            offset = max(offset, end_offset)
        offset = max(offset, await self.cutter.start_within_size(lambda: end_offset, config))
        return await self.cutter.freeable_bytes(offset)

    @property
    def compacted_offset(self) -> int:
        """Records before this offset may have caused the removal of older ones."""
        return self.state.first_dirty_offset

    @property
    def dirty_bytes(self) -> int:
        """The size of the closed segments that compaction has not processed to their end."""
        return sum(segment.size for segment in self.state.segments[:-1] if segment.end_offset > self.compacted_offset)

    async def compact(
        self,
        *,
        high_watermark: int,
        now_ms: int,
        may_purge: bool = True,
        is_whole: bool = True,
        limits: CompactionLimits = DEFAULT_LIMITS,
    ) -> CompactionResult:
        """Compact the log up to the last stable offset, if it is worthwhile.

        Unless `may_purge`, tombstones and transaction markers stay, because another replica that has the records
        must still get them. Tombstones also stay unless `is_whole`, because older records are in an object store.
        Raises LogDamagedError, DiskFullError, LogOfflineError.
        """
        if high_watermark <= self.state.producers.transactions.last_restored_marker:
            # That marker may still be truncated, and the last stable offset does not know where its transaction began.
            return NOTHING
        end_offset = self.last_stable_offset(high_watermark)
        removes = Removable(markers=may_purge, tombstones=may_purge and is_whole)
        return await self._compactor.compact_log(end_offset, now_ms, removes, limits)

    def interrupt_compaction(self) -> None:
        """Let a running compaction end at its next step. The segments that it has replaced stay."""
        self._compactor.interruptions += 1

    async def until_compacted(self) -> None:
        """Wait for the end of a running compaction or repair."""
        async with self._compactor.lock:
            pass

    async def close(self, *, clean: bool = True) -> None:
        """Close the files, with `clean` after a checkpoint. Raises OttlaError if that fails; the files are closed
        anyway.
        """
        await self._compactor.stop()
        try:
            if clean and self.state.offline is None:
                await self.maintenance.checkpoint(closing=True)
        finally:
            self.state.close()

    def __repr__(self) -> str:
        return f"PartitionLog({self.folder!r}, [{self.local_start_offset}, {self.log_end_offset}))"
