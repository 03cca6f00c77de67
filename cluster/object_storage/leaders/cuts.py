"""A leader's part of a restore point: it notes where its logs start and end, and reports them once they are uploaded.

`backups/consistent_cut` explains the order of the steps.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.compacted import has_erased_records
from ottla.cluster.object_storage.messages import BackupError, CutStep
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.cluster.transactions.core.records import TransactionMetadata
from ottla.common.concurrency import wait_for_event
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import NO_REMOTE_LOG, RemoteLog
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC

HOLD_S = 3.0
"""High watermarks are released after this time, and the cut fails. It is below the timeout of a commit."""
MARKERS_MS = 2500
PIN_MS, PIN_BYTES = 60_000, 64 << 20
"""Deleted records that a cut needs stay on the disk for this long, and then until their log has grown by this much."""
ABANDONED_S = 15.0
COLLECT_S = 1.0
POLL_S = 0.002
LOGS_PER_REPLY = 1000


class PartitionCut(NamedTuple):
    """The records of a partition that belong to a restore point."""

    start_offset: int
    remote: RemoteLog
    """The remote log as it was when the start was noted."""
    leader_epoch: int
    stable_offset: int
    end_offset: int
    open_transactions: dict[int, int]
    """Their first offsets, by producer id."""
    log_bytes: int


class Cut:
    """One attempt. A partition moves from `starts` to `pending` to `uploaded`."""

    def __init__(self, cut_id: str = "", began_ms: int = 0, *, may_be_partial: bool = False) -> None:
        self.may_be_partial = may_be_partial
        self.stuck: dict[str, TransactionMetadata] = {}
        """The committed transactions whose markers the cut no longer waits for, by transactional id."""
        self.cut_id = cut_id
        self.began_ms = began_ms
        self.starts: dict[Partition, tuple[int, RemoteLog]] = {}
        self.pending: dict[Partition, PartitionCut] = {}
        self.uploaded: list[tuple[TopicIdPartition, RemoteLog | None]] = []
        """None for a partition that has failed."""
        self.error: OttlaError | None = None
        self.finished = asyncio.Event()

    def report(self, partition: Partition, outcome: RemoteLog | OttlaError) -> None:
        """End the upload of a partition."""
        self.pending.pop(partition, None)
        if isinstance(outcome, OttlaError) and self.may_be_partial:
            self.uploaded.append((partition.identity, None))
        elif isinstance(outcome, OttlaError):
            self.error = outcome
        else:
            self.uploaded.append((partition.identity, outcome))
        if self.error or not self.pending:
            self.finished.set()


class LeaderCuts:
    """Takes part in one cut at a time. All methods raise OttlaError if it cannot be completed."""

    def __init__(self, node: StorageDependencies) -> None:
        self.current = Cut()
        self._node = node
        self._held: list[Partition] = []
        self._timer: asyncio.TimerHandle | None = None

    def is_pinned(self, partition: Partition) -> bool:
        """Return whether the start of the local log must not move now."""
        cut = self.current
        if (pending := cut.pending.get(partition)) is None:
            return partition in cut.starts
        has_grown = partition.log.size_bytes > pending.log_bytes + PIN_BYTES or not partition.has_room
        return not has_grown or self._node.clock.now_ms() < cut.began_ms + PIN_MS

    async def take_step(self, step: CutStep) -> list[tuple[str, int]]:
        """Hold and note high watermarks. Returns the topic and number of partitions that may lack a marker."""
        if step.is_first:
            self._release()
            cut = self.current = Cut(step.cut_id, self._node.clock.now_ms(), may_be_partial=step.may_be_partial)
            self._end_after(ABANDONED_S)
            async for partition in in_slices(list(self._node.replicas.led())):
                cut.starts[partition] = partition.start_offset, partition.remote
        cut = self._require(step.cut_id)
        for identity, leader_epoch in step.hold:
            with self._skipping_errors(cut, identity):
                partition, _ = self._leader(identity, leader_epoch)
                if not self._held:
                    self._end_after(HOLD_S)
                partition.hold_commits()
                self._held.append(partition)
        async for identity, leader_epoch in in_slices(step.note):
            with self._skipping_errors(cut, identity):
                self._note(cut, identity, leader_epoch, has_store=step.has_store)
        if step.awaits_markers:
            await self._until_markers(cut)
        return [(topic, number) for metadata in cut.stuck.values() for topic, number in metadata.partitions]

    @contextmanager
    def _skipping_errors(self, cut: Cut, identity: TopicIdPartition) -> Iterator[None]:
        try:
            yield
        except OttlaError:
            if not cut.may_be_partial:
                raise
            cut.uploaded.append((identity, None))

    def _note(self, cut: Cut, identity: TopicIdPartition, leader_epoch: int, *, has_store: bool) -> None:
        partition = self._node.replicas.partitions.get(identity)
        if leader_epoch == 0 and (partition is None or partition.leader_epoch < 0):
            # Its first leader is still creating the log. Clients that keep creating topics must not prevent backups.
            cut.uploaded.append((identity, NO_REMOTE_LOG))
            return
        partition, state = self._leader(identity, leader_epoch)
        start_offset, remote = cut.starts.pop(partition, (partition.start_offset, partition.remote))
        if partition.remote.is_downloading:
            cut.uploaded.append((identity, remote))
        elif remote.is_downloading:
            raise BackupError(f"{partition.name} has just been restored")
        else:
            # Until its followers answer, a new leader must assume that all records of earlier epochs are committed.
            ends = partition.last_stable_offset, max(state.high_watermark, state.epoch_start_offset)
            if not has_store and (uploaded_offset(partition) < ends[1] or has_erased_records(partition)):
                raise BackupError(f"{partition.name} cannot be uploaded")
            transactions, log_bytes = dict(partition.log.open_transactions), partition.log.size_bytes
            cut.pending[partition] = PartitionCut(start_offset, remote, leader_epoch, *ends, transactions, log_bytes)

    def _leader(self, identity: TopicIdPartition, leader_epoch: int) -> tuple[Partition, LeaderState]:
        partition = self._node.replicas.partitions.get(identity)
        if partition is None:
            raise BackupError(f"partition {identity.partition} of topic {identity.topic_id} has no log here yet")
        return partition, partition.leader_in(leader_epoch)

    async def _until_markers(self, cut: Cut) -> None:
        """Wait for the markers of the transactions that are committed by now."""
        # A coordinator applies a decision one iteration after its commit.
        await asyncio.sleep(0)
        runtime, deadline_ms = self._node.transactions.runtime, self._node.clock.now_ms() + MARKERS_MS
        for partition in [
            partition for partition in self._node.replicas.led() if partition.topic == TRANSACTIONS_TOPIC
        ]:
            with self._skipping_errors(cut, partition.identity):
                coordinator = runtime.shard_at(partition.identity.partition).require_loaded()
                for transactional_id, metadata in list(coordinator.open.items()):
                    while metadata.state.is_commit and coordinator.latest(transactional_id) is metadata:
                        if self._node.clock.now_ms() <= deadline_ms and cut.stuck.get(transactional_id) is not metadata:
                            await asyncio.sleep(POLL_S)
                        elif cut.may_be_partial:
                            cut.stuck[transactional_id] = metadata
                            break
                        else:
                            raise BackupError("a committed transaction lacks markers: check its partitions' replicas")

    async def collect(self, cut_id: str) -> list[tuple[TopicIdPartition, RemoteLog | None]]:
        """Release the high watermarks, and return partitions that were uploaded since the last call."""
        cut = self._require(cut_id)
        self._release()
        self._end_after(ABANDONED_S)
        cut.starts.clear()
        if cut.pending and not cut.error:
            cut.finished.clear()
            await wait_for_event(cut.finished, COLLECT_S)
        if cut.error is not None:
            raise cut.error
        logs, cut.uploaded = cut.uploaded[:LOGS_PER_REPLY], cut.uploaded[LOGS_PER_REPLY:]
        return logs

    def end_cut(self, cut_id: str) -> None:
        """Forget a cut, unless a newer one has replaced it."""
        if self.current.cut_id == cut_id:
            self._release()
            self.current = Cut()

    def _require(self, cut_id: str) -> Cut:
        if self.current.cut_id != cut_id:
            raise BackupError(f"transactions or nodes took more than {HOLD_S:g} s, or this node has restarted")
        return self.current

    def _end_after(self, delay_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(delay_s, self.end_cut, self.current.cut_id)

    def _release(self) -> None:
        held, self._held = self._held, []
        for partition in held:
            partition.release_commits()
