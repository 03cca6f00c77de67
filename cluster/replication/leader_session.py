"""The leader's side of a replication stream: one session sends a follower broker all partitions that it follows here.

In Kafka, followers fetch. Here a follower subscribes once, and the leader pushes each append (`frames` has the fields):

    follower                                  leader
    Subscribe(epoch, end of its log)    ->    compares the two logs (`_subscribe`)
                                        <-    PartitionData(diverged_at or error): no subscription; or else
                                        <-    PartitionData(batches, high watermark), after each append
    ReplicaAck(flushed_offset)          ->    may advance the high watermark, or let the follower join the ISR

A subscription is *idle* until an append makes it *ready*. After a commit it is usually *delayed*, so that the next
records can carry the new high watermark (`subscription`). It is *closed* when the follower unsubscribes, the leader
epoch ends, a read fails or the stream breaks. Each frame takes data from the ready subscriptions in turn.
While `WINDOW_BYTES` are sent and not yet appended, no more records are sent: a slow follower cannot fill our memory.

This must never happen:

- A follower whose log differs from ours gets records, or counts for the high watermark. So `_subscribe` compares first.
- A record counts as replicated before the follower has flushed it. `_acked` uses only the flushed offset.
- A subscription is used in a later leader epoch. `_acked` and `_next_data` compare the epoch each time.
- A leader with a damaged log makes a follower truncate, although that follower may have the only intact copy.
"""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Protocol

from ottla.cluster.errors import NotLeaderOrFollowerError, UnknownLeaderEpochError
from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.peers.network import PeerStream
from ottla.cluster.replication.frames import (
    BATCH_BYTES_MIN,
    FRAME_BYTES,
    GRANT_BYTES,
    PARTITION_BYTES,
    PARTITIONS_MAX,
    WINDOW_BYTES,
    FollowerFrame,
    LeaderFrame,
    PartitionData,
    Purge,
    Subscribe,
    decode_follower_frame,
    encode,
)
from ottla.cluster.replication.last_batch import crc_before
from ottla.cluster.replication.partition import LogRead, Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.replication_quota import QuotaQueue, ReplicationQuota
from ottla.cluster.replication.subscription import ReadState, SendState, Subscription, Subscriptions
from ottla.common import formats
from ottla.common.clock import Clock
from ottla.common.concurrency import run_until_first_ends, wait_for_event
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import FencedLeaderEpochError
from ottla.records.stream import batch_count
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.errors import BatchTooLargeError, LogDamagedError, NotCachedError
from ottla.storage.log_config import MAX_BATCH_BYTES

# A new high watermark is only urgent if the follower has readers.
# Otherwise it is sent with the next records, or after this time.
WATERMARK_DELAY_S = 0.05
SMALL_FRAME_BYTES, ACK_WAIT_S = 256 << 10, 0.02
"""After a small frame, the next one waits for the follower's acknowledgement, but no longer than this or `Pace` allows.

A frame costs both nodes a gRPC message in each direction and the follower a sync, whatever its size. So the appends of
many producers share one, as in Nagle's algorithm (RFC 896). A single producer that waits for its commit never waits.
"""

log = get_logger("replication")


class LedReplicas(Protocol):
    """The replicas of this broker, as a session uses them."""

    @property
    def partitions(self) -> Mapping[TopicIdPartition, Partition]:
        """Return all partitions."""

    def consider_join(self, partition: Partition) -> None:
        """Check whether a follower may join the ISR."""

    def consider_leave(self, partition: Partition) -> None:
        """Check whether a follower must leave the ISR because its disk is full."""


class LeaderSession:
    """Sends a follower the records it lacks, within the window, and applies its acknowledgements."""

    def __init__(
        self, stream: PeerStream, replicas: LedReplicas, clock: Clock, quota: ReplicationQuota, pace: Pace
    ) -> None:
        self._pace = pace
        self.received_frames = 0
        self._stream = stream
        self._replicas = replicas
        self._now_ms = clock.now_ms
        self._quota = quota
        self._throttled = QuotaQueue(quota, self._mark_ready)
        self._follower = stream.peer_id
        self._broker_epoch = -1  # The follower's, from its first frame.
        self._subscriptions = Subscriptions()
        self._delay_timer: asyncio.TimerHandle | None = None  # It runs whenever a subscription is DELAYED.
        self._replies: list[PartitionData] = []
        """The answers to requests that have opened no subscription."""
        self._wake = asyncio.Event()
        self._bytes_in_flight = 0  # Sent, and not reported as appended. No records are sent from WINDOW_BYTES on.
        self._bytes_sent = 0  # All batches on this stream. Invariant: `_bytes_taken` <= `_bytes_acked` <= this.
        self._bytes_acked = 0  # What the follower had appended at its last acknowledgement.
        self._bytes_taken = 0  # `_bytes_acked` at the last `take_acked_bytes`.
        self._new_bytes = 0
        """The size of the appends since the last frame."""
        self._next_frame_due = asyncio.Event()  # Cleared with each frame. Set, it ends the wait after a small one.
        self._appended: dict[int, LogRead] = {}
        """By subscription: an append that is all it lacks, and need not be read back. Several only while small."""
        self._unreadable: dict[TopicIdPartition, str] = {}  # The last logged error of each partition.

    def take_acked_bytes(self) -> int:
        """Return the bytes that the follower has acknowledged since the last call.

        Its appends count with its next acknowledgement, so a follower whose disk hangs makes no progress.
        """
        taken_before, self._bytes_taken = self._bytes_taken, self._bytes_acked
        return self._bytes_acked - taken_before

    async def serve_follower(self) -> None:
        """Serve until the stream breaks: raises PeerGoneError, or msgspec's error for malformed data."""
        try:
            await run_until_first_ends(self._receive(), self._send(), self._read_from_disk())
        finally:
            for number in tuple(self._subscriptions.by_number):
                self._close(number)
            if self._delay_timer is not None:
                self._delay_timer.cancel()
            self._throttled.clear()

    async def _receive(self) -> None:
        while True:
            frame = decode_follower_frame(await self._stream.receive())
            self.received_frames += 1
            if frame.broker_epoch >= 0:
                formats.REPLICATION.check(frame.version, f"the stream of node {self._stream.peer_id}")
                self._broker_epoch = frame.broker_epoch
            for number in frame.no_room:
                if state := self._state_of(number):
                    state.follower_has_room(self._follower, room=False)
                    self._replicas.consider_leave(self._subscriptions.by_number[number].partition)
            for number in frame.unsubscribe:
                if state := self._state_of(number):
                    state.follower_was_sent(self._follower, 0)
                self._close(number)
            if frame.subscribe:
                await self._subscribe_all(frame.subscribe)
            for ack in frame.acks:
                subscription = self._subscriptions.by_number.get(ack.subscription)
                if subscription is not None:
                    subscription.has_readers = ack.has_readers
                    self._acked(subscription, ack.flushed_offset, ack.durable_start_offset)
            for grant in frame.grants:
                subscription = self._subscriptions.by_number.get(grant.subscription)
                if subscription is not None:
                    subscription.granted += grant.count
                    self._mark_ready(grant.subscription)
            self._count_progress(frame)

    def _count_progress(self, frame: FollowerFrame) -> None:
        if frame.appended_bytes:
            self._bytes_in_flight = self._bytes_sent - frame.appended_bytes
            if self._subscriptions.ready:
                self._wake.set()
        if frame.acks:
            self._bytes_acked = self._bytes_sent - self._bytes_in_flight

    async def _subscribe_all(self, requests: list[Subscribe]) -> None:
        yield_budget = YieldBudget()
        for request in requests:
            await read_without_blocking(partial(self._subscribe, request))
            if request.last_crc is not None:
                await yield_budget.pause()

    def _subscribe(self, request: Subscribe, *, reads: DiskReads) -> None:
        identity = TopicIdPartition(request.topic_id, request.partition)
        if (replaced := self._subscriptions.by_partition.get(identity)) is not None:
            self._close(replaced.number)
        partition = self._replicas.partitions.get(identity)
        if partition is None:
            self._replies.append(PartitionData(request.subscription, 0, 0, error=ErrorCode.UNKNOWN_TOPIC_ID))
        elif (refusal := _refusal(partition, request, reads)) is not None:
            self._replies.append(refusal)
        else:
            self._open_subscription(request, partition)
        self._wake.set()

    def _open_subscription(self, request: Subscribe, partition: Partition) -> None:
        number = request.subscription
        self._close(number)
        subscription = Subscription(
            number=number,
            partition=partition,
            leader_epoch=request.leader_epoch,
            next_offset=request.offset,
            granted=request.granted,
            waits_for_room=request.waits_for_room,
            purges=partition.log.state.purges,
            superseding_offset=request.superseding_offset,
            on_append=partial(self._note_append, number),
            on_commit=partial(self._note_commit, number),
        )
        self._subscriptions.open(subscription)
        partition.leader().follower_has_room(self._follower, room=not request.waits_for_room)
        partition.leader().follower_starts_at(self._follower, request.local_start_offset)
        self._acked(subscription, request.flushed_offset)
        self._mark_ready(number)

    def _state_of(self, number: int) -> LeaderState | None:
        """Return the leader's state for a subscription; None if it or its leader epoch has ended."""
        if (subscription := self._subscriptions.by_number.get(number)) is None:
            return None
        state = subscription.partition.role
        return state if isinstance(state, LeaderState) and state.leader_epoch == subscription.leader_epoch else None

    def _acked(self, subscription: Subscription, flushed_offset: int, durable_start_offset: int = 0) -> None:
        self._next_frame_due.set()
        partition = subscription.partition
        state = partition.role
        if not isinstance(state, LeaderState) or state.leader_epoch != subscription.leader_epoch:
            return
        partition.follower_acked(self._follower, flushed_offset, broker_epoch=self._broker_epoch, now_ms=self._now_ms())
        if durable_start_offset:
            partition.follower_deleted(self._follower, durable_start_offset)
        self._replicas.consider_join(partition)

    async def _send(self) -> None:
        loop, ack_deadline_s = asyncio.get_running_loop(), 0.0
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._replies or (self._subscriptions.ready and self._bytes_in_flight < WINDOW_BYTES):
                # Waiting only when there is something to send saves most frames a timer and a task switch.
                if not self._next_frame_due.is_set() and loop.time() < ack_deadline_s:
                    await wait_for_event(self._next_frame_due, ack_deadline_s - loop.time())
                sent_before, self._new_bytes = self._bytes_sent, 0
                self._next_frame_due.clear()
                frame = self._next_frame()
                is_small = 0 < self._bytes_sent - sent_before < SMALL_FRAME_BYTES and not self._subscriptions.ready
                await (asyncio.sleep(0) if frame is None else self._stream.send(frame))
                ack_deadline_s = loop.time() + min(ACK_WAIT_S, self._pace.answer_wait_s) if is_small else 0.0

    async def _read_from_disk(self) -> None:
        """Read for one subscription at a time, while the others continue."""
        while True:
            subscription = await self._subscriptions.next_disk_read()
            if (max_bytes := min(self._allowed_bytes(subscription), FRAME_BYTES)) > 0:
                await self._load(subscription, max_bytes)
            else:
                self._subscriptions.leave_disk_queue(subscription)

    async def _load(self, subscription: Subscription, max_bytes: int) -> None:
        read = partial(_read, subscription.partition, subscription.next_offset, max_bytes)
        result: LogRead | OttlaError
        try:
            result = await read_without_blocking(read)
        except OttlaError as error:
            result = error
        if subscription.send_state is not SendState.CLOSED:
            self._subscriptions.mark_loaded(subscription, result)
            self._mark_ready(subscription.number)

    def _next_frame(self) -> bytes | None:
        updates, self._replies = (self._replies[:PARTITIONS_MAX], self._replies[PARTITIONS_MAX:])
        room = FRAME_BYTES
        for _ in range(PARTITIONS_MAX - len(updates)):
            if not self._subscriptions.ready or room <= 0 or self._bytes_in_flight >= WINDOW_BYTES:
                break
            data = self._next_data(self._subscriptions.take_ready(), room)
            if data is not None:
                updates.append(data)
                room -= max(len(data.batches), BATCH_BYTES_MIN * batch_count(data.batches))
                self._bytes_sent += len(data.batches)
                self._bytes_in_flight += len(data.batches)
        return encode(LeaderFrame(updates)) if updates else None

    def _next_data(self, subscription: Subscription, room: int) -> PartitionData | None:
        """Return the updates for one partition, at most `room` bytes; reschedules the subscription if there is more."""
        partition = subscription.partition
        number = subscription.number
        state = partition.role
        if not isinstance(state, LeaderState) or state.leader_epoch != subscription.leader_epoch:
            self._close(number)
            return PartitionData(number, 0, 0, error=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        log_state = partition.log.state
        if subscription.purges != log_state.purges and subscription.next_offset < log_state.purged_offset:
            # The follower may have records whose tombstones are gone now. Its next subscription learns that.
            self._close(number)
            return PartitionData(number, 0, 0, error=ErrorCode.OFFSET_NOT_AVAILABLE)
        batches: bytes | memoryview = b""
        times = None
        end = partition.log.log_end_offset
        if subscription.next_offset < end and not subscription.waits_for_room:
            superseding_offset = partition.compaction.superseding_offset_for(
                state, self._follower, subscription.next_offset
            )
            if max(subscription.superseding_offset, subscription.next_offset) < superseding_offset:
                self._close(number)
                return PartitionData(number, 0, 0, superseding_offset=superseding_offset)
            catches_up = subscription.next_offset < state.high_watermark
            try:
                read = self._next_batches(subscription, room)
            except OttlaError as error:
                # The follower retries at once, so log this only once per session.
                if self._unreadable.get(partition.identity) != str(error):
                    self._unreadable[partition.identity] = str(error)
                    log.error("replica read failed", partition=partition.name, error=str(error))
                self._close(number)
                return PartitionData(number, 0, 0, error=error.code)
            if read is None:
                return None
            batches, subscription.next_offset = read.batches, read.next_offset
            state.follower_was_sent(self._follower, read.next_offset)
            if catches_up:
                self._charge_catch_up(subscription, len(batches))
            times = partition.log.append_times(read.next_offset - 1)
            if subscription.next_offset < end:
                self._subscriptions.mark_ready(subscription)
        elif subscription.has_sent(state.high_watermark, partition.log.local_start_offset):
            return None
        subscription.sent_high_watermark = state.high_watermark
        subscription.sent_local_start_offset = partition.log.local_start_offset
        return PartitionData(number, state.high_watermark, partition.log.local_start_offset, batches, times=times)

    def _next_batches(self, subscription: Subscription, room: int) -> LogRead | None:
        """Return None while the subscription waits for the quota or the disk. Raises the errors of `_read`."""
        appended = self._appended.pop(subscription.number, None)
        if subscription.read_state is ReadState.LOADED:
            return self._subscriptions.take_loaded(subscription)
        if subscription.read_state is ReadState.AWAITING_DISK or (max_bytes := self._allowed_bytes(subscription)) <= 0:
            return None
        if appended is not None and len(appended.batches) <= min(room, max_bytes):
            return appended
        try:
            return _read(subscription.partition, subscription.next_offset, min(room, max_bytes), DiskReads())
        except NotCachedError:
            self._subscriptions.join_disk_queue(subscription)
            return None

    def _allowed_bytes(self, subscription: Subscription) -> int:
        """Return the bytes that may be sent now. At 0, the subscription waits for the quota for catching up."""
        if subscription.next_offset >= subscription.partition.high_watermark:
            return PARTITION_BYTES
        max_bytes = PARTITION_BYTES if subscription.granted < 0 else subscription.granted
        if max_bytes and self._quota.is_throttled(subscription.partition.identity):
            max_bytes = min(max_bytes, GRANT_BYTES, self._quota.left)
            if max_bytes <= 0:
                self._throttled.join(subscription.number)
        return max_bytes

    def _charge_catch_up(self, subscription: Subscription, sent: int) -> None:
        if subscription.granted >= 0:
            subscription.granted = max(0, subscription.granted - sent)
        if self._quota.is_throttled(subscription.partition.identity):
            self._quota.charge_bytes(sent)

    def _note_append(self, number: int) -> None:
        subscription = self._subscriptions.by_number[number]
        append = subscription.partition.current_append
        self._appended.pop(number, None)
        self._new_bytes += 0 if append is None else len(append.batches)
        if self._new_bytes >= SMALL_FRAME_BYTES:
            self._appended.clear()
            self._next_frame_due.set()
        if append is not None and append.base_offset == subscription.next_offset and not subscription.waits_for_room:
            self._appended[number] = LogRead(memoryview(append.batches), append.end_offset)
        self._mark_ready(number)

    def _note_commit(self, number: int) -> None:
        subscription = self._subscriptions.by_number[number]
        role = subscription.partition.role
        awaits_deletion = isinstance(role, LeaderState) and subscription.sent_local_start_offset < role.deleted_offset
        if subscription.has_readers or awaits_deletion or not isinstance(role, LeaderState):
            self._mark_ready(number)
            return
        self._subscriptions.mark_delayed(subscription)
        if self._delay_timer is None:
            self._delay_timer = asyncio.get_running_loop().call_later(WATERMARK_DELAY_S, self._end_delay)

    def _mark_ready(self, number: int) -> None:
        self._subscriptions.mark_ready(self._subscriptions.by_number[number])
        self._wake.set()

    def _end_delay(self) -> None:
        self._delay_timer = None
        self._subscriptions.end_delay()
        self._wake.set()

    def _close(self, number: int) -> None:
        subscription = self._subscriptions.by_number.get(number)
        if subscription is not None:
            self._subscriptions.close(subscription)
            self._appended.pop(number, None)
            self._throttled.leave(number)


def _read(partition: Partition, offset: int, max_bytes: int, reads: DiskReads) -> LogRead:
    """Read batches that the stream can carry. Raises BatchTooLargeError and the log's errors."""
    read = partition.read(offset, max_bytes, end_offset=partition.log.log_end_offset, reads=reads)
    if len(read.batches) > MAX_BATCH_BYTES:
        raise BatchTooLargeError(
            f"the batch at offset {offset} has {len(read.batches)} bytes, replicas accept {MAX_BATCH_BYTES}: "
            f"delete the records before {read.next_offset}"
        )
    return read


def _refusal(partition: Partition, request: Subscribe, reads: DiskReads) -> PartitionData | None:
    """Return why a follower cannot subscribe, or what it must do with its log first. None if it may get records."""
    log_, start = partition.log, partition.log.local_start_offset
    try:
        partition.require_leader()
        partition.check_epoch(request.leader_epoch)
        diverged_at = _divergence(partition, request, reads)
        if diverged_at is not None:
            # Damage may hide an epoch. The follower would then truncate the only intact copy.
            partition.log.state.require_complete()
    except (NotLeaderOrFollowerError, FencedLeaderEpochError, UnknownLeaderEpochError, LogDamagedError) as error:
        return PartitionData(request.subscription, 0, 0, error=error.code)
    reply = partial(PartitionData, request.subscription, partition.high_watermark, start)
    if diverged_at is not None:
        return reply(diverged_at=diverged_at)
    beyond = request.last_epoch < 0 and request.offset > log_.log_end_offset
    if _has_only_deleted_records(partition, request) or beyond:
        producers = partition.log.state.producers.before(start).encode()
        return reply(error=ErrorCode.OFFSET_OUT_OF_RANGE, producers=producers)
    if request.offset < log_.state.purged_offset and request.purge_number != log_.state.purges:
        return reply(purge=Purge(log_.state.purged_offset, log_.state.purges))
    return None


def _has_only_deleted_records(partition: Partition, request: Subscribe) -> bool:
    """Return whether the follower must discard its log, and take the producer state at the start of ours.

    That includes a log that ends exactly at our start. We cannot compare its last records, which may be uncommitted.
    """
    start = partition.log.local_start_offset
    return request.offset <= start and request.local_start_offset < start


def _divergence(partition: Partition, request: Subscribe, reads: DiskReads) -> tuple[int, int] | None:
    """Return (epoch, end offset) where the follower's log diverges from ours, or None if it is a prefix (KIP-279)."""
    if request.last_epoch < 0:
        return None
    end = partition.log.end_offset_for_epoch(request.last_epoch)
    if end.epoch == request.last_epoch and request.offset <= end.end_offset:
        crc = None if request.last_crc is None else crc_before(partition.log, request.offset, reads=reads)
        return None if crc in (None, request.last_crc) else (end.epoch, request.offset - 1)
    if request.offset <= partition.log.local_start_offset and end.epoch < request.last_epoch:
        return None
    return end.epoch, end.end_offset
