"""One replica on this broker: its log, its role, and the requests that wait for it.

Check and append are one step: there is no `await` between reading the state and appending to the log.

`remote_part` has the rules for a replica's records in an object store, and `replica_compaction` for its compaction.
"""

import asyncio
from functools import partial
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.errors import NotEnoughReplicasError, NotLeaderOrFollowerError, UnknownLeaderEpochError
from ottla.cluster.replication.commit_waiters import CommitWaiters
from ottla.cluster.replication.disk_guard import DiskGuard, Purpose
from ottla.cluster.replication.partition_state import ElectedState, FollowerState, LeaderState
from ottla.cluster.replication.read_replica import ReplicaBehindError
from ottla.cluster.replication.replica_compaction import ReplicaCompaction
from ottla.common.callbacks import Callbacks
from ottla.common.disk_space import FULL_DISK_REMEDY, disk_is_full
from ottla.common.wording import counted
from ottla.kraft.metadata.errors import FencedLeaderEpochError, PolicyViolationError
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.remote_log import NO_REMOTE_LOG
from ottla.kraft.metadata.topic_roles import TopicRole, role_of
from ottla.records import stream
from ottla.records.batch import batch_without_records
from ottla.records.buffer import Buffer
from ottla.retries.core import dead_letter_records, retry_log_records
from ottla.storage.append_times import AppendTimes
from ottla.storage.disk_reads import DiskReads
from ottla.storage.errors import LogOfflineError, OffsetOutOfRangeError, TooManyFilesError
from ottla.storage.log_append import AppendInfo, LeaderAppend, MarkerAppend, bytes_of
from ottla.storage.log_truncation import TruncationPlan
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers.producer_state import ProducerStates

_PURPOSES = {
    TopicRole.OFFSETS: Purpose.COMMIT,
    TopicRole.SHARE_STATE: Purpose.COMMIT,
    TopicRole.TRANSACTIONS: Purpose.COMMIT,
    TopicRole.RETRY_LOG: Purpose.RETRY_STATE,
    TopicRole.DEAD_LETTERS: Purpose.RETRY_COPY,
}
_COPY_HEADERS = {
    Purpose.RETRY_STATE: retry_log_records.TIMESTAMP.encode(),
    Purpose.RETRY_COPY: dead_letter_records.PREFIX.encode(),
}
"""In a retry log and among dead letters, only the copy of a record has such a header."""


class TopicIdPartition(NamedTuple):
    """A partition's identity. A topic's name may be reused, its id never is (KAFKA-12257)."""

    topic_id: UUID
    partition: int


class LogRead(NamedTuple):
    """Whole batches and the offset that follows them. The first batch may start before the requested offset."""

    batches: memoryview
    next_offset: int


class Partition:
    """A replica. Only its methods, and `uploaded_end` before it leads, move its high watermark and its log's start.

    `on_append` callbacks run when the leader's log grows. `on_commit` callbacks run when a reader should look again:
    the high watermark, the start or the role has changed.
    """

    def __init__(
        self,
        identity: TopicIdPartition,
        topic: str,
        log: PartitionLog,
        node_id: int,
        guard: DiskGuard,
        high_watermark: int = 0,
    ) -> None:
        """Create a replica without a leader, with the high watermark that was stored before the last stop."""
        self.identity = identity
        self.topic = topic
        self.name = f"{topic}-{identity.partition}"
        self.log = log
        high_watermark = max(log.local_start_offset, min(high_watermark, log.log_end_offset))
        self.role: LeaderState | FollowerState = FollowerState(-1, -1, high_watermark)
        self.on_append: Callbacks[()] = Callbacks()
        self.current_append: AppendInfo | None = None
        """Set only while `on_append` runs, so that idle partitions hold no batches."""
        self.on_commit: Callbacks[()] = Callbacks()
        self.on_offline: Callbacks[()] = Callbacks()
        self.offline: Exception | None = None
        self.unclean_epoch = 0
        """The leader may lack acknowledged records of earlier leader epochs."""
        self.unconfirmed_end = 0
        """Records below this offset were written under metadata that is lost, so the leader may lack them."""
        self.remote = NO_REMOTE_LOG
        """The part of the log that is in an object store, as in the newest metadata."""
        self.compaction = ReplicaCompaction(log)
        self._node_id = node_id
        self._guard = guard
        self._purpose = _PURPOSES.get(role_of(topic), Purpose.RECORDS)
        self._waiters = CommitWaiters()  # Appends beyond the high watermark. A change of role fails them.
        self._deletion_waiters = CommitWaiters()  # Likewise, deletions that the ISR has not stored yet.

    # Roles.

    @property
    def leader_epoch(self) -> int:
        """Return the epoch of the current role."""
        return self.role.leader_epoch

    def become_leader(self, state: LeaderState) -> None:
        """Start a leader epoch. Requests that wait for an older epoch fail."""
        assert state.high_watermark >= self.high_watermark, f"an election lowers the high watermark of {self.name}"
        self._fail_waiters(state.leader_epoch, self._node_id)
        self.log.assign_leader_epoch(state.leader_epoch)
        self.role = state
        state.advance_high_watermark()
        self._high_watermark_moved()

    def become_follower(self, leader_id: int, leader_epoch: int, state: type[FollowerState] = FollowerState) -> None:
        """Follow a leader (-1: none yet), keeping the high watermark."""
        self._fail_waiters(leader_epoch, leader_id)
        self.role = state(leader_id, leader_epoch, self.role.high_watermark)
        self.on_commit.run()

    def leader(self) -> LeaderState:
        """Return the leader's state. Raises NotLeaderOrFollowerError with the leader known here."""
        role = self.role
        if isinstance(role, LeaderState):
            return role
        reason = f"node {role.leader_id} does" if role.leader_id >= 0 else "no node does at the moment"
        if isinstance(role, ElectedState):
            reason = "it first compares its log with the uploaded records, see `ottla backup status`"
        raise NotLeaderOrFollowerError(
            f"node {self._node_id} does not lead {self.name}: {reason} (leader epoch {role.leader_epoch})",
            role.leader_id,
            role.leader_epoch,
        )

    def require_leader(self) -> None:
        """Raise the errors of `leader`."""
        self.leader()

    def leader_in(self, leader_epoch: int) -> LeaderState:
        """Return the leader's state if the epoch is still `leader_epoch`. Raises NotLeaderOrFollowerError."""
        state = self.leader()
        if state.leader_epoch != leader_epoch:
            raise NotLeaderOrFollowerError(
                f"the leader epoch {leader_epoch} of {self.name} ended", self._node_id, state.leader_epoch
            )
        return state

    def check_epoch(self, leader_epoch: int) -> None:
        """Compare the caller's epoch (KIP-320); -1 is not compared. Raises Fenced/UnknownLeaderEpochError."""
        if leader_epoch < 0 or leader_epoch == self.role.leader_epoch:
            return
        if leader_epoch < self.role.leader_epoch:
            raise FencedLeaderEpochError(
                f"{self.name} is at leader epoch {self.role.leader_epoch}, the request at {leader_epoch}: "
                f"refresh the metadata"
            )
        raise UnknownLeaderEpochError(
            f"{self.name} is at leader epoch {self.role.leader_epoch} on node {self._node_id}, "
            f"which does not know {leader_epoch} yet: try again"
        )

    def lease_ended(self) -> None:
        """Fail waiting requests because another node may lead by now.

        The role does not change: the lease may be renewed before another leader is elected.
        """
        self._fail_waiters(self.role.leader_epoch, -1)
        self.on_commit.run()

    def close(self) -> None:
        """Fail waiting requests and give up the role when the replica leaves this broker."""
        self.become_follower(-1, self.role.leader_epoch)
        self.on_append.run()

    # Appends.

    def append_as_leader(self, batches: LeaderAppend, *, acks_all: bool, now_wall_ms: int, now_ms: int) -> AppendInfo:
        """Check and append in one step. Raises the errors of `require_writable` and of the log."""
        state = self.require_writable(acks_all=acks_all, batches=batches)
        end_before = self.log.log_end_offset
        state.caught_up_when_appending(end_before, now_ms)
        try:
            info = self.log.append_as_leader(batches, state.leader_epoch, now_wall_ms)
        except LogOfflineError as error:
            self._failed(error)
            raise
        if info.end_offset > end_before:
            self._guard.note_write(self.identity, len(info.batches))
            self.current_append = info
            self.on_append.run()
            self.current_append = None
        return info

    def require_writable(self, *, acks_all: bool, batches: LeaderAppend = b"") -> LeaderState:
        """Return the leader's state if it accepts an append now.

        Raises NotLeaderOrFollowerError, NotEnoughReplicasError, DiskFullError, PolicyViolationError.
        """
        state = self.leader()
        if acks_all and not state.has_enough_replicas:
            raise NotEnoughReplicasError(
                f"{self.name} has {counted(len(state.isr), 'in-sync replica')}, but min.insync.replicas is "
                f"{state.effective_min_isr}: nothing was appended; try again when more brokers are up"
            )
        data, purpose = bytes_of(batches), Purpose.COMMIT if isinstance(batches, MarkerAppend) else self._purpose
        if (self._guard.full or self._guard.full_peers) and _is_copy(purpose, data):
            self._require_room_for_copy(state, len(data))
            purpose = Purpose.RETRY_COPY
        self._guard.require_room(self.name, self._node_id, purpose, len(data))
        return state

    def _require_room_for_copy(self, state: LeaderState, size_bytes: int) -> None:
        """Refuse the copy of a job for good if no other leader could store it either. Raises PolicyViolationError.

        Its group then continues without it. A retriable error would hold up everything that the group writes later.
        """
        guard = self._guard
        full = state.isr & (guard.full_peers | {self._node_id} if guard.full else guard.full_peers)
        if len(state.isr) - len(full) >= state.effective_min_isr or not full:
            return
        # A follower of a retry log takes whatever comes, so copies would use up its room for the other records.
        has_room = guard.has_room(Purpose.RETRY_COPY, size_bytes) if guard.full else self._purpose is Purpose.RETRY_COPY
        if not has_room:
            raise PolicyViolationError(f"{self.name} takes no more jobs: {disk_is_full(full)}: {FULL_DISK_REMEDY}")

    def append_as_follower(self, batches: Buffer, times: AppendTimes) -> None:
        """Append records from the leader with its append times. Raises DiskFullError and the log's errors."""
        assert isinstance(self.role, FollowerState), "a leader does not replicate from other nodes"
        self._guard.require_room(self.name, self._node_id, self._purpose_as_follower, len(batches))
        self._guard.note_write(self.identity, len(batches))
        try:
            self.log.append_as_follower(batches, times)
        except LogOfflineError as error:
            # An empty log first moves back to the beginning of a batch that spans its start.
            self.role.high_watermark = min(self.high_watermark, self.log.log_end_offset)
            self._failed(error)
            raise

    def append_restored(self, batches: Buffer, now_wall_ms: int) -> None:
        """Append downloaded batches as the leader. They keep their offsets, and their leader epochs because committed
        offsets name these. Raises the errors of `append_as_leader`.
        """
        state = self.require_writable(acks_all=True)
        try:
            self.log.append_as_follower(batches, AppendTimes(now_wall_ms, now_wall_ms))
        except LogOfflineError as error:
            self._failed(error)
            raise
        finally:
            self.log.assign_leader_epoch(state.leader_epoch)
        self.on_append.run()

    # Commits.

    @property
    def high_watermark(self) -> int:
        """Records below it are on every in-sync replica and may be read. Log start <= high watermark <= log end."""
        return self.role.high_watermark

    def committed(self, appended: AppendInfo) -> asyncio.Future[None] | None:
        """Return a future that completes once the append is committed in its leader epoch, None if it already is.

        The future fails with NotLeaderOrFollowerError when the epoch ends first: then the records may or may not
        survive (KAFKA-20634: another epoch's high watermark never completes a waiter).
        """
        state = self.leader_in(appended.leader_epoch)
        if state.high_watermark >= appended.end_offset:
            return None
        return self._waiters.add_waiter(appended.end_offset)

    @property
    def has_waiters(self) -> bool:
        """Return whether an append waits for the high watermark."""
        return bool(self._waiters)

    def flushed(self) -> None:
        """Update the high watermark after the log's durable end has moved."""
        if isinstance(self.role, LeaderState) and self.role.flushed(self.log.flushed_offset):
            self._high_watermark_moved()

    def follower_acked(self, replica: int, end_offset: int, *, broker_epoch: int, now_ms: int) -> None:
        """Record as the leader that a follower holds everything below `end_offset` durably."""
        if self.leader().follower_acked(
            replica, end_offset, log_end_offset=self.log.log_end_offset, broker_epoch=broker_epoch, now_ms=now_ms
        ):
            self._high_watermark_moved()

    def follower_saw(self, high_watermark: int, local_start_offset: int = 0) -> None:
        """Take the leader's high watermark and start, within the bounds of this log. Neither decreases."""
        role = self.role
        assert isinstance(role, FollowerState), "a leader has its own high watermark"
        if local_start_offset > self.log.local_start_offset:
            self.log.state.advance_local_start(min(local_start_offset, self.log.log_end_offset))
        reached = min(max(high_watermark, self.log.local_start_offset), self.log.log_end_offset)
        if reached > role.high_watermark:
            role.high_watermark = reached
            self._high_watermark_moved()

    def _high_watermark_moved(self) -> None:
        """Complete the requests that waited for offsets now below the high watermark."""
        reached = self.role.high_watermark
        assert self.log.local_start_offset <= reached <= self.log.log_end_offset, (self.log, self.role)
        if not self.log.state.knows_superseding_end and isinstance(self.role, LeaderState):
            # The leader notes its own compactions. A value that kept rising would interrupt every follower that lags.
            self.compaction.assume_superseding_end(min(reached, self.role.epoch_start_offset), self.role.leader_epoch)
        self._waiters.complete_up_to(reached)
        self.on_commit.run()

    def _fail_waiters(self, leader_epoch: int, leader_id: int) -> None:
        for waiters, when in (
            (self._waiters, "before the records were acknowledged: they may or may not survive"),
            (self._deletion_waiters, "during the deletion: repeat it"),
        ):
            reason = f"node {self._node_id} lost the leadership of {self.name} {when}"
            waiters.fail_all(partial(NotLeaderOrFollowerError, reason, leader_id, leader_epoch))

    # Changes to the replicas that a commit waits for.

    def metadata_changed(self, registration: PartitionRegistration, min_insync_replicas: int, now_ms: int) -> None:
        """Apply a new ISR or assignment of the current leader epoch, with the minimum of the same metadata."""
        state = self.leader_in(registration.leader_epoch)
        state.min_insync_replicas = min_insync_replicas
        if state.metadata_changed(
            partition_epoch=registration.partition_epoch,
            replicas=registration.replicas,
            isr=registration.isr,
            now_ms=now_ms,
        ):
            self._high_watermark_moved()
        self._complete_deletions()

    def set_min_insync_replicas(self, min_insync_replicas: int) -> None:
        """Apply a new `min.insync.replicas`. The role must come from the same metadata, or from newer."""
        if isinstance(self.role, LeaderState):
            self.role.min_insync_replicas = min_insync_replicas
            if self.role.advance_high_watermark():
                self._high_watermark_moved()

    def proposal_refused(self, partition_epoch: int) -> None:
        """Return to the committed ISR, because the controller has refused the only sending of a proposal."""
        if self.leader().proposal_refused(partition_epoch):
            self._high_watermark_moved()
        self._complete_deletions()

    def await_followers(self, replicas: frozenset[int]) -> None:
        """Let the leader's high watermark wait for exactly these followers outside the ISR."""
        state = self.leader()
        state.awaited = replicas
        if state.advance_high_watermark():
            self._high_watermark_moved()

    def hold_commits(self) -> None:
        """Keep the leader's high watermark where it is, until `release_commits` or the end of the leader epoch."""
        self.leader().is_held = True

    def release_commits(self) -> None:
        """Let the high watermark advance again."""
        if isinstance(self.role, LeaderState) and self.role.is_held:
            self.role.is_held = False
            if self.role.advance_high_watermark():
                self._high_watermark_moved()

    # Reads.

    @property
    def start_offset(self) -> int:
        """The first offset for clients. Records below `log.local_start_offset` are only in an object store."""
        remote = self.remote
        return remote.start_offset if remote.chains else max(remote.start_offset, self.log.local_start_offset)

    @property
    def local_start_offset(self) -> int:
        """The first offset that clients read from the disk. The log may still have deleted records before it."""
        return max(self.remote.start_offset, self.log.local_start_offset)

    @property
    def last_stable_offset(self) -> int:
        """Every transaction below it is decided. Log start <= last stable offset <= high watermark."""
        return self.log.last_stable_offset(self.role.high_watermark)

    def read_to_high_watermark(
        self, offset: int, max_bytes: int, *, min_one_batch: bool = True, only_stable: bool = False, reads: DiskReads
    ) -> LogRead:
        """Read whole batches below the high watermark, or with `only_stable` below the last stable offset.

        Raises OffsetOutOfRangeError, or ReplicaBehindError for an offset beyond the end of a follower's log, which
        only the leader can judge.

        Returns no records for an offset between the high watermark and the end of the log. A new leader does not know
        at once how much of its log is committed, and a consumer that had read further from the old leader must not
        reset its offset.
        """
        if offset > self.log.log_end_offset and isinstance(self.role, FollowerState):
            raise ReplicaBehindError(
                f"node {self._node_id} follows {self.name} and holds it up to {self.log.log_end_offset}: "
                f"ask the leader for offset {offset}"
            )
        if not self.start_offset <= offset <= self.log.log_end_offset:
            raise OffsetOutOfRangeError(
                f"offset {offset} of {self.name} is out of range: the earliest offset is {self.start_offset} "
                f"and the latest is {self.high_watermark}"
            )
        end_offset = self.last_stable_offset if only_stable else self.high_watermark
        if end_offset <= offset < self.high_watermark:
            # Damage holds the last stable offset back. An empty response would look like the end of the log.
            self.log.state.require_complete()
        gap = self.remote.local_end(offset, end_offset) if self.remote.gaps else end_offset
        read = self.read(offset, max_bytes, end_offset=gap, min_one_batch=min_one_batch, reads=reads)
        if offset < gap < end_offset and min_one_batch and not read.batches:
            # Compaction has removed the records before the gap, and the reader must get there.
            return LogRead(memoryview(batch_without_records(gap - 1, -1)), gap)
        return read

    def read(
        self, offset: int, max_bytes: int, *, end_offset: int, min_one_batch: bool = True, reads: DiskReads
    ) -> LogRead:
        """Read whole batches below `end_offset`, committed or not.

        With `min_one_batch`, the first batch may exceed `max_bytes`. Raises the log's errors.
        """
        log = self.log
        try:
            batches = log.read(offset, max_bytes, end_offset=end_offset, min_one_batch=min_one_batch, reads=reads)
        except LogOfflineError as error:
            self._failed(error)
            raise
        if offset < log.damage.contested.stop:
            batches = log.damage.uncontested(batches)
        return LogRead(batches, stream.end_offset(batches) if len(batches) else offset)

    def wake_readers(self) -> None:
        """Make those who wait for this partition look again, for example after a download."""
        self.on_commit.run()

    # Truncation and retention.

    def truncate(self, offset: int, plan: TruncationPlan | None = None) -> None:
        """Truncate a follower's log. The high watermark decreases only after an unclean election."""
        role = self.role
        assert isinstance(role, FollowerState), "a leader never truncates its log"
        self.log.truncate_to(offset, plan)
        self.unconfirmed_end = min(self.unconfirmed_end, self.log.log_end_offset)
        role.high_watermark = min(role.high_watermark, self.log.log_end_offset)
        assert self.log.local_start_offset <= role.high_watermark, (self.log, role)

    def restart_at(self, offset: int, producers: ProducerStates | None = None) -> None:
        """Discard a follower's whole log because the leader's log starts beyond its end.

        Args:
            producers: The producer state of the records before `offset`.
        """
        role = self.role
        assert isinstance(role, FollowerState), "a leader never truncates its log"
        self.log.state.truncate_fully_and_start_at(offset, producers)
        role.high_watermark = offset

    def advance_local_start(self, offset: int) -> None:
        """Delete the committed records before `offset` from the log; durable with its next checkpoint."""
        assert offset <= self.high_watermark, f"{self.name} would delete uncommitted records before {offset}"
        if self.log.state.advance_local_start(offset):
            self.on_commit.run()

    def replicate_deletion(self, offset: int) -> asyncio.Future[None]:
        """Return a future that completes once the ISR has stored that the leader's log starts at `offset` or later.

        It fails with NotLeaderOrFollowerError when the leader epoch ends first.
        """
        assert offset <= self.log.local_start_offset, f"{self.name} still has records before {offset}"
        state = self.leader()
        if offset > state.deleted_offset:
            state.deleted_offset = offset
            self.on_commit.run()
        replicated = self._deletion_waiters.add_waiter(offset)
        self._complete_deletions()
        return replicated

    def follower_deleted(self, replica: int, start_offset: int) -> None:
        """Record as the leader that a follower has stored this start of its log."""
        self.leader().followers[replica].durable_start_offset = start_offset
        self._complete_deletions()

    def _complete_deletions(self) -> None:
        if self._deletion_waiters:
            self._deletion_waiters.complete_up_to(self.leader().replicated_start_offset)

    async def delete_expired(self, now_ms: int, end_offset: int) -> int:
        """Delete the segments before `end_offset` that have expired by the wall clock; returns how many.

        Raises LogOfflineError.
        """
        deleted = await self.log.maintenance.delete_expired(now_ms, end_offset)
        if deleted:
            # Followers learn the new start even when nothing is written.
            self.on_commit.run()
        return deleted

    # Full and failed disks.

    @property
    def has_room(self) -> bool:
        """Return whether this node's disk has space for partitions to grow."""
        return not self._guard.full

    @property
    def has_room_to_follow(self) -> bool:
        """Return whether `append_as_follower` finds space."""
        return self._guard.has_room(self._purpose_as_follower)

    @property
    def _purpose_as_follower(self) -> Purpose:
        """A follower gets a marker or a claim only after all records before it, so these may use as much room."""
        return Purpose.COMMIT if self.log.open_transactions else self._purpose

    def _failed(self, error: LogOfflineError) -> None:
        """Handle a failed append or read: the log stays usable if only disk space or a file descriptor was missing."""
        if self.log.state.offline is not None:
            self.went_offline(error)
        elif not isinstance(error, TooManyFilesError):
            self._guard.mark_full(error)

    def went_offline(self, error: Exception) -> None:
        """Stop serving this partition, because its log had an I/O error. `on_offline` informs the controller."""
        if self.offline is not None:
            return
        self.offline = error
        self.become_follower(-1, self.role.leader_epoch)
        self.on_offline.run()


def _is_copy(purpose: Purpose, batches: Buffer) -> bool:
    return purpose in _COPY_HEADERS and _COPY_HEADERS[purpose] in bytes(batches)
