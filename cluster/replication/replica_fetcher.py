"""The follower's side of replication: one fetcher per leader broker, with many partitions on its stream.

Despite Kafka's name, it sends no fetch requests: it subscribes, and the leader pushes (`leader_session`). A followed
partition is in one of four states:

    state        what happens                                                         next state
    due          `_send` sends Subscribe with the end and the last epoch of the log   subscribed
    subscribed   PartitionData with batches: append them, and request a flush.        subscribed
                 After the flush, `_send` sends a ReplicaAck
                 PartitionData with `diverged_at`, `purge` or `superseding_offset`    diverged
                 an error of the leader, or of the append                             paused
    diverged     `_resolve_divergences` truncates, begins a copy, or stores the end   due
    paused       a timer runs; repeated errors make it longer                         due

When the leader's log starts later, `_store_starts` makes that durable, and a ReplicaAck says so.

A new leader epoch or a new stream makes a partition due again. A log with records only before the leader's start
begins again there. A compacted log that cannot be continued safely is replaced by a new copy (`_copy_again`).

This must never happen:

- The leader is told that records are flushed before they are. It would acknowledge them to the producer.
- Data of an ended subscription is appended. Each subscription has a new number, and `_receive` drops other numbers.
- A batch is appended after its predecessor has failed, which would leave a gap. A failure ends the subscription.
- A log is truncated for a leader that has been replaced. After each `await`, the subscription is checked again.
"""

import asyncio
import logging
import random
from collections.abc import Container, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Protocol
from uuid import UUID

import msgspec

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.network import Peer, PeerGoneError, PeerNetwork, PeerRefusedError, PeerStream
from ottla.cluster.replication.checkpoint_choice import CHECKPOINTS_AT_ONCE
from ottla.cluster.replication.frames import (
    PARTITIONS_MAX,
    WINDOW_BYTES,
    FollowerFrame,
    PartitionDataIn,
    Purge,
    ReplicaAck,
    ReplicationGrant,
    Subscribe,
    decode_leader_frame,
    encode,
)
from ottla.cluster.replication.grants import Grants
from ottla.cluster.replication.last_batch import last_crcs
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replication_quota import ReplicationQuota
from ottla.cluster.replication.truncation_guard import TruncationGuard
from ottla.common import formats
from ottla.common.backoff import Backoff
from ottla.common.clock import Clock
from ottla.common.concurrency import map_at_once, run_until_first_ends
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.storage.append_times import AppendTimes
from ottla.storage.errors import DiskFullError, LogOfflineError
from ottla.storage.log_truncation import TruncationPlan
from ottla.storage.producers.producer_state import ProducerStates

log = get_logger("replication")

# Pauses before retries, in seconds; jittered by half.
RECONNECT_MIN_S = 0.02
RECONNECT_MAX_S = 0.5
RESUBSCRIBE_S = 0.003
RESUBSCRIBE_MAX_S = 1.0
# A follower may learn of a failover before the new leader, which needs longer the more partitions it takes over.
RESUBSCRIBE_PER_PARTITION_S = 0.00002
DISK_FULL_PAUSE_S = 1.0
# An idle follower sends keepalives: a broken connection is detected only by sending.
KEEPALIVE_S = 1.0
REPORT_APPENDED_BYTES = WINDOW_BYTES // 8
_SUPERSEDED_BY_LOST = "compaction may have removed values in favour of records that are lost"


class _FollowedPartition(msgspec.Struct, eq=False):
    """A partition that is followed in one leader epoch."""

    partition: Partition
    leader_epoch: int
    number: int = 0
    """The number of its current subscription; 0 while there is none."""
    acked: tuple[int, int] = (-1, -1)
    """The log end and the durable end that the leader last got."""
    acked_start_offset: int = 0
    """The durable start of the log that the leader last got."""
    logged_error: str = ""
    backoff: Backoff = msgspec.field(default_factory=lambda: Backoff(RESUBSCRIBE_S, RESUBSCRIBE_MAX_S))
    """The pauses between subscriptions grow, because each one costs the leader work, too."""
    waits_for_room: bool = False
    """Whether records were refused because the disk is full."""
    retry_timer: asyncio.TimerHandle | None = None
    purge_number: int = -1
    """The leader's `Purge.number` when this log began its copy in this epoch; -1 if it has begun none."""
    superseding_offset: int = 0
    """The leader's superseding end (`replica_compaction`), once it is durable here."""
    gets_records: bool = False
    """Whether the current subscription asks for records. Only then does the leader send its superseding end."""


class FollowedReplicas(Protocol):
    """The replicas of this broker, as a fetcher uses them."""

    def copy_again(self, identity: TopicIdPartition, reason: str, *, may_be_in_sync: bool) -> None:
        """Replace a log with a new copy."""

    async def save_high_watermarks(self) -> None:
        """Store the high watermarks now."""

    def request_flush(self, partition: Partition) -> None:
        """Flush the partition with the next group commit."""


class ReplicaFetcher:
    """Follows the partitions led by one broker."""

    def __init__(
        self,
        network: PeerNetwork,
        peer: Peer,
        incarnation: Incarnation,
        replicas: FollowedReplicas,
        clock: Clock,
        rng: random.Random,
        quota: ReplicationQuota,
        truncations: TruncationGuard,
    ) -> None:
        self.is_reading = False
        """Whether this fetcher waits for the disk, and sends nothing meanwhile."""
        self._network = network
        self._peer = peer
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._incarnation = incarnation
        self._replicas = replicas
        self._now_wall_ms = clock.wall_ms
        self._rng = rng
        self._truncations = truncations
        self._following: dict[TopicIdPartition, _FollowedPartition] = {}
        self._by_number: dict[int, _FollowedPartition] = {}  # The followed partitions whose `number` is not 0.
        self._last_number = 0  # It only grows, also across streams.
        self._to_subscribe: dict[TopicIdPartition, None] = {}  # The due ones; a subset of `_following`, like `_to_ack`.
        self._to_unsubscribe: list[int] = []  # Ended subscriptions, of which the leader does not know yet.
        self._to_ack: dict[TopicIdPartition, None] = {}
        self._no_room: list[int] = []  # The subscriptions to report as ended by a full disk.
        self._is_broker_epoch_due = False  # The next frame must carry a new broker epoch.
        self._is_keepalive_due = False  # The next frame is sent even if it is empty.
        self._appended_bytes = 0  # All batches received on this stream, also those that were dropped.
        self._reported_appended_bytes = 0  # What the leader knows of these; it reopens its window by them.
        self._wake = asyncio.Event()
        self._grants = Grants(quota, self._wake.set)
        self._has_partitions = asyncio.Event()  # Set exactly while `_following` is not empty.
        self._diverged: dict[int, tuple[int, int] | Purge | int] = {}
        """By subscription: the leader's `diverged_at`, `purge` or `superseding_offset`."""
        self._has_diverged = asyncio.Event()
        self._new_starts: dict[TopicIdPartition, None] = {}
        """The logs whose start has moved, and which the leader has not been told about."""
        self._has_new_starts = asyncio.Event()

    def follow(self, partition: Partition, leader_epoch: int) -> None:
        """Start following, or continue in a new leader epoch."""
        self.unfollow(partition.identity)
        self._following[partition.identity] = _FollowedPartition(partition, leader_epoch)
        self._subscribe_soon(partition.identity)
        self._has_partitions.set()

    def unfollow(self, identity: TopicIdPartition) -> None:
        """Stop following."""
        following = self._following.pop(identity, None)
        self._to_subscribe.pop(identity, None)
        self._to_ack.pop(identity, None)
        self._grants.end(identity)
        if following is not None and following.retry_timer is not None:
            following.retry_timer.cancel()
        if following is not None and following.number:
            del self._by_number[following.number]
            self._to_unsubscribe.append(following.number)
            self._wake.set()
        if not self._following:
            self._has_partitions.clear()

    def flushed(self, identity: TopicIdPartition) -> None:
        """Acknowledge to the leader that the durable end of a followed log has moved."""
        following = self._following.get(identity)
        if following is not None and following.number:
            self._to_ack[identity] = None
            self._wake.set()

    def send_broker_epoch(self) -> None:
        """Send the new broker epoch after this broker has registered again. No ISR accepts an old one (KIP-903)."""
        self._is_broker_epoch_due = True
        for identity in self._following:
            self._subscribe_soon(identity)

    def throttle_changed(self, topic_ids: Container[UUID]) -> None:
        """Resubscribe to replicas of these topics because their throttle has changed."""
        for identity, following in self._following.items():
            if following.number and identity.topic_id in topic_ids:
                self._subscribe_soon(identity)

    async def fetch_from_leader(self) -> None:
        """Keep a stream to the leader until cancelled, with growing pauses between failed attempts."""
        backoff, has_warned = Backoff(RECONNECT_MIN_S, RECONNECT_MAX_S, rng=self._rng), False
        loop = asyncio.get_running_loop()
        while True:
            await self._has_partitions.wait()
            began_s, was_open = loop.time(), False
            try:
                async with self._network.open_stream(self._peer, "Replicate") as stream:
                    was_open = True
                    await self._session(stream)
                reason = "the session ended"
            except (PeerGoneError, PeerRefusedError) as error:
                reason = str(error)
            except msgspec.DecodeError as error:
                reason = f"it sent malformed data: {error}"
            self._forget_session()
            if loop.time() - began_s > 1.0:
                backoff.reset()
            # Log the end of an established stream and the first failed attempt, but not the retries.
            write_log = log.info if was_open or not has_warned else log.debug
            has_warned = True
            write_log("replication stream ended", leader=self._peer.node_id, reason=reason)
            await asyncio.sleep(backoff.next_s())

    async def _session(self, stream: PeerStream) -> None:
        for identity in self._following:
            self._to_subscribe[identity] = None
        self._wake.set()
        await run_until_first_ends(
            self._receive(stream),
            self._send(stream),
            self._schedule_keepalives(),
            self._resolve_divergences(),
            self._store_starts(),
        )

    def _forget_session(self) -> None:
        self._by_number.clear()
        for following in self._following.values():
            following.number = 0
        self._to_subscribe.clear()
        self._to_unsubscribe.clear()
        self._to_ack.clear()
        self._no_room.clear()
        self._grants.clear()
        self._diverged.clear()
        self._appended_bytes = self._reported_appended_bytes = 0

    async def _schedule_keepalives(self) -> None:
        while True:
            await asyncio.sleep(KEEPALIVE_S)
            self._is_keepalive_due = True
            self._wake.set()

    async def _send(self, stream: PeerStream) -> None:
        version = formats.REPLICATION.version_at(self._incarnation.metadata_level)
        await stream.send(encode(FollowerFrame(broker_epoch=self._incarnation.broker_epoch, version=version)))
        while True:
            await self._wake.wait()
            self._wake.clear()
            due = [self._following[identity].partition for identity in islice(self._to_subscribe, PARTITIONS_MAX)]
            frame = self._next_frame(await self._read_last_crcs(due) if due else {})
            if frame is not None:
                await stream.send(encode(frame))

    async def _read_last_crcs(self, due: list[Partition]) -> dict[TopicIdPartition, int | None]:
        self.is_reading = True
        try:
            return await last_crcs(due)
        finally:
            self.is_reading = False

    def _next_frame(self, crcs: dict[TopicIdPartition, int | None]) -> FollowerFrame | None:
        for identity in crcs:
            if identity not in self._to_subscribe:
                continue
            partition = self._following[identity].partition
            if partition.compaction.may_have_lost_superseding_records(partition.unclean_epoch):
                del self._to_subscribe[identity]
                self._copy_again(self._following[identity], _SUPERSEDED_BY_LOST)
        subscribe = [
            self._subscription(identity, crc) for identity, crc in crcs.items() if identity in self._to_subscribe
        ]
        unsubscribe, no_room, self._no_room = self._to_unsubscribe, self._no_room, []
        acks = [ack for identity in _pop_partitions(self._to_ack) if (ack := self._ack(identity)) is not None]
        self._to_unsubscribe = []
        if self._to_subscribe or self._to_ack:
            self._wake.set()
        grants = [
            ReplicationGrant(self._following[identity].number, count)
            for identity, count in self._grants.take_unsent().items()
        ]
        appended = 0
        if self._appended_bytes > self._reported_appended_bytes:
            appended = self._reported_appended_bytes = self._appended_bytes
        if not (subscribe or unsubscribe or acks or grants or appended or self._is_keepalive_due):
            return None
        self._is_keepalive_due = False
        epoch = self._incarnation.broker_epoch if self._is_broker_epoch_due else -1
        self._is_broker_epoch_due = False
        return FollowerFrame(
            subscribe=subscribe,
            unsubscribe=unsubscribe,
            acks=acks,
            appended_bytes=appended,
            broker_epoch=epoch,
            no_room=no_room,
            grants=grants,
        )

    def _subscription(self, identity: TopicIdPartition, last_crc: int | None) -> Subscribe:
        del self._to_subscribe[identity]
        following = self._following[identity]
        if following.number:
            self._by_number.pop(following.number, None)
        self._last_number += 1
        following.number = self._last_number
        self._by_number[following.number] = following
        log_ = following.partition.log
        following.acked = (log_.log_end_offset, log_.flushed_offset)
        following.acked_start_offset = 0
        following.gets_records = not following.waits_for_room
        return Subscribe(
            subscription=following.number,
            topic_id=identity.topic_id,
            partition=identity.partition,
            leader_epoch=following.leader_epoch,
            offset=log_.log_end_offset,
            last_epoch=log_.state.epochs.latest_epoch,
            flushed_offset=log_.flushed_offset,
            granted=self._grants.add_subscription(identity),
            waits_for_room=following.waits_for_room,
            local_start_offset=log_.local_start_offset,
            purge_number=following.purge_number,
            last_crc=last_crc,
            superseding_offset=following.superseding_offset,
        )

    def _ack(self, identity: TopicIdPartition) -> ReplicaAck | None:
        following = self._following[identity]
        position = (following.partition.log.log_end_offset, following.partition.log.flushed_offset)
        start_offset = following.partition.log.maintenance.durable_start_offset
        if not following.number or (position == following.acked and start_offset == following.acked_start_offset):
            return None
        following.acked, following.acked_start_offset = position, start_offset
        return ReplicaAck(following.number, *position, bool(following.partition.on_commit), start_offset)

    async def _receive(self, stream: PeerStream) -> None:
        while True:
            frame = await stream.receive()
            for data in decode_leader_frame(frame):
                self._appended_bytes += len(data.batches)
                following = self._by_number.get(data.subscription)
                if following is None:
                    continue
                if divergence := data.diverged_at or data.purge or data.superseding_offset:
                    self._diverged[data.subscription] = divergence
                    self._has_diverged.set()
                else:
                    self._apply_update(following, data)
            # Smaller amounts are sent with the next acknowledgement: a frame for every record would double what the
            # leader reads.
            if self._appended_bytes - self._reported_appended_bytes >= REPORT_APPENDED_BYTES:
                self._wake.set()

    def _apply_update(self, following: _FollowedPartition, data: PartitionDataIn) -> None:
        """Append, resubscribe or restart the log, as the leader's update requires."""
        partition = following.partition
        with self._reporting_errors(following):
            if data.error == ErrorCode.OFFSET_OUT_OF_RANGE:
                producers = ProducerStates.decode(data.producers) if data.producers else None
                partition.restart_at(data.local_start_offset, producers)
                self._subscribe_soon(partition.identity)
            elif data.error:
                takeover_s = RESUBSCRIBE_PER_PARTITION_S * len(self._following)
                self._subscribe_later(following, following.backoff.next_s() + takeover_s)
            else:
                self._append(partition, data)
                if following.gets_records:
                    partition.compaction.assume_superseding_end(data.high_watermark, partition.role.leader_epoch)
                if len(data.batches):
                    following.backoff.reset()
                if data.local_start_offset > partition.log.log_end_offset:
                    # The leader has deleted the next records: its answer says where to start.
                    self._subscribe_soon(partition.identity)
                elif data.local_start_offset > following.acked_start_offset:
                    self._new_starts[partition.identity] = None
                    self._has_new_starts.set()

    async def _store_starts(self) -> None:
        """Make the leader's deletions durable, a few logs at a time, and acknowledge them."""
        while True:
            await self._has_new_starts.wait()
            self._has_new_starts.clear()
            while self._new_starts:
                await map_at_once(self._store_start, _pop_partitions(self._new_starts), CHECKPOINTS_AT_ONCE)

    async def _store_start(self, identity: TopicIdPartition) -> None:
        if (following := self._following.get(identity)) is None:
            return
        partition = following.partition
        try:
            if partition.log.maintenance.durable_start_offset < partition.log.local_start_offset:
                await partition.log.maintenance.checkpoint()
        except OttlaError as error:
            # Otherwise the replica has left this node meanwhile, and its log is closed.
            if partition.identity in self._following:
                self._limited_log.write(
                    logging.WARNING, "replica could not store a deletion", partition=partition.name, error=str(error)
                )
                self._new_starts[partition.identity] = None
                await asyncio.sleep(DISK_FULL_PAUSE_S)
        else:
            self.flushed(partition.identity)

    async def _resolve_divergences(self) -> None:
        """Truncate diverged logs one by one in a separate task: finding the offset may require much reading."""
        while True:
            await self._has_diverged.wait()
            self._has_diverged.clear()
            while self._diverged:
                number = next(iter(self._diverged))
                divergence = self._diverged.pop(number)
                following = self._by_number.get(number)
                if following is None:
                    continue
                if isinstance(divergence, Purge):
                    await self._begin_copy(following, divergence)
                elif isinstance(divergence, int):
                    await self._store_superseding_end(following, divergence)
                else:
                    await self._truncate_diverged(following, divergence)

    async def _begin_copy(self, following: _FollowedPartition, purge: Purge) -> None:
        """Copy a log from its start, because the leader has removed tombstones or markers that it lacks."""
        log_, number = following.partition.log, following.number
        if log_.local_start_offset < log_.log_end_offset:
            self._copy_again(following, "its leader has removed tombstones or transaction markers that it lacks")
            return
        with self._reporting_errors(following):
            await log_.maintenance.raise_purged_offset(purge.offset)
            if self._by_number.get(number) is following:
                following.purge_number = purge.number
                self._subscribe_soon(following.partition.identity)

    async def _store_superseding_end(self, following: _FollowedPartition, offset: int) -> None:
        """Note durably that the log is a partial copy until it reaches `offset`, before it gets compacted batches."""
        number = following.number
        with self._reporting_errors(following):
            await following.partition.log.maintenance.raise_superseding_end(offset, following.leader_epoch)
            following.superseding_offset = offset
            if self._by_number.get(number) is following:
                self._subscribe_soon(following.partition.identity)

    def _copy_again(self, following: _FollowedPartition, reason: str) -> None:
        self._replicas.copy_again(following.partition.identity, reason, may_be_in_sync=False)
        self._resubscribe_later(following, RESUBSCRIBE_MAX_S)

    async def _truncate_diverged(self, following: _FollowedPartition, diverged_at: tuple[int, int]) -> None:
        """Truncate what the leader does not have, unless the subscription has ended by the time the offset is known."""
        partition, number = following.partition, following.number
        with self._reporting_errors(following):
            target = _common_end(partition, *diverged_at)
            plan = await partition.log.plan_truncation(target)
            was_committed = target < max(partition.high_watermark, partition.log.compacted_offset)
            must_copy_again = was_committed and partition.log.config.compacts
            predates_election = partition.compaction.predates_unclean_election(partition.unclean_epoch)
            becomes_stray_log = must_copy_again and predates_election
            if self._by_number.get(number) is following and not becomes_stray_log:
                await self._truncations.before_truncation(partition, target)
            if self._by_number.get(number) is not following:
                return
            if must_copy_again:
                self._copy_again(following, _SUPERSEDED_BY_LOST)
                return
            self._truncate(partition, target, plan)
            if was_committed:
                # The next start must not take this truncation for a loss.
                await self._replicas.save_high_watermarks()
            if self._by_number.get(number) is following:
                self._subscribe_soon(partition.identity)

    @contextmanager
    def _reporting_errors(self, following: _FollowedPartition) -> Iterator[None]:
        """Handle an error in one partition without ending the stream or the work on other partitions."""
        partition = following.partition
        try:
            yield
        except DiskFullError as error:
            self._limited_log.write(logging.WARNING, "replica: disk full", partition=partition.name, reason=str(error))
            if following.number:
                self._no_room.append(following.number)
            following.waits_for_room = True
            self._resubscribe_later(following, DISK_FULL_PAUSE_S)
        except LogOfflineError as error:
            if self._following.get(partition.identity) is following:
                self.unfollow(partition.identity)
            partition.went_offline(error)
        except OttlaError as error:
            # The follower retries soon; the error is logged again only when it changes.
            if following.logged_error != str(error):
                following.logged_error = str(error)
                log.error("replica could not apply the leader's data", partition=partition.name, error=str(error))
            self._resubscribe_later(following, following.backoff.next_s())

    def _resubscribe_later(self, following: _FollowedPartition, pause_s: float) -> None:
        """Unsubscribe and retry later: after a refused batch, the following ones would leave a gap in the log."""
        if self._following.get(following.partition.identity) is not following:
            return
        if following.number:
            del self._by_number[following.number]
            self._to_unsubscribe.append(following.number)
            following.number = 0
            self._grants.end(following.partition.identity)
            self._wake.set()
        self._subscribe_later(following, pause_s)

    def _append(self, partition: Partition, data: PartitionDataIn) -> None:
        if len(data.batches):
            catches_up = partition.log.log_end_offset < data.high_watermark
            partition.append_as_follower(data.batches, data.times or AppendTimes(now_ms := self._now_wall_ms(), now_ms))
            self._replicas.request_flush(partition)
            if catches_up:
                self._grants.used(partition.identity, len(data.batches))
        partition.follower_saw(data.high_watermark, data.local_start_offset)

    def _truncate(self, partition: Partition, target: int, plan: TruncationPlan | None) -> None:
        if target < partition.log.log_end_offset:
            log.info(
                "truncating a replica to where it agrees with its leader",
                partition=partition.name,
                from_offset=partition.log.log_end_offset,
                to_offset=target,
                leader=self._peer.node_id,
            )
        partition.truncate(target, plan)

    def _subscribe_soon(self, identity: TopicIdPartition) -> None:
        self._to_subscribe[identity] = None
        self._wake.set()

    def _subscribe_later(self, following: _FollowedPartition, pause_s: float) -> None:
        if following.retry_timer is not None:
            following.retry_timer.cancel()
        delay_s = pause_s * (0.5 + self._rng.random())
        following.retry_timer = asyncio.get_running_loop().call_later(delay_s, self._retry_subscription, following)

    def _retry_subscription(self, following: _FollowedPartition) -> None:
        identity = following.partition.identity
        if self._following.get(identity) is not following:
            return
        if following.waits_for_room:
            # Accept no records before there is space: the follower would rejoin the ISR only to block the next record.
            following.waits_for_room = not following.partition.has_room_to_follow
            if following.waits_for_room:
                self._subscribe_later(following, DISK_FULL_PAUSE_S)
                if following.number:
                    return
        self._subscribe_soon(identity)


def _pop_partitions(waiting: dict[TopicIdPartition, None]) -> list[TopicIdPartition]:
    """Remove and return as many partitions as fit into a frame."""
    identities = list(islice(waiting, PARTITIONS_MAX))
    for identity in identities:
        del waiting[identity]
    return identities


def _common_end(partition: Partition, epoch: int, end_offset: int) -> int:
    """Return the offset up to which the logs agree: the end of the largest epoch both know (KIP-279)."""
    local_end = partition.log.end_offset_for_epoch(epoch)
    target = min(local_end.end_offset, end_offset) if local_end.epoch == epoch else local_end.end_offset
    return max(min(target, partition.log.log_end_offset), partition.log.local_start_offset)
