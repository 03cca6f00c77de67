"""Manages all replicas of this broker: their logs, roles and fetchers.

The controller decides where replicas live and which one leads. `MetadataFollower` passes each decision on to here:

    adopt, prepare          lead, follow                 retire                   delete, set_aside
    --------------> no role ------------> leader or follower ------> not registered ----------------> no log

`lead`, `follow` and `retire` never await, so no request sees a role that the metadata has ended. Creating and removing
logs needs the disk, and happens afterwards. After an I/O error a replica is *offline*, and takes no role.

Records travel in one stream for each pair of brokers, however many partitions they share. A `ReplicaFetcher` for each
leader receives them, and a `LeaderSession` for each follower sends them. One `GroupCommit` syncs all logs, and reports
to `log_flushed`. There, a leader may advance its high watermark, and a follower acknowledges the records.

A leader never changes its ISR by itself. `IsrProposals` asks the controller, and `update` applies the committed change.

These must never happen:

- A replica follows two leaders. Each change of role first ends the old subscription (`_unfollow`).
- A log is deleted only because the metadata does not know it. It may be the last copy, so `set_aside` keeps it.
"""

import asyncio
import logging
import random
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from uuid import UUID

from ottla.cluster.counters import IsrChanges
from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.address_book import AddressBook
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.network import Peer, PeerNetwork, PeerStream
from ottla.cluster.replication import applied_metadata
from ottla.cluster.replication.disk_guard import RESERVE_BYTES, DiskGuard
from ottla.cluster.replication.high_watermarks import StoredHighWatermarks
from ottla.cluster.replication.isr_proposals import IsrController, IsrProposals
from ottla.cluster.replication.leader_session import LeaderSession
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import ElectedState, FollowerState, LeaderState
from ottla.cluster.replication.replica_fetcher import ReplicaFetcher
from ottla.cluster.replication.replication_quota import ReplicationQuota, Throttle
from ottla.cluster.replication.truncation_guard import TruncationGuard
from ottla.cluster.replication.uploaded_end import continue_after_uploads
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.degradation import Health, Reason
from ottla.kraft.metadata.image import MetadataPosition, PartitionRegistration
from ottla.storage.disk import shortage
from ottla.storage.errors import LogOfflineError
from ottla.storage.group_commit import GroupCommit
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import DELETED_SUFFIX, LogDirectory, LogIdentity, LogKey
from ottla.storage.partition_log import PartitionLog
from ottla.storage.replaced_logs import ReplacedLogs
from ottla.storage.stray_logs import StrayLogs

log = get_logger("replicas")

IN_USE_MS = 60_000


class ReplicaManager:
    """Owns the partitions of one broker."""

    def __init__(
        self,
        directory: LogDirectory,
        network: PeerNetwork,
        clock: Clock,
        rng: random.Random,
        *,
        incarnation: Incarnation,
        addresses: AddressBook,
        controller: IsrController,
        isr_changes: IsrChanges,
    ) -> None:
        self.node_id = node_id = incarnation.node_id
        self.on_log_lost: Callbacks[()] = Callbacks()
        """Runs when a replica's log goes offline after an I/O error."""
        self.on_log_removed: Callbacks[()] = Callbacks()
        """Runs instead if another program has removed the log's folder."""
        self.removed_logs: set[TopicIdPartition] = set()
        """Those replicas. They stay offline until `failover/log_replacement` gives them a new log."""
        self.on_copy_needed: Callbacks[TopicIdPartition, str, bool] = Callbacks()
        """Runs with the arguments of `copy_again`."""
        self.on_damage: Callbacks[Partition] = Callbacks()
        """Runs when a replica needs a repair."""
        self.partitions: dict[TopicIdPartition, Partition] = {}
        self.stray_logs = StrayLogs(directory)
        self.replaced_logs = ReplacedLogs(directory, self.stray_logs)
        self.truncations = TruncationGuard(self.stray_logs, RESERVE_BYTES)
        self._unconfirmed: dict[PartitionLog, int] = {}
        """`Partition.unconfirmed_end` of the logs that have no replica yet."""
        self._directory = directory
        self.open_logs = directory.logs.values()
        """All open logs, including those that have no role yet."""
        self._high_watermarks = StoredHighWatermarks(directory, incarnation, self.partitions)
        self.save_high_watermarks = self._high_watermarks.save_high_watermarks
        self.find_lost_logs = self._high_watermarks.find_lost_logs
        self.applied = applied_metadata.read(directory.disk)
        """The stored position up to which the metadata is applied."""
        self._network = network
        self.group_commit = GroupCommit(directory.disk, on_flushed=self.log_flushed, on_error=self.log_failed)
        self.pace = Pace(lambda: self.group_commit.last_sync_ms / 1000)
        self._clock = clock
        self._rng = rng
        self._incarnation = incarnation
        self._addresses = addresses
        self._proposals = IsrProposals(controller, clock)
        self.consider_join = self._proposals.consider_join
        self.consider_leave = self._proposals.consider_leave
        self._limited_log = RateLimitedLogger(log)
        self._limited_disk_log = RateLimitedLogger(log, LASTING_S)
        self._fetchers: dict[Peer, ReplicaFetcher] = {}
        self._sessions: dict[int, LeaderSession] = {}
        """The newest stream of each follower, while it is open."""
        self._following: dict[TopicIdPartition, ReplicaFetcher] = {}
        """A replica's only fetcher, while it follows a leader."""
        self._by_log: dict[PartitionLog, Partition] = {}  # The same replicas as in `partitions`.
        self._tasks: asyncio.TaskGroup | None = None  # None until `run_replication`, which starts the earlier fetchers.
        self._failed_creations: dict[TopicIdPartition, None] = {}  # Those whose error is logged already.
        self._health_changed = asyncio.Event()
        self._isr_changes = isr_changes
        self._leader_quota = ReplicationQuota(node_id, clock)
        self._follower_quota = ReplicationQuota(node_id, clock)
        self.disk_guard = DiskGuard(directory.disk)

    async def run_replication(self) -> None:
        """Replicate until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            for fetcher in self._fetchers.values():
                tasks.create_task(fetcher.fetch_from_leader())
            tasks.create_task(self.disk_guard.run_disk_checks())
            tasks.create_task(self.group_commit.run_syncs())
            tasks.create_task(self._proposals.send_proposals())
            tasks.create_task(self._review_isrs())
            tasks.create_task(self.truncations.resolve_holes())
            tasks.create_task(self._high_watermarks.run_checkpoints())

    async def serve_follower(self, stream: PeerStream) -> None:
        """Serve one follower broker's stream until it breaks."""
        session = LeaderSession(stream, self, self._clock, self._leader_quota, self.pace)
        self._sessions[stream.peer_id] = session
        try:
            await session.serve_follower()
        finally:
            if self._sessions.get(stream.peer_id) is session:
                del self._sessions[stream.peer_id]

    def connecting_followers(self) -> frozenset[int]:
        """Return the followers that have opened a stream, but whose subscriptions (its second frame) are missing."""
        return frozenset(node_id for node_id, session in self._sessions.items() if session.received_frames < 2)

    def reads_last_batches(self) -> bool:
        """Return whether a fetcher is reading logs before it can subscribe."""
        return any(fetcher.is_reading for fetcher in self._fetchers.values())

    def take_acked_bytes(self) -> dict[int, int]:
        """Return the bytes that each follower has acknowledged since the last call."""
        return {node_id: session.take_acked_bytes() for node_id, session in self._sessions.items()}

    def led(self) -> Iterator[Partition]:
        """Yield the partitions that this broker leads."""
        for partition in self.partitions.values():
            if isinstance(partition.role, LeaderState):
                yield partition

    def in_use(self, leader_id: int) -> frozenset[TopicIdPartition]:
        """Return the partitions followed from that broker that have received records in the last IN_USE_MS."""
        since_ms = self._clock.wall_ms() - IN_USE_MS
        return frozenset(
            identity
            for identity, partition in self.partitions.items()
            if isinstance(partition.role, FollowerState)
            and partition.role.leader_id == leader_id
            and partition.log.has_records_since(since_ms)
        )

    def adopt(self, identity: TopicIdPartition, topic: str, config: LogConfig) -> bool:
        """Register a replica whose log is already open, as after a start.

        Returns False when there is no such log; `prepare` creates it.
        """
        if identity in self.partitions:
            return True
        opened = self._directory.get(str(identity.topic_id), identity.partition)
        if opened is None:
            return False
        opened.reconfigure(config)
        self._add(identity, topic, opened)
        return True

    async def prepare(self, replicas: Iterable[tuple[TopicIdPartition, str, LogConfig]]) -> None:
        """Open the logs of these replicas, creating new ones durably.

        Does not raise: a replica whose log cannot be opened is skipped and the error is logged.
        """
        missing = [replica for replica in replicas if not self.adopt(*replica)]
        created = await self._directory.create_logs(
            [
                (LogIdentity(topic, str(identity.topic_id), identity.partition), config)
                for identity, topic, config in missing
            ],
            now_ms=self._clock.wall_ms(),
        )
        for (identity, topic, _), opened in zip(missing, created, strict=True):
            if isinstance(opened, PartitionLog):
                self._failed_creations.pop(identity, None)
                self._add(identity, topic, opened)
            elif identity not in self._failed_creations:
                # Retried every few seconds, logged once.
                self._failed_creations[identity] = None
                self._limited_log.write(
                    logging.ERROR,
                    "replica cannot be created yet",
                    partition=f"{topic}-{identity.partition}",
                    error=str(opened),
                )

    async def request_new_leaders(self, led: Mapping[TopicIdPartition, PartitionRegistration]) -> None:
        """Ask the controller to replace this node as leader of partitions whose logs it cannot read.

        Nodes that the given ISR omits lead only if no other one can.
        """
        await self._proposals.request_new_leaders(led)

    def lead(self, identity: TopicIdPartition, registration: PartitionRegistration, min_insync_replicas: int) -> None:
        """Start leading a partition in the leader epoch of `registration`."""
        self._unfollow(identity)
        partition = self._usable(identity, registration)
        if partition is None:
            return
        if isinstance(partition.role, LeaderState):
            self._isr_changes.note(partition.role.isr, registration.isr)
        try:
            if not continue_after_uploads(partition, registration, self._clock.wall_ms()):
                partition.become_follower(-1, registration.leader_epoch, ElectedState)
                return
        except LogOfflineError as error:
            partition.went_offline(error)
            return
        state = LeaderState.elected(
            node_id=self.node_id,
            leader_epoch=registration.leader_epoch,
            partition_epoch=registration.partition_epoch,
            replicas=registration.replicas,
            isr=registration.isr,
            log_end_offset=partition.log.log_end_offset,
            flushed_offset=partition.log.flushed_offset,
            high_watermark=partition.high_watermark,
            min_insync_replicas=min_insync_replicas,
            now_ms=self._clock.now_ms(),
        )
        partition.become_leader(state)
        self.consider_leave(partition)
        self.request_flush(partition)

    def follow(self, identity: TopicIdPartition, registration: PartitionRegistration) -> None:
        """Start following the leader of `registration`, or wait for one when there is none."""
        partition = self._usable(identity, registration)
        if partition is None:
            return
        partition.become_follower(registration.leader, registration.leader_epoch)
        self._unfollow(identity)
        peer = self._addresses.find(registration.leader) if registration.leader >= 0 else None
        if peer is not None:
            fetcher = self._fetcher(peer)
            fetcher.follow(partition, registration.leader_epoch)
            self._following[identity] = fetcher

    def update(self, identity: TopicIdPartition, registration: PartitionRegistration, min_insync_replicas: int) -> None:
        """Apply a new ISR or assignment to a partition that this broker still leads."""
        partition = self.partitions.get(identity)
        if partition is None or not isinstance(partition.role, LeaderState):
            return
        self._isr_changes.note(partition.role.isr, registration.isr)
        partition.metadata_changed(registration, min_insync_replicas, self._clock.now_ms())
        self.consider_leave(partition)
        self.consider_join(partition)

    def retire(self, identity: TopicIdPartition) -> None:
        """End a replica's role at once: it is reassigned or its topic was deleted. `delete` removes its data."""
        self._unfollow(identity)
        self.removed_logs.discard(identity)
        partition = self.partitions.pop(identity, None)
        if partition is not None:
            del self._by_log[partition.log]
            partition.close()
            # These refer to the partition. Without the reference cycles, its memory is freed at once.
            partition.on_offline.clear()
            partition.log.damage.on_change.clear()

    def copy_again(self, identity: TopicIdPartition, reason: str, *, may_be_in_sync: bool = True) -> None:
        """Replace a follower's log, or one that cannot be opened, with a new copy (`failover/log_replacement`).

        Nothing happens if no other node leads the partition, or if its ISR changes first: the caller asks again.
        `may_be_in_sync` is False if the leader cannot have admitted this log to the ISR in its epoch.
        """
        self.on_copy_needed.run(identity, reason, may_be_in_sync)

    async def delete(self, leaving: Mapping[TopicIdPartition, str]) -> None:
        """Remove replicas and their data. `leaving` maps each to the reason."""
        deleted: dict[LogKey, tuple[str, str]] = {}
        for identity, reason in leaving.items():
            self.retire(identity)
            self._failed_creations.pop(identity, None)
            key = LogKey(str(identity.topic_id), identity.partition)
            if (opened := self._directory.get(*key)) is not None:
                deleted[key] = opened.folder, reason
        errors = await self._directory.delete_logs(deleted)
        for key, (folder, reason) in deleted.items():
            if key in errors:
                log.error("replica data could not be deleted", folder=folder, error=str(errors[key]))
            else:
                self._limited_log.write(
                    logging.INFO, "replica removed", folder=folder, topic_id=key.topic_id, reason=reason
                )

    async def set_aside(self, leaving: Mapping[TopicIdPartition, str]) -> None:
        """Remove replicas but keep their logs as stray logs. `leaving` maps each to the reason."""
        for identity, reason in leaving.items():
            self.retire(identity)
            self._failed_creations.pop(identity, None)
            try:
                stray = await self.stray_logs.add(str(identity.topic_id), identity.partition)
            except OttlaError as error:
                log.error("stray log cannot be renamed and was left unchanged", error=str(error))
                continue
            if stray is not None:
                topic = stray.identity.topic_name
                self._limited_log.write(
                    logging.WARNING,
                    "stray log kept",
                    partition=f"{topic}-{identity.partition}",
                    topic_id=str(identity.topic_id),
                    records=stray.end_offset - stray.start_offset,
                    folder=stray.folder,
                    reason=reason,
                    to_restore_it=f"ottla stray-logs restore {topic}",
                )

    def logs(self) -> list[TopicIdPartition]:
        """Return all logs in the data directory except stray and unreadable ones (bugs.md S6)."""
        return [TopicIdPartition(UUID(key.topic_id), key.partition) for key in self._directory.logs]

    @property
    def has_unreadable_logs(self) -> bool:
        """Return whether there are logs that `logs` omits."""
        return any(not folder.endswith(DELETED_SUFFIX) for folder in self._directory.failed)

    def metadata_was_lost(self) -> None:
        """Record that the ISRs may be outdated, so that a leader may lack any record that this node has now."""
        self._unconfirmed = {opened: opened.log_end_offset for opened in self._directory.logs.values()}
        for partition in self.partitions.values():
            partition.unconfirmed_end = self._unconfirmed.pop(partition.log, 0)

    @property
    def has_unconfirmed_records(self) -> bool:
        """Return whether records from before `metadata_was_lost` are neither committed again nor set aside."""
        return any(opened in self._unconfirmed for opened in self._directory.logs.values()) or any(
            partition.high_watermark < partition.unconfirmed_end for partition in self.partitions.values()
        )

    async def save_applied(self, position: MetadataPosition | None) -> bool:
        """Store the position up to which the metadata is applied, or None for unknown.

        Returns whether it is durable.
        """
        if position != self.applied or position is None:
            try:
                await applied_metadata.write(self._directory.disk, position, self._incarnation.metadata_level)
            except OSError as error:
                reason = shortage(f"write {applied_metadata.FILE}", error) or error
                self._limited_disk_log.write(logging.WARNING, "no replica can be created for now", error=str(reason))
                return False
            self.applied = position
        return True

    def reconsider_joins(self) -> None:
        """Check again which followers may join an ISR, after the state of a broker has changed."""
        self._proposals.brokers_changed()
        for partition in self.led():
            self.consider_join(partition)

    def reconsider_waiting(self) -> None:
        """Propose at once to remove fenced and stopping brokers from ISRs whose records wait for them."""
        for partition in self.led():
            self._proposals.consider_release(partition)

    def health_changed(self, health: Health) -> None:
        """Remove degraded followers from the ISRs that can spare them, and readmit those that are needed or healthy."""
        full = {fault.node_id for fault in health.degradations if fault.reason is Reason.DISK_FULL}
        self.disk_guard.full_peers = frozenset(full - {self.node_id})
        if self._proposals.set_health(health, self.node_id):
            self._health_changed.set()

    def lease_lapsed(self) -> None:
        """Wake all waiting reads, which then fail. Unlike an append, a read can be repeated without harm."""
        for partition in self.partitions.values():
            partition.wake_readers()

    def lease_ended(self) -> None:
        """Fail all waiting requests, so that clients look for another leader at once."""
        for partition in self.partitions.values():
            partition.lease_ended()

    def registered_again(self) -> None:
        """Send this broker's new epoch to the leaders that it follows."""
        self._high_watermarks.forget_lost_ends()
        for fetcher in self._fetchers.values():
            fetcher.send_broker_epoch()

    def set_lag_time_max(self, lag_time_max_ms: int) -> None:
        """Set `replica.lag.time.max.ms`."""
        self._proposals.lag_time_max_ms = lag_time_max_ms

    def throttle(self, leading: Throttle, following: Throttle) -> None:
        """Limit how fast the listed replicas catch up, separately for leaders and followers on this node (KIP-73)."""
        if leading != self._leader_quota.throttle:
            topic_ids = leading.listed.keys() | self._leader_quota.throttle.listed.keys()
            self._leader_quota.change(leading)
            for partition in self.led():
                if partition.identity.topic_id in topic_ids:
                    # Wake up followers that were throttled.
                    partition.on_append.run()
        if following != self._follower_quota.throttle:
            topic_ids = following.listed.keys() | self._follower_quota.throttle.listed.keys()
            self._follower_quota.change(following)
            for fetcher in self._fetchers.values():
                fetcher.throttle_changed(topic_ids)

    def request_flush(self, partition: Partition) -> None:
        """Flush appended records with the next group commit; with flush.policy=os they count as durable at once."""
        if partition.log.needs_flush:
            self.group_commit.request(partition.log)
        else:
            self.log_flushed(partition.log)

    def log_flushed(self, flushed: PartitionLog) -> None:
        """Handle the group commit's report that the durable end of a log has moved."""
        partition = self._by_log.get(flushed)
        if partition is None:
            return
        partition.flushed()
        fetcher = self._following.get(partition.identity)
        if fetcher is not None:
            fetcher.flushed(partition.identity)

    def log_failed(self, failed: PartitionLog, error: OttlaError) -> None:
        """Handle the group commit's report that a log is offline after an I/O error."""
        partition = self._by_log.get(failed)
        if partition is not None:
            partition.went_offline(error)

    def _add(self, identity: TopicIdPartition, topic: str, opened: PartitionLog) -> None:
        high_watermark = self._high_watermarks.stored_offset(identity)
        partition = Partition(identity, topic, opened, self.node_id, self.disk_guard, high_watermark)
        partition.unconfirmed_end = self._unconfirmed.pop(opened, 0)
        partition.on_offline.add(partial(self._offline, partition))
        opened.damage.on_change.add(partial(self.on_damage.run, partition))
        self.partitions[identity] = partition
        self._by_log[opened] = partition
        if opened.state.offline is not None:
            partition.went_offline(opened.state.offline)
        elif opened.damage.needs_repair:
            self.on_damage.run(partition)

    def _offline(self, partition: Partition) -> None:
        """Report the failure so that other brokers take over leadership. The next start checks the log (bugs.md S1)."""
        identity = partition.identity
        if self.partitions.get(identity) is not partition:
            # A late reader has met the closed log of a replica that was removed or replaced.
            return
        self._unfollow(identity)
        if self._directory.is_removed(partition.log.folder):
            message = "replica is offline until it is copied from another leader: its folder was removed"
            self._limited_log.write(logging.ERROR, message, partition=partition.name)
            self.removed_logs.add(identity)
            self.on_log_removed.run()
            return
        log.error(
            "replica is offline until this node is restarted: its disk failed",
            partition=partition.name,
            error=str(partition.offline),
        )
        self.on_log_lost.run()

    def _usable(self, identity: TopicIdPartition, registration: PartitionRegistration) -> Partition | None:
        """Return the replica for a new role, unless its log could not be opened or is offline."""
        partition = self.partitions.get(identity)
        if partition is None or partition.offline is not None:
            return None
        partition.unclean_epoch = registration.unclean_epoch
        if registration.leader >= 0:
            self.truncations.leader_elected(partition, registration)
        # After a loss of metadata, the log may really have later epochs.
        if not partition.unconfirmed_end:
            partition.log.state.reject_epochs_after(registration.leader_epoch)
        return partition

    def _fetcher(self, peer: Peer) -> ReplicaFetcher:
        fetcher = self._fetchers.get(peer)
        if fetcher is None:
            fetcher = ReplicaFetcher(
                network=self._network,
                peer=peer,
                incarnation=self._incarnation,
                replicas=self,
                clock=self._clock,
                rng=self._rng,
                quota=self._follower_quota,
                truncations=self.truncations,
            )
            self._fetchers[peer] = fetcher
            if self._tasks is not None:
                self._tasks.create_task(fetcher.fetch_from_leader())
        return fetcher

    def _unfollow(self, identity: TopicIdPartition) -> None:
        fetcher = self._following.pop(identity, None)
        if fetcher is not None:
            fetcher.unfollow(identity)

    async def _review_isrs(self) -> None:
        while True:
            await wait_for_event(self._health_changed, self._proposals.lag_time_max_ms / 2000)
            self._health_changed.clear()
            async for partition in in_slices(list(self.led())):
                self.consider_leave(partition)
                self.consider_join(partition)
